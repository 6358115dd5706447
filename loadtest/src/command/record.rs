//! `loadtest record`: records the traffic of running servers as a trace, using memcached's `watch`. It reads
//! no cached items.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::try_join_all;
use indicatif::ProgressBar;
use service::amount;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::progress;
use super::topology::{Target, target};
use crate::cluster;
use crate::exit::Exit;
use crate::number::{count, percent, whole};
use crate::program;
use crate::record::{Names, Recording, trace};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Upper bound for a `watch` line: a 250-byte key, percent-encoded at up to 3 bytes each, plus twelve fields.
const LINE_LEN_MAX: u64 = 4096;
/// Number of recorded requests between two updates of the progress bar.
const TOLD_ROWS: usize = 1_000;

/// Everything `record` was asked for.
#[derive(Debug, Clone, clap::Args)]
pub struct RecordArgs {
    /// Servers to record. Example: --nodes 10.0.0.1:11211,10.0.0.2:11211
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// Duration. Meanwhile, the servers need about 50 % more CPU time. Example: --for 5m
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = amount::time)]
    pub length: Duration,
    /// Share of the keys to record. With 0.1, replay the trace against a tenth of the memory
    #[arg(long, value_name = "SHARE", default_value = "1", value_parser = share)]
    pub keep: f64,
    /// Stop after this number of requests. Each needs 40 bytes of memory. Example: --rows 500000
    #[arg(long, value_name = "N", default_value_t = 2_000_000)]
    pub rows: usize,
    /// File for the trace. It contains hashes of the keys, and no values. Example: --out monday.csv
    #[arg(short, long, value_name = "FILE", default_value = "recording.csv")]
    pub out: PathBuf,
}

fn share(text: &str) -> Result<f64, String> {
    let share = text.parse().ok().filter(|share| *share > 0.0 && *share <= 1.0);
    share.ok_or_else(|| "expected a number above 0, at most 1".to_owned())
}

/// Records the servers' traffic and writes it to a trace file.
#[must_use]
pub fn main(args: &RecordArgs) -> Exit {
    // Recording is read-only, so remote servers are allowed.
    let nodes: Result<Vec<Target>, String> =
        args.nodes.iter().map(|node| target(node.trim(), true)).collect();
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(problem) => {
            eprintln!("{}: {problem}", program::name());
            return Exit::BadInput;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let told = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(record(args, &nodes)));
    match told {
        Ok(told) => super::print(&told),
        Err(problem) => {
            eprintln!("{}: {problem}", program::name());
            Exit::RunError
        }
    }
}

async fn record(args: &RecordArgs, nodes: &[Target]) -> Result<String, String> {
    let taken = take(nodes, args.length, args.rows, args.keep).await?;
    let (text, rows) = trace(&taken.recordings);
    crate::report::write(&args.out, &text).map_err(|error| error.to_string())?;
    let sum = |of: fn(&Recording) -> u64| taken.recordings.iter().map(of).sum::<u64>();
    let (gets, hits) = (sum(|recording| recording.gets), sum(|recording| recording.hits));
    let mut told = format!(
        "{}: {} requests, {} of them gets, {} of these hits\n",
        args.out.display(),
        count(rows),
        percent(Some(gets as f64 / rows as f64)),
        percent((gets > 0).then(|| hits as f64 / gets as f64)),
    );
    for (node, (before, after)) in nodes.iter().zip(&taken.stats) {
        let name = &node.name;
        told += &match lost(before, after) {
            Some(0.0) => continue,
            Some(lost) => format!(
                "{name}: {} events are missing, it was too busy to tell them\n",
                whole(lost)
            ),
            None => format!("{name}: it does not say whether events are missing\n"),
        };
    }
    if !taken.silent.is_empty() {
        told += &format!(
            "{}: too old to tell of deletions, which look like gets\n",
            taken.silent.join(", ")
        );
    }
    told += &format!(
        "replay it: [workload] popularity = {{ dist = \"trace\", file = \"{}\" }}\n",
        args.out.display()
    );
    Ok(told)
}

/// The events and statistics collected from the watched servers.
pub(super) struct Capture {
    pub(super) recordings: Vec<Recording>,
    /// Each server's statistics before and after the recording.
    pub(super) stats: Vec<(Stats, Stats)>,
    /// Servers whose `watch` does not report deletes.
    pub(super) silent: Vec<String>,
}

/// Watches all nodes until `length` has passed or one node has delivered its share of `rows`.
pub(super) async fn take(
    nodes: &[Target],
    length: Duration,
    rows: usize,
    keep: f64,
) -> Result<Capture, String> {
    let before = try_join_all(nodes.iter().map(stats)).await?;
    let watched = try_join_all(nodes.iter().map(watch)).await?;
    let names = Names::keeping(keep);
    let mut recordings: Vec<Recording> = nodes.iter().map(|_| Recording::new(names.clone())).collect();
    let rows = (rows / nodes.len()).max(1);
    let silent = nodes
        .iter()
        .zip(&watched)
        .filter(|(_, watched)| !watched.deletions)
        .map(|(node, _)| node.name.clone())
        .collect();
    let progress = progress("recording, ^C ends it earlier", (rows * nodes.len()) as u64);
    let all = recordings.iter_mut().zip(watched);
    tokio::select! {
        _full = try_join_all(all.map(|(recording, watched)| follow(recording, watched.stream, rows, &progress))) => {}
        () = tokio::time::sleep(length) => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    progress.finish_and_clear();
    let after = try_join_all(nodes.iter().map(stats)).await?;
    if recordings.iter().all(Recording::is_empty) {
        return Err("no server told of a request; is there traffic?".to_owned());
    }
    Ok(Capture {
        recordings,
        stats: before.into_iter().zip(after).collect(),
        silent,
    })
}

/// A server's reply to `stats`, as a map from name to value.
pub(super) struct Stats(HashMap<String, String>);

impl Stats {
    pub(super) fn number(&self, name: &str) -> Option<f64> {
        self.0.get(name)?.parse().ok()
    }
}

pub(super) async fn stats(node: &Target) -> Result<Stats, String> {
    let asked = async { cluster::connect(node.address).await?.stats().await };
    asked
        .await
        .map(Stats)
        .map_err(|error| format!("{}: {error}", node.name))
}

/// The number of log events that a server dropped because its buffers were full.
pub(super) fn lost(before: &Stats, after: &Stats) -> Option<f64> {
    let sum =
        |stats: &Stats| Some(stats.number("log_worker_dropped")? + stats.number("log_watcher_skipped")?);
    Some((sum(after)? - sum(before)?).max(0.0))
}

/// A connection that streams `watch` events.
struct Watched {
    stream: BufReader<TcpStream>,
    /// Whether the server supports `watch deletions`. memcached 1.6.18 and older do not.
    deletions: bool,
}

async fn watch(node: &Target) -> Result<Watched, String> {
    let at = |what: &str| format!("{}: {what}", node.name);
    let begin = async {
        let mut stream = BufReader::new(TcpStream::connect(node.address).await?);
        let mut answer = String::new();
        for (classes, deletions) in [
            ("fetchers mutations deletions", true),
            ("fetchers mutations", false),
        ] {
            stream
                .write_all(format!("watch {classes}\r\n").as_bytes())
                .await?;
            answer.clear();
            stream.read_line(&mut answer).await?;
            if answer.trim_end() == "OK" {
                return Ok(Watched { stream, deletions });
            }
        }
        Err(std::io::Error::other(format!(
            "it does not let itself be watched: {}",
            answer.trim_end()
        )))
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, begin).await {
        Ok(watched) => watched.map_err(|error| at(&error.to_string())),
        Err(_) => Err(at("no answer")),
    }
}

/// The recording has reached its row limit.
struct Full;

/// Reads `watch` events until the connection closes or the row limit is reached.
async fn follow(
    recording: &mut Recording,
    mut stream: BufReader<TcpStream>,
    rows: usize,
    progress: &ProgressBar,
) -> Result<(), Full> {
    let mut line = Vec::new();
    let mut told = 0;
    while recording.len() < rows {
        line.clear();
        let read = (&mut stream)
            .take(LINE_LEN_MAX)
            .read_until(b'\n', &mut line)
            .await;
        if !read.is_ok_and(|len| len > 0) {
            return Ok(());
        }
        recording.hear(String::from_utf8_lossy(&line).trim_end());
        if recording.len() >= told + TOLD_ROWS {
            progress.inc((recording.len() - told) as u64);
            told = recording.len();
        }
    }
    Err(Full)
}

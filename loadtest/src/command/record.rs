//! `loadtest record`: records the traffic of running servers as a trace, using memcached's `watch`. It reads
//! no cached items.

use std::path::{Path, PathBuf};
use std::time::Duration;

use placement::HashKind;
use service::number::{count, percent, whole};

use super::observe::{self, Limits, Observed};
use super::output::{self, Content};
use super::refuse;
use super::running::RunningArgs;
use crate::access::AccessArgs;
use crate::exit::Exit;
use crate::program;
use crate::quantity;
use crate::record::replicas::{Layout, Replicas};
use crate::record::{Recording, trace};

const USUAL_FILE: &str = "recording.csv";

/// The arguments of `loadtest record`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("router", |router| router.conflicts_with_all(["servers", "nodes"])))]
pub(crate) struct RecordArgs {
    /// Record only these of --servers [default: all]. Example: --nodes 10.0.0.1:11211
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', display_order = 1)]
    pub nodes: Vec<String>,
    /// All servers, in the order of your router or clients. Write NAME=HOST:PORT if they have names there. Example: --servers 10.0.0.1:11211,10.0.0.2:11211 [default: those of the running cluster]
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', display_order = 0)]
    pub servers: Vec<String>,
    /// Client library or hash that places the keys, such as pymemcache, dalli or ketama [default: detected]
    #[arg(long, value_name = "NAME")]
    pub client: Option<HashKind>,
    /// Duration. Meanwhile, the servers need up to 70 % more CPU time. Example: --for 5m
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = quantity::time)]
    pub length: Duration,
    /// Share of the keys to record. `resize` and `forecast` then use that share of the memory. Example: --keep 0.1
    #[arg(long, value_name = "SHARE", default_value = "1", value_parser = share)]
    pub keep: f64,
    /// Stop after this number of requests. Each needs 40 bytes of memory. Example: --rows 500000
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = quantity::any_count::<usize>)]
    pub rows: usize,
    /// File for the trace. It contains hashes of the keys, and no values. Example: --out monday.csv
    #[arg(short, long, value_name = "FILE", default_value = USUAL_FILE)]
    pub out: PathBuf,
    #[command(flatten)]
    pub access: AccessArgs,
    #[command(flatten)]
    running: RunningArgs,
}

fn share(text: &str) -> Result<f64, String> {
    let share = quantity::share(text).filter(|share| *share > 0.0 && *share <= 1.0);
    share.ok_or_else(|| "expected a number above 0, at most 1".to_owned())
}

/// Records the servers' traffic and writes it to a trace file.
#[must_use]
pub(crate) fn main(args: &RecordArgs) -> Exit {
    if let Err(exit) = output::check("--out", &args.out, Content::Recording, &[]) {
        return exit;
    }
    let servers = match servers(args) {
        Ok(servers) => servers,
        Err(problem) => return refuse(&problem, Exit::RunError),
    };
    let (nodes, fleet) = match resolve(args, &servers) {
        Ok(resolved) => resolved,
        Err(problem) => return refuse(&problem, Exit::BadInput),
    };
    match observe::block_on(record(args, &nodes, &fleet)) {
        Ok(told) => super::print(&told),
        Err(problem) => refuse(&problem, Exit::RunError),
    }
}

/// The servers of the command line, or else those of the running cluster.
fn servers(args: &RecordArgs) -> Result<Vec<String>, String> {
    if !args.servers.is_empty() || !args.nodes.is_empty() {
        return Ok(args.servers.clone());
    }
    let pool = args
        .running
        .pool("For servers without a router, list them with --servers")?;
    Ok(pool.servers)
}

/// Resolves the addresses of the servers to record (`--nodes`) and of all `servers`.
fn resolve(args: &RecordArgs, servers: &[String]) -> Result<(Vec<Observed>, Vec<Observed>), String> {
    let access = args.access.load()?.with_token(args.running.token()?);
    let nodes = observe::resolve(&args.nodes, &access)?;
    let fleet = observe::resolve(servers, &access)?;
    if nodes.is_empty() || fleet.is_empty() {
        let all = [nodes, fleet].concat();
        return Ok((all.clone(), all));
    }
    match nodes
        .iter()
        .find(|node| fleet.iter().all(|server| server.name != node.name))
    {
        Some(node) => Err(format!(
            "`{}` is none of --servers. Write it as there, with its name if it has one",
            node.name
        )),
        None => Ok((nodes, fleet)),
    }
}

/// Renames the recording that an earlier command has written without `--out`. Its traffic cannot be recorded again.
fn keep_earlier(out: &Path) -> Result<(), String> {
    if out != Path::new(USUAL_FILE) || !out.is_file() {
        return Ok(());
    }
    let mut names = (1..u32::MAX).map(|number| format!("recording-{number}.csv"));
    let name = names.find(|name| !Path::new(name).exists()).unwrap_or_default();
    std::fs::rename(out, &name).map_err(|error| format!("cannot rename {USUAL_FILE}: {error}"))?;
    eprintln!("the earlier {USUAL_FILE} is now {name}");
    Ok(())
}

async fn record(args: &RecordArgs, nodes: &[Observed], fleet: &[Observed]) -> Result<String, String> {
    let limits = Limits {
        length: args.length,
        rows: args.rows,
        keep: args.keep,
    };
    let is_recorded = |server: &Observed| nodes.iter().any(|node| node.name == server.name);
    let mut taken = observe::take(fleet, is_recorded, limits).await?;
    taken.has_requests()?;
    // Write the trace even if `--client` is wrong, so that the recording is not lost.
    let hash = taken.hash(args.client);
    taken.about.hash = hash.clone().unwrap_or_default();
    let (text, rows) = trace(&taken.recordings);
    let text = taken.replicas.added_to(&taken.about.added_to(&text));
    let text = taken.layout.added_to(&text);
    keep_earlier(&args.out)?;
    crate::report::write(&args.out, &text).map_err(|error| error.to_string())?;
    let sum = |of: fn(&Recording) -> u64| taken.recordings.iter().map(of).sum::<u64>();
    let gets = sum(|recording| recording.gets);
    let hits = sum(|recording| recording.hits);
    let mut told = format!(
        "{}: {} requests, {} of them gets, {} of these hits\n",
        args.out.display(),
        count(rows),
        percent(Some(gets as f64 / rows as f64)),
        percent((gets > 0).then(|| hits as f64 / gets as f64)),
    );
    if hits < gets {
        told += "a set that follows a miss counts with its get\n";
    }
    let about = &taken.about;
    if nodes.len() < fleet.len() {
        let share = percent(Some(about.recorded_share(|server| server.gets)));
        told += &format!(
            "{} of {} servers, with {share} of the gets\n",
            nodes.len(),
            fleet.len()
        );
    }
    told += &match hash {
        _ if taken.replicas != Replicas::One => {
            let whose = if taken.layout == Layout::Members {
                "members"
            } else {
                "servers"
            };
            format!("the {whose} hold {} replicas of each key\n", taken.replicas)
        }
        Ok(Some(hash)) => format!("keys are placed with {hash}\n"),
        Ok(None) if fleet.len() == 1 => String::new(),
        Ok(None) => format!(
            "no known hash places the keys on these servers\n{}\n",
            super::sightings::NAME_THE_SERVERS
        ),
        Err(why) => format!("{why}\n"),
    };
    for server in about.servers.iter().filter(|server| server.is_recorded) {
        let name = &server.name;
        if server.lost > 0.0 {
            told += &format!(
                "{name}: {} events are missing, it was too busy to tell them\n",
                whole(server.lost)
            );
        }
        if server.hidden_deletes > 0.0 {
            told += &format!("{name}: too old to tell of deletions, which look like gets\n");
        }
    }
    if taken.replicas == Replicas::One || nodes.len() == fleet.len() {
        told += &format!(
            "size the servers: {} forecast --recording {}\n",
            program::name(),
            args.out.display()
        );
    }
    told += &format!(
        "measure a change: {} resize --from {} --to {} --trace {}{}\n",
        program::name(),
        fleet.len(),
        fleet.len() + 1,
        args.out.display(),
        if taken.replicas == Replicas::Several {
            " --copies N"
        } else {
            ""
        }
    );
    Ok(told)
}

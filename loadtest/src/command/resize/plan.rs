//! Decides what `resize` runs for a trace: the requests, and the memory of the servers.

use std::path::{Path, PathBuf};

use placement::HashKind;
use service::number::{bytes, count, percent, three_digits};

use super::ResizeArgs;
use super::way::Way;
use crate::measure::caveat::Caveat;
use crate::model::item::OVERHEAD_BYTES_MAX;
use crate::program;
use crate::record::about::About;
use crate::record::file::Recorded;
use crate::record::replicas::{Layout, Replicas};
use crate::runner::recorded_memory_bytes;
use crate::scenario::Scenario;
use crate::workload::trace::{Op, Trace};

const PACKAGED_TRACE: &str = "builtin:twitter-c52";
/// The number of requests that are replayed from the packaged trace, and the most from another one.
const PACKAGED_REQUESTS: u64 = 600_000;
const REQUESTS_MAX: u64 = 5_000_000;
const REQUESTS_MIN: u64 = 100;
/// The least default memory. memcached needs more, because each item size takes whole pages of 1 MiB.
const NODE_BYTES_MIN: u64 = 16 << 20;
const MEMCACHED_BYTES_MIN: u64 = 64 << 20;
/// Recorded servers with more memory are replayed with this much, unless the requests need more.
const RECORDED_BYTES_MAX: u64 = 4 << 30;
/// A server refuses larger values.
const VALUE_LEN_MAX: u32 = 1 << 20;
const MEBIBYTE: u64 = 1 << 20;
/// The answer has a note if this share of the reads asks for keys for the first time, if the servers dropped this
/// share of their events, or if the items take this share of the memory that remains.
const COLD_START: f64 = 0.05;
const LOST_MAX: f64 = 0.01;
const TIGHT: f64 = 0.9;
/// With this share of the keys, a recording counts as complete.
const WHOLE: f64 = 0.99;
/// The answer begins with a warning if the hit rate differs this much from that of the recorded servers, beyond chance.
const DIFFERENCE: f64 = 0.03;
const CONNECTIONS: u64 = 8;
const PIPELINE_MAX: u64 = 32;
/// A read of a key whose store is under way waits for it, and hits. So requests in flight act like more memory, and
/// full servers get only one for this many items.
const ITEMS_PER_REQUEST: u64 = 200;

/// The requests and the servers of all runs.
pub(super) struct Plan<'a> {
    args: &'a ResizeArgs,
    layout: Layout,
    pub(super) trace: String,
    pub(super) requests: u64,
    pub(super) replicas: u64,
    pub(super) recorded_replicas: Replicas,
    pub(super) memory_bytes: u64,
    /// The requests in flight on each connection.
    pipeline: u64,
    /// The server to start instead of cache-node.
    pub(super) program: Option<PathBuf>,
    about: Option<About>,
    /// Whether the trace says which reads were hits.
    is_recording: bool,
}

impl<'a> Plan<'a> {
    pub(super) fn new(args: &'a ResizeArgs) -> Result<Self, String> {
        let (path, limit) = match &args.trace {
            Some(path) => (path.as_path(), REQUESTS_MAX),
            None => (Path::new(PACKAGED_TRACE), PACKAGED_REQUESTS),
        };
        let recorded = Recorded::open(path, Some(limit)).map_err(|error| error.to_string())?;
        let trace = &recorded.trace;
        let replicas = replicas(args, recorded.replicas)?;
        let requests = trace.rows.len() as u64;
        if requests < REQUESTS_MIN {
            return Err(format!(
                "{}: {requests} requests are too few, expected {REQUESTS_MIN} or more",
                trace.name
            ));
        }
        if trace.rows[trace.rows.len() / 4 * 3..]
            .iter()
            .all(|row| row.op != Op::Get)
        {
            return Err(format!(
                "{}: the last quarter has no get, so it has no hit rate",
                trace.name
            ));
        }
        // Full servers of another program evict other items.
        let evicts = |about: &About| about.is_memcached() && about.sum(|server| server.evictions) > 0.0;
        let recorded_program = Some(PathBuf::from("memcached")).filter(|program| {
            recorded.about.as_ref().is_some_and(evicts) && (args.dry_run || is_installed(program))
        });
        let program = args.program.clone().or(recorded_program);
        let items = replicas * item_bytes(trace);
        let memory_bytes = args.memory.map_or_else(
            || usual_memory(args, program.is_none(), &recorded, items),
            |memory| memory.0,
        );
        let needed = items.min(memory_bytes.saturating_mul(args.from.max(args.to)));
        if let Some(available) = machine_bytes().filter(|available| needed > available / 2) {
            return Err(format!(
                "{}: the servers would need {}, and this machine has {}. Use a smaller --memory, or record fewer \
                 keys with `{} record --keep 0.1`",
                trace.name,
                bytes(needed),
                bytes(available),
                program::name()
            ));
        }
        let room = memory_bytes.saturating_mul(args.from.min(args.to));
        let pipeline = match room < items {
            true => room / items.div_ceil(trace.keys.len().into()) / (CONNECTIONS * ITEMS_PER_REQUEST),
            false => PIPELINE_MAX,
        };
        Ok(Self {
            args,
            pipeline: pipeline.clamp(1, PIPELINE_MAX),
            // Who asks what replicas would do to the hit rate, would run members.
            layout: match args.from == args.to && replicas > 1 && recorded.replicas == Replicas::One {
                true => Layout::Members,
                false => recorded.layout,
            },
            trace: path.display().to_string(),
            requests,
            replicas,
            recorded_replicas: recorded.replicas,
            memory_bytes,
            program,
            is_recording: !recorded.seen.is_empty(),
            about: recorded.about,
        })
    }

    /// Whether the trace is a recording that describes its servers.
    pub(super) const fn names_servers(&self) -> bool {
        self.about.is_some()
    }

    /// The hash of the runs, unless the user names one.
    pub(super) fn hash(&self) -> HashKind {
        let recorded = self.about.as_ref().and_then(|about| about.hash);
        match recorded {
            Some(hash) if self.replicas == 1 => hash,
            _ => HashKind::Rendezvous,
        }
    }

    /// The scenario of one run. The change comes after three quarters of the requests.
    pub(super) fn scenario(&self, way: &Way) -> Result<Scenario, String> {
        let steady = self.requests / 12;
        let after = self.requests / 4;
        let settings = format!(
            r#"phase = [
                {{ name = "fill", kind = "warmup", requests = {fill} }},
                {{ name = "steady", kind = "baseline", requests = {steady} }},
                {{ name = "after", kind = "measure", requests = {after} }},
            ]
            load = {{ mode = "closed", connections = {CONNECTIONS}, pipeline = {pipeline}, timeout = "5s" }}
            workload.popularity = {{ dist = "trace", file = {trace}, limit = {requests} }}"#,
            fill = self.requests - steady - after,
            trace = toml::Value::from(self.trace.as_str()),
            requests = self.requests,
            pipeline = self.pipeline,
        );
        way.scenario(
            self.args,
            &settings,
            (self.replicas, self.layout),
            self.memory_bytes,
            self.program.as_deref(),
        )
    }

    pub(super) fn describe(&self) -> String {
        let trace = match self.args.trace {
            Some(_) if self.requests == REQUESTS_MAX => format!("the beginning of {}", self.trace),
            Some(_) => self.trace.clone(),
            None => "a trace of Twitter".to_owned(),
        };
        format!(
            "Each run {} {} requests of {trace}. Each {} has {}.",
            if self.args.dry_run { "simulates" } else { "sends" },
            count(self.requests),
            match (&self.program, self.layout) {
                (Some(program), _) => program.to_string_lossy(),
                (None, Layout::Members) => "member".into(),
                (None, Layout::Apart) => "server".into(),
            },
            bytes(self.memory_bytes)
        )
    }

    /// What helps if the replay has another hit rate than its recording. Names only the options that differ from it.
    pub(super) fn remedy(&self) -> String {
        let Some(about) = &self.about else {
            return "Give --from, --memory and --program the values of your servers.".to_owned();
        };
        let servers = about.servers.len();
        let memory =
            about.sum(|server| server.memory + server.flash) / servers as f64 * about.share_of_keys();
        let is_other_memory = (self.memory_bytes as f64 - memory).abs() >= MEBIBYTE as f64;
        let steps = [
            (
                self.args.from != servers as u64,
                format!("Use --from {servers}, as in the recording."),
            ),
            (
                self.args.memory.is_some() && is_other_memory,
                "Leave out --memory to get the recorded memory.".to_owned(),
            ),
            (
                self.program.is_none() && about.is_memcached(),
                "Give --program the path of memcached.".to_owned(),
            ),
            (
                self.program.is_some() && !about.is_memcached(),
                "Leave out --program to get cache-node.".to_owned(),
            ),
        ];
        let steps = Vec::from_iter(
            steps
                .into_iter()
                .filter_map(|(differs, step)| differs.then_some(step)),
        );
        match steps.is_empty() {
            true => "The servers are like yours, but the recording does not show all that they held. The figures can be as far off. Record for longer.".to_owned(),
            false => steps.join(" "),
        }
    }

    /// Says so if the hit rate before the change is not that of the whole recorded cluster.
    pub(super) fn difference(&self, before: Option<f64>) -> Option<String> {
        let about = self.about.as_ref()?;
        let before = before?;
        let recorded = about.sum(|server| server.hits) / about.sum(|server| server.gets);
        let why = match about.share_of_keys() < WHOLE {
            true => "The recording has only a part of the keys.",
            false => "The hit rate changed during the recording.",
        };
        // The hit rate before the change is that of a twelfth of the requests.
        let chance = 2.0 * (recorded * (1.0 - recorded) / (self.requests / 12) as f64).sqrt();
        ((before - recorded).abs() > DIFFERENCE + chance).then(|| {
            Caveat::UnlikeRecording.with(&format!(
                ": it hits {} of the reads before the change, and your servers hit {} of all reads. {why}",
                percent(Some(before)),
                percent(Some(recorded))
            )).text
        })
    }

    /// Says how the runs differ from the user's servers. `never_stored` is the share of the reads before the change
    /// that missed a key which the replay had not stored yet.
    pub(super) fn notes(&self, never_stored: f64) -> Vec<String> {
        let name = program::name();
        let mut notes = Vec::new();
        if self.args.trace.is_some() && !self.is_recording && never_stored > COLD_START {
            notes.push(format!(
                "The trace does not say which reads were hits, so the servers start empty. Before the change, {} of \
                 the reads asked for a key for the first time. If your servers have these keys, a cold change loses \
                 more. A file of `{name} record` tells.",
                percent(Some(never_stored))
            ));
        }
        let Some(about) = &self.about else {
            return notes;
        };
        let servers = about.servers.len() as u64;
        if servers != self.args.from {
            notes.push(format!(
                "The recording is of a cluster of {servers}, and --from is {}.",
                self.args.from
            ));
        }
        if self.recorded_replicas != Replicas::One {
            notes.push(format!(
                "The recorded servers hold {} replicas of each key, and those of the runs hold {}.",
                self.recorded_replicas, self.replicas
            ));
        }
        let share = about.share_of_keys();
        if share < WHOLE {
            notes.push(format!(
                "The recording has {} of your keys. Your cluster loses about {} times as many hits.",
                percent(Some(share)),
                three_digits((10.0 / share).round() / 10.0)
            ));
        }
        if about.sum(|server| server.lost) > LOST_MAX * self.requests as f64 {
            notes.push(
                "The servers were too busy to report all requests, so the figures are rough.".to_owned(),
            );
        }
        let is_tight = about.sum(|server| server.used) * servers as f64
            > TIGHT * about.sum(|server| server.memory + server.flash) * self.args.to as f64;
        if is_tight || about.sum(|server| server.evictions) > 0.0 {
            notes.push(format!(
                "Memory limits the hit rate of these servers, and the replay shows only the first time after the \
                 change. For the lasting effect, run `{name} forecast --recording {}`.",
                self.trace
            ));
        }
        notes
    }
}

/// The replicas of each key in the runs: those of `--copies`, or else the recorded ones.
fn replicas(args: &ResizeArgs, recorded: Replicas) -> Result<u64, String> {
    match (args.copies, recorded) {
        (Some(replicas), _) => args.checked_replicas(replicas, &format!("--copies {replicas}")),
        (None, Replicas::Several) => {
            let why = "the recorded servers hold replicas of each key, and the recording does not show how many. Add --copies N";
            Err(why.to_owned())
        }
        (None, replicas) => args.checked_replicas(
            replicas.least().into(),
            &format!("a recording with {replicas} replicas"),
        ),
    }
}

/// The memory of each server if the user names none: that of the recorded servers, or room for `items` bytes.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "saturating"
)]
fn usual_memory(args: &ResizeArgs, is_cache_node: bool, recorded: &Recorded, items: u64) -> u64 {
    let least = if is_cache_node {
        NODE_BYTES_MIN
    } else {
        MEMCACHED_BYTES_MIN
    };
    // Twice the items' size leaves room for an uneven spread of the keys, and for values that were overwritten.
    let room = (2 * items / args.from.min(args.to))
        .max(least)
        .next_multiple_of(MEBIBYTE);
    match recorded_memory_bytes(recorded, is_cache_node) {
        Some(memory) => {
            let mebibytes = ((memory / MEBIBYTE as f64).round() as u64).max(1);
            mebibytes
                .saturating_mul(MEBIBYTE)
                .min(room.max(RECORDED_BYTES_MAX))
        }
        None => room,
    }
}

/// The memory that this process may use, if that is known.
fn machine_bytes() -> Option<u64> {
    let total = service::system::memory_bytes()?;
    Some(service::cgroup::memory_limit_bytes().map_or(total, |limit| limit.min(total)))
}

/// Whether a program exists at this path, or under this name in a directory of `PATH`.
pub(super) fn is_installed(program: &Path) -> bool {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    match program.components().count() {
        1 => std::env::split_paths(&directories).any(|directory| directory.join(program).is_file()),
        _ => program.is_file(),
    }
}

/// The memory that all keys of a trace take, each with its longest value.
fn item_bytes(trace: &Trace) -> u64 {
    let mut longest = vec![0; trace.keys.len() as usize];
    let mut scratch = Vec::new();
    for row in trace.rows.iter().filter(|row| row.value_len <= VALUE_LEN_MAX) {
        longest[row.key as usize] = row.value_len.max(longest[row.key as usize]);
    }
    let item = |(key, value): (u32, u32)| {
        trace.keys.text(key, &mut scratch).len() as u64 + u64::from(value) + OVERHEAD_BYTES_MAX
    };
    (0..).zip(longest).map(item).sum()
}

//! Formatting and warnings shared by both outputs of `loadtest forecast`: fleet sizing and the cost of a
//! change.

use placement::PlacementError;
use service::number::{factor, percent, seconds, three_digits};

use crate::forecast::{Capacity, Fleet, Forecast, Member, Model};
use crate::record::about::{About, Server};
use crate::report::change::Usual;
use crate::report::survival::{Back, Survival};
use crate::report::table::wrapped;
use crate::workload::long_run::BACK;

const WIDTH: usize = 80;

/// The forecast warns if the simulated hit rate of today's fleet differs from the measured one by more than
/// this.
const MISSING_MAX: f64 = 0.015;
/// There is no forecast if they differ by more than this: the first value for servers that evict, and the second
/// for others, which may still be filling.
const MISMATCH_MAX: (f64, f64) = (0.05, 0.1);
/// A server that evicts while less than this share of its memory is in use cannot use the rest.
const STUCK_BELOW: f64 = 0.5;
/// Below this memory size, a single slab page of 1 MiB can change memcached's hit rate.
const PAGES_BYTES_MIN: f64 = (16 << 20) as f64;
/// Maximum number of simulations at a time.
const THREADS_MAX: usize = 4;

/// Wraps a text for the terminal. Each line begins with `indent`.
pub(super) fn paragraph(text: &str, indent: &str) -> String {
    let lines = wrapped(text, WIDTH - indent.len());
    lines.iter().map(|line| format!("{indent}{line}\n")).collect()
}

pub(super) fn usual(fleet: &Fleet) -> Usual {
    Usual {
        hit_rate: fleet.hit_rate,
        reads: fleet.traffic.gets_per_second(),
    }
}

/// The table of `resize`, with a row for each forecast.
pub(super) fn survival(fleet: &Fleet, database: Option<f64>, rows: &[(String, &Forecast)]) -> Survival {
    let mut table = Survival::new(usual(fleet), database);
    let rate = fleet.traffic.gets_per_second();
    let is_low =
        |hit_rate: f64| fleet.hit_rate - hit_rate > (BACK * (1.0 - fleet.hit_rate)).max(Usual::MISSES_MIN);
    for (name, Forecast { windows, for_good }) in rows {
        let back = match windows.iter().rposition(|window| is_low(window.hit_rate)) {
            _ if is_low(*for_good) => Back::Never,
            None => Back::AtOnce,
            Some(last) => windows
                .get(last + 1)
                .map_or(Back::Later(windows[last].until / rate), |next| {
                    Back::Within(next.until / rate)
                }),
        };
        table.add(
            name.clone(),
            windows
                .iter()
                .map(|window| window.hit_rate)
                .fold(*for_good, f64::min),
            back,
        );
    }
    table.has_means = true;
    table.below.extend(rows.first().map(|(_, forecast)| {
        format!(
            "Simulated rows are means over {} or more. The first moment is worse.",
            seconds(forecast.windows[0].until / rate)
        )
    }));
    table
}

/// Draws a bar for a text chart that fills the fraction `share` of `width` characters.
pub(super) fn bar(share: f64, width: u32) -> String {
    let cells = (0..width).take_while(|cell| f64::from(*cell) + 0.5 < share * f64::from(width));
    "█".repeat(cells.count())
}

/// Returns a copy of the server list with each server's memory multiplied by `memory`.
pub(super) fn resized(members: &[Member], memory: f64) -> Vec<Member> {
    let resized = |member: &Member| Member {
        name: member.name.clone(),
        capacity: member.capacity.times(memory),
    };
    members.iter().map(resized).collect()
}

/// Warns if items of several sizes compete for a memcached's few slab pages, today or in the fleet `other`.
pub(super) fn few_pages(fleet: &Fleet, other: &[Member]) -> Option<String> {
    let is_small =
        |member: &Member| matches!(member.capacity, Capacity::Slabs(bytes) if bytes < PAGES_BYTES_MIN);
    let has_few = fleet.members.iter().chain(other).any(is_small);
    (has_few && fleet.traffic.chunk_sizes().len() > 1).then(|| {
        "memcached gives each item size whole pages of 1 MiB. On servers with less than 16 MiB, that can cost several \
         points which the forecast does not see."
            .to_owned()
    })
}

/// Why a command gives no forecast.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoForecast {
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("{0}")]
    Mismatch(String),
}

/// Refuses a model that is far from the servers that it was fitted to. All of its figures would be as wrong.
pub(super) fn check_match(about: &About, fleet: &Fleet, model: &Model<'_>) -> Result<(), NoForecast> {
    let most = if fleet.filled.is_none() {
        MISMATCH_MAX.0
    } else {
        MISMATCH_MAX.1
    };
    if model.missing().abs() <= most {
        return Ok(());
    }
    let is_stuck = |server: &&Server| {
        !server.is_cache_node && server.evictions > 0.0 && server.used < STUCK_BELOW * server.memory
    };
    let why = match about.servers.iter().find(is_stuck) {
        Some(server) => format!(
            "{} evicts items although only {} of its memory is in use. Its pages probably belong to item sizes that \
             are gone. Restart it, or let it move pages with `-o slab_automove=1`",
            server.name,
            percent(Some(server.used / server.memory))
        ),
        None => {
            "The servers may still be warming up, or the traffic has changed. Ask again later, and watch for \
                 longer with --for"
                .to_owned()
        }
    };
    Err(NoForecast::Mismatch(format!(
        "the servers hit {} of the reads, but a simulation of the same servers hits {}. {why}",
        percent(Some(fleet.hit_rate)),
        percent(Some((fleet.hit_rate - model.missing()).clamp(0.0, 1.0)))
    )))
}

/// Warns if the model does not reproduce today's hit rate.
pub(super) fn unexplained(model: &Model<'_>) -> Option<String> {
    (model.missing().abs() > MISSING_MAX).then(|| {
        format!(
            "A simulation of the servers as they are is {} points off their hit rate. The forecast can be as far off.",
            three_digits((model.missing().abs() * 1e3).round() / 10.0)
        )
    })
}

/// Warns if the hit rate for any of the memory factors in `memories` is extrapolated beyond the recording.
/// `which` starts the warning's sentence.
pub(super) fn guessed(
    fleet: &Fleet,
    model: &Model<'_>,
    memories: impl IntoIterator<Item = f64>,
    which: &str,
) -> Option<String> {
    let retention = |memory| Some((memory, model.guess(memory)?.retention_seconds));
    let guesses = Vec::from_iter(memories.into_iter().filter_map(retention));
    let times = guesses.iter().map(|(_, seconds)| *seconds);
    let [shortest, longest] = [times.clone().reduce(f64::min)?, times.reduce(f64::max)?].map(seconds);
    let kept = match shortest == longest {
        true => format!("{shortest} or more"),
        false => format!("{shortest}, or {longest} at the largest size"),
    };
    let more = match guesses.iter().any(|(memory, _)| *memory > 1.0) {
        true => " If more memory holds all your keys, the hit rate can be far higher.",
        false => "",
    };
    Some(format!(
        "{which} extrapolated, and can be off by several points.{more} The recording lasted {}, and that much memory \
         keeps an item for about {kept}. To be sure, watch that long with --for and --requests.",
        seconds(fleet.traffic.seconds)
    ))
}

/// Warns if clients cycle through keys that barely fit, or do not fit, at any memory factor in `memories`.
pub(super) fn looped(model: &Model<'_>, memories: impl IntoIterator<Item = f64>) -> Option<String> {
    let found = memories.into_iter().find_map(|memory| model.tight_loop(memory))?;
    Some(format!(
        "{:.0} % of the requests form a loop that repeats every {}. Its keys need about {} today's memory. With less, \
         their hits depend on what the servers hold at the change, and the forecast can be far off.",
        found.share * 100.0,
        seconds(found.seconds),
        factor(Some(found.memory))
    ))
}

/// Formats the warnings at the end of an answer.
pub(super) fn warnings(warnings: impl IntoIterator<Item = String>) -> String {
    let warnings = warnings.into_iter();
    warnings
        .map(|warning| format!("\n{}", paragraph(&format!("Warning: {warning}"), "")))
        .collect()
}

/// Runs one simulation for each input, on several threads. The results keep the order of the inputs.
pub(super) fn for_each<I: Sync, R: Send, E: Send>(
    inputs: &[I],
    simulate: impl Fn(&I) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(THREADS_MAX));
    let simulate = &simulate;
    let mut results = Vec::new();
    for some in inputs.chunks(threads) {
        std::thread::scope(|scope| {
            let running: Vec<_> = some
                .iter()
                .map(|input| scope.spawn(move || simulate(input)))
                .collect();
            results.extend(
                running
                    .into_iter()
                    .map(|one| one.join().expect("a simulation does not panic")),
            );
        });
    }
    results.into_iter().collect()
}

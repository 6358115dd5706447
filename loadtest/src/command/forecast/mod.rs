//! `loadtest forecast`: predicts the cost of changing a running fleet. It reads the servers' statistics and
//! records their traffic with `watch`, unless a recording is given. It changes nothing on the servers.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use cluster::{HashKind, Placement, Server, Topology};
use futures_util::future::try_join_all;
use service::amount;

use super::record::{Capture, Stats, lost, stats, take};
use super::topology::{Target, target};
use crate::exit::Exit;
use crate::forecast::{Capacity, Change, Fleet, Forecast, Member, Model, Traffic};
use crate::number::{factor, percent, seconds, whole};
use crate::program;
use crate::record::{Recording, halves, trace};
use crate::table;
use crate::workload::trace::Trace;

/// Maximum ratio of lost events to recorded rows. Losing more makes keys look less popular than they are.
const LOST_MAX: f64 = 1e-3;
/// A hash counts as the clients' hash if it predicts the server of at least this fraction of the sampled
/// keys.
const PLACED_MIN: f64 = 0.95;
/// Interval between the two `stats` samples when a recording is given.
const LOOK: Duration = Duration::from_secs(10);
/// Memory factors and row labels for the final table.
const MEMORY: [(f64, &str); 3] = [(0.5, "half"), (1.0, "as now"), (2.0, "double")];
/// Width of the longest bar, in characters.
const BAR: f64 = 24.0;

/// Everything `forecast` was asked for.
#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("change"))]
pub struct ForecastArgs {
    /// All servers, with the names and in the order that your clients use. Example: --servers 10.0.0.1:11211,10.0.0.2:11211
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', required = true)]
    pub servers: Vec<String>,
    /// Client library or hash that places the keys, such as pymemcache, dalli or ketama [default: detected]
    #[arg(long, value_name = "NAME")]
    pub client: Option<HashKind>,
    /// Forecast the removal of this server. Example: --remove 10.0.0.2:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub remove: Option<String>,
    /// Forecast the addition of this server. It does not have to run. Example: --add 10.0.0.5:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub add: Option<String>,
    /// Forecast a restart of this server without its items. Example: --restart 10.0.0.2:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub restart: Option<String>,
    /// Forecast another memory size for all servers. Example: --memory 2x
    #[arg(long, value_name = "2x", group = "change", value_parser = times)]
    pub memory: Option<f64>,
    /// Requests to observe. More requests give a better forecast. Example: --requests 1000000
    #[arg(long, value_name = "N", default_value_t = 400_000)]
    pub requests: usize,
    /// Longest time to observe. Example: --for 10m
    #[arg(long = "for", value_name = "TIME", default_value = "4m", value_parser = amount::time)]
    pub length: Duration,
    /// Use this recording of `loadtest record` instead of observing the servers. Example: --recording recording.csv
    #[arg(long, value_name = "FILE")]
    pub recording: Option<PathBuf>,
}

fn times(text: &str) -> Result<f64, String> {
    let factor = text.strip_suffix('x').unwrap_or(text).parse().ok();
    factor
        .filter(|factor| (0.1..=10.0).contains(factor))
        .ok_or_else(|| "expected 0.1x to 10x, like 2x".to_owned())
}

/// Observes the servers, computes the forecast and prints it.
#[must_use]
pub fn main(args: &ForecastArgs) -> Exit {
    let servers = args.servers.iter().map(|server| target(server.trim(), true));
    let change = servers.collect::<Result<Vec<_>, _>>().and_then(|servers| {
        let change = Planned::read(args, &servers)?;
        Ok((servers, change))
    });
    let (servers, change) = match change {
        Ok(change) => change,
        Err(problem) => {
            eprintln!("{}: {problem}", program::name());
            return Exit::BadInput;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let told = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(observe(args, &servers)))
        .and_then(|(fleet, drift)| {
            let told = format_forecast(&fleet, &change).map_err(|error| error.to_string())?;
            Ok(told + &drift)
        });
    match told {
        Ok(told) => super::print(&told),
        Err(problem) => {
            eprintln!("{}: no forecast: {problem}", program::name());
            Exit::RunError
        }
    }
}

/// The change requested on the command line.
enum Planned {
    Remove(usize),
    Add(String),
    Restart(usize),
    Memory(f64),
}

impl Planned {
    fn read(args: &ForecastArgs, servers: &[Target]) -> Result<Self, String> {
        let position = |name: &String| {
            let found = servers.iter().position(|server| server.name == *name);
            found.ok_or_else(|| {
                let names: Vec<&str> = servers.iter().map(|server| &*server.name).collect();
                format!("`{name}` is none of the servers {}", names.join(", "))
            })
        };
        match (&args.remove, &args.add, &args.restart, args.memory) {
            (Some(_), ..) if servers.len() == 1 => Err("the only server cannot leave".to_owned()),
            (Some(name), ..) => position(name).map(Self::Remove),
            (_, Some(name), ..) if position(name).is_ok() => {
                Err(format!("`{name}` already is one of the servers"))
            }
            (_, Some(name), ..) => Ok(Self::Add(name.clone())),
            (_, _, Some(name), _) => position(name).map(Self::Restart),
            (.., Some(memory)) => Ok(Self::Memory(memory)),
            (.., None) => Err(
                "name the change with --remove, --add, --restart or --memory, such as --memory 2x".to_owned(),
            ),
        }
    }

    fn change(&self, fleet: &Fleet) -> Change {
        let mut members = fleet.members.clone();
        match self {
            Self::Remove(number) => drop(members.remove(*number)),
            Self::Add(name) => members.push(Member {
                name: name.clone(),
                capacity: mean(&members),
            }),
            Self::Restart(number) => return Change::Restart(*number),
            Self::Memory(factor) => members
                .iter_mut()
                .for_each(|member| member.capacity = member.capacity.times(*factor)),
        }
        Change::Members(members)
    }

    fn describe(&self, fleet: &Fleet) -> String {
        match self {
            Self::Remove(number) => format!("Without {}", fleet.members[*number].name),
            Self::Add(name) => format!("With {name}"),
            Self::Restart(number) => format!("After a restart of {}", fleet.members[*number].name),
            Self::Memory(factor) => format!("With {factor} times the memory"),
        }
    }
}

/// The mean capacity of the servers.
fn mean(members: &[Member]) -> Capacity {
    let count = members.len() as f64;
    let sum = |of: fn(Capacity) -> f64| members.iter().map(|member| of(member.capacity)).sum::<f64>();
    let amount = |capacity| match capacity {
        Capacity::Items(amount) | Capacity::Bytes(amount) | Capacity::Slabs(amount) => amount,
    };
    match members[0].capacity {
        Capacity::Items(_) => Capacity::Items(sum(amount) / count),
        Capacity::Bytes(_) | Capacity::Slabs(_) => Capacity::Bytes(sum(amount) / count),
    }
}

/// If the hit rate drifts by more than this during the recording, it is not a reliable baseline.
const DRIFT_MAX: f64 = 0.015;

/// Returns a warning if the hit rate differs between the two halves of the recordings.
fn drift(recordings: &[Recording]) -> String {
    match halves(recordings) {
        Some([before, after]) if (after - before).abs() > DRIFT_MAX => format!(
            "\nThe fleet has not settled: {} of its reads hit at first, {} at the end. Ask again when that stays the same.\n",
            percent(Some(before)),
            percent(Some(after))
        ),
        _ => String::new(),
    }
}

/// Measures the fleet. Returns it with the drift warning, which may be empty.
async fn observe(args: &ForecastArgs, servers: &[Target]) -> Result<(Fleet, String), String> {
    let (trace, taken) = match &args.recording {
        Some(file) => {
            let trace = Trace::open(file, None).map_err(|error| error.to_string())?;
            let before = try_join_all(servers.iter().map(stats)).await?;
            tokio::time::sleep(LOOK).await;
            let after = try_join_all(servers.iter().map(stats)).await?;
            let taken = Capture {
                recordings: Vec::new(),
                stats: before.into_iter().zip(after).collect(),
                silent: Vec::new(),
            };
            (trace, taken)
        }
        None => {
            let taken = take(servers, args.length, args.requests, 1.0).await?;
            let (text, _) = trace(&taken.recordings);
            let trace = Trace::of("the recording", text.as_bytes()).map_err(|error| error.to_string())?;
            (trace, taken)
        }
    };
    let grown = |name: &str| -> Result<f64, String> {
        let of = |(before, after): &(Stats, Stats)| Some(after.number(name)? - before.number(name)?);
        let sum: Option<f64> = taken.stats.iter().map(of).sum();
        sum.ok_or_else(|| format!("the servers do not tell `{name}`"))
    };
    let events: f64 = taken
        .stats
        .iter()
        .filter_map(|(before, after)| lost(before, after))
        .sum();
    if events > LOST_MAX * trace.rows.len() as f64 {
        return Err(format!(
            "{} events were lost beside {} recorded ones: the servers were too busy to report them. Record at a quieter time",
            whole(events),
            whole(trace.rows.len() as f64)
        ));
    }
    if grown("evictions")? + grown("extstore_objects_evicted").unwrap_or(0.0) == 0.0 {
        return Err(
            "the servers evict nothing, so all that is asked for is there: a change costs one miss for each key that \
             moves, and less memory might do"
                .to_owned(),
        );
    }
    let (hits, misses) = (grown("get_hits")?, grown("get_misses")?);
    let deletes = grown("delete_hits")? + grown("delete_misses")?;
    let traffic = Traffic::of(&trace, deletes / (hits + misses + deletes), 1.0)
        .ok_or_else(|| format!("{} requests say too little", trace.rows.len()))?;
    let mut members = Vec::new();
    let mut items = 0.0;
    for (server, (_, now)) in servers.iter().zip(&taken.stats) {
        let number = |name: &str| {
            now.number(name)
                .ok_or_else(|| format!("{}: no `{name}`", server.name))
        };
        let held = number("curr_items")?;
        items += held;
        members.push(Member {
            name: server.name.clone(),
            capacity: match now.number("hearth_ghost_hits") {
                // Flash counts towards the capacity, because items on flash also produce hits.
                Some(_) => Capacity::Bytes(
                    number("limit_maxbytes")? + now.number("extstore_limit_maxbytes").unwrap_or(0.0),
                ),
                None => Capacity::Items(held),
            },
        });
    }
    let fleet = Fleet {
        hash: placed_by(args.client, servers, &taken.recordings)?,
        members,
        traffic,
        items,
        hit_rate: hits / (hits + misses),
    };
    Ok((fleet, drift(&taken.recordings)))
}

/// Verifies the given client hash against the sampled keys' servers, or detects the hash from them.
fn placed_by(
    client: Option<HashKind>,
    servers: &[Target],
    recordings: &[Recording],
) -> Result<HashKind, String> {
    let placed = |hash: HashKind| {
        let topology = Topology::new(hash, servers.iter().map(|server| Server::new(&server.name)));
        let Ok(placement) = Placement::new(&topology) else {
            return 0.0;
        };
        let (mut right, mut all) = (0.0, 0.0);
        for (number, recording) in recordings.iter().enumerate() {
            for key in &recording.sample {
                all += 1.0;
                right += f64::from(u8::from(placement.owner(key) == number));
            }
        }
        if all == 0.0 { 1.0 } else { right / all }
    };
    let fits = |hash: &HashKind| placed(*hash) >= PLACED_MIN;
    let mut known = HashKind::names().filter_map(|name| name.parse().ok());
    match client {
        None => Ok(known.find(fits).unwrap_or_default()),
        Some(client) if fits(&client) => Ok(client),
        Some(client) => Err(format!(
            "{} of the keys lie where {client} puts them; {}. Check that the names and the order of the servers are those of your clients",
            percent(Some(placed(client))),
            known.find(fits).map_or_else(
                || "no client that is known here places them so".to_owned(),
                |hash| format!("they lie as {hash} puts them")
            )
        )),
    }
}

/// Formats the forecast: a summary, the recovery curve and a table of other cluster sizes.
fn format_forecast(fleet: &Fleet, planned: &Planned) -> Result<String, cluster::PlacementError> {
    let sizes = fleet.members.len().saturating_sub(1).max(1)..=fleet.members.len() + 1;
    let progress = super::progress("computing", 6 + 1 + 3 * sizes.clone().count() as u64);
    let model = Model::fit(fleet, &mut || progress.inc(1))?;
    progress.set_position(6);
    let forecast = model.forecast(&planned.change(fleet))?;
    let mut out = sentence(fleet, planned, &forecast);
    out += &curve(fleet, &forecast);

    let _ = writeln!(out, "\nin the long run, hit rate and database reads:");
    let mut rows = vec![[const { String::new() }; 4]];
    for (column, count) in sizes.clone().enumerate() {
        rows[0][column + 1] = format!("{count} servers");
    }
    "memory".clone_into(&mut rows[0][0]);
    for (factor_of_memory, name) in MEMORY {
        let mut row = [const { String::new() }; 4];
        name.clone_into(&mut row[0]);
        for (column, count) in sizes.clone().enumerate() {
            let members: Vec<Member> = (0..count)
                .map(|number| Member {
                    name: fleet
                        .members
                        .get(number)
                        .map_or("one more", |member| &member.name)
                        .to_owned(),
                    capacity: mean(&fleet.members).times(factor_of_memory),
                })
                .collect();
            let hit_rate = if factor_of_memory == 1.0 && count == fleet.members.len() {
                fleet.hit_rate
            } else {
                model.level(&members)?
            };
            row[column + 1] = format!("{} {}", percent(Some(hit_rate)), reads(fleet, hit_rate));
            progress.inc(1);
        }
        rows.push(row);
    }
    progress.finish_and_clear();
    out += &table::columns(&rows);
    Ok(out)
}

/// Formats the database read rate as a multiple of the current rate.
fn reads(fleet: &Fleet, hit_rate: f64) -> String {
    factor(Some((1.0 - hit_rate) / (1.0 - fleet.hit_rate)))
}

fn sentence(fleet: &Fleet, planned: &Planned, forecast: &Forecast) -> String {
    let first = forecast.windows[0];
    format!(
        "{} {} of reads hit instead of {}, for good.\nThe database gets {} its reads, and {} right after (first {} gets).\n",
        planned.describe(fleet),
        percent(Some(forecast.for_good)),
        percent(Some(fleet.hit_rate)),
        reads(fleet, forecast.for_good),
        reads(fleet, first.hit_rate),
        whole(first.until)
    )
}

fn curve(fleet: &Fleet, forecast: &Forecast) -> String {
    let worst = forecast
        .windows
        .iter()
        .map(|window| window.hit_rate)
        .fold(1.0, f64::min);
    let bar = |hit_rate: f64| {
        let full = (1.0 - hit_rate) / (1.0 - worst).max(f64::EPSILON) * BAR;
        "█".repeat((0..).take_while(|cell| f64::from(*cell) + 0.5 < full).count())
    };
    let gets_per_second = fleet.traffic.rate * (1.0 - fleet.traffic.sets - fleet.traffic.deletes);
    let mut rows = vec![["gets since", "after", "hit rate", "database reads", ""].map(str::to_owned)];
    rows.extend(forecast.windows.iter().map(|window| {
        [
            whole(window.until),
            seconds(window.until / gets_per_second),
            percent(Some(window.hit_rate)),
            reads(fleet, window.hit_rate),
            bar(window.hit_rate),
        ]
    }));
    rows.push([
        "for good".to_owned(),
        String::new(),
        percent(Some(forecast.for_good)),
        reads(fleet, forecast.for_good),
        bar(forecast.for_good),
    ]);
    format!("\n{}", table::columns(&rows))
}

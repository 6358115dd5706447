//! Formats the forecast for one planned server change: the hit rate right after it and in the long run.

use placement::{HashKind, Placement, PlacementError, Server, Topology};
use service::number::{bytes, percent, seconds, whole};
use service::text::table;

use super::ForecastArgs;
use super::evidence::Evidence;
use super::words::{self, NoForecast, bar, for_each, paragraph, resized, usual};
use crate::command::progress;
use crate::forecast::{Capacity, Change, Fleet, Forecast, Member, Model};
use crate::model::movement::{is_modulo, moved_by_modulo};
use crate::report::survival::Back;
use crate::workload::seed::mix;

/// Memory factors and row labels for the final table.
const MEMORY: [(f64, &str); 3] = [(0.5, "half"), (1.0, "as now"), (2.0, "double")];
/// Width of the longest bar, in characters.
const BAR: u32 = 16;
/// Size of a memcached slab page, the unit in which it assigns memory to a slab class.
const PAGE_BYTES: f64 = (1 << 20) as f64;

/// The keys whose placement is counted.
const PLACED_KEYS: u32 = 20_000;
/// The answer names evictions of a migration from this share of the items on.
const EVICTED_MIN: f64 = 0.01;

/// The change requested on the command line.
pub(super) enum Planned {
    Remove(usize),
    Add(String),
    Restart(usize),
    Memory(f64),
}

impl Planned {
    /// The share of all servers' `hits` that goes with a removed or restarted one, if that is known.
    fn share_of_its_server(&self, hits: &[f64]) -> Option<f64> {
        let (Self::Remove(number) | Self::Restart(number)) = self else {
            return None;
        };
        Some(hits.get(*number)? / hits.iter().sum::<f64>()).filter(|share| share.is_finite())
    }

    /// Returns `None` if the command line names no change.
    pub(super) fn read(args: &ForecastArgs, names: &[&str]) -> Result<Option<Self>, String> {
        let is_number = |name: &str| name.trim().parse::<u32>().is_ok();
        let position = |name: &String| {
            let found = names.iter().position(|known| *known == name.trim());
            found.ok_or_else(|| format!("`{name}` is none of the servers {}", names.join(", ")))
        };
        Ok(Some(
            match (&args.remove, &args.add, &args.restart, args.memory) {
                (Some(_), ..) if names.len() == 1 => return Err("the only server cannot leave".to_owned()),
                (Some(name), ..) => Self::Remove(position(name)?),
                (_, Some(name), ..) if position(name).is_ok() => {
                    return Err(format!("`{name}` already is one of the servers"));
                }
                (_, Some(name), ..) if is_number(name) && !names.iter().any(|name| is_number(name)) => {
                    return Err(format!(
                        "--add takes one server, such as 10.0.0.5:11211. For {name} more, use `{} resize`",
                        crate::program::name()
                    ));
                }
                (_, Some(name), ..) => Self::Add(name.clone()),
                (_, _, Some(name), _) => Self::Restart(position(name)?),
                (.., Some(memory)) => Self::Memory(memory),
                (.., None) => return Ok(None),
            },
        ))
    }

    /// The servers after the change.
    fn members(&self, fleet: &Fleet) -> Vec<Member> {
        let mut members = fleet.members.clone();
        match self {
            Self::Remove(number) => drop(members.remove(*number)),
            Self::Add(name) => members.push(typical(fleet, name)),
            Self::Restart(_) => {}
            Self::Memory(factor) => return resized(&members, *factor),
        }
        members
    }

    /// Returns `count` servers for the comparison table. Uses the planned server list if it has that many, so
    /// that the table agrees with the forecast's headline.
    fn with_count(&self, fleet: &Fleet, count: usize) -> Vec<Member> {
        let mut members = self.members(fleet);
        if !self.moves_keys() || members.len() != count {
            members.clone_from(&fleet.members);
            members.resize(count, typical(fleet, "one more"));
        }
        members
    }

    fn change(&self, fleet: &Fleet) -> Change {
        match self {
            Self::Restart(number) => Change::Restart(*number),
            _ => Change::Members(self.members(fleet)),
        }
    }

    fn moves_keys(&self) -> bool {
        matches!(self, Self::Remove(_) | Self::Add(_))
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

fn memory(members: &[Member]) -> f64 {
    members.iter().map(|member| member.capacity.amount()).sum()
}

/// Describes a server to add: it runs the same program as the first server and has the fleet's mean memory.
fn typical(fleet: &Fleet, name: &str) -> Member {
    let first = fleet.members[0].capacity;
    let mean = memory(&fleet.members) / fleet.members.len() as f64;
    Member {
        name: name.to_owned(),
        capacity: first.times(mean / first.amount()),
    }
}

/// Formats the forecast: a summary, the recovery curve, a table of other fleets and the warnings.
pub(super) fn answer(
    evidence: &Evidence,
    fleet: &Fleet,
    planned: &Planned,
    database: Option<f64>,
) -> Result<String, NoForecast> {
    let members = planned.members(fleet);
    let count = fleet.members.len() as f64;
    let growth = memory(&members) / memory(&fleet.members);
    let progress = progress("computing", 12);
    let model = Model::fit(fleet, growth.max(2.0 * (count + 1.0) / count), &mut || {
        progress.inc(1)
    })?;
    words::check_match(&evidence.about, fleet, &model).inspect_err(|_| progress.finish_and_clear())?;
    progress.set_position(8);
    let forecast = model.forecast(&planned.change(fleet))?;
    let copied = planned
        .moves_keys()
        .then(|| behind_router(fleet, &model, &members, &forecast));
    let copied = copied.transpose()?;
    progress.set_position(10);
    let name = match planned {
        Planned::Restart(number) => format!("{} restarts empty", fleet.members[*number].name),
        Planned::Memory(factor) => format!("{factor} times the memory"),
        Planned::Remove(_) | Planned::Add(_) => format!("{count} to {}", members.len()),
    };
    let rows = match &copied {
        Some(copied) => vec![
            (format!("{name}, warm with Hearth"), copied),
            (format!("{name}, cold"), &forecast),
        ],
        None => vec![(name, &forecast)],
    };
    let mut table = words::survival(fleet, database, &rows);
    let mut first_moment =
        |name: &str, lost: f64| table.add(name.to_owned(), fleet.hit_rate * (1.0 - lost), Back::Calculated);
    let [from, to] = [&fleet.members, &members].map(|servers| servers.len() as u64);
    let flows = Flows::count(fleet, &members)?;
    let has_modulo = evidence.about.hash.map(is_modulo);
    if matches!(planned, Planned::Restart(_)) || (planned.moves_keys() && has_modulo != Some(true)) {
        let hits = Vec::from_iter(evidence.about.servers.iter().map(|server| server.hits));
        let lost = planned.share_of_its_server(&hits);
        let lost = lost.unwrap_or(1.0 / from.max(to) as f64);
        first_moment("its first moment", (lost + flows.exchanged).min(1.0));
    }
    if planned.moves_keys() && has_modulo != Some(false) {
        first_moment("its first moment, by modulo", moved_by_modulo(from, to));
    }
    let mut out = table.text() + "\n" + &summary(evidence, fleet, planned, &forecast, growth);
    if let Some(copied) = &copied {
        let hash = evidence
            .about
            .hash
            .map_or_else(String::new, |hash| format!(" They place keys with {hash}."));
        out += &paragraph(
            &format!(
                "That is for clients and proxies that migrate nothing.{hash} Hearth's router migrates the items that \
                 move. Behind it, the database gets {} at first.",
                usual(fleet).words(copied.windows[0].hit_rate)
            ),
            "",
        );
        out.extend(
            flows
                .shortage(fleet.filled.unwrap_or(1.0))
                .map(|text| paragraph(&text, "")),
        );
    }
    out += &curve(fleet, &forecast, copied.as_ref());
    out += &other_fleets(fleet, &model, planned)?;
    let mut warnings = evidence.warnings.clone();
    warnings.extend(words::few_pages(fleet, &members));
    warnings.extend(words::unexplained(&model));
    warnings.extend(words::guessed(fleet, &model, [growth], "The lasting hit rate is"));
    warnings.extend(words::looped(&model, [growth]));
    if planned.moves_keys() && evidence.about.hash.is_none() {
        warnings.push(unknown_hash(fleet, planned)?);
    }
    progress.finish_and_clear();
    Ok(out + &words::warnings(warnings))
}

/// The keys that a change moves between the user's servers, as shares of all keys.
struct Flows {
    /// The keys that move from one server that stays to another.
    exchanged: f64,
    /// For each server that stays: its share of the fleet's memory, the keys that it has, and those that it takes.
    servers: Vec<[f64; 3]>,
}

impl Flows {
    fn count(fleet: &Fleet, after: &[Member]) -> Result<Self, PlacementError> {
        let placement = |members: &[Member]| {
            Placement::new(&Topology::new(
                fleet.hash,
                members.iter().map(|member| Server::new(&member.name)),
            ))
        };
        let old = placement(&fleet.members)?;
        let new = placement(after)?;
        let place_in =
            |members: &[Member], one: &Member| members.iter().position(|other| other.name == one.name);
        let stays = Vec::from_iter(
            fleet
                .members
                .iter()
                .map(|member| place_in(after, member).is_some()),
        );
        let former = Vec::from_iter(after.iter().map(|member| place_in(&fleet.members, member)));
        let all = memory(&fleet.members);
        let each = 1.0 / f64::from(PLACED_KEYS);
        let mut servers = Vec::from_iter(
            fleet
                .members
                .iter()
                .map(|member| [member.capacity.amount() / all, 0.0, 0.0]),
        );
        let mut exchanged = 0.0;
        for number in 0..PLACED_KEYS {
            let key = format!("{:016x}", mix(number.into()));
            let from = old.owner(key.as_bytes());
            servers[from][1] += each;
            if let Some(to) = former[new.owner(key.as_bytes())].filter(|to| *to != from) {
                servers[to][2] += each;
                exchanged += if stays[from] { each } else { 0.0 };
            }
        }
        servers.retain(|[_, _, taken]| *taken > 0.0);
        Ok(Self { exchanged, servers })
    }

    /// Says what the migration evicts, if the items take the share `filled` of the memory.
    fn shortage(&self, filled: f64) -> Option<String> {
        let mut evicted = 0.0;
        let mut needed = 1.0_f64;
        for [memory, held, taken] in &self.servers {
            let room = memory / filled;
            let peak = held.min(room) + taken;
            evicted += (peak - room).max(0.0);
            needed = needed.max(peak / room);
        }
        (evicted >= EVICTED_MIN).then(|| {
            format!(
                "The migration evicts up to {} of the items. To keep them, each server needs {} % more memory{}.",
                percent(Some(evicted)),
                whole((100.0 * needed - 100.0).ceil()),
                if self.exchanged > 0.0 { " until it ends" } else { "" }
            )
        })
    }
}

/// The forecast with Hearth's router, which copies the items. `plain` is the forecast without it.
fn behind_router(
    fleet: &Fleet,
    model: &Model<'_>,
    members: &[Member],
    plain: &Forecast,
) -> Result<Forecast, PlacementError> {
    // The router probes each server by storing a tiny item. A memcached with free memory permanently assigns
    // a slab page to that size.
    let takes_page = fleet.filled.is_some() && !fleet.traffic.has_tiny_items();
    let mut left = members.to_vec();
    if takes_page {
        for member in left.iter_mut() {
            if let Capacity::Slabs(bytes) = &mut member.capacity {
                *bytes = (*bytes - PAGE_BYTES).max(PAGE_BYTES);
            }
        }
    }
    Ok(Forecast {
        for_good: if left == members {
            plain.for_good
        } else {
            model.level(&left)?
        },
        windows: model.windows(&Change::Copied(left))?,
    })
}

/// Names the lasting effect of the change. If it has none, names the passing one.
fn headline(fleet: &Fleet, planned: &Planned, forecast: &Forecast) -> String {
    let change = planned.describe(fleet);
    let first = forecast.windows[0].hit_rate;
    let [today, at_first, for_good] =
        [fleet.hit_rate, first, forecast.for_good].map(|rate| percent(Some(rate)));
    if for_good != today {
        format!("{change} {for_good} of reads hit instead of {today}, for good.")
    } else if at_first != today && first < fleet.hit_rate {
        format!("{change} the hit rate falls to {at_first} at first, and then returns to {today}.")
    } else {
        format!("{change} {today} of reads hit, as they do today.")
    }
}

fn summary(
    evidence: &Evidence,
    fleet: &Fleet,
    planned: &Planned,
    forecast: &Forecast,
    growth: f64,
) -> String {
    let first = forecast.windows[0];
    let mut out = paragraph(&headline(fleet, planned, forecast), "");
    let database = format!(
        "The database gets {}, and {} right after (first {} gets).",
        usual(fleet).words(forecast.for_good),
        usual(fleet).cell(first.hit_rate),
        whole(first.until)
    );
    out += &paragraph(&database, "");
    if matches!(planned, Planned::Memory(_)) {
        let restart =
            "The first figures are for servers that keep their items. For a restart, see --restart.";
        out += &paragraph(restart, "");
    }
    if fleet.filled.is_some_and(|filled| filled > growth) {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "bytes, saturating"
        )]
        let [used, left] = [
            evidence.about.sum(|server| server.used),
            growth * memory(&fleet.members),
        ]
        .map(|amount| bytes(amount as u64));
        let full = format!(
            "The items will not fit: they take {used}, and {left} remain. The servers begin to evict."
        );
        out += &paragraph(&full, "");
    }
    out
}

/// Builds the warning that the clients' hash function is unknown, with the database load under modulo
/// hashing.
fn unknown_hash(fleet: &Fleet, planned: &Planned) -> Result<String, PlacementError> {
    let modulo = Fleet {
        hash: "modulo".parse::<HashKind>().expect("a known hash"),
        ..fleet.clone()
    };
    let first = Model::fit(&modulo, 1.0, &mut || {})?.windows(&planned.change(fleet))?[0];
    Ok(format!(
        "It is not known how your clients place keys. The figures are for consistent hashing. With modulo hashing, the \
         database gets {} at first. Give --servers in the order of your clients, as NAME=HOST:PORT if they have \
         names there, or add --client.",
        usual(fleet).words(first.hit_rate)
    ))
}

fn curve(fleet: &Fleet, forecast: &Forecast, copied: Option<&Forecast>) -> String {
    let rates = forecast.windows.iter().map(|window| window.hit_rate);
    let worst = rates.fold(forecast.for_good, f64::min);
    let row = |when: [String; 2], hit_rate: f64, with_replicas: Option<f64>| {
        let figures = |rate| format!("{} {}", percent(Some(rate)), usual(fleet).cell(rate));
        let mut row = when.to_vec();
        row.extend([
            figures(hit_rate),
            bar((1.0 - hit_rate) / (1.0 - worst).max(f64::EPSILON), BAR),
        ]);
        row.extend(with_replicas.map(figures));
        row
    };
    let mut head = vec!["gets since", "after", "hits, reads", "database"];
    head.extend(copied.map(|_| "with migration"));
    let mut rows = vec![head.into_iter().map(str::to_owned).collect()];
    for (number, window) in forecast.windows.iter().enumerate() {
        let when = [
            whole(window.until),
            seconds(window.until / fleet.traffic.gets_per_second()),
        ];
        rows.push(row(
            when,
            window.hit_rate,
            copied.map(|copied| copied.windows[number].hit_rate),
        ));
    }
    let for_good = forecast.for_good;
    rows.push(row(
        ["for good".to_owned(), String::new()],
        for_good,
        copied.map(|copied| copied.for_good),
    ));
    format!("\n{}", table(&[], &rows))
}

/// Formats a table of hit rates with one server more or fewer, and with half or double the memory. `~` marks
/// extrapolated values.
fn other_fleets(fleet: &Fleet, model: &Model<'_>, planned: &Planned) -> Result<String, PlacementError> {
    let today = fleet.members.len();
    let counts: Vec<usize> = (today.saturating_sub(1).max(1)..=today + 1).collect();
    let mut rows = vec![vec!["memory".to_owned()]];
    let servers = |count: &usize| format!("{count} {}", if *count == 1 { "server" } else { "servers" });
    rows[0].extend(counts.iter().map(servers));
    for (factor, name) in MEMORY {
        let cells = for_each(&counts, |count| {
            let members = resized(&planned.with_count(fleet, *count), factor);
            let hit_rate = model.level(&members)?;
            let mark = model
                .guess(memory(&members) / memory(&fleet.members))
                .map_or("", |_| "~");
            Ok::<_, PlacementError>(format!(
                "{mark}{} {}",
                percent(Some(hit_rate)),
                usual(fleet).cell(hit_rate)
            ))
        })?;
        rows.push([vec![name.to_owned()], cells].concat());
    }
    let table = table(&[], &rows);
    let legend = if table.contains('~') {
        " (~ is extrapolated)"
    } else {
        ""
    };
    Ok(format!(
        "\nin the long run, hit rate and database reads{legend}:\n{table}"
    ))
}

#[cfg(test)]
mod tests {
    use super::{Flows, Planned};

    #[test]
    fn full_servers_that_take_keys_evict_as_many() {
        let flows = Flows {
            exchanged: 0.6,
            servers: vec![[0.25, 0.25, 0.15]; 4],
        };
        assert!(flows.shortage(1.0).unwrap().contains("60.0 % of the items"));
        assert_eq!(flows.shortage(0.6), None);
    }

    #[test]
    fn the_first_moment_without_a_busy_server_costs_all_its_hits() {
        for planned in [Planned::Remove(1), Planned::Restart(1)] {
            assert_eq!(planned.share_of_its_server(&[10.0, 60.0, 10.0]), Some(0.75));
            assert_eq!(planned.share_of_its_server(&[0.0; 3]), None);
        }
    }
}

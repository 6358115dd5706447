//! Formats the output of `loadtest forecast` when no change is given: the fleet's size and the size it needs.

use placement::PlacementError;
use service::number::{self, percent, seconds, three_digits, whole};
use service::text::table;

use super::evidence::Evidence;
use super::words::{self, NoForecast, bar, for_each, paragraph, resized, usual};
use crate::command::observe::Contents;
use crate::command::progress;
use crate::forecast::{Capacity, Change, Fleet, Member, Model};
use crate::record::Found;
use crate::report::survival::Back;
use crate::workload::trace::Op;

/// The memory sizes in the hit rate chart, as multiples of today's memory.
const MEMORIES: [f64; 8] = [0.25, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0];
/// Less memory counts as enough if misses grow by at most the factor `MARGIN`, or by `NEGLIGIBLE` of all
/// gets.
const MARGIN: f64 = 1.05;
const NEGLIGIBLE: f64 = 0.001;
/// Bounds of the search for the least sufficient memory: the smallest fraction of today's, and the bisection
/// steps.
const SHRINK_MAX: f64 = 1.0 / 32.0;
const SHRINK_STEPS: u32 = 3;
/// The capacity assumed for servers with flash: memory plus flash, as a multiple of today's memory.
const WITH_FLASH: f64 = 4.0;
const PREFIXES_SHOWN: usize = 8;
const PREFIX_LEN_SHOWN: usize = 40;
const BAR: u32 = 30;

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "bytes, saturating"
)]
fn bytes(amount: f64) -> String {
    number::bytes(amount as u64)
}

/// How the search for the least memory ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    FoundLimit,
    /// Every size that it tried was enough.
    EndOfRange,
}

/// The inputs of the sizing report: a fleet's measurements and the simulation model fitted to them.
struct Sizing<'a> {
    evidence: &'a Evidence,
    fleet: &'a Fleet,
    model: Model<'a>,
    /// The memory of all servers, in bytes.
    memory: f64,
}

/// Formats the sizing report: memory use, other memory sizes, loss of a server, key prefixes and cache-node.
///
/// `contents` holds the first server's bytes per key prefix, or the reason why they are not known.
pub(super) fn answer(
    evidence: &Evidence,
    fleet: &Fleet,
    contents: &Result<Contents, String>,
    database: Option<f64>,
) -> Result<String, NoForecast> {
    let progress = progress("computing", 8 + MEMORIES.len() as u64 + 3);
    let sizing = Sizing {
        evidence,
        fleet,
        model: Model::fit(fleet, WITH_FLASH, &mut || progress.inc(1))?,
        memory: fleet.members.iter().map(|member| member.capacity.amount()).sum(),
    };
    words::check_match(&evidence.about, fleet, &sizing.model).inspect_err(|_| progress.finish_and_clear())?;
    progress.set_position(8);
    let rates = for_each(&MEMORIES, |memory| {
        sizing.hit_rate(*memory).inspect(|_| progress.inc(1))
    })?;
    let curve: Vec<(f64, f64)> = MEMORIES.into_iter().zip(rates).collect();
    let (least, search) = sizing.least_memory(&curve)?;
    let text = |text: String| paragraph(&text, "  ");
    let mut out = paragraph(&sizing.headline(), "");
    for (question, answer) in [
        ("How full are the servers?", text(sizing.fullness(contents))),
        (
            "What would more or less memory change?",
            text(sizing.shrinking(least, search)) + &sizing.chart(&curve),
        ),
        (
            "What does the loss of one server cost?",
            sizing.loss(curve[1].1, database)?,
        ),
        (
            "Which prefixes take the memory, and which earn the hits?",
            sizing.prefixes(contents),
        ),
        ("What would cache-node hit?", text(sizing.cache_node(&curve)?)),
    ] {
        out += &format!("\n{question}\n{answer}");
    }
    progress.finish_and_clear();
    let mut warnings = evidence.warnings.clone();
    warnings.extend(words::few_pages(
        fleet,
        &resized(&fleet.members, least.min(MEMORIES[0])),
    ));
    warnings.extend(words::unexplained(&sizing.model));
    let memories = MEMORIES.into_iter().chain([least]);
    warnings.extend(words::guessed(
        fleet,
        &sizing.model,
        memories,
        "Figures with ~ are",
    ));
    warnings.extend(words::looped(&sizing.model, MEMORIES));
    Ok(out + &words::warnings(warnings))
}

fn indented(rows: &[Vec<String>]) -> String {
    table(&[], rows)
        .lines()
        .map(|line| format!("  {line}\n"))
        .collect()
}

impl Sizing<'_> {
    fn hit_rate(&self, memory: f64) -> Result<f64, PlacementError> {
        self.model.level(&resized(&self.fleet.members, memory))
    }

    fn mark(&self, memory: f64) -> &'static str {
        self.model.guess(memory).map_or("", |_| "~")
    }

    fn headline(&self) -> String {
        let fleet = self.fleet;
        let servers = self.fleet.members.len();
        format!(
            "{} of reads hit on {servers} {} with {}. They got {} reads a second during {}.",
            percent(Some(fleet.hit_rate)),
            if servers == 1 { "server" } else { "servers" },
            bytes(self.memory),
            whole(fleet.traffic.gets_per_second()),
            seconds(fleet.traffic.seconds)
        )
    }

    fn fullness(&self, contents: &Result<Contents, String>) -> String {
        let about = &self.evidence.about;
        let evicting = about
            .servers
            .iter()
            .filter(|server| server.evictions > 0.0)
            .count();
        let evictions = match evicting {
            0 => "They evict nothing.".to_owned(),
            all if all == about.servers.len() => "They are full, and evict items.".to_owned(),
            some => format!("Items are evicted on {some} of them."),
        };
        let read = match contents {
            Ok(contents) => {
                let sum = |of: fn(&(f64, f64)) -> f64| contents.prefixes.values().map(of).sum::<f64>();
                let server = &about.servers[0];
                let which = match contents.is_whole || server.is_cache_node {
                    true => "the stored bytes",
                    false => "the bytes of the oldest million items",
                };
                let read = percent(Some(sum(|bytes| bytes.1) / sum(|bytes| bytes.0)));
                format!(
                    "On {}, {read} of {which} were read again after they were stored.",
                    server.name
                )
            }
            Err(why) => format!("It is not known how much of that is read again: {why}."),
        };
        let used = percent(Some((about.sum(|server| server.used) / self.memory).min(1.0)));
        format!(
            "{} items take {used} of the memory. {evictions} {read}",
            whole(self.fleet.items)
        )
    }

    /// Finds the smallest fraction of today's memory that causes at most 5 % more misses, or negligibly more.
    fn least_memory(&self, curve: &[(f64, f64)]) -> Result<(f64, Search), PlacementError> {
        let misses = 1.0 - self.fleet.hit_rate;
        let is_enough = |hit_rate: f64| 1.0 - hit_rate <= (MARGIN * misses).max(misses + NEGLIGIBLE);
        let smaller = curve.iter().rev().skip_while(|(memory, _)| *memory >= 1.0);
        let end = SHRINK_MAX.max(self.model.least_memory());
        let mut enough = 1.0_f64;
        let mut too_small = end;
        let mut search = Search::EndOfRange;
        for &(memory, hit_rate) in smaller {
            if !is_enough(hit_rate) {
                too_small = memory;
                search = Search::FoundLimit;
                break;
            }
            enough = memory;
        }
        for _ in 0..SHRINK_STEPS {
            let middle = (enough * too_small.min(enough)).sqrt();
            if is_enough(self.hit_rate(middle)?) {
                enough = middle;
            } else {
                too_small = middle;
                search = Search::FoundLimit;
            }
        }
        Ok((enough, search))
    }

    fn shrinking(&self, least: f64, search: Search) -> String {
        if least >= 1.0 {
            return "The fleet cannot shrink for at most 5 % more misses.".to_owned();
        }
        let today = self.fleet.members.len() as f64;
        let servers = match (least * today).ceil() {
            needed if needed < today => format!("That takes {needed} of the {today} servers."),
            _ if today > 1.0 => "That saves less than one server.".to_owned(),
            _ => String::new(),
        };
        let end = match search {
            Search::FoundLimit => "",
            Search::EndOfRange => " The search ends at that size, so even less may be enough.",
        };
        format!(
            "For at most 5 % more misses, the fleet can shrink to {}{}, or {:.0} % of its memory.{end} {servers}",
            self.mark(least),
            bytes(least * self.memory),
            least * 100.0
        )
    }

    fn chart(&self, curve: &[(f64, f64)]) -> String {
        let mut rows = vec![
            ["memory", "", "hit rate", "", "database"]
                .map(str::to_owned)
                .to_vec(),
        ];
        rows.extend(curve.iter().map(|&(memory, hit_rate)| {
            vec![
                if memory == 1.0 {
                    "now".to_owned()
                } else {
                    format!("{memory}×")
                },
                bytes(memory * self.memory),
                format!("{}{}", self.mark(memory), percent(Some(hit_rate))),
                bar(hit_rate, BAR),
                usual(self.fleet).cell(hit_rate),
            ]
        }));
        format!("\n{}", indented(&rows))
    }

    /// Describes what losing the busiest server costs. `half` is the hit rate with half the memory, which
    /// equals that of storing each item twice.
    fn loss(&self, half: f64, database: Option<f64>) -> Result<String, PlacementError> {
        let fleet = self.fleet;
        let about = &self.evidence.about;
        let servers = about.servers.iter().enumerate();
        let (number, busiest) = servers
            .max_by(|one, other| one.1.hits.total_cmp(&other.1.hits))
            .expect("a server");
        let down = fleet.hit_rate - busiest.hits / about.sum(|server| server.gets);
        let restart = self.model.forecast(&Change::Restart(number))?;
        let replicas = match fleet.members.len() {
            1 => "With a replica of each item on a second server, the loss costs nothing.".to_owned(),
            _ => format!(
                "With two replicas of each item, the loss costs nothing, unless full servers evict replicas. That needs twice the memory. In today's memory, \
                 two replicas hit {}{}, and the database always gets {}.",
                self.mark(0.5),
                percent(Some(half)),
                usual(fleet).words(half)
            ),
        };
        let mut table = words::survival(
            fleet,
            database,
            &[("the busiest restarts empty".to_owned(), &restart)],
        );
        table.add("the busiest is down".to_owned(), down.max(0.0), Back::Never);
        table
            .below
            .push(format!("The busiest server is {}. {replicas}", busiest.name));
        Ok(table.text())
    }

    fn prefixes(&self, contents: &Result<Contents, String>) -> String {
        let Evidence {
            trace,
            seen,
            prefixes,
            ..
        } = self.evidence;
        // Count the gets and hits for each key prefix.
        let mut groups = [(0.0, 0.0); 256];
        for (_, seen) in trace.rows.iter().zip(seen).filter(|(row, _)| row.op == Op::Get) {
            groups[usize::from(seen.group)].0 += 1.0;
            groups[usize::from(seen.group)].1 += f64::from(seen.found == Found::Hit);
        }
        let listed = contents.as_ref().ok().map(|contents| &contents.prefixes);
        let memory_of = |prefix: &str| listed.map(|listed| listed.get(prefix).map_or(0.0, |bytes| bytes.0));
        let reads_of = |prefix: &str| {
            let group = prefixes.iter().position(|known| known == prefix);
            group.map_or((0.0, 0.0), |group| groups[group + 1])
        };
        let all_memory = listed.map(|listed| listed.values().map(|bytes| bytes.0).sum::<f64>());
        let all = groups
            .iter()
            .fold((0.0, 0.0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let weight = |prefix: &str| {
            let memory = memory_of(prefix)
                .zip(all_memory)
                .map_or(0.0, |(part, all)| part / all);
            memory + reads_of(prefix).0 / all.0
        };
        let mut names: Vec<&String> = listed
            .into_iter()
            .flatten()
            .map(|(prefix, _)| prefix)
            .chain(prefixes)
            .collect();
        names.retain(|prefix| !prefix.is_empty() && weight(prefix) >= 0.01);
        names.sort_by(|one, other| weight(other).total_cmp(&weight(one)).then(one.cmp(other)));
        names.dedup();
        names.truncate(PREFIXES_SHOWN);
        if names.is_empty() {
            let why = match contents {
                Ok(_) => "The keys have no common prefixes, such as `user:`.".to_owned(),
                Err(why) => format!("That is not known: {why}."),
            };
            return paragraph(&why, "  ");
        }
        let row = |name: &str, memory: Option<f64>, (gets, hits): (f64, f64)| {
            let memory = memory.zip(all_memory).map(|(part, all)| part / all);
            let shares = [memory, Some(hits / all.1), Some(hits / gets)].map(percent);
            [
                vec![name.chars().take(PREFIX_LEN_SHOWN).collect()],
                shares.to_vec(),
            ]
            .concat()
        };
        let mut rows = vec![
            ["prefix", "memory", "hits", "hit rate"]
                .map(str::to_owned)
                .to_vec(),
        ];
        let mut other_memory = all_memory;
        let mut others = all;
        for prefix in names {
            let memory = memory_of(prefix);
            let reads = reads_of(prefix);
            other_memory = other_memory.zip(memory).map(|(rest, part)| rest - part);
            others = (others.0 - reads.0, others.1 - reads.1);
            rows.push(row(prefix, memory, reads));
        }
        if others.0 > 0.0 || other_memory.is_some_and(|bytes| bytes > 0.0) {
            rows.push(row("other keys", other_memory, others));
        }
        indented(&rows)
    }

    fn cache_node(&self, curve: &[(f64, f64)]) -> Result<String, PlacementError> {
        let fleet = self.fleet;
        let is_ours = self
            .evidence
            .about
            .servers
            .iter()
            .all(|server| server.is_cache_node);
        let (same, flash) = if is_ours {
            (
                "These servers are cache-nodes.".to_owned(),
                curve[curve.len() - 1].1,
            )
        } else {
            let rates = for_each(&[1.0, WITH_FLASH], |memory| {
                let node = |member: Member| Member {
                    capacity: Capacity::Bytes(member.capacity.amount()),
                    ..member
                };
                self.model.level(
                    &resized(&fleet.members, *memory)
                        .into_iter()
                        .map(node)
                        .collect::<Vec<_>>(),
                )
            })?;
            // A cache-node fits more items than memcached, so mark its hit rate as extrapolated if that of 10
            // % more memory is.
            let mark = self.mark(1.1);
            let rate = percent(Some(rates[0]));
            let same = format!(
                "With the same memory, {mark}{rate}: the database gets {}.",
                usual(fleet).words(rates[0])
            );
            (same, rates[1])
        };
        Ok(format!(
            "{same} With {} times as much flash beside the memory, up to {}{}: the database gets {}.",
            three_digits(WITH_FLASH - 1.0),
            self.mark(WITH_FLASH),
            percent(Some(flash)),
            usual(fleet).words(flash)
        ))
    }
}

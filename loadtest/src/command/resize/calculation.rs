//! The answer of `resize` for a user's own numbers: a table of limits, and the steps that keep the database within its
//! capacity.

use cluster::HashKind;
use serde_json::{Value, json};

use super::ResizeArgs;
use super::dashboard::{KEY_LEN, VALUE_LEN};
use super::memory::{Memory, bytes};
use super::way::Way;
use crate::model::limits::{Dashboard, Steps, is_modulo, lost_share, moved_by_modulo};
use crate::number::count;
use crate::program;
use crate::report::change::Usual;
use crate::report::survival::{Back, Survival, time};

/// The speeds for which the time of a copy is given: items and bytes in a second. The slower one counts.
const COPY_SPEEDS: [(f64, &str); 2] = [(1e5, "100,000 items a second"), (1.25e8, "1 Gbit/s")];

pub(super) struct Calculation<'a> {
    args: &'a ResizeArgs,
    pub(super) site: Dashboard,
    pub(super) copies: u64,
    memory: Memory,
    /// Whether the user's hash moves keys between the servers that stay.
    is_modulo: bool,
    pub(super) table: Survival,
}

/// Warns of numbers that no cache has together. They would make the limits too narrow.
fn contradiction(site: &Dashboard) -> Option<&'static str> {
    let stored = site
        .sets
        .zip(site.ttl_seconds)
        .map_or(f64::INFINITY, |(sets, ttl)| sets * ttl);
    match site.evictions > Some(10.0 * site.sets.unwrap_or(site.reads)) {
        true => Some("Check --evictions: it looks like a counter, and must be a rate."),
        false => (site.items > 2.0 * stored)
            .then_some("Check --ttl: at this rate of sets, your items must live longer."),
    }
}

fn servers(number: u64) -> String {
    match number {
        1 => "one server".to_owned(),
        _ => format!("{} servers", count(number)),
    }
}

impl<'a> Calculation<'a> {
    pub(super) fn new(args: &'a ResizeArgs, site: Dashboard) -> Result<Self, String> {
        let copies = args.copies.unwrap_or(1);
        let copies = args.checked_copies(copies, &format!("--copies {copies}"))?;
        let mut calculation = Self {
            args,
            site,
            copies,
            memory: Memory::new(args, &site, copies)?,
            is_modulo: args.hash.first().is_some_and(|hash| is_modulo(*hash)),
            table: Survival::new(
                Usual {
                    hit_rate: site.hit_rate,
                    reads: site.reads,
                },
                args.dashboard.database,
            ),
        };
        if args.from != args.to {
            calculation.add_change();
        }
        calculation.add_restarts();
        calculation
            .table
            .above
            .extend(contradiction(&site).map(str::to_owned));
        calculation.table.below = calculation.advice();
        Ok(calculation)
    }

    fn lost_consistently(&self) -> f64 {
        let (from, to) = (self.args.from, self.args.to);
        lost_share(from.abs_diff(to), from.max(to), self.copies)
    }

    /// The share of the items that the cold change loses.
    pub(super) fn lost(&self) -> f64 {
        match self.is_modulo {
            true => moved_by_modulo(self.args.from, self.args.to),
            false => self.lost_consistently(),
        }
    }

    /// `kept` is the share of the items for which there is room.
    fn add_row(&mut self, name: String, lost: f64, kept: f64) {
        let back = match self.site.back_seconds(lost) {
            _ if self.site.back_seconds(1.0 - kept) > 0.0 => Back::MaybeNever,
            0.0 => Back::AtOnce,
            seconds => Back::Within(seconds.ceil()),
        };
        self.table
            .add(name, self.site.hit_rate * kept.min(1.0 - lost), back);
    }

    fn add_change(&mut self) {
        let (from, to, kept) = (self.args.from, self.args.to, self.memory.kept);
        self.table
            .above
            .splice(0..0, self.memory.sentence.clone().filter(|_| to < from));
        self.add_row(format!("{from} to {to}, warm with Hearth"), 0.0, kept);
        for way in Way::all(self.args, HashKind::Rendezvous)
            .iter()
            .filter(|way| !way.is_warm)
        {
            let lost = match is_modulo(way.hash) {
                true => moved_by_modulo(from, to),
                false => self.lost_consistently(),
            };
            self.add_row(format!("{from} to {to}, {}", way.name), lost, kept);
        }
        if self.args.hash.is_empty() && self.copies == 1 {
            self.add_row(
                format!("{from} to {to}, cold, modulo hashing"),
                moved_by_modulo(from, to),
                kept,
            );
        }
    }

    fn add_restarts(&mut self) {
        let (all, copies) = (self.args.from, self.copies);
        self.add_row(
            "one server restarts empty".to_owned(),
            lost_share(1, all, copies),
            1.0,
        );
        if (2..all).contains(&copies) {
            self.add_row(
                format!("{copies} restart empty at once"),
                lost_share(copies, all, copies),
                1.0,
            );
        }
        if all > 1 {
            self.add_row("all restart empty at once".to_owned(), 1.0, 1.0);
        }
    }

    /// The step that loses most is that beside the fewest servers. With modulo hashing, a small step loses no less.
    fn cold_steps(&self) -> Option<Steps> {
        let (all, fewest) = (
            self.args.from.abs_diff(self.args.to),
            self.args.from.min(self.args.to),
        );
        let at_once = self
            .table
            .spare(self.site.hit_rate * self.memory.kept.min(1.0 - self.lost()))
            .filter(|_| all > 0)?;
        if at_once >= 0.0 {
            return Some(Steps {
                servers: all,
                pause_seconds: 0.0,
            });
        }
        let spare = self
            .table
            .spare(self.site.hit_rate * self.memory.kept)
            .filter(|_| !self.is_modulo)?;
        self.site
            .steps(all, spare, |step| lost_share(step, fewest + step, self.copies))
    }

    fn restart_steps(&self) -> Option<Steps> {
        let all = self.args.from;
        self.site
            .steps(all, self.table.spare(self.site.hit_rate)?, |step| {
                lost_share(step, all, self.copies)
            })
    }

    /// The items that a warm change copies, and their bytes.
    fn copied(&self) -> [f64; 2] {
        let (from, to) = (self.args.from, self.args.to);
        let moved = if self.is_modulo {
            self.lost()
        } else {
            lost_share(from.abs_diff(to), from.max(to), 1)
        };
        let items = moved * self.site.items * self.copies as f64;
        let size = items * (KEY_LEN + self.args.dashboard.value_size.unwrap_or(VALUE_LEN) as f64);
        [items, size.min(moved * self.memory.needed_bytes * to as f64)]
    }

    fn in_steps(&self, steps: Steps) -> String {
        let wait = match (self.copies, steps.pause_seconds) {
            (1, pause) => time(pause),
            (_, 0.0) => "until all is well".to_owned(),
            (_, pause) => format!("at least {}", time(pause)),
        };
        format!(
            "{} at a time, and wait {wait} in between.",
            servers(steps.servers)
        )
    }

    fn advice(&self) -> Vec<String> {
        let (from, to, mut advice) = (self.args.from, self.args.to, Vec::new());
        if from != to {
            let [items, size] = self.copied();
            let [by_items, by_bytes] = [(items, COPY_SPEEDS[0]), (size, COPY_SPEEDS[1])]
                .map(|(amount, (speed, name))| (amount / speed, name));
            let (seconds, speed) = if by_items.0 > by_bytes.0 {
                by_items
            } else {
                by_bytes
            };
            let values = if self.args.dashboard.value_size.is_none() && size >= items * VALUE_LEN as f64 {
                " of 1 KiB values"
            } else {
                ""
            };
            advice.push(format!(
                "Warm, the router copies {}{values}: {} at {speed}.",
                bytes(size),
                time(seconds)
            ));
        }
        match self.table.spare(self.site.hit_rate) {
            None => advice
                .push("For safe steps, add --database with the reads a second that it can take.".to_owned()),
            Some(..0.0) => advice.push(
                "The database is overloaded before any change. Check --database and --hit-rate.".to_owned(),
            ),
            Some(_) => {
                advice.extend((from != to).then(|| self.cold_advice()));
                advice.push(self.restart_advice());
            }
        }
        advice.push(match self.copies {
            1 => "A server that stays down keeps the database at its worst figure.".to_owned(),
            copies => format!("{copies} servers that stay down keep the database at their worst figure."),
        });
        advice.extend(self.memory.sentence.clone().filter(|_| to > from));
        advice.push(format!(
            "These are limits. For your own traffic: {} forecast --servers …",
            program::name()
        ));
        advice
    }

    fn cold_advice(&self) -> String {
        let (from, to) = (self.args.from, self.args.to);
        let verb = if to > from { "add" } else { "remove" };
        match self.cold_steps() {
            Some(steps) if steps.servers == from.abs_diff(to) => {
                format!("Cold, you can {verb} {} at once.", servers(steps.servers))
            }
            Some(steps) => format!("Cold, {verb} {}", self.in_steps(steps)),
            None if self.table.spare(self.site.hit_rate * self.memory.kept) < Some(0.0) => {
                "Neither copying nor small steps make up for too little memory.".to_owned()
            }
            None => "Cold, no step is safe. Make this change warm.".to_owned(),
        }
    }

    fn restart_advice(&self) -> String {
        match self.restart_steps() {
            Some(steps) if steps.servers == self.args.from => {
                "The database can take a restart of all servers at once.".to_owned()
            }
            Some(steps) if self.copies > 1 && steps.servers >= self.copies => format!(
                "Restart one server at a time, which costs no hit. At the most, restart {}",
                self.in_steps(steps)
            ),
            Some(steps) => format!("Restart {}", self.in_steps(steps)),
            None => {
                "Not even one server may be lost. Keep copies (`hearth router --copies 2`), or limit the \
                     misses with `hearth router --protect-database error`."
                    .to_owned()
            }
        }
    }

    /// The field `calculated` of the JSON document. Five numbers give no lower limit but 0.
    pub(super) fn json(&self) -> Value {
        let (lost, site) = (self.lost(), &self.site);
        let first_hit_rate = site.hit_rate * (1.0 - lost);
        let recovers = site.back_seconds(1.0 - self.memory.kept) == 0.0
            && self.table.spare(first_hit_rate).is_none_or(|spare| spare >= 0.0);
        let range = |most: f64| recovers.then_some([0.0, most.ceil()]);
        json!({
            "items_lost": lost,
            "first_hit_rate": first_hit_rate,
            "recovery_seconds": range(site.back_seconds(lost)),
            "extra_reads": range(site.extra_reads(lost)),
            "lasting_hit_rate": self.memory.lasting_hit_rate,
            "items_fit": self.memory.fits,
            "memory_needed_bytes": self.memory.needed_bytes.ceil(),
            "copied_bytes": self.copied()[1].round(),
            "cold_steps": self.cold_steps(),
            "restart_steps": self.restart_steps(),
            "table": self.table.rows,
            "sentences": Vec::from_iter(self.table.above.iter().chain(&self.table.below)),
        })
    }
}

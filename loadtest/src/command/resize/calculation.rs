//! The answer of `resize` for a user's own numbers: a table of limits, and the steps that keep the database within its
//! capacity.

use placement::{HashKind, KeyHash};
use serde_json::{Value, json};
use service::number::count;

use super::ResizeArgs;
use super::memory::{Memory, bytes, percent_more};
use super::way::Way;
use crate::model::limits::{Dashboard, Steps};
use crate::model::movement::{Spread, lost_share};
use crate::program;
use crate::report::change::Usual;
use crate::report::survival::{Back, Survival, reads, share, time};

/// The speeds for which the time of a copy is given: items and bytes in a second. The slower one counts.
const COPY_SPEEDS: [(f64, &str); 2] = [(1e5, "100,000 items a second"), (1.25e8, "1 Gbit/s")];
/// A safe step leaves this share of the database's capacity free, for chance and for servers that are a little busier.
const MARGIN: f64 = 0.1;
/// Dashboards round, so the busiest server may seem to have only this multiple of an equal share.
const ROUNDED: f64 = 0.9;

/// A row of the table for a cold change.
pub(super) struct Cold {
    /// The name of its hash.
    pub(super) name: String,
    pub(super) spread: Spread,
}

pub(super) struct Calculation<'a> {
    pub(super) args: &'a ResizeArgs,
    pub(super) site: Dashboard,
    pub(super) replicas: u64,
    pub(super) memory: Memory,
    /// The first has the user's hash, for which all other rows hold too.
    pub(super) cold: Vec<Cold>,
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

pub(super) fn servers(number: u64) -> String {
    match number {
        1 => "one server".to_owned(),
        _ => format!("{} servers", count(number)),
    }
}

impl<'a> Calculation<'a> {
    pub(super) fn new(args: &'a ResizeArgs, site: Dashboard) -> Result<Self, String> {
        let from = args.from;
        let to = args.to;
        let replicas = args.copies.unwrap_or(1);
        let replicas = args.checked_replicas(replicas, &format!("--copies {replicas}"))?;
        if site
            .busiest
            .is_some_and(|busiest| busiest * (from as f64) < ROUNDED)
        {
            return Err(format!(
                "--busiest is too low: the busiest of {} has at least {} of the reads",
                servers(from),
                share(1.0 / from as f64)
            ));
        }
        let mut ways = Way::all(args, HashKind::Rendezvous);
        ways.retain(|way| !way.is_warm);
        let mut cold = Vec::from_iter(ways.iter().map(|way| Cold {
            name: way.hash.to_string(),
            spread: Spread::of(way.hash),
        }));
        let mut names = Vec::from_iter(ways.into_iter().map(|way| way.name));
        if args.hash.is_empty() && replicas == 1 {
            names.push("cold, modulo hashing".to_owned());
            cold.push(Cold {
                name: "modulo hashing".to_owned(),
                spread: Spread::of(HashKind::Modulo(KeyHash::Md5)),
            });
        }
        let mut calculation = Self {
            args,
            site,
            replicas,
            memory: Memory::new(
                args,
                &site,
                replicas,
                (&cold[0].name, &cold[0].spread.movement(from, to)),
            )?,
            cold,
            table: Survival::new(
                Usual {
                    hit_rate: site.hit_rate,
                    reads: site.reads,
                },
                args.dashboard.database,
            ),
        };
        calculation
            .memory
            .take_forecast(args.predicted.lasting, site.hit_rate);
        if from != to {
            calculation.add_change(&names);
        }
        calculation.add_restarts();
        calculation
            .table
            .above
            .extend(contradiction(&site).map(str::to_owned));
        calculation.table.below = calculation.advice();
        Ok(calculation)
    }

    /// The share of the items that a cold change loses.
    fn lost_items(&self, spread: &Spread, from: u64, to: u64) -> f64 {
        match self.replicas {
            1 => spread.movement(from, to).moved,
            replicas => lost_share(from.abs_diff(to), from.max(to), replicas),
        }
    }

    /// The share of the hits that a cold change loses.
    fn lost_hits(&self, spread: &Spread, from: u64, to: u64) -> f64 {
        let keys = self.lost_items(spread, from, to);
        let some = from.abs_diff(to);
        let lost = match to > from && self.replicas == 1 {
            true => self.site.lost_to_new_servers(keys, some, self.args.from),
            false => self.site.lost_hits(keys, some, self.args.from),
        };
        self.with_last_replicas(lost, some, from.max(to))
    }

    /// The share of the hits whose only replica is on one of `all` full servers.
    fn lost_with_last_replicas(&self, all: u64) -> f64 {
        match self.args.predicted.lost_with_server {
            // Fewer servers are fuller than those of the forecast.
            Some(lost) if all >= self.args.from => lost,
            _ => self.site.lost_with_last_replicas(self.replicas, all),
        }
    }

    /// Adds the hits of keys that have only one replica left, on `some` of `all` servers.
    fn with_last_replicas(&self, lost: f64, some: u64, all: u64) -> f64 {
        if self.replicas == 1 || !self.memory.is_full {
            return lost;
        }
        let last = some as f64 * self.lost_with_last_replicas(all);
        let share = some as f64 / all as f64;
        let without_replicas = self.site.lost_hits(share, some, self.args.from);
        (lost + last).min(without_replicas.max(lost)).min(1.0)
    }

    /// The share of the hits that the user's cold change loses.
    pub(super) fn lost(&self) -> f64 {
        self.lost_hits(&self.cold[0].spread, self.args.from, self.args.to)
    }

    /// The share of the hits that is lost if `some` of `all` servers restart empty.
    pub(super) fn lost_in_restart(&self, some: u64, all: u64) -> f64 {
        // The busiest server's share includes that of a ring's largest server.
        let keys = match self.replicas == 1 && (self.site.busiest.is_none() || all != self.args.from) {
            true => self.cold[0].spread.largest_share(some, all),
            false => lost_share(some, all, self.replicas),
        };
        self.with_last_replicas(self.site.lost_hits(keys, some, self.args.from), some, all)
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

    /// `names` has the name of each cold row.
    fn add_change(&mut self, names: &[String]) {
        let from = self.args.from;
        let to = self.args.to;
        let kept = self.memory.kept;
        self.table.above.splice(0..0, self.memory.room.clone());
        self.add_row(
            format!("{from} to {to}, warm with Hearth"),
            self.memory.evicted,
            kept,
        );
        for (number, name) in names.iter().enumerate() {
            let lost = self.lost_hits(&self.cold[number].spread, from, to);
            self.add_row(format!("{from} to {to}, {name}"), lost, kept);
        }
    }

    fn add_restarts(&mut self) {
        let all = self.args.from;
        let replicas = self.replicas;
        self.add_row(
            "one server restarts empty".to_owned(),
            self.lost_in_restart(1, all),
            1.0,
        );
        if (2..all).contains(&replicas) {
            self.add_row(
                format!("{replicas} restart empty at once"),
                self.lost_in_restart(replicas, all),
                1.0,
            );
        }
        if all > 1 {
            self.add_row("all restart empty at once".to_owned(), 1.0, 1.0);
        }
    }

    /// The further reads that a safe step may cause, if the servers have room for this share of the items.
    fn safe_reads(&self, kept: f64) -> Option<f64> {
        let spare = self.table.spare(self.site.hit_rate * kept)?;
        Some((spare - MARGIN * self.args.dashboard.database?).max(0.0))
    }

    /// A step is priced beside the fewest servers, where a consistent hash loses most. If the hash moves keys between
    /// the servers that stay, a small step loses no less than the whole change.
    pub(super) fn cold_steps(&self, spread: &Spread) -> Option<Steps> {
        let from = self.args.from;
        let to = self.args.to;
        let kept = self.memory.kept;
        let all = from.abs_diff(to);
        let fewest = from.min(to);
        let is_bearable = self.table.spare(self.site.hit_rate * kept)? >= 0.0;
        if all == 0 || !is_bearable {
            return None;
        }
        let at_once = self.lost_hits(spread, from, to).max(1.0 - kept);
        if at_once * self.site.hit_rate * self.site.reads <= self.safe_reads(1.0)? {
            return Some(Steps {
                servers: all,
                pause_seconds: 0.0,
            });
        }
        if !spread.hash.is_by_name() && spread.movement(from, to).is_exchange {
            return None;
        }
        self.site.steps(all, self.safe_reads(kept)?, |step| {
            let between = |few: u64| match to > from {
                true => self.lost_hits(spread, few, few + step),
                false => self.lost_hits(spread, few + step, few),
            };
            between(fewest).max(between(fewest + all - step))
        })
    }

    /// The steps of a rolling restart of `all` servers, which have room for the share `kept` of the items.
    pub(super) fn restart_steps(&self, all: u64, kept: f64) -> Option<Steps> {
        self.table
            .spare(self.site.hit_rate * kept)
            .filter(|spare| *spare >= 0.0)?;
        self.site.steps(all, self.safe_reads(kept)?, |step| {
            self.lost_in_restart(step, all)
        })
    }

    /// The items that a warm change copies, and their bytes.
    fn copied(&self) -> [f64; 2] {
        let moved = self.cold[0].spread.movement(self.args.from, self.args.to).moved;
        let stored = self.site.items * self.replicas as f64;
        let size = stored * self.args.dashboard.item_len(stored, self.args.program.is_none());
        [moved * stored, moved * size.min(self.memory.used_bytes)]
    }

    fn in_steps(&self, steps: Steps) -> String {
        let wait = match (self.replicas, steps.pause_seconds) {
            (1, pause) => time(pause),
            (_, 0.0) => "until all is well".to_owned(),
            (_, pause) => format!("at least {}", time(pause)),
        };
        format!("{} at a time, and wait {wait} in between", servers(steps.servers))
    }

    fn advice(&self) -> Vec<String> {
        let from = self.args.from;
        let to = self.args.to;
        let mut advice = Vec::new();
        advice.extend((from != to).then(|| self.warm_advice()));
        advice.extend(self.order_advice());
        advice.extend(self.replica_advice());
        match self.table.spare(self.site.hit_rate) {
            _ if self.args.too_few_reads.is_some() => {}
            None => advice
                .push("For safe steps, add --database with the reads a second that it can take.".to_owned()),
            Some(..0.0) => advice.push(
                "The database is overloaded before any change. Check --database and --hit-rate.".to_owned(),
            ),
            Some(_) => {
                advice.extend((from != to).then(|| self.cold_advice()));
                advice.push(self.restart_advice(from, 1.0));
                // Each of fewer servers has more keys.
                advice.extend((to < from).then(|| self.restart_advice(to, self.memory.kept)));
            }
        }
        advice.push(match self.replicas {
            1 => "A server that stays down keeps the database at its worst figure.".to_owned(),
            replicas => format!("{replicas} servers that stay down keep the database at its worst figure."),
        });
        advice.push("A cache that is filled only by writes does not recover by itself.".to_owned());
        if let Some(ttl) = self.site.ttl_seconds
            && self.site.has_waves()
        {
            advice.push(format!(
"Items that are refilled together expire together, so a second wave of misses follows after {}. \
                 TTL jitter spreads it.",
                time(ttl)
            ));
        }
        advice.extend(self.memory.gain.clone());
        advice.push(self.assumptions());
        advice.push(format!("For your own traffic: {} forecast", program::name()));
        advice
    }

    fn assumptions(&self) -> String {
        let mut text = match self.site.busiest {
            Some(busiest) => format!(
                "These are limits if no server has over {} of the reads.",
                share(busiest)
            ),
            None => "These are limits for equally busy servers: give --busiest.".to_owned(),
        };
        if let Some(spare) = self.table.spare(self.site.hit_rate).filter(|spare| *spare >= 0.0) {
            let fatal = spare / self.site.reads;
            if self.site.busiest.is_none() && self.replicas == 1 && fatal < self.site.hit_rate {
                text += &format!(
                    " The loss of one with over {} of the reads overloads the database.",
                    share(fatal)
                );
            }
            text += &format!(
                " Safe steps leave {} of the database's capacity free.",
                share(MARGIN)
            );
        }
        text
    }

    /// What the replicas need, and what a stopped machine costs if servers evict. `None` without replicas.
    pub(super) fn replica_advice(&self) -> Option<String> {
        let need = self.memory.replicas.as_ref()?;
        let site = &self.site;
        let lost = match self.memory.is_full {
            true => self.lost_with_last_replicas(self.args.from),
            false => site.lost_with_last_replicas(self.replicas, self.args.from),
        };
        let more = reads(lost * site.hit_rate * site.reads);
        Some(match self.memory.is_full {
            true => format!(
                "{need} They evict replicas, so a stopped machine costs up to {more} more reads a second."
            ),
            false => format!(
                "{need} If servers evict replicas, a stopped machine costs up to {more} more reads a second."
            ),
        })
    }

    /// The bytes of a warm change, its seconds, the speed that limits it, and whether the size of values is assumed.
    pub(super) fn migration(&self) -> (f64, f64, &'static str, bool) {
        let [items, size] = self.copied();
        let [by_items, by_bytes] = [(items, COPY_SPEEDS[0]), (size, COPY_SPEEDS[1])]
            .map(|(amount, (speed, name))| (amount / speed, name));
        let (seconds, speed) = if by_items.0 > by_bytes.0 {
            by_items
        } else {
            by_bytes
        };
        let given = &self.args.dashboard;
        let is_assumed = given.bytes.or(given.value_size).is_none() && size >= items * 1024.0;
        (size, seconds, speed, is_assumed)
    }

    fn warm_advice(&self) -> String {
        let (size, seconds, speed, is_assumed) = self.migration();
        let mut text = format!(
            "Warm with {}, the router migrates {}{}: {} at {speed}.",
            self.cold[0].name,
            bytes(size),
            if is_assumed { " of 1 KiB values" } else { "" },
            time(seconds)
        );
        for Cold { name, spread } in &self.cold[1..] {
            let movement = spread.movement(self.args.from, self.args.to);
            if let Some(peak) = movement.peak
                && movement.is_exchange
            {
                text += &format!(
                    " With {name}, servers need room for {} more items meanwhile.",
                    percent_more(peak)
                );
            }
        }
        text
    }

    /// Advice for a hash that places keys by the position in the server list.
    pub(super) fn order_advice(&self) -> Option<String> {
        let from = self.args.from;
        let to = self.args.to;
        let Cold { name, spread } = &self.cold[0];
        let movement = spread.movement(from, to);
        match to > from {
            true => (!spread.hash.is_by_name()).then(|| format!("With {name}, that holds if the new servers come last in the list.")),
            false => (share(movement.moved_at_end) != share(movement.moved)).then(|| {
                format!(
                    "With {name}, remove the last servers of the list: {} of the keys move then, and up to {} otherwise.",
                    share(movement.moved_at_end),
                    share(movement.moved)
                )
            }),
        }
    }

    /// Has a sentence for each cold row.
    fn cold_advice(&self) -> String {
        let from = self.args.from;
        let to = self.args.to;
        let hit_rate = self.site.hit_rate;
        if self.table.spare(hit_rate * self.memory.kept) < Some(0.0) {
            return "Neither migration nor small steps make up for too little memory.".to_owned();
        }
        let verb = if to > from { "add" } else { "remove" };
        let of_row = |Cold { name, spread }: &Cold| match self.cold_steps(spread) {
            Some(steps) if steps.servers == from.abs_diff(to) => {
                format!(
                    "Cold with {name}, you can {verb} {} at once.",
                    servers(steps.servers)
                )
            }
            Some(steps) => format!("Cold with {name}, {verb} {}.", self.in_steps(steps)),
            None => format!("Cold with {name}, no step is safe."),
        };
        let mut sentences = Vec::from_iter(self.cold.iter().map(of_row));
        if self.cold_steps(&self.cold[0].spread).is_none() {
            let is_safe = Some(self.memory.evicted * hit_rate * self.site.reads) <= self.safe_reads(1.0);
            sentences[0] += match is_safe {
                true => " Make this change warm.",
                false => " Warm, it is safe only with more memory.",
            };
        }
        sentences.join(" ")
    }

    fn restart_advice(&self, all: u64, kept: f64) -> String {
        let fleet = format!("({}, {})", servers(all), self.cold[0].name);
        match self.restart_steps(all, kept) {
            Some(steps) if steps.servers == all && self.replicas > 1 => format!(
                "Restart one server at a time, so that the items stay. The database can take a restart of all servers at \
                 once {fleet}."
            ),
            Some(steps) if steps.servers == all => {
                format!("The database can take a restart of all servers at once {fleet}.")
            }
            Some(steps) if self.replicas > 1 && steps.servers >= self.replicas && !self.memory.is_full => {
                format!(
                    "Restart one server at a time, which costs no hit. At the most, restart {} {fleet}.",
                    self.in_steps(steps)
                )
            }
            Some(steps) => format!("Restart {} {fleet}.", self.in_steps(steps)),
            None if all != self.args.from => format!("After the change, no restart is safe {fleet}."),
            None if self.replicas > 1 && self.memory.is_full => {
                format!("Not even one server may be lost {fleet}. Add memory, so that all replicas fit.")
            }
            None => format!(
                "Not even one server may be lost {fleet}. Keep replicas (`hearth router --copies {}`), or limit the \
                 misses with `hearth router --protect-database error` (not with Dalli 5).",
                self.replicas + 1
            ),
        }
    }

    /// The field `calculated` of the JSON document. Five numbers give no lower limit but 0.
    pub(super) fn json(&self) -> Value {
        let lost = self.lost();
        let site = &self.site;
        let first_hit_rate = site.hit_rate * (1.0 - lost);
        let recovers = site.back_seconds(1.0 - self.memory.kept) == 0.0
            && self.table.spare(first_hit_rate).is_none_or(|spare| spare >= 0.0);
        let range = |most: f64| recovers.then_some([0.0, most.ceil()]);
        json!({
            "items_lost": self.lost_items(&self.cold[0].spread, self.args.from, self.args.to),
            "items_evicted": self.memory.evicted,
            "first_hit_rate": first_hit_rate,
            "recovery_seconds": range(site.back_seconds(lost)),
            "extra_reads": range(site.extra_reads(lost)),
            "lasting_hit_rate": self.memory.lasting_hit_rate,
            "items_fit": self.memory.fits,
            "memory_needed_bytes": self.memory.needed_bytes.ceil(),
            "copied_bytes": self.copied()[1].round(),
            "cold_steps": self.cold_steps(&self.cold[0].spread),
            "restart_steps": self.restart_steps(self.args.from, 1.0),
            "table": self.table.rows,
            "sentences": Vec::from_iter(self.table.above.iter().chain(&self.table.below)),
        })
    }
}

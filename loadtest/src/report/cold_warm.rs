//! What one change of servers cost, cold and warm: the figures and the sentences of `loadtest resize`.

use service::number::{count, percent, seconds};

use super::change::{self, Cost, Hits};
use super::compare::Runs;
use crate::measure::outcome::ratio;

/// Says what a cold change costs with each hash.
fn of_hashes(cold: &[(String, Cost)]) -> String {
    let of_hash = |(hash, cost): &(String, Cost)| {
        format!(
            "With {hash}, {} of the keys move, and the cache {}.",
            percent(cost.keys_moved),
            cost.balance()
        )
    };
    let all: Vec<String> = cold.iter().map(of_hash).collect();
    format!("Cold, keys move without their values. {}", all.join(" "))
}

/// The answer, with a paragraph for the change and for each way. `cold` has the cost with each hash.
pub(crate) fn headline(from: u64, to: u64, cold: &[(String, Cost)], warm: &Cost) -> Vec<String> {
    vec![
        format!(
            "From {from} to {to} {}:",
            if to == 1 { "server" } else { "servers" }
        ),
        match cold {
            [(_, cold)] => format!(
                "Cold, where keys move without their values, the cache {}.",
                cold.balance()
            ),
            _ => of_hashes(cold),
        },
        format!(
            "Warm, where Hearth's router migrates the items, it {}.",
            warm.balance()
        ),
    ]
}

/// The paragraphs that follow the [`headline`].
pub(crate) fn details(by_hash: &[(String, Cost)], warm: &Cost) -> Vec<String> {
    let (hash, cold) = &by_hash[0];
    let mut out = Vec::from_iter((by_hash.len() > 1).then(|| format!("The next figures are for {hash}.")));
    out.push(format!("Hit rate, cold: {}. Warm: {}.", cold.dip, warm.dip));
    let more = cold
        .database_reads_after
        .saturating_sub(warm.database_reads_after);
    let more = ratio(more, warm.database_reads_after).filter(|more| *more >= 0.005);
    out.push(format!(
        "In the {} reads after the change, the database got {} reads cold, and {} warm{}.",
        count(warm.reads_after),
        count(cold.database_reads_after),
        count(warm.database_reads_after),
        more.map_or_else(String::new, |more| match more {
            ..1.0 => format!(": cold has {:.0} % more", more * 100.0),
            _ => format!(": cold has {} as many", change::times_words(1.0 + more)),
        })
    ));
    if let (Some(with), Some(without)) = (warm.hit_rate_at_end, warm.hit_rate_at_end_unchanged) {
        let why = match with < without {
            true => "The remaining servers lack memory, and migration cannot help that.",
            false => "The new memory raises the hit rate for good.",
        };
        out.push(format!(
            "{why} At the end it was {}, instead of {} without the change.",
            percent(Some(with)),
            percent(Some(without))
        ));
    }
    if cold.failed_requests + warm.failed_requests > 0 {
        out.push(format!(
            "Requests failed: {} cold, and {} warm.",
            count(cold.failed_requests),
            count(warm.failed_requests)
        ));
    }
    out
}

/// What an example has lost in its `after_seconds`. The first of `groups` is the cold run, and the last the warm one.
pub(crate) fn example(groups: &[Runs], [cold, warm]: [&Cost; 2], after_seconds: f64) -> Vec<String> {
    let runs = [0, groups.len() - 1].map(|group| &groups[group].runs[0]);
    let mut lines = vec![format!(
        "In its first {}, {} {}, and warm {}.",
        seconds(after_seconds),
        groups[0].name,
        cold.balance(),
        warm.balance()
    )];
    if runs.into_iter().any(change::is_late)
        && let [Some(cold), Some(warm)] = runs.map(change::simulated)
    {
        let [cold, warm] = [cold, warm].map(|hits| Hits((hits.0 - warm.0.min(0.0)).max(0.0)).verb());
        lines.push(format!(
            "The machine was busy. Simulated, cold {cold}, warm {warm}."
        ));
    }
    lines
}

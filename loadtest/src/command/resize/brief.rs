//! The short answer of `resize` for a site's numbers: the verdict, the table, a line for each decision, and the
//! assumptions that can turn the verdict.

use service::number::{percent, short_count, whole};

use super::calculation::{Calculation, servers};
use super::memory::bytes;
use super::{WIDTH, lines};
use crate::model::limits::Steps;
use crate::report::survival::{reads, share, time};
use crate::report::table::wrapped;

const LABEL_WIDTH: usize = 10;
const IN_TURN: &str = "one server at a time, each when the replicas are in sync";

/// What to do, and the figure that decides it.
pub(super) fn verdict(calculation: &Calculation<'_>) -> String {
    let Calculation {
        args,
        site,
        memory,
        table,
        ..
    } = calculation;
    if let Some(counted) = args.too_few_reads {
        return format!(
            "There is no verdict, because the cluster has counted only {} reads. Ask again at your busiest time.",
            whole(counted)
        );
    }
    let after = |lost: f64| site.hit_rate * memory.kept.min(1.0 - lost);
    let is_too_much = |hit_rate: f64| table.spare(hit_rate).is_some_and(|spare| spare < 0.0);
    let load = |hit_rate: f64| {
        let then = reads((1.0 - hit_rate) * site.reads);
        let usual = reads((1.0 - site.hit_rate) * site.reads);
        match args.dashboard.database {
            Some(capacity) => format!("{then} reads a second, and can take {}", reads(capacity)),
            None if then == usual => format!("its usual {usual} reads a second"),
            None => format!("{then} reads a second instead of {usual}"),
        }
    };
    let warm = after(memory.evicted);
    let cold = after(calculation.lost());
    let restart = site.hit_rate * (1.0 - calculation.lost_in_restart(1, args.from));
    if is_too_much(site.hit_rate) {
        let usual = load(site.hit_rate);
        return format!("Check --database and --hit-rate. Before any change, your database gets {usual}.");
    }
    let doubt = if memory.is_in_doubt {
        "Check that the replicas fit. "
    } else {
        ""
    };
    if args.from == args.to {
        let answer = match (args.dashboard.database, is_too_much(restart)) {
            (None, _) => "",
            (_, true) => "A restart is not safe. ",
            _ if memory.is_in_doubt => "",
            (_, false) => "A restart is safe. ",
        };
        return format!(
            "{doubt}{answer}Without one server, your database would get {}.",
            load(restart)
        );
    }
    if warm < site.hit_rate {
        let answer = match memory.fits {
            None => "Check the memory first",
            Some(_) if is_too_much(warm) || args.dashboard.database.is_none() => "Add memory first",
            Some(_) => "Resize warm, and expect fewer hits",
        };
        let worst = format!("{answer}. Even warm, your database could get {}.", load(warm));
        return match args.predicted.lasting {
            Some(settled) => format!(
                "{worst} That is a limit for the change itself: the forecast for afterwards is {}.",
                reads((1.0 - settled.hit_rate) * site.reads)
            ),
            None => worst,
        };
    }
    let steps = calculation.cold_steps(&calculation.cold[0].spread);
    let answer = match cold >= warm || steps.is_some_and(|steps| steps.servers == args.from.abs_diff(args.to))
    {
        true => "You may resize warm or cold",
        false => "Resize warm",
    };
    format!("{doubt}{answer}. Cold, your database would get {}.", load(cold))
}

fn in_steps(calculation: &Calculation<'_>, steps: Option<Steps>, all: u64) -> String {
    let Some(Steps {
        servers: step,
        pause_seconds,
    }) = steps
    else {
        return "not even one server is safe".to_owned();
    };
    let some = servers(step);
    let pause = time(pause_seconds);
    match calculation.replicas {
        _ if all == 1 => "in one step".to_owned(),
        _ if step == all => format!("{some} in one step"),
        1 => format!("{some} at a time, {pause} apart"),
        replicas if pause_seconds == 0.0 || (step >= replicas && !calculation.memory.is_full) => {
            IN_TURN.to_owned()
        }
        _ => format!("{some} at a time, {pause} apart and with the replicas in sync"),
    }
}

fn cold(calculation: &Calculation<'_>) -> String {
    let all = calculation.args.from.abs_diff(calculation.args.to);
    let rows = calculation.cold.iter().enumerate().map(|(number, row)| {
        match (number, calculation.cold_steps(&row.spread)) {
            (0, steps) => in_steps(calculation, steps, all),
            (_, None) => format!("never with {}", row.name),
            (_, steps) => format!("with {}, {}", row.name, in_steps(calculation, steps, all)),
        }
    });
    Vec::from_iter(rows).join("; ")
}

fn restarts(calculation: &Calculation<'_>) -> String {
    let from = calculation.args.from;
    let to = calculation.args.to;
    let advice = |all, kept| match calculation.restart_steps(all, kept) {
        // Whatever the database can take, this would lose sessions and locks.
        Some(steps) if (2..=steps.servers).contains(&calculation.replicas) => IN_TURN.to_owned(),
        steps => in_steps(calculation, steps, all),
    };
    let today = advice(from, 1.0);
    let then = advice(to, calculation.memory.kept);
    match to < from && then != today {
        true => format!("{today}; after the resize, {then}"),
        false => today,
    }
}

fn decisions(calculation: &Calculation<'_>) -> Vec<(&'static str, String)> {
    let Calculation {
        args,
        site,
        memory,
        table,
        ..
    } = calculation;
    let is_resize = args.from != args.to;
    let has_steps = table.spare(site.hit_rate) >= Some(0.0) && args.too_few_reads.is_none();
    let (size, seconds, ..) = calculation.migration();
    let one_replica = "--copies 2 covers a restart, and needs twice the memory".to_owned();
    let counted = format!(
        "{} with {} keys, {} reads a second, {} hits",
        servers(args.from),
        short_count(site.items),
        reads(site.reads),
        percent(Some(site.hit_rate))
    );
    let all = [
        ("Cluster", args.dashboard.is_counted.then_some(counted)),
        (
            "Warm",
            is_resize.then(|| format!("migrates {} in about {}", bytes(size), time(seconds))),
        ),
        ("Cold", (is_resize && has_steps).then(|| cold(calculation))),
        ("Restarts", has_steps.then(|| restarts(calculation))),
        (
            "Steps",
            args.dashboard
                .database
                .is_none()
                .then(|| "for safe ones, add --database with the reads a second that it can take".to_owned()),
        ),
        ("Memory", if memory.is_full { memory.gain.clone() } else { None }),
        (
            "Replicas",
            calculation
                .replica_advice()
                .or((args.from > 1).then_some(one_replica)),
        ),
    ];
    all.into_iter()
        .filter_map(|(label, text)| Some((label, text?)))
        .collect()
}

fn assumptions(calculation: &Calculation<'_>) -> Option<String> {
    let Calculation {
        args,
        site,
        memory,
        table,
        ..
    } = calculation;
    let fatal = table.spare(site.hit_rate).map(|spare| spare / site.reads);
    let fatal = fatal
        .filter(|fatal| (1.0 / args.from as f64..site.hit_rate).contains(fatal) && calculation.replicas == 1);
    let busiest = match fatal {
        Some(fatal) => format!("no server with over {} of the reads (--busiest)", share(fatal)),
        None => "equally busy servers (--busiest)".to_owned(),
    };
    let is_sized = args.dashboard.bytes.or(args.dashboard.value_size).is_some();
    let needs_size = (args.from != args.to || calculation.replicas > 1) && !is_sized;
    let has_room = calculation.replicas > 1 && !memory.is_full && site.evictions.is_none();
    let all = [
        needs_size.then(|| "1 KiB values (--value-size or --bytes)".to_owned()),
        has_room.then(|| "servers that evict nothing (--evictions)".to_owned()),
        (site.busiest.is_none() && args.from > 1).then_some(busiest),
    ];
    let all = Vec::from_iter(all.into_iter().flatten());
    Some(match all.split_last()? {
        (only, []) => format!("Assumes {only}."),
        (last, others) => format!("Assumes {}, and {last}.", others.join(", ")),
    })
}

pub(super) fn text(calculation: &Calculation<'_>) -> String {
    let mut table = calculation.table.clone();
    // The verdict takes the place of the sentence on the usual reads, which follows the one on memory.
    table.above.remove(usize::from(
        calculation.args.from != calculation.args.to && calculation.memory.room.is_some(),
    ));
    table.above.insert(0, verdict(calculation));
    table.below.clear();
    let mut out = table.text();
    for (label, text) in decisions(calculation) {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        for (label, line) in labels.zip(wrapped(&text, WIDTH - LABEL_WIDTH)) {
            out += &format!("{label:LABEL_WIDTH$}{line}\n");
        }
    }
    let last = Vec::from_iter(
        assumptions(calculation)
            .into_iter()
            .chain(calculation.order_advice()),
    );
    match last.is_empty() {
        true => out,
        false => format!("{out}\n{}", lines(&last.join(" "))),
    }
}

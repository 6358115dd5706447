//! `resize --trace` with as many servers as before: compares their memory or their replicas.

use serde_json::json;
use service::number::{bytes, count, percent};

use super::measured::Measured;
use super::plan::Plan;
use super::way::Way;
use super::{ResizeArgs, lines, print_json, wrong};
use crate::exit::Exit;
use crate::measure::caveat::Caveat;
use crate::program;
use crate::record::replicas::Replicas;
use crate::report::compare::Comparison;
use crate::report::page;

fn name(plan: &Plan<'_>) -> String {
    let plural = if plan.replicas == 1 { "" } else { "s" };
    format!(
        "{} and {} replica{plural}",
        bytes(plan.memory_bytes),
        plan.replicas
    )
}

pub(super) fn compare(args: &ResizeArgs) -> Result<Exit, Exit> {
    let mut changed = Plan::new(args).map_err(wrong)?;
    // A trace that names no servers has no memory of its own, so replicas are compared in the given one.
    let as_before = ResizeArgs {
        memory: if !changed.names_servers() && args.copies.is_some() {
            args.memory
        } else {
            None
        },
        copies: if changed.recorded_replicas == Replicas::Several {
            args.copies
        } else {
            None
        },
        ..args.clone()
    };
    let before = Plan::new(&as_before).map_err(wrong)?;
    changed.memory_bytes = args.memory.map_or(before.memory_bytes, |memory| memory.0);
    if name(&before) == name(&changed) {
        return Err(wrong(format!(
            "the servers have {} already, so nothing changes",
            name(&before)
        )));
    }
    let run = |plan: &Plan<'_>| {
        let way = Way {
            name: name(plan),
            ..Way::warm(plan.hash())
        };
        plan.scenario(&way)
            .map(|scenario| (scenario, None))
            .map_err(wrong)
    };
    let answer = Measured::carry_out(args, vec![run(&before)?, run(&changed)?], args.dry_run)?;
    let old = &answer.cold[0].1;
    let new = &answer.warm;
    let mut text = vec![format!(
        "With {} on each of {} servers, {} of the reads hit. With {}, {} do.",
        name(&changed),
        args.to,
        percent(new.hit_rate_after),
        name(&before),
        percent(old.hit_rate_after),
    )];
    text.push(format!(
        "In the last {} reads, the database got {} reads instead of {}.",
        count(new.reads_after),
        count(new.database_reads_after),
        count(old.database_reads_after)
    ));
    let difference = answer.groups[0].runs[0].caveat(Caveat::UnlikeRecording);
    let mut notes = Vec::from_iter(difference.map(|difference| format!("{difference} {}", before.remedy())));
    notes.extend(changed.names_servers().then(|| {
        format!(
            "The replay begins with the recorded items, so more room gains even more later. For the lasting effect, run \
             `{} forecast --recording {}`.",
            program::name(),
            changed.trace
        )
    }));
    notes.extend(answer.notes.clone());
    let report = answer.write_report(|| {
        let mut comparison = Comparison::of(&answer.groups);
        comparison.sentence = text.join(" ");
        comparison.title = args.name();
        comparison.notes.clone_from(&notes);
        page::comparison(&answer.groups, &comparison)
    })?;
    if args.json {
        let side = |plan: &Plan<'_>, hit_rate, reads| json!({"copies": plan.replicas, "memory_bytes": plan.memory_bytes, "hit_rate": hit_rate, "database_reads": reads});
        let facts = json!({
            "copies": changed.replicas,
            "memory_bytes": changed.memory_bytes,
            "trace": changed.trace,
            "requests": changed.requests,
            "before": side(&before, old.hit_rate_after, old.database_reads_after),
            "after": side(&changed, new.hit_rate_after, new.database_reads_after),
            "simulated": args.dry_run,
            "notes": notes,
        });
        return Ok(print_json(args, [Measured::json(None), facts]));
    }
    let paragraphs = String::from_iter(text.iter().chain(&notes).map(|text| lines(text)));
    Ok(crate::command::print(&(paragraphs + &report.unwrap_or_default())))
}

//! After a run on a cluster that it did not start: makes the events of others events of the run, and gives each
//! event its price and each miss its reason.

use std::time::Duration;

use super::observer::CHANGE_SECONDS;
use super::run::Run;
use super::timeline::{Fired, Price};
use super::world::World;
use crate::drive::io_driver::nanos;
use crate::measure::causes::{self, Findings, Kind, Loss, Notice};
use crate::measure::label::Target;
use crate::measure::miss_reason::Reason;
use crate::measure::outcome::{EventSummary, Recovery};
use crate::measure::recorder::Recorder;

/// A router reports an event of the run itself within this many seconds.
const ECHO_SECONDS: f64 = 10.0;
/// If evictions cause this share of the losses, any other miss might have been an eviction too. The price of an event
/// is then an estimate.
const EVICTED: f64 = 0.1;
/// The extra database reads count as over once this percentage of them has come.
const MOST_PERCENT: usize = 90;

/// Completes the events and the reasons of a finished run. Returns what the reader must know about them.
pub(super) fn explain<W: World>(run: &mut Run<'_, W>) -> Vec<String> {
    let Some(mut observations) = run.world.observations().map(|observations| observations.clone()) else {
        return Vec::new();
    };
    // A router that has answered every request was only slow, or this machine was.
    if run.world.core().recorder.totals().failed() == 0 {
        let is_of_router = |notice: &Notice| notice.label.target() == Some(&Target::Router);
        observations.notices.retain(|notice| !is_of_router(notice));
    }
    let events = merged(std::mem::take(&mut run.fired), &observations.notices);
    let notices: Vec<Notice> = events.iter().filter_map(|(notice, _)| notice.clone()).collect();
    let (losses, are_all) = run.world.with(|core, _| core.take_losses());
    let findings = causes::explain(&losses, &notices, &observations.clues);
    let evicted = findings
        .causes
        .iter()
        .filter(|cause| cause.reason == Some(Reason::Evicted));
    let is_estimate = evicted.count() as f64 > EVICTED * losses.len() as f64;
    let (mut fired, leaders) = run.world.with(|core, _| {
        for (loss, cause) in losses.iter().zip(&findings.causes) {
            if let Some(reason) = cause.reason
                && !loss.has_failed
            {
                core.recorder.explain(loss, reason);
            }
        }
        place(events, &losses, &findings, &mut core.recorder)
    });
    for (number, one) in fired
        .iter_mut()
        .enumerate()
        .filter(|(number, _)| leaders.contains(&Some(*number)))
    {
        let is_its = |notice: usize| leaders[notice] == Some(number);
        let caused = losses
            .iter()
            .zip(&findings.causes)
            .filter(|(_, cause)| cause.notice.is_some_and(is_its));
        let caused: Vec<&Loss> = caused.map(|(loss, _)| loss).collect();
        let lasts = (0..notices.len()).any(|notice| is_its(notice) && notices[notice].until.is_infinite());
        let most =
            caused
                .get(caused.len() * MOST_PERCENT / 100)
                .map_or(Recovery::Unknown, |loss| match lasts {
                    true => Recovery::Never,
                    false => Recovery::After {
                        seconds: (loss.ended - one.summary.at_seconds).max(0.0),
                        gets: loss.get.saturating_sub(one.summary.at_get),
                    },
                });
        let failed = caused.iter().filter(|loss| loss.has_failed).count();
        one.price = Some(Price {
            misses: (!is_estimate).then_some(((caused.len() - failed) as f64, most)),
            failed: failed as f64,
            fill: run.scenario.workload.fill,
            on_error: run.scenario.workload.on_error,
        });
    }
    run.fired = fired;
    run.is_explained = true;
    let is_priced = run.fired.iter().any(|fired| fired.price.is_some());
    let is_unknown = run.world.core().recorder.totals().unknown_misses() > 0;
    let remarks = [
        (
            is_priced && is_estimate,
            "The servers evict items, so the lost hits are an estimate: the misses above their usual number.",
        ),
        (
            !are_all,
            "So many reads missed that the run has examined only the first ones. More hits were lost than the report says.",
        ),
        (
            is_unknown && !observations.is_complete,
            "The run could not read the routers' events, so it sees no restart or flush of a single server. For these events, the router needs --admin and this release of Hearth. If the router is on another machine, give its admin address to --router.",
        ),
    ];
    remarks
        .into_iter()
        .filter(|(holds, _)| *holds)
        .map(|(_, remark)| remark.to_owned())
        .collect()
}

/// An event of the scenario, a notice, or both if that event can remove items.
type Event = (Option<Notice>, Option<Fired>);

/// The events of the scenario and those of others, in the order of their times.
fn merged(own: Vec<Fired>, seen: &[Notice]) -> Vec<Event> {
    let mut events: Vec<Event> = own
        .into_iter()
        .map(|fired| (own_notice(&fired), Some(fired)))
        .collect();
    // The cluster reports the scenario's events too, in its own words or for each server.
    let is_echo = |notice: &Notice| {
        let mut own = events.iter().filter_map(|(own, _)| own.as_ref());
        own.any(|own| {
            let is_alike = notice.action == "seen" || own.action == notice.action;
            own.kind == notice.kind && is_alike && (own.at..own.until + ECHO_SECONDS).contains(&notice.at)
        })
    };
    let others = seen.iter().filter(|notice| !is_echo(notice));
    let others: Vec<Event> = others.map(|notice| (Some(notice.clone()), None)).collect();
    events.extend(others);
    let at = |event: &Event| match event {
        (Some(notice), _) => notice.at,
        (None, own) => own.as_ref().map_or(0.0, |own| own.began_seconds),
    };
    events.sort_by(|a, b| at(a).total_cmp(&at(b)));
    events
}

/// Describes an event of the scenario, if it can remove items without the client knowing which.
fn own_notice(fired: &Fired) -> Option<Notice> {
    let (action, kind, lasts) = match fired.summary.action.as_str() {
        "add_node" => ("add_node", Kind::Change, CHANGE_SECONDS),
        "remove_node" => ("remove_node", Kind::Change, CHANGE_SECONDS),
        "set_hash" => ("set_hash", Kind::Change, CHANGE_SECONDS),
        "flush" => ("flush", Kind::Flush, 0.0),
        // A command may start something that acts at any later time.
        "exec" => ("exec", Kind::Command, f64::from(u32::MAX)),
        _ => return None,
    };
    Some(Notice {
        kind: Some(kind),
        action,
        label: fired.label.clone(),
        at: fired.began_seconds,
        lead: 0.0,
        until: fired.summary.at_seconds + lasts,
    })
}

/// Gives each event of others a measurement period, unless it overlaps an earlier event. Returns all events, and for
/// each notice the number of the event that has its price.
fn place(
    events: Vec<Event>,
    losses: &[Loss],
    findings: &Findings,
    recorder: &mut Recorder,
) -> (Vec<Fired>, Vec<Option<usize>>) {
    let mut all: Vec<Fired> = Vec::new();
    let mut leaders: Vec<Option<usize>> = Vec::new();
    let (_, phases) = recorder.spans();
    // The periods that were added so far.
    let mut added = 0;
    // The end of the outages of the last event with a period.
    let mut outages_end = 0.0_f64;
    for (notice, own) in events {
        let number = leaders.len();
        let fired = match (own, &notice) {
            (Some(mut own), _) => {
                own.epoch = own.epoch.map(|epoch| epoch + added);
                own
            }
            (None, None) => continue,
            // There is no time before it with which to compare.
            (None, Some(notice)) if notice.kind == Some(Kind::Absence) => {
                Fired::of_others(notice.summary(), notice.label.clone(), None)
            }
            (None, Some(notice)) => {
                let at = findings.onsets[number].max(0.0);
                let first = losses
                    .iter()
                    .zip(&findings.causes)
                    .find(|(_, cause)| cause.notice == Some(number));
                let get = recorder
                    .get_at(at)
                    .min(first.map_or(u64::MAX, |(loss, _)| loss.get));
                // A period must not begin before that of an earlier event.
                let get = all
                    .iter()
                    .filter(|fired| fired.epoch.is_some())
                    .map(|fired| fired.summary.at_get)
                    .fold(get, u64::max);
                let is_apart = notice.kind.is_some() && at >= outages_end;
                let split = is_apart
                    .then(|| recorder.split(get, nanos(Duration::from_secs_f64(at))))
                    .flatten();
                added += usize::from(split.is_some());
                let phase = phases.iter().rfind(|phase| phase.start_seconds <= at);
                Fired::of_others(
                    EventSummary {
                        phase: phase.map(|phase| phase.name.clone()).unwrap_or_default(),
                        at_seconds: at,
                        at_get: split.map_or(get, |split| split.first_get),
                        baseline: split.and_then(|split| split.baseline),
                        ..notice.summary()
                    },
                    notice.label.clone(),
                    split.map(|split| split.epoch),
                )
            }
        };
        if fired.epoch.is_some() {
            outages_end = 0.0;
        }
        all.push(fired);
        if let Some(notice) = notice {
            if notice.kind == Some(Kind::Outage) {
                outages_end = outages_end.max(notice.until);
            }
            let leader = if notice.kind.is_some() {
                all.iter().rposition(|fired| fired.epoch.is_some())
            } else {
                None
            };
            leaders.push(leader);
        }
    }
    (all, leaders)
}

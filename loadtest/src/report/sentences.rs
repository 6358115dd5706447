//! Reads facts back from the sentences of an [`Outcome`], for a stored `run.json` without `facts`.

use crate::measure::caveat::Caveat;
use crate::measure::description::{ClusterFacts, Routing};
use crate::measure::label::{HASH, IS_BACK, Label, ROUTER, Restart, Target, ZONE};
use crate::measure::outcome::{EventSummary, Outcome, Remedy};
use crate::measure::remedy::RemedyKind;
use crate::measure::result::{EventFacts, Facts, RunResult, Scale};

pub(crate) fn read(outcome: &Outcome) -> RunResult {
    let event = |event: &EventSummary| EventFacts {
        label: label(&event.action, &event.label),
        began_seconds: event.at_seconds,
    };
    let facts = Facts {
        scale: scale(outcome),
        cluster: cluster(&outcome.cluster),
        is_replay: outcome.workload.starts_with("trace"),
        caveats: outcome.caveats.iter().map(|text| caveat(text)).collect(),
        events: outcome.measured.events.iter().map(event).collect(),
        remedies: outcome.remedies.iter().flatten().map(remedy).collect(),
        thresholds: outcome
            .thresholds
            .iter()
            .map(|one| measured(&one.detail))
            .collect(),
        ..Facts::default()
    };
    RunResult {
        outcome: outcome.clone(),
        facts,
    }
}

fn caveat(text: &str) -> Caveat {
    let all = [
        Caveat::CutShort,
        Caveat::UnlikeRecording,
        Caveat::NoTimeouts,
        Caveat::NoDelay,
        Caveat::StillFilling,
        Caveat::Sample,
        Caveat::Unsure,
        Caveat::MigrationEvicts,
    ];
    all.into_iter()
        .find(|kind| text.starts_with(kind.first_words()))
        .unwrap_or(Caveat::Other)
}

/// No report needs the size of the items, so it is not read.
fn scale(outcome: &Outcome) -> Option<Scale> {
    let one_in = outcome.caveats.iter().find_map(|text| {
        let rest = text.strip_prefix(Caveat::Sample.first_words())?;
        rest.split(' ').next()?.replace(',', "").parse().ok()
    });
    let is_resized = outcome.generator.late.as_deref() == Some("the run did not have the size of the site");
    Some(Scale {
        one_in: one_in.or(is_resized.then_some(1.0))?,
        size_factor: 1.0,
        has_long_windows: outcome
            .caveats
            .iter()
            .any(|text| text.contains("The first second is worse")),
    })
}

fn cluster(text: &str) -> ClusterFacts {
    let routing = match () {
        () if text.contains("no router") => Routing::Direct,
        () if text.contains("replicated") => Routing::Replicated,
        () => Routing::Sharded,
    };
    let hash = text
        .split("hash ")
        .nth(1)
        .and_then(|rest| rest.split(", ").next());
    ClusterFacts {
        routing,
        has_copies: text.contains(" copies") || routing == Routing::Replicated,
        servers: text.split(' ').next().and_then(|count| count.parse().ok()),
        hash: hash.map(str::to_owned),
    }
}

/// Reports weigh only two remedies against each other.
fn remedy(remedy: &Remedy) -> RemedyKind {
    match &remedy.advice {
        advice if advice.contains("router migrate") || advice.contains("router copy") => {
            RemedyKind::CopyItems
        }
        advice if advice.contains("--copies 2") => RemedyKind::SecondCopy,
        _ => RemedyKind::Other,
    }
}

/// Reads the stored label of an event with this action. Text of any other form stays text.
fn label(action: &str, text: &str) -> Label {
    let label = match action {
        "load" | "seen" => None,
        "set_hash" => text.strip_prefix(HASH).map(|name| Label::Hash(name.to_owned())),
        "mark" => text.strip_suffix(IS_BACK).map(|name| match name {
            ROUTER => Label::Back(Target::Router),
            name => Label::Back(Target::server(name)),
        }),
        _ => label_of_action(action, text),
    };
    label.unwrap_or_else(|| Label::Text(text.to_owned()))
}

fn label_of_action(action: &str, text: &str) -> Option<Label> {
    let (text, restart) = [Restart::Empty, Restart::WithItems]
        .into_iter()
        .find_map(|restart| Some((text.strip_suffix(restart.suffix())?, Some(restart))))
        .unwrap_or((text, None));
    let names = text.strip_prefix(&action.replace('_', " "))?.trim_start();
    let target = match (action, names.strip_prefix(ZONE)) {
        ("stop_node", Some(zone)) => Target::Zone(zone.to_owned()),
        ("outage", _) if names == ROUTER => Target::Router,
        _ => Target::Servers(names.split_whitespace().map(str::to_owned).collect()),
    };
    Some(Label::Action {
        action: action.to_owned(),
        target,
        restart,
    })
}

/// Rewrites `81.8 % > 90.0 %` as measured and expected values, so that a failed threshold does not read as a
/// false statement.
fn measured(detail: &str) -> String {
    if let Some((why, comparison)) = detail.split_once(": ") {
        return format!("{why}: {}", measured(comparison));
    }
    let comparison = |text: &str| {
        let operators = [
            (" < ", "below "),
            (" <= ", "at most "),
            (" > ", "above "),
            (" >= ", "at least "),
            (" == ", ""),
            (" != ", "anything but "),
        ];
        let words = operators.iter().find_map(|(operator, words)| {
            let (value, limit) = text.split_once(operator)?;
            Some(format!("measured {value}, expected {words}{limit}"))
        });
        words.unwrap_or_else(|| text.to_owned())
    };
    let parts: Vec<String> = detail.split(" and ").map(comparison).collect();
    parts.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::{ClusterFacts, Label, Restart, Routing, Target, measured};
    use crate::measure::description::ClusterDescription;
    use crate::measure::event::clause;

    #[test]
    fn a_cluster_keeps_its_stored_text_and_is_read_back() {
        for (routing, replicas, zones, text) in [
            (Routing::Direct, 1, 1, "4 running nodes, no router, hash jump"),
            (
                Routing::Sharded,
                1,
                2,
                "4 running nodes in 2 zones, a router, hash jump",
            ),
            (
                Routing::Sharded,
                2,
                3,
                "4 running nodes with 2 copies in 3 zones, a router, hash jump",
            ),
            (
                Routing::Replicated,
                1,
                1,
                "4 running nodes, replicated by a router, hash jump",
            ),
        ] {
            let cluster = ClusterDescription {
                servers: 4,
                memory_bytes: None,
                program: None,
                replicas,
                zones,
                routing,
                hash: "jump",
                is_embedded: false,
            };
            let facts = ClusterFacts {
                routing,
                has_copies: replicas > 1 || routing == Routing::Replicated,
                servers: Some(4),
                hash: Some("jump".to_owned()),
            };
            assert_eq!(cluster.to_string(), text);
            assert_eq!(super::cluster(text), facts);
        }
    }

    #[test]
    fn a_label_keeps_its_stored_text_and_is_read_back() {
        let two = || Target::Servers(vec!["a".to_owned(), "b".to_owned()]);
        let stop = |target, restart| {
            let mut label = Label::new("stop_node", target);
            label.set_restart(restart);
            label
        };
        let words = |text: &str| Label::Text(text.to_owned());
        for (action, label, text) in [
            ("flush", Label::new("flush", Target::NONE), "flush"),
            ("add_node", Label::new("add_node", two()), "add node a b"),
            (
                "outage",
                Label::new("outage", Target::Router),
                "outage the router",
            ),
            (
                "stop_node",
                stop(two(), Restart::WithItems),
                "stop node a b (back with items)",
            ),
            (
                "stop_node",
                stop(Target::Zone("b".to_owned()), Restart::Empty),
                "stop node zone b (back empty)",
            ),
            ("set_hash", Label::Hash("modulo".to_owned()), "hash modulo"),
            ("mark", Label::Back(Target::server("a")), "a is back"),
            ("mark", Label::Back(Target::Router), "the router is back"),
            ("mark", words("mark  the deploy"), "mark  the deploy"),
            ("stop_node", words("kill the third"), "kill the third"),
        ] {
            assert_eq!(label.to_string(), text);
            assert_eq!(super::label(action, text), label);
        }
    }

    #[test]
    fn an_event_reads_as_half_a_sentence() {
        for (action, label, words) in [
            ("add_node", "add node node5", "node5 joined"),
            (
                "add_node",
                "add node node5 node6 node7",
                "node5, node6 and node7 joined",
            ),
            ("flush", "flush", "all servers were emptied"),
            ("set_hash", "hash modulo", "the hash changed to modulo"),
            ("mark", "deploy of 14:00", "deploy of 14:00"),
            ("stop_node", "stop node node2", "node2 stopped"),
            (
                "stop_node",
                "stop node node2 (back empty)",
                "node2 went down and came back empty",
            ),
            (
                "stop_node",
                "stop node a (back with items)",
                "a went down and came back with its items",
            ),
            (
                "stop_node",
                "stop node zone b (back empty)",
                "zone b went down and came back empty",
            ),
            ("stop_node", "stop node zone b", "zone b was lost"),
            ("stop_node", "kill the third", "a server stopped"),
        ] {
            assert_eq!(clause(action, &super::label(action, label)), words);
        }
    }

    #[test]
    fn a_failed_comparison_is_not_shown_as_a_fact() {
        assert_eq!(
            measured("81.8 % > 90.0 %"),
            "measured 81.8 %, expected above 90.0 %"
        );
        assert_eq!(
            measured("too busy: 3 < 1"),
            "too busy: measured 3, expected below 1"
        );
        assert_eq!(measured("3 == 0"), "measured 3, expected 0");
        assert_eq!(measured("not measured: Hit rate"), "not measured: Hit rate");
    }
}

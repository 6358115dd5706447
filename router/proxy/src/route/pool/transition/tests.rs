//! Tests of the requests sent for a key that moves from `a` to `b`.

use std::collections::BTreeMap;
use std::sync::Arc;

use placement::transition::Phase;

use super::Moving;
use crate::route::config::live_state::LiveState;
use crate::route::tree::Config;
use crate::route::tree::testing::Recording;
use crate::route::tree::testing::nodes::{Nodes, Then};

fn tree(phase: Phase) -> Recording {
    tree_and_state(phase).0
}

fn tree_and_state(phase: Phase) -> (Recording, Arc<Moving>) {
    let config = |server: &str| {
        format!(r#"{{"pools": {{"main": {{"servers": ["{server}"]}}}}, "route": "PoolRoute|main"}}"#)
    };
    let source = config_file::parse(&config("a=h:1")).unwrap();
    let old = Config::for_tests(source).unwrap();
    let moving = Moving::new(&old.pools[0], &Arc::default()).unwrap();
    let live = LiveState {
        transitions: Arc::new(BTreeMap::from([(
            "main".to_owned(),
            (phase, Arc::clone(&moving)),
        )])),
        ..LiveState::default()
    };
    (Recording::in_state(&config("b=h:2"), &live), moving)
}

#[track_caller]
fn check(phase: Phase, line: &str, a: &[&str], b: &[&str], story: &str) {
    assert_eq!(tree(phase).play(line, &[("a", a), ("b", b)]), story, "{line}");
}

#[test]
fn in_fence_the_old_owner_is_read_first_and_a_set_waits() {
    let hit = "VALUE k 0 1~x~END~";
    for (a, b, story) in [
        (hit, "END~", format!("a: get k~\n=> {hit}")),
        ("END~", hit, format!("a: get k~\nb: get k~\n=> {hit}")),
        ("END~", "timeout", "a: get k~\nb: get k~\n=> END~".to_owned()),
        ("timeout", hit, "a: get k~\n=> timeout".to_owned()),
    ] {
        check(Phase::Fence, "get k~", &[a], &[b], &story);
    }
    assert_eq!(tree(Phase::Fence).goes("mg k v c~"), "a?");
    let (waiting, moving) = tree_and_state(Phase::Fence);
    moving
        .is_taken_back
        .store(true, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(
        waiting.play("set k 0 0 1~x~", &[("a", &["STORED~"])]),
        "a: set k 0 0 1~x~\n=> STORED~"
    );
    assert_eq!(
        tree(Phase::Fence).goes("incr k 1~"),
        "task",
        "it waits for the next phase"
    );
}

const PLACEHOLDER: &str = "ms k 0 F1213355080 T5~~";

/// Servers that hold these values under `k`.
fn nodes(values: [&str; 2]) -> Nodes {
    let mut nodes = Nodes::default();
    for (server, value) in ["a", "b"].into_iter().zip(values) {
        match value {
            "-" => {}
            "claim" => drop(nodes.ask(server, PLACEHOLDER)),
            _ => drop(nodes.ask(server, &format!("add k 7 600 {}~{value}~", value.len()))),
        }
    }
    nodes
}

/// The reply to a request, and what the servers hold afterwards.
fn outcome(phase: Phase, nodes: &mut Nodes, line: &str) -> String {
    let story = nodes.play(&tree(phase), &[line]);
    let reply = story.lines().find_map(|line| line.strip_prefix("=> ")).unwrap();
    format!("{reply} {} {}", nodes.value("a"), nodes.value("b"))
}

#[test]
fn in_pull_each_command_finds_the_item_wherever_it_is() {
    for (line, expected) in [
        ("get k~", "VALUE k 7 1~5~END~"),
        ("mg k v f N30~", "VA 1 f7~5~"),
        ("set k 0 0 1~x~", "STORED~ - x"),
        ("replace k 0 0 1~x~", "STORED~ - x"),
        ("append k 0 0 1~x~", "STORED~ - 5x"),
        ("incr k 1~", "6~ - 6"),
        ("touch k 9~", "TOUCHED~ - 5"),
        ("gat 9 k~", "VALUE k 7 1~5~END~ - 5"),
        ("delete k~", "DELETED~ - -"),
        ("md k O3~", "HD O3~ - -"),
        ("add k 0 0 1~x~", "NOT_STORED~"),
    ] {
        for values in [["5", "-"], ["5", "5"], ["-", "5"]] {
            let found = outcome(Phase::Pull, &mut nodes(values), line);
            assert!(
                found.starts_with(expected) && !found.ends_with("claim"),
                "{line} {values:?}: {found}"
            );
        }
    }
}

#[test]
fn a_read_copies_the_item_and_leaves_it_at_the_old_owner() {
    for line in ["get k~", "gets k~", "mg k v~"] {
        assert!(
            outcome(Phase::Pull, &mut nodes(["5", "-"]), line).ends_with(" 5 5"),
            "{line}"
        );
    }
}

#[test]
fn the_new_owner_has_the_item_before_the_old_one_loses_it() {
    for new in ["-", "claim"] {
        let mut nodes = nodes(["5", new]);
        nodes
            .when("a", "delete", Then::DiesAfterIt)
            .when("b", "set", Then::Dies);
        assert_eq!(outcome(Phase::Pull, &mut nodes, "set k 0 0 1~x~"), "timeout - 5");
    }
}

#[test]
fn a_get_finds_an_item_that_moves_while_it_reads() {
    let mut nodes = nodes(["-", "-"]);
    nodes.when("a", "get", Then::Another("b", "set k 0 0 1~x~"));
    assert_eq!(
        outcome(Phase::Pull, &mut nodes, "get k~"),
        "VALUE k 0 1~x~END~ - x"
    );
}

#[test]
fn no_command_takes_a_placeholder_for_an_item() {
    for (line, beginning, expected) in [
        ("add k 0 0 1~x~", "add", "STORED~ - x"),
        ("ms k 1 MA N30~x~", "ms k 1", "HD~ - x"),
        ("ma k N30 J9 v~", "ma", "VA 1~9~ - 9"),
        ("append k 0 0 1~x~", "ms k 1", "NOT_STORED~ - -"),
        ("replace k 0 0 1~x~", "ms k 1", "NOT_STORED~ - -"),
        ("incr k 1~", "incr", "NOT_FOUND~ - -"),
        ("touch k 0~", "mg k f T0", "NOT_FOUND~ - -"),
        ("gat 0 k~", "gat", "END~ - -"),
        ("delete k~", "md", "NOT_FOUND~ - -"),
        ("md k I~", "md", "NF~ - -"),
    ] {
        for phase in [Phase::Pull, Phase::Settle] {
            assert_eq!(
                outcome(phase, &mut nodes(["-", "claim"]), line),
                expected,
                "{line}"
            );
            // The placeholder comes after the router has read the server.
            let mut nodes = nodes(["-", if expected.ends_with('-') { "5" } else { "-" }]);
            nodes.when("b", beginning, Then::Another("b", PLACEHOLDER));
            assert_eq!(outcome(phase, &mut nodes, line), expected, "{line}");
        }
    }
}

#[test]
fn an_old_owner_that_fails_is_announced_before_the_new_one_is_written() {
    for phase in [Phase::Pull, Phase::Settle] {
        let mut nodes = nodes(["5", "-"]);
        let story = nodes
            .when("a", "", Then::Dies)
            .play(&tree(phase), &["set k 0 0 1~x~"]);
        assert!(
            story.ends_with("a is owed k\nb: set k 0 0 1~x~\n=> STORED~"),
            "{story}"
        );
    }
}

#[test]
fn nothing_is_guessed_about_a_new_owner_that_fails() {
    for line in ["append k 0 0 1~x~", "incr k 1~", "add k 0 0 1~x~"] {
        for (beginning, are_over) in [("", true), ("ms k 0", false)] {
            let (tree, moving) = tree_and_state(Phase::Pull);
            let mut nodes = nodes(["5", "-"]);
            let story = nodes.when("b", beginning, Then::Dies).play(&tree, &[line]);
            assert!(
                story.ends_with("=> timeout") && nodes.value("a") == "5",
                "{story}"
            );
            assert_eq!(moving.placeholders_are_over(), are_over, "{story}");
        }
    }
}

#[test]
fn a_key_stays_with_its_old_owner_if_the_new_one_can_hold_no_placeholders() {
    for (old, line, expected) in [
        ("5", "append k 0 0 1~x~", "STORED~ 5x -"),
        ("5", "add k 0 0 1~x~", "NOT_STORED~ 5 -"),
        ("5", "set k 0 0 1~x~", "STORED~ - x"),
        ("5", "delete k~", "DELETED~ - -"),
        ("-", "add k 0 0 1~x~", "STORED~ - x"),
    ] {
        for unknown in ["m", "ms k 0"] {
            let mut nodes = nodes([old, "-"]);
            nodes.always("b", unknown, "ERROR~");
            assert_eq!(outcome(Phase::Pull, &mut nodes, line), expected, "{line}");
        }
    }
}

#[test]
fn a_stale_item_does_not_move_and_does_not_outlive_a_write() {
    for (line, expected) in [
        ("get k~", "VALUE k 7 1~5~END~ 5 -"),
        ("add k 0 0 1~y~", "STORED~ - y"),
    ] {
        let mut nodes = nodes(["5", "-"]);
        nodes.ask("a", "md k I~");
        assert_eq!(outcome(Phase::Pull, &mut nodes, line), expected);
    }
}

#[test]
fn a_marker_stays_at_the_old_owner_too_in_case_the_change_is_taken_back() {
    for (key, expected) in [("k|#|hearth.misses", "VA 1~y~"), ("k", "EN~")] {
        let mut nodes = Nodes::default();
        nodes.play(&tree(Phase::Pull), &[&format!("ms {key} 1 ME T130~y~")]);
        assert_eq!(nodes.ask("a", &format!("mg {key} v~")), expected);
    }
}

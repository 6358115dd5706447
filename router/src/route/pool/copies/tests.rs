//! Tests of the request order in a replicated pool of three. `l` is the key's leader, and `f` and `g` are
//! followers.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::route::config::live_state::LiveState;
use crate::route::tree::testing::{Recording, tree};

/// Returns the pool and its server names in the preference order of key `k`.
fn pool() -> (Recording, [String; 3]) {
    let tree = tree(r#"{"type": "ReplicatedPoolRoute", "pool": "R", "read_others": 0}"#);
    let plan = tree.plan("get k~");
    let servers = plan.lines().filter_map(|line| line.trim().split_once(" at "));
    let names: Vec<String> = servers.map(|(name, _)| name.to_owned()).collect();
    (tree, names.try_into().expect("three servers"))
}

/// Plays `line` with the given replies of the leader and followers, and checks the transcript. A first write
/// establishes that the followers support claims.
#[track_caller]
fn check(line: &str, [l, f, g]: [&[&str]; 3], story: &str) {
    let (tree, names) = pool();
    let takes: &[&str] = &["HD c1~"];
    tree.play("ms k 1~x~", &names.each_ref().map(|name| (name.as_str(), takes)));
    let found = tree.play(line, &[(&names[0], l), (&names[1], f), (&names[2], g)]);
    let mut found = found.replace("ms k 0 F1213355080 T5 c~~", "claim");
    for (name, role) in names.iter().zip(["l", "f", "g"]) {
        found = found.replace(&format!("{name}: "), &format!("{role}: "));
        found = found.replace(&format!("{name} is owed"), &format!("{role} is owed"));
    }
    assert_eq!(found, story, "{line}");
}

#[test]
fn a_set_claims_leads_and_stores() {
    check(
        "set k 7 60 1~x~",
        [&["STORED~"], &["HD c8~", "HD~"], &["HD c9~", "NF~"]],
        "f: claim\ng: claim\nl: set k 7 60 1~x~\nf: ms k 1 C8 F7 T60~x~\ng: ms k 1 C9 F7 T60~x~\n=> STORED~",
    );
    check(
        "set k 0 0 1~x~",
        [&["STORED~"], &["HD c8~", "EX~", "DELETED~"], &["HD c9~", "HD~"]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nf: ms k 1 C8 F0 T0~x~\ng: ms k 1 C9 F0 T0~x~\nf: delete k~\n=> STORED~",
    );
}

#[test]
fn a_server_that_misses_a_set_gets_a_pending_delete() {
    check(
        "set k 0 0 1~x~",
        [&["STORED~"], &["timeout"], &["HD c9~", "timeout"]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nf is owed k\ng: ms k 1 C9 F0 T0~x~\ng is owed k\n=> STORED~",
    );
    check(
        "set k 0 0 1~x~",
        [&["timeout"], &["HD c8~", "HD~"], &["HD c9~", "HD~"]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nl is owed k\nf: ms k 1 C8 F0 T0~x~\ng: ms k 1 C9 F0 T0~x~\n=> STORED~",
    );
    check(
        "set k 0 0 1~x~",
        [&["timeout"], &["timeout"], &["timeout"]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nl is owed k\n=> timeout",
    );
}

#[test]
fn what_the_leader_cannot_keep_the_next_one_is_asked_to() {
    let full = "SERVER_ERROR pool W has no servers~";
    check(
        "set k 0 0 1~x~",
        [&[full], &["HD c8~", "STORED~"], &["HD c9~", "HD~"]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nf: set k 0 0 1~x~\nl is owed k\ng: ms k 1 C9 F0 T0~x~\n=> STORED~",
    );
    let large = "SERVER_ERROR object too large for cache~";
    check(
        "set k 0 0 1~x~",
        [&[large], &["HD c8~", large], &["HD c9~", large]],
        "f: claim\ng: claim\nl: set k 0 0 1~x~\nf: set k 0 0 1~x~\ng: set k 0 0 1~x~\n=> SERVER_ERROR object too large for cache~",
    );
}

#[test]
fn a_delete_completes_on_the_leader_before_it_reaches_the_others() {
    check(
        "delete k~",
        [&["NOT_FOUND~"], &["DELETED~"], &["NOT_FOUND~"]],
        "l: delete k~\nf: delete k~\ng: delete k~\n=> DELETED~",
    );
    check(
        "delete k~",
        [&["timeout"], &["DELETED~"], &["timeout"]],
        "l: delete k~\nl is owed k\nf: delete k~\ng: delete k~\ng is owed k\n=> DELETED~",
    );
    check(
        "md k C77~",
        [&["HD~"], &["DELETED~"], &["NOT_FOUND~"]],
        "l: md k C77~\nf: delete k~\ng: delete k~\n=> HD~",
    );
    check("md k C77~", [&["EX~"], &[], &[]], "l: md k C77~\n=> EX~");
}

#[test]
fn what_the_leader_refuses_costs_no_copies() {
    let look = "l: me k~\n";
    for (line, has, says) in [
        (
            "add k 0 0 1~x~",
            "ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~",
            "NOT_STORED~",
        ),
        (
            "cas k 0 0 1 4~x~",
            "ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~",
            "EXISTS~",
        ),
        ("cas k 0 0 1 4~x~", "EN~", "NOT_FOUND~"),
        ("incr k 1~", "EN~", "NOT_FOUND~"),
        ("append k 0 0 1~x~", "EN~", "NOT_STORED~"),
    ] {
        check(
            line,
            [&[has, says], &[], &[]],
            &format!("{look}l: {line}\n=> {says}"),
        );
    }
    check(
        "add k 0 0 1~x~",
        [
            &["ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~", "STORED~"],
            &["DELETED~"],
            &["timeout"],
        ],
        &format!("{look}l: add k 0 0 1~x~\nf: delete k~\ng: delete k~\ng is owed k\n=> STORED~"),
    );
}

#[test]
fn what_the_leader_makes_of_its_item_is_read_from_it() {
    check(
        "incr k 1~",
        [
            &[
                "ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~",
                "8~",
                "VA 1 t-1 f7~8~",
            ],
            &["HD c8~", "HD~"],
            &["HD c9~", "HD~"],
        ],
        "l: me k~\nf: claim\ng: claim\nl: incr k 1~\nl: mg k t f v~\n\
         f: ms k 1 C8 F7 T0~8~\ng: ms k 1 C9 F7 T0~8~\n=> 8~",
    );
    check(
        "cas k 1 2 1 5~x~",
        [
            &["timeout"],
            &["ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~", "STORED~"],
            &["HD c9~", "HD~"],
        ],
        "l: me k~\nf: me k~\ng: claim\nf: cas k 1 2 1 5~x~\nl is owed k\n\
         g: ms k 1 C9 F1 T2~x~\n=> STORED~",
    );
}

/// Each skipped write would add a pending delete and a notice to other routers, so the server would never
/// become readable again.
#[test]
fn a_server_that_is_not_read_still_gets_every_write() {
    let (tree, names) = pool();
    let [l, f, g] = names.each_ref().map(String::as_str);
    let found = tree.play(
        "set k 0 0 1~x~",
        &[
            (l, &["STORED~"]),
            (f, &["EN~", "HD c8~", "HD~"]),
            (g, &["pending", "EN~", "HD c9~", "HD~"]),
        ],
    );
    assert!(!found.contains("is owed"), "{found}");
    assert!(found.contains(&format!("{g}: ms k 1 C9 F0 T0~x~")), "{found}");
    for (line, [l, f, g], story) in [
        (
            "delete k~",
            [["DELETED~"].as_slice(), &["DELETED~"], &["pending", "DELETED~"]],
            "l: delete k~\nf: delete k~\ng: delete k~\n=> DELETED~",
        ),
        (
            "touch k 60~",
            [&["TOUCHED~"], &["TOUCHED~"], &["pending", "DELETED~"]],
            "g: down\nl: touch k 60~\nf: touch k 60~\ng: delete k~\n=> TOUCHED~",
        ),
        (
            "gat 60 k~",
            [&["VALUE k 0 1~x~END~"], &["END~"], &["pending", "timeout"]],
            "g: down\nl: gat 60 k~\nf: gat 60 k~\ng: delete k~\ng is owed k\n=> VALUE k 0 1~x~END~",
        ),
        (
            "incr k 1~",
            [
                &[
                    "ME k exp=-1 la=0 cas=5 fetch=no cls=1 size=63~",
                    "8~",
                    "VA 1 t-1 f7~8~",
                ],
                &["HD c8~", "HD~"],
                &["pending", "HD c9~", "HD~"],
            ],
            "l: me k~\nf: claim\ng: claim\nl: incr k 1~\nl: mg k t f v~\n\
             f: ms k 1 C8 F7 T0~8~\ng: ms k 1 C9 F7 T0~8~\n=> 8~",
        ),
    ] {
        check(line, [l, f, g], story);
    }
}

#[test]
fn what_an_increment_or_an_append_creates_is_on_every_server() {
    for (line, says, value) in [
        ("ma k N60 J5~", "HD~", "5"),
        ("ms k 1 MA N60~x~", "HD~", "x"),
        ("ms k 1 MP N60~x~", "HD~", "x"),
    ] {
        let found = format!("VA 1 t60 f0~{value}~");
        let (tree, names) = pool();
        let takes: &[&str] = &["HD c1~"];
        tree.play("ms k 1~x~", &names.each_ref().map(|name| (name.as_str(), takes)));
        let [l, f, g] = names.each_ref().map(String::as_str);
        let story = tree.play(
            line,
            &[
                (l, &["EN~", says, &found]),
                (f, &["HD c8~", "HD~"]),
                (g, &["HD c9~", "HD~"]),
            ],
        );
        for copy in [format!("{f}: ms k 1 C8"), format!("{g}: ms k 1 C9")] {
            assert!(story.contains(&copy), "{line}: {story}");
        }
    }
}

#[test]
fn without_servers_every_request_is_an_error() {
    let config = r#"{"pools": {"P": {"servers": []}}, "route": "ReplicatedPoolRoute|P"}"#;
    let tree = Recording::of(config);
    for line in [
        "get k~",
        "gets k~",
        "gat 1 k~",
        "mg k v~",
        "me k~",
        "set k 0 0 1~x~",
        "add k 0 0 1~x~",
        "cas k 0 0 1 1~x~",
        "append k 0 0 1~x~",
        "ms k 1~x~",
        "incr k 1~",
        "ma k N0 J1~",
        "touch k 1~",
        "delete k~",
        "md k~",
    ] {
        assert_eq!(
            tree.play(line, &[]),
            "=> SERVER_ERROR pool P has no servers~",
            "{line}"
        );
    }
}

#[test]
fn a_claim_counts_as_a_missing_key() {
    check(
        "add k 0 0 1~x~",
        [
            &[
                "ME k exp=4 la=0 cas=5 fetch=no cls=1 size=63~",
                "HD c5 f1213355080 s0~",
                "HD~",
                "STORED~",
            ],
            &["HD c8~", "HD~"],
            &["HD c9~", "HD~"],
        ],
        "l: me k~\nl: mg k c f s~\nl: md k C5~\nf: claim\ng: claim\nl: add k 0 0 1~x~\n\
         f: ms k 1 C8 F0 T0~x~\ng: ms k 1 C9 F0 T0~x~\n=> STORED~",
    );
    let claim: &str = "VALUE k 1213355080 0~~END~";
    check(
        "get k~",
        [&[claim], &["END~"], &[]],
        "l: get k~\nf: get k~\n=> END~",
    );
    check(
        "gets k~",
        [&["VALUE k 1213355080 0 5~~END~"], &["END~"], &[]],
        "l: gets k~\nf: gets k~\n=> END~",
    );
    check(
        "mg k v~",
        [&["VA 0~~", "HD f1213355080~"], &[], &[]],
        "l: mg k v~\nl: mg k f~\n=> EN~",
    );
    check("mg k v~", [&["VA 0 W~~"], &[], &[]], "l: mg k v~\n=> VA 0 W~~");
    check(
        "mg k v~",
        [&["VA 0~~", "HD f0~", "VA 0~~"], &[], &[]],
        "l: mg k v~\nl: mg k f~\nl: mg k v~\n=> VA 0~~",
    );
}

#[test]
fn a_get_goes_on_where_the_leader_fails_or_has_nothing() {
    let hit = "VALUE k 0 1~x~END~";
    check("get k~", [&[hit], &[], &[]], &format!("l: get k~\n=> {hit}"));
    check(
        "get k~",
        [&["timeout"], &[hit], &[]],
        &format!("l: get k~\nf: get k~\n=> {hit}"),
    );
    check(
        "get k~",
        [&["END~"], &[hit], &[]],
        &format!("l: get k~\nf: get k~\n=> {hit}"),
    );
    check(
        "get k~",
        [&["END~"], &["END~"], &[]],
        "l: get k~\nf: get k~\n=> END~",
    );
    check(
        "get k~",
        [&["END~"], &["timeout"], &["timeout"]],
        "l: get k~\nf: get k~\ng: get k~\n=> END~",
    );
    check("mg k v~", [&["EN~"], &[], &[]], "l: mg k v~\n=> EN~");
}

#[test]
fn what_another_server_lacks_is_copied_from_the_leader() {
    let tree = tree(r#"{"type": "ReplicatedPoolRoute", "pool": "AB", "read_others": 1}"#);
    let hit = "VALUE k 0 1~x~END~";
    let leader = tree.plan("get k~");
    let [l, f] = if leader.find("a at") < leader.find("b at") {
        ["a", "b"]
    } else {
        ["b", "a"]
    };
    assert_eq!(
        tree.play(
            "get k~",
            &[
                (f, &["END~", "EN~", "HD c9~", "HD~"]),
                (l, &[hit, "VA 1 t-1 f7~x~"])
            ]
        ),
        format!(
            "{f}: get k~\n{l}: get k~\n=> {hit}\n{f}: mg k f~\n{f}: ms k 0 ME F1213355080 T5 c~~\n\
             {l}: mg k t f v~\n{f}: ms k 1 C9 F7 T0~x~"
        )
    );
    assert_eq!(
        tree.play("get k~", &[(f, &[hit])]),
        format!("{f}: get k~\n=> {hit}")
    );
}

#[test]
fn servers_that_do_not_know_claims_are_given_no_copies() {
    let (tree, [l, f, g]) = pool();
    let story = tree.play(
        "set k 0 0 1~x~",
        &[
            (&l, &["STORED~"]),
            (&f, &["ERROR~", "DELETED~"]),
            (&g, &["EN~", "HD c9~", "HD~"]),
        ],
    );
    assert_eq!(
        story,
        format!(
            "{f}: mg k f~\n{g}: mg k f~\n{f}: delete k~\n{g}: ms k 0 F1213355080 T5 c~~\n\
             {l}: set k 0 0 1~x~\n{g}: ms k 1 C9 F0 T0~x~\n=> STORED~"
        )
    );
}

#[test]
fn a_pool_may_be_read_nearby() {
    let live = LiveState::default();
    let config = r#"{
        "pools": {"P": {"servers": ["far=a:1", "here=b:1", "there=c:1"]}},
        "route": {"type": "ReplicatedPoolRoute", "pool": "P", "read": "nearest"}
    }"#;
    let tree = Recording::in_state(config, &live);
    let asked = || -> BTreeSet<String> {
        let first = (0..50).map(|key| tree.goes(&format!("get k{key}~")));
        first.map(|name| name.trim_end_matches('?').to_owned()).collect()
    };
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(
        asked(),
        names(&["far", "here", "there"]),
        "nobody knows who is near"
    );
    let found = [("a:1", 30_000), ("b:1", 300), ("c:1", 600)];
    let found = found.map(|(at, micros)| (at.to_owned(), Some(Duration::from_micros(micros))));
    live.round_trips.learn(found.into_iter());
    assert_eq!(
        asked(),
        names(&["here", "there"]),
        "both are near, and share the keys"
    );
    let first = || -> BTreeSet<String> { (0..50).map(|_| tree.goes("get k~")).collect() };
    assert_eq!(first().len(), 1, "each has its own");
    (0..10_000).for_each(|_| tree.seen(b"k"));
    assert_eq!(first().len(), 2, "and a hot one is on both");
}

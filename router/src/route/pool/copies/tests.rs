//! The order of requests in a pool with three copies. `l` is the key's leader, and `f` and `g` are the other owners.
//! In the transcripts, `|` separates the steps.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host::simulation::{self, Setup};

use crate::route::config::live_state::LiveState;
use crate::route::tree::testing::{POOLS, Recording, tree};

const ITEM: &str = "HD c5 f0 s1 t-1~";
const CLAIM: &str = "HD c5 f1213355080 s0 t4~";
const HIT: &str = "VALUE k 0 1~x~END~";
const CLAIM_AND_LOOK: &str = "f: claim if missing | f: look | g: claim if missing | g: look | l: look";

/// A request, the replies of the three owners, and the expected transcript.
type Case<'c> = (&'c str, [&'c [&'c str]; 3], &'c str);

const ROUTE: &str = r#"{"type": "ReplicatedPoolRoute", "pool": "R", "read_others": 0}"#;
/// The transcripts call it `k` too, because it has the owners of that key.
const MARKER: &str = "k|#|hearth.misses";

fn play(line: &str, replies: [&[&str]; 3]) -> String {
    play_in(&tree(ROUTE), line, replies)
}

fn play_in(tree: &Recording, line: &str, [l, f, g]: [&[&str]; 3]) -> String {
    let plan = tree.plan("get k~");
    let servers = plan.lines().filter_map(|line| line.trim().split_once(" at "));
    let names: Vec<&str> = servers.map(|(name, _)| name).collect();
    let mut story = tree.play(line, &[(names[0], l), (names[1], f), (names[2], g)]);
    for (name, role) in names.iter().zip(["l", "f", "g"]) {
        story = story.replace(&format!("{name}: "), &format!("{role}: "));
        story = story.replace(&format!("{name} is owed"), &format!("{role} is owed"));
    }
    let words = [
        (MARKER, "k"),
        ("ms k 0 F1213355080 T5 c~~", "claim"),
        ("ms k 0 ME F1213355080 T5 c~~", "claim if missing"),
        ("mg k c f s t u~", "look"),
        ("mg k t f v~", "fetch"),
        ("mg k t f c v~", "read"),
        ("\n(time passes)\n(time passes)", "\n(time passes)"),
        ("\n(time passes)\n", " | time passes | "),
        // The timer that limits the wait for pending deletes outlasts the request.
        ("\n(time passes)", ""),
        ("\n", " | "),
    ];
    words
        .iter()
        .fold(story, |story, (wire, word)| story.replace(wire, word))
}

#[track_caller]
fn check(cases: &[Case<'_>]) {
    let found = Vec::from_iter(cases.iter().map(|(line, replies, _)| play(line, *replies)));
    let expected = Vec::from_iter(cases.iter().map(|(_, _, story)| *story));
    assert!(found == expected, "found: {found:#?}\nexpected: {expected:#?}");
}

#[test]
fn a_set_claims_leads_and_stores_with_the_time_to_live_of_the_leader() {
    let jittered = "ME k exp=57 la=0 cas=5 fetch=no cls=1 size=63~";
    check(&[(
        "set k 7 60 1~x~",
        [&["STORED~", jittered], &["HD c8~", "HD~"], &["HD c9~", "HD~"]],
        "f: claim | g: claim | l: set k 7 60 1~x~ | l: me k~ | f: ms k 1 C8 F7 T57~x~ | g: ms k 1 C9 F7 T57~x~ \
         | => STORED~",
    )]);
}

#[test]
fn a_copy_that_another_write_disturbs_is_deleted_and_made_again() {
    check(&[(
        "set k 0 0 1~x~",
        [
            &["STORED~", "VA 1 t-1 f0~y~"],
            &["HD c8~", "EX~", "DELETED~", "HD c10~", "HD~"],
            &["HD c9~", "HD~"],
        ],
        "f: claim | g: claim | l: set k 0 0 1~x~ | f: ms k 1 C8 F0 T0~x~ | g: ms k 1 C9 F0 T0~x~ | f: delete k~ \
         | => STORED~ | f: claim if missing | l: fetch | f: ms k 1 C10 F0 T0~y~",
    )]);
}

#[test]
fn a_server_that_misses_a_set_gets_a_pending_delete() {
    check(&[
        (
            "set k 0 0 1~x~",
            [&["STORED~"], &["timeout"], &["HD c9~", "timeout"]],
            "f: claim | g: claim | f is owed k | l: set k 0 0 1~x~ | f is owed k | g: ms k 1 C9 F0 T0~x~ | g is owed k \
             | => STORED~",
        ),
        (
            "set k 0 0 1~x~",
            [&["timeout"], &["HD c8~", "HD~"], &["HD c9~", "HD~"]],
            "f: claim | g: claim | l: set k 0 0 1~x~ | l is owed k | f: ms k 1 C8 F0 T0~x~ | g: ms k 1 C9 F0 T0~x~ \
             | => STORED~",
        ),
        (
            "set k 0 0 1~x~",
            [&["timeout"], &["timeout"], &["timeout"]],
            "f: claim | g: claim | f is owed k | g is owed k | l: set k 0 0 1~x~ \
             | f is owed k | g is owed k | l is owed k | f is owed k | g is owed k | l is owed k | => timeout",
        ),
    ]);
}

#[test]
fn a_set_that_the_leader_refuses_goes_to_the_next_owner() {
    let large = "SERVER_ERROR object too large for cache~";
    check(&[(
        "set k 0 0 1~x~",
        [&[large, "NOT_FOUND~"], &["HD c8~", "STORED~"], &["HD c9~", "HD~"]],
        "f: claim | g: claim | l: set k 0 0 1~x~ | l: delete k~ | f: set k 0 0 1~x~ | g: ms k 1 C9 F0 T0~x~ \
         | => STORED~",
    )]);
}

#[test]
fn a_delete_claims_every_owner_before_it_releases_one() {
    check(&[
        (
            "delete k~",
            [
                &["EN~", "HD c7~", "HD~"],
                &[ITEM, "HD c8~", "HD~"],
                &["EN~", "HD c9~", "HD~"],
            ],
            "l: look | f: look | g: look | l: claim | f: claim | g: claim | f: md k C8~ | g: md k C9~ | l: md k C7~ \
             | => DELETED~",
        ),
        (
            "delete k~",
            [&["timeout"], &["EN~", "HD c8~", "HD~"], &["timeout"]],
            "l: look | f: look | g: look | l: claim | f: claim | g: claim | l is owed k | g is owed k \
             | l is owed k | g is owed k | f: md k C8~ | => NOT_FOUND~",
        ),
        (
            "md k C77~",
            [&[ITEM, "EX~"], &[], &[]],
            "l: look | l: md k C77~ | => EX~",
        ),
    ]);
}

#[test]
fn a_delete_that_missed_an_owner_removes_what_has_replaced_its_claim() {
    let (replaced, kept): (&[&str], &[&str]) =
        (&[ITEM, "HD c7~", "EX~", "DELETED~"], &[ITEM, "HD c8~", "HD~"]);
    let story = play("delete k~", [replaced, kept, &["timeout"]]);
    assert!(
        story.ends_with("l: md k C7~ | l: delete k~ | => DELETED~"),
        "{story}"
    );
}

#[test]
fn a_delete_that_missed_several_owners_is_recorded_twice_also_while_none_can_be_read() {
    let tree = tree(r#"{"type": "ReplicatedPoolRoute", "pool": "R"}"#);
    tree.stop_reads();
    let plan = tree.plan("get k~");
    let servers = plan.lines().filter_map(|line| line.trim().split_once(" at "));
    let says = Vec::from_iter(servers.map(|(name, _)| (name, &["timeout"][..])));
    let story = tree.play("delete k~", &says);
    assert_eq!(story.matches("is owed k").count(), 2 * 3, "{story}");
}

#[test]
fn an_invalidation_of_a_missing_item_reaches_an_owner_that_does_not_answer() {
    let missing: &[&str] = &["EN~", "EN~", "EN~", "HD c7~", "HD~"];
    for (line, reply) in [
        ("md k I~", "NF~"),
        ("touch k -1~", "NOT_FOUND~"),
        ("gat -1 k~", "END~"),
    ] {
        let story = play(line, [missing, &missing[1..], &["timeout"]]);
        assert!(story.contains("g is owed k") && story.ends_with(reply), "{story}");
    }
}

#[test]
fn a_command_that_the_leader_refuses_costs_no_copies() {
    let nowhere = "f: look | g: look | l: look | l: look";
    check(&[
        (
            "add k 0 0 1~x~",
            [&[ITEM], &["NS~", ITEM], &["NS~", ITEM]],
            &format!("{CLAIM_AND_LOOK} | => NOT_STORED~"),
        ),
        (
            "cas k 0 0 1 4~x~",
            [&[ITEM, "EXISTS~", ITEM], &[ITEM], &[ITEM]],
            "f: look | g: look | l: look | l: cas k 0 0 1 4~x~ | l: look | => EXISTS~",
        ),
        ("incr k 1~", [&["EN~"]; 3], &format!("{nowhere} | => NOT_FOUND~")),
        (
            "append k 0 0 1~x~",
            [&["EN~"]; 3],
            &format!("{nowhere} | => NOT_STORED~"),
        ),
    ]);
}

#[test]
fn a_leader_that_lacks_the_item_gets_it_before_it_decides() {
    check(&[(
        "add k 0 0 1~y~",
        [
            &["EN~", "EN~", "HD c7~", "HD~", ITEM],
            &["NS~", ITEM, ITEM, "VA 1 t-1 f0~x~"],
            &["NS~", ITEM],
        ],
        &format!(
            "{CLAIM_AND_LOOK} | l: look | f: look | g: look | l: claim if missing | time passes | f: fetch \
             | l: ms k 1 C7 F0 T0~x~ | l: look | => NOT_STORED~"
        ),
    )]);
}

/// These routers do not know whether all others wait before a copy, so they look at the owners again at the end.
#[test]
fn the_result_of_an_increment_replaces_what_the_other_owners_hold() {
    let result = "VA 1 c6 t-1 f7~8~";
    let begins = "l: incr k 1~ | l: read | f: ms k 1 C5 F7 T0~8~ | f: look";
    check(&[
        (
            "incr k 1~",
            [&[ITEM, "8~", result], &[ITEM, "HD~", ITEM], &["pending"]],
            &format!(
                "g: down | f: look | l: look | g is owed k | {begins} | f: look | l: look | g is owed k | => 8~"
            ),
        ),
        (
            "incr k 1~",
            [
                &[ITEM, "8~", result, "VA 1 c7 t-1 f7~9~"],
                &[ITEM, "HD~", ITEM],
                &[ITEM, "EX~", "HD c8 f0 s1 t-1~", "HD~", ITEM],
            ],
            &format!(
                "f: look | g: look | l: look | {begins} | g: ms k 1 C5 F7 T0~8~ | g: look \
                 | l: read | g: ms k 1 C8 F7 T0~9~ | g: look | f: look | g: look | l: look | => 8~"
            ),
        ),
    ]);
}

#[test]
fn the_next_owner_decides_if_the_leader_fails() {
    check(&[(
        "cas k 1 2 1 5~x~",
        [&["timeout"], &[ITEM, ITEM, "STORED~", ITEM], &[ITEM, "HD~", ITEM]],
        "f: look | g: look | l: look | f: look | l is owed k | f: cas k 1 2 1 5~x~ | f: look \
         | g: ms k 1 C5 F1 T2~x~ | g: look | g: look | f: look | l is owed k | => STORED~",
    )]);
}

#[test]
fn a_touch_deletes_the_copy_of_a_server_that_is_not_read() {
    check(&[(
        "touch k 60~",
        [&["TOUCHED~"], &["TOUCHED~"], &["pending", "DELETED~"]],
        "g: down | l: touch k 60~ | f: touch k 60~ | g: delete k~ | => TOUCHED~",
    )]);
}

#[test]
fn a_claim_counts_as_a_missing_key() {
    check(&[(
        "add k 0 0 1~x~",
        [
            &[CLAIM, "STORED~", ITEM],
            &["HD c8~", CLAIM, "HD~", ITEM],
            &["HD c9~", CLAIM, "HD~", ITEM],
        ],
        &format!(
            "{CLAIM_AND_LOOK} | l: cas k 0 0 1 5~x~ | l: look | f: ms k 1 C8 F0 T0~x~ | f: look \
             | g: ms k 1 C9 F0 T0~x~ | g: look | => STORED~"
        ),
    )]);
}

#[test]
fn a_get_goes_on_after_a_failure_or_a_miss_and_repairs_the_miss() {
    check(&[
        ("get k~", [&[HIT], &[], &[]], &format!("l: get k~ | => {HIT}")),
        (
            "get k~",
            [&["timeout"], &[HIT], &[]],
            &format!("l: get k~ | f: get k~ | => {HIT}"),
        ),
        (
            "get k~",
            [&["END~", "HD c7~", "HD~"], &[HIT, "VA 1 t-1 f7~x~"], &[]],
            &format!(
                "l: get k~ | f: get k~ | => {HIT} | l: claim if missing | time passes | f: fetch \
                 | l: ms k 1 C7 F7 T0~x~"
            ),
        ),
        (
            "get k~",
            [&["END~"], &["END~"], &[]],
            "l: get k~ | f: get k~ | => END~",
        ),
        (
            "get k~",
            [&["END~"], &["timeout"], &["timeout"]],
            "l: get k~ | f: get k~ | g: get k~ | => END~",
        ),
    ]);
}

#[test]
fn a_read_whose_reply_depends_on_the_server_always_goes_to_the_leader() {
    let tree = tree(r#"{"type": "ReplicatedPoolRoute", "pool": "R", "read_others": 1}"#);
    let leader = tree.goes("gets k~");
    assert_ne!(tree.goes("mg k f v~"), leader);
    for flag in ["c", "h", "l", "R30"] {
        assert_eq!(tree.goes(&format!("mg k f {flag}~")), leader, "{flag}");
    }
}

#[test]
fn a_server_that_cannot_hold_claims_gets_no_copies() {
    check(&[(
        "set k 0 0 1~x~",
        [&["STORED~"], &["ERROR~", "DELETED~"], &["HD c9~", "HD~"]],
        "f: claim | g: claim | f: delete k~ | l: set k 0 0 1~x~ | g: ms k 1 C9 F0 T0~x~ | => STORED~",
    )]);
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

#[test]
fn after_a_failure_or_a_miss_the_next_nearest_server_is_asked() {
    let live = LiveState::default();
    let config = r#"{
        "pools": {"P": {"servers": ["far=a:1", "here=b:1", "between=c:1"]}},
        "route": {"type": "ReplicatedPoolRoute", "pool": "P", "read": "nearest"}
    }"#;
    let tree = Recording::in_state(config, &live);
    let found = [("a:1", 60), ("b:1", 1), ("c:1", 10)];
    let found = found.map(|(at, millis)| (at.to_owned(), Some(Duration::from_millis(millis))));
    live.round_trips.learn(found.into_iter());
    let asked = |here: &str, between: &str| -> BTreeSet<String> {
        let replies: [(&str, &[&str]); 3] = [("here", &[here]), ("between", &[between]), ("far", &["END~"])];
        let servers = |key: u32| {
            let story = tree.play(&format!("get k{key}~"), &replies);
            let gets = story.lines().filter_map(|line| line.split_once(": get "));
            Vec::from_iter(gets.map(|(server, _)| server)).join(" ")
        };
        (0..50).map(servers).collect()
    };
    let only = |order: &str| BTreeSet::from([order.to_owned()]);
    assert_eq!(asked("END~", "END~"), only("here between"));
    assert_eq!(asked("timeout", "END~"), only("here between far"));
    assert_eq!(asked("timeout", "timeout"), only("here between far"));
}

/// A store's condition, and the replies of the three owners.
type MarkerStore = (&'static str, [&'static [&'static str]; 3]);

/// Plays stores of one marker after each other. The clock stands still, because a slow store takes more steps.
fn store_marker(stores: &[MarkerStore]) -> String {
    let live = LiveState::default();
    live.filling.do_routers_wait.store(true, Ordering::Relaxed);
    let tree = Recording::in_state(&format!(r#"{{{POOLS}, "route": {ROUTE}}}"#), &live);
    let stores = stores.to_vec();
    simulation::run(Setup::default(), async move {
        let play = |(condition, replies): MarkerStore| {
            let story = play_in(&tree, &format!("ms {MARKER} 1 {condition} c~x~"), replies);
            story.replace("ms k 1 ", "").replace(" c~x~", "")
        };
        Vec::from_iter(stores.into_iter().map(play)).pop().unwrap()
    })
}

const ADDED: MarkerStore = ("ME", [&["HD c5~", ITEM], &["HD c6~"], &["HD c7~"]]);

#[test]
fn a_marker_goes_to_all_owners_at_once_with_the_cas_unique_of_each() {
    assert_eq!(
        store_marker(&[ADDED]),
        "l: ME | f: ME | g: ME | l: look | => HD c5~"
    );
    assert_eq!(
        store_marker(&[ADDED, ("C5", ADDED.1)]),
        "l: C5 | f: C6 | g: C7 | l: look | => HD c5~"
    );
    let foreign = store_marker(&[ADDED, ("C9", [&[ITEM, "EX~"], &[ITEM], &[ITEM]])]);
    assert!(foreign.starts_with("f: look | g: look | l: look"), "{foreign}");
}

#[test]
fn a_marker_that_the_leader_refuses_is_taken_back() {
    assert_eq!(
        store_marker(&[("ME", [&["NS~", ITEM], &["HD c6~", "HD~"], &["NS~"]])]),
        "l: ME | f: ME | g: ME | l: look | f: md k C6~ | => NS~"
    );
    let claimed = store_marker(&[(
        "ME",
        [
            &["NS~", CLAIM, ITEM],
            &["NS~", "NS~", ITEM],
            &["NS~", "NS~", ITEM],
        ],
    )]);
    assert!(
        claimed.contains(CLAIM_AND_LOOK),
        "a claim is no marker: {claimed}"
    );
}

#[test]
fn a_new_marker_does_not_replace_one_that_only_a_follower_has() {
    let leader: &[&str] = &["HD c5~", ITEM, "HD~", ITEM];
    let story = store_marker(&[(
        "ME",
        [leader, &["NS~", "NS~", ITEM], &["HD c7~", "HD~", "NS~", ITEM]],
    )]);
    let taken_back = "l: ME | f: ME | g: ME | l: look | l: md k C5~ | g: md k C7~";
    assert!(
        story.starts_with(&format!("{taken_back} | {CLAIM_AND_LOOK}")),
        "{story}"
    );
}

#[test]
fn a_follower_that_refuses_a_marker_gets_that_of_the_leader() {
    let leader: &[&str] = &["HD c8~", ITEM, "VA 1 t-1 f0 c8~y~"];
    let busy: &[&str] = &["EX~", ITEM, "EX~", ITEM, "EX~", ITEM, "HD c20~", "HD~", ITEM];
    let story = store_marker(&[ADDED, ("C5", [leader, busy, &["timeout"]])]);
    let lost = "l: read | f: C5 F0 T0~y~ | f: look";
    assert_eq!(
        story,
        format!(
            "l: C5 | f: C6 | g: C7 | l: look | f: look | {lost} | {lost} | f: claim | l: read | f: C20 F0 T0~y~ \
             | f: look | g is owed k | => HD c8~"
        )
    );
}

#[test]
fn an_append_that_has_landed_on_a_claim_is_taken_back() {
    let leader: &[&str] = &[ITEM, "HD~", "VA 1 t4 f1213355080 c9~x~", "HD~"];
    let story = play("append k 0 0 1~x~", [leader, &[ITEM], &[ITEM]]);
    assert!(
        story.ends_with("l: read | l: md k C9~ | => NOT_STORED~"),
        "{story}"
    );
}

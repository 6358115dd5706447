//! Requests in a pool with three replicas. `a` is the key's first owner, and `b` and `z` are the others. In the
//! transcripts, `|` separates the requests.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::route::config::live_state::LiveState;
use crate::route::tree::testing::nodes::{Nodes, Then};
use crate::route::tree::testing::{Recording, tree};

const MARKER: &str = "k|#|hearth.misses";
const PLACEHOLDER: &str = "ms k 0 F1213355080 T5~~";
const ROLES: [&str; 3] = ["a", "b", "z"];

struct Cluster {
    tree: Recording,
    nodes: Nodes,
}

/// A pool whose servers hold these values under `k`. `z` is the nearest.
fn cluster_with(values: [&str; 3], settings: &str) -> Cluster {
    let servers = r#""a=h:1", "b=h:2", "z=h:3""#;
    let route = format!(r#"{{"type": "ReplicatedPoolRoute", "pool": "R", {settings}}}"#);
    let config = format!(r#"{{"pools": {{"R": {{"servers": [{servers}]}}}}, "route": {route}}}"#);
    let live = LiveState::default();
    let millis = [("h:1", 30), ("h:2", 30), ("h:3", 1)];
    (live.round_trips).learn(
        millis
            .map(|(at, ms)| (at.to_owned(), Some(Duration::from_millis(ms))))
            .into_iter(),
    );
    let tree = Recording::in_state(&config, &live);
    let mut nodes = Nodes::default();
    for (server, value) in ROLES.into_iter().zip(values).filter(|(_, value)| *value != "-") {
        nodes.ask(server, &format!("add k 7 600 {}~{value}~", value.len()));
    }
    Cluster { tree, nodes }
}

fn cluster(values: [&str; 3]) -> Cluster {
    cluster_with(values, r#""read_others": 0"#)
}

impl Cluster {
    /// Runs requests at the same time. The transcript has names for the router's own requests, and no cas uniques.
    fn play_all(&mut self, lines: &[&str]) -> String {
        let story = self.nodes.play(&self.tree, lines).replace(MARKER, "k");
        let name = |request: &str| match request.split(' ').collect::<Vec<_>>()[..] {
            ["ms", key, ..] if key.starts_with("hearth.turn.") => "take".to_owned(),
            ["md", key, ..] if key.starts_with("hearth.turn.") => "release".to_owned(),
            ["me", key] if key.starts_with("hearth.turn.") => "is it taken?".to_owned(),
            ["ms", "k", "0", .., "F1213355080", "T5", _] => "claim".to_owned(),
            ["mg", "k", "c", "f", "s", "t", "u~"] => "read".to_owned(),
            ["mg", "k", "t", "f", "c", "v~"] => "fetch".to_owned(),
            ["md", "k", cas] if cas.starts_with('C') => "give back".to_owned(),
            ["ms", "k", _, cas, flags, .., last] if cas.starts_with('C') && flags.starts_with('F') => {
                format!("store {}", last.split('~').nth(1).unwrap_or_default())
            }
            _ => request.to_owned(),
        };
        let step = |line: &str| match line.split_once(": ") {
            Some((server, request)) if ROLES.contains(&server) => format!("{server}: {}", name(request)),
            _ => line.to_owned(),
        };
        Vec::from_iter(story.lines().filter(|line| *line != "(time passes)").map(step)).join(" | ")
    }

    fn play(&mut self, line: &str) -> String {
        self.play_all(&[line])
    }

    fn reply(&mut self, line: &str) -> String {
        let story = self.play(line);
        story
            .split(" | ")
            .find_map(|step| step.strip_prefix("=> "))
            .unwrap()
            .to_owned()
    }

    fn values(&mut self) -> [String; 3] {
        ROLES.map(|server| self.nodes.value(server))
    }

    /// The cas unique that `gets` returns.
    fn unique(&mut self) -> String {
        let reply = self.reply("gets k~");
        reply
            .split('~')
            .next()
            .unwrap()
            .rsplit(' ')
            .next()
            .unwrap()
            .to_owned()
    }
}

const TAKE: &str = "a: take | b: take | z: take";
const RELEASE: &str = "a: release | b: release | z: release";

#[test]
fn a_set_claims_the_followers_with_its_lease_and_gives_them_the_time_to_live_of_the_leader() {
    let mut cluster = cluster(["1"; 3]);
    assert_eq!(
        cluster.play("set k 7 100000 1~x~"),
        format!(
            "{TAKE} | b: claim | z: claim | a: set k 7 100000 1~x~ | a: me k~ | b: store x | z: store x | {RELEASE} \
             | => STORED~"
        )
    );
    let left = ROLES.map(|server| {
        cluster.nodes.ask(server, "mg k t~")[4..]
            .trim_end_matches('~')
            .parse::<i64>()
            .unwrap()
    });
    assert!(left.iter().all(|ttl| (ttl - left[0]).abs() <= 60), "{left:?}");
}

#[test]
fn a_command_that_needs_the_item_reads_all_owners_before_it_claims_the_followers() {
    assert_eq!(
        cluster(["1"; 3]).play("incr k 1~"),
        format!(
            "{TAKE} | a: fetch | b: read | z: read | b: claim | z: claim | a: incr k 1~ | a: fetch | b: store 2 \
             | z: store 2 | {RELEASE} | => 2~"
        )
    );
}

#[test]
fn a_delete_claims_every_owner_before_it_gives_one_back() {
    assert_eq!(
        cluster(["1"; 3]).play("delete k~"),
        format!(
            "{TAKE} | a: read | b: read | z: read | a: claim | b: claim | z: claim | a: give back | b: give back \
             | z: give back | {RELEASE} | => DELETED~"
        )
    );
}

#[test]
fn a_command_that_the_item_refuses_changes_no_copy() {
    for (values, line, reply) in [
        (["1"; 3], "cas k 0 0 1 1~x~", "EXISTS~"),
        (["1"; 3], "md k C1 O5~", "EX O5~"),
        (
            ["x"; 3],
            "incr k 1~",
            "CLIENT_ERROR cannot increment or decrement non-numeric value~",
        ),
        (["-"; 3], "incr k 1~", "NOT_FOUND~"),
        (["-"; 3], "append k 0 0 1~x~", "NOT_STORED~"),
        (["-"; 3], "ms k 1 MA C5~x~", "NS~"),
        (["-"; 3], "cas k 0 0 1 1~x~", "NOT_FOUND~"),
        (["-"; 3], "gat 5 k~", "END~"),
    ] {
        let story = cluster(values).play(line);
        assert!(
            story.ends_with(&format!("=> {reply} | {RELEASE}")) && !story.contains("claim"),
            "{line}: {story}"
        );
    }
}

#[test]
fn an_add_for_a_held_lock_takes_no_lease() {
    assert_eq!(
        cluster(["1"; 3]).play("add k 0 0 1~x~"),
        "a: read | => NOT_STORED~"
    );
}

#[test]
fn an_add_of_a_missing_key_sends_its_placeholders_with_its_lease() {
    assert_eq!(
        cluster(["-"; 3])
            .play("add k 0 0 1~x~")
            .split(" | a: cas k")
            .next(),
        Some(&*format!("a: read | {TAKE} | a: claim | b: claim | z: claim"))
    );
}

#[test]
fn an_add_reads_first_if_a_replica_is_unwell_or_being_written() {
    let (behind, mut written) = (cluster(["-"; 3]), cluster(["-"; 3]));
    behind.tree.add_pending_delete("z", "k");
    written.nodes.ask("a", PLACEHOLDER);
    for mut cluster in [behind, written] {
        let story = cluster.play("add k 0 0 1~x~");
        assert!(
            story.starts_with(&format!("a: read | {TAKE} | a: read")),
            "{story}"
        );
    }
}

#[test]
fn an_add_without_the_lease_leaves_no_placeholder_and_replaces_no_item() {
    for values in [["-"; 3], ["-", "-", "1"]] {
        let mut cluster = cluster(values);
        cluster.nodes.always("b", "ms hearth.turn.", "NS~");
        let story = cluster.play("add k 0 0 1~x~");
        assert_eq!(story.matches("a: claim").count(), 1, "{story}");
        assert!(story.contains("=> SERVER_ERROR other writes"), "{story}");
        assert_eq!(cluster.values(), values, "{story}");
    }
}

#[test]
fn an_add_outlasts_any_replica_that_fails_at_its_placeholder() {
    for (place, server) in ROLES.into_iter().enumerate() {
        for fault in [Then::Dies, Then::DiesAfterIt] {
            let mut cluster = cluster(["-"; 3]);
            cluster.nodes.when(server, "ms k 0", fault);
            let story = cluster.play("add k 0 0 1~x~");
            let (before, _) = story.split_once(": cas k").expect(&story);
            assert!(before.contains(&format!("{server} is owed k")), "{story}");
            assert!(story.contains("=> STORED~"), "{story}");
            let mut others = cluster.values().to_vec();
            others.remove(place);
            assert_eq!(others, ["x"; 2], "{story}");
        }
    }
}

#[test]
fn an_add_reads_again_after_a_pending_delete_has_come_between() {
    let mut cluster = cluster(["-"; 3]);
    cluster.nodes.when("z", "ms k 0", Then::Announced("a"));
    let story = cluster.play("add k 0 0 1~x~");
    assert!(story.contains("b: read") && story.contains("b: cas k"), "{story}");
    assert!(story.contains("=> STORED~"), "{story}");
}

#[test]
fn a_refused_write_gives_the_item_to_the_owners_that_lack_it() {
    for (line, reply) in [
        ("add k 0 0 1~x~", "NOT_STORED~"),
        ("cas k 0 0 1 1~x~", "EXISTS~"),
        ("md k C1~", "EX~"),
    ] {
        for values in [["-", "-", "1"], ["-", "1", "1"]] {
            let mut cluster = cluster(values);
            assert_eq!(cluster.reply(line), reply, "{line}");
            assert_eq!(cluster.values(), ["1"; 3], "{line}");
        }
    }
}

#[test]
fn a_set_claims_only_with_the_lease_once_it_has_met_another_router() {
    let mut cluster = cluster(["1"; 3]);
    cluster.nodes.always("b", "ms hearth.turn.", "NS~");
    cluster.play("incr k 1~");
    let story = cluster.play("set k 0 0 1~x~");
    assert_eq!(cluster.values(), ["1"; 3], "{story}");
}

#[test]
fn an_add_whose_placeholder_another_write_replaces_gets_a_reply_that_an_add_can_have() {
    for (line, beginning, reply) in [
        ("add k 0 0 1~x~", "cas k", "NOT_STORED~"),
        ("ms k 1 ME C5~x~", "ms k 1", "NS~"),
    ] {
        let mut cluster = cluster(["-"; 3]);
        cluster
            .nodes
            .when("a", beginning, Then::Another("a", "set k 0 0 1~7~"));
        assert_eq!(cluster.reply(line), reply, "{line}");
        assert_eq!(cluster.values(), ["7"; 3], "{line}");
    }
}

#[test]
fn every_command_leaves_all_replicas_equal_whichever_owner_had_the_item() {
    for (line, value) in [
        ("set k 0 0 1~x~", "x"),
        ("replace k 0 0 1~x~", "x"),
        ("append k 0 0 1~x~", "5x"),
        ("ms k 1 MP N30~x~", "x5"),
        ("decr k 2~", "3"),
        ("ma k N30 J9~", "6"),
        ("touch k 900~", "5"),
        ("touch k -1~", "-"),
        ("delete k~", "-"),
    ] {
        for values in [["5"; 3], ["-", "5", "5"], ["-", "-", "5"], ["5", "-", "-"]] {
            let mut cluster = cluster(values);
            let story = cluster.play(line);
            assert_eq!(cluster.values(), [value; 3], "{story}");
        }
    }
}

#[test]
fn no_command_takes_a_placeholder_for_an_item() {
    for (line, reply, value) in [
        ("add k 0 0 1~x~", "STORED~", "x"),
        ("ms k 1 MA N30~x~", "HD~", "x"),
        ("ma k N30 J9 v~", "VA 1~9~", "9"),
        ("append k 0 0 1~x~", "NOT_STORED~", "-"),
        ("replace k 0 0 1~x~", "NOT_STORED~", "-"),
        ("incr k 1~", "NOT_FOUND~", "-"),
        ("touch k 0~", "NOT_FOUND~", "-"),
        ("delete k~", "NOT_FOUND~", "-"),
        ("md k I~", "NF~", "-"),
    ] {
        let mut cluster = cluster(["-"; 3]);
        cluster.nodes.ask("a", PLACEHOLDER);
        assert_eq!(cluster.reply(line), reply, "{line}");
        assert_eq!(cluster.values(), [value; 3], "{line}");
    }
}

#[test]
fn writes_of_one_key_that_wait_share_a_lease() {
    let mut cluster = cluster(["1"; 3]);
    let story = cluster.play_all(&[
        "incr k 1~",
        "incr k 1~",
        "incr k 1~",
        "cas k 0 0 1 1~x~",
        "append k 0 0 1~0~",
    ]);
    let replies = Vec::from_iter(story.split(" | ").filter_map(|step| step.strip_prefix("=> ")));
    assert_eq!(replies, ["2~", "3~", "4~", "EXISTS~", "STORED~"]);
    assert_eq!(story.matches("a: take").count(), 2, "{story}");
    assert_eq!(cluster.values(), ["40"; 3]);
}

#[test]
fn a_write_waits_for_the_lease_of_another_router_and_gives_up_at_its_deadline() {
    let mut cluster = cluster(["1"; 3]);
    cluster.nodes.always("b", "ms hearth.turn.", "NS~");
    let story = cluster.play("incr k 1~");
    assert!(
        story.starts_with(&format!(
            "{TAKE} | a: fetch | b: read | z: read | z: release | b: take"
        )),
        "{story}"
    );
    assert!(
        story.contains("=> SERVER_ERROR other writes of the key take too long"),
        "{story}"
    );
    assert_eq!(cluster.values(), ["1"; 3]);
}

#[test]
fn an_owner_that_fails_is_announced_before_the_command_and_after_it() {
    for (line, value) in [("set k 0 0 1~2~", "2"), ("incr k 1~", "2")] {
        let mut cluster = cluster(["1"; 3]);
        cluster.nodes.when("a", "", Then::Dies);
        let story = cluster.play(line);
        let (before, after) = story.split_once(&format!("b: {line}")).expect(&story);
        assert!(
            before.contains("a is owed k") && after.contains("a is owed k"),
            "{story}"
        );
        assert_eq!(cluster.values(), ["1", value, value]);
    }
}

#[test]
fn a_delete_that_misses_an_owner_is_sent_once() {
    let mut cluster = cluster(["1"; 3]);
    cluster.nodes.when("a", "", Then::Dies);
    let lock = Then::Another("b", "delete k~add k 0 0 4~lock~");
    cluster.nodes.when("z", "md hearth.turn.", lock);
    assert_eq!(cluster.reply("delete k~"), "DELETED~");
    assert_eq!(cluster.values(), ["1", "lock", "-"]);
}

#[test]
fn several_owners_that_a_delete_misses_are_announced_twice() {
    let mut cluster = cluster(["1"; 3]);
    cluster.nodes.when("a", "", Then::Dies).when("z", "", Then::Dies);
    cluster.tree.stop_reads();
    let story = cluster.play("delete k~");
    assert_eq!(story.matches("z is owed k").count(), 2, "{story}");
}

#[test]
fn a_write_that_finds_no_item_announces_an_owner_that_may_have_one() {
    for line in ["md k I~", "incr k 1~", "cas k 0 0 1 1~x~", "touch k -1~"] {
        let mut cluster = cluster(["-", "-", "1"]);
        cluster.nodes.when("z", "", Then::Dies);
        assert!(cluster.play(line).contains("z is owed k"), "{line}");
    }
}

#[test]
fn the_followers_get_the_result_if_the_leader_fails_or_loses_the_item() {
    for (line, beginning, reply, value) in [
        ("incr k 2~", "incr", "7~", "7"),
        ("ma k v MD~", "ma", "VA 1~4~", "4"),
        ("append k 0 0 1~x~", "ms k 1", "STORED~", "5x"),
        ("replace k 0 0 1~x~", "replace", "STORED~", "x"),
        ("set k 0 0 1~x~", "set", "STORED~", "x"),
    ] {
        for fault in [
            Then::Dies,
            Then::DiesAfterIt,
            Then::Another("a", "delete k~"),
            Then::Another("a", PLACEHOLDER),
        ] {
            let mut cluster = cluster(["5"; 3]);
            cluster.nodes.when("a", beginning, fault);
            assert_eq!(cluster.reply(line), reply, "{line}");
            assert_eq!(cluster.values()[1..], [value; 2], "{line}");
        }
    }
}

#[test]
fn a_server_that_is_catching_up_leads_only_if_no_other_has_the_item() {
    for (values, leader) in [(["5"; 3], "b"), (["5", "-", "-"], "a")] {
        for line in ["incr k 1~", "replace k 0 0 1~6~"] {
            let mut cluster = cluster(values);
            cluster.tree.add_pending_delete("a", "other");
            let story = cluster.play(line);
            assert!(story.contains(&format!("{leader}: {line}")), "{story}");
            assert_eq!(cluster.values(), ["6"; 3], "{story}");
        }
    }
}

#[test]
fn a_counter_outlasts_a_leader_that_drops_out_before_the_command() {
    for (values, server, beginning, fault) in [
        (["5"; 3], "b", "ms k 0", Then::Announced("a")),
        (["-", "5", "5"], "b", "mg k t f c v", Then::Dies),
        (
            ["-", "5", "5"],
            "b",
            "mg k t f c v",
            Then::Another("b", "delete k~"),
        ),
    ] {
        let mut cluster = cluster(values);
        cluster.nodes.when(server, beginning, fault);
        let story = cluster.play("incr k 1~");
        assert!(story.contains("=> 6~"), "{story}");
        assert_eq!(cluster.values()[2], "6", "{story}");
    }
}

#[test]
fn a_busy_server_keeps_the_only_copy() {
    for (line, beginning, value) in [
        ("incr k 1~", "ms hearth.turn.", "6"),
        ("incr k 1~", "mg k", "6"),
        ("incr k 1~", "incr", "5"),
        ("add k 0 0 1~0~", "ms hearth.turn.", "5"),
        ("add k 0 0 1~0~", "ms k 0", "5"),
        ("touch k 60~", "mg k", "5"),
    ] {
        let mut cluster = cluster(["-", "5", "-"]);
        cluster.nodes.when("b", beginning, Then::IsBusy);
        let story = cluster.play(line);
        assert!(!story.contains("is owed"), "{story}");
        assert_eq!(cluster.values()[1], value, "{story}");
    }
}

#[test]
fn the_last_copy_stays_if_its_server_times_out_too() {
    for (values, line, silent_from, value) in [
        (["-", "-", "5"], "incr k 1~", ["none", "none", "incr"], "6"),
        (["5"; 3], "incr k 1~", ["incr", "ms hearth.turn.", "ms k 1"], "6"),
        (["5"; 3], "touch k 60~", ["touch"; 3], "5"),
    ] {
        let mut cluster = cluster(values);
        for (server, beginning) in ROLES.into_iter().zip(silent_from) {
            cluster.nodes.when(server, beginning, Then::DiesAfterIt);
        }
        let story = cluster.play(line);
        assert!(
            story.contains("timeout") && !story.contains("z is owed"),
            "{story}"
        );
        assert_eq!(cluster.values()[2], value, "{story}");
    }
}

#[test]
fn a_write_without_time_to_ask_a_busy_server_again_fails_and_leaves_its_copy() {
    let pool = r#"{"servers": ["a=h:1", "b=h:2", "z=h:3"], "server_timeout": "5s"}"#;
    let config =
        format!(r#"{{"pools": {{"R": {pool}}}, "route": {{"type": "ReplicatedPoolRoute", "pool": "R"}}}}"#);
    for line in ["incr k 1~", "add k 0 0 1~0~"] {
        let mut cluster = cluster(["-", "5", "-"]);
        cluster.tree = Recording::of(&config);
        cluster.nodes.when("b", "ms hearth.turn.", Then::IsBusy);
        let story = cluster.play(line);
        assert!(story.contains("late") && !story.contains("is owed"), "{story}");
        assert_eq!(cluster.values(), ["-", "5", "-"], "{story}");
    }
}

#[test]
fn the_router_stores_no_result_of_its_own_where_another_write_has_come_between() {
    let mut cluster = cluster(["5"; 3]);
    for server in ["b", "z"] {
        cluster
            .nodes
            .when(server, "ms k 0", Then::Another(server, "delete k~"));
    }
    cluster.nodes.when("a", "incr", Then::Another("a", "delete k~"));
    assert_eq!(cluster.reply("incr k 1~"), "NOT_FOUND~");
    assert_eq!(cluster.values(), ["-"; 3]);
}

#[test]
fn a_set_that_the_leader_has_no_memory_for_stays_at_the_followers() {
    let mut cluster = cluster(["-"; 3]);
    cluster
        .nodes
        .always("a", "set", "SERVER_ERROR out of memory storing object~");
    assert_eq!(cluster.reply("set k 0 0 1~x~"), "STORED~");
    assert_eq!(cluster.values(), ["-", "x", "x"]);
}

#[test]
fn what_a_router_without_leases_puts_in_the_place_of_a_claim_is_replaced() {
    for other in ["set k 0 0 3~old~", PLACEHOLDER] {
        let mut cluster = cluster(["1"; 3]);
        cluster.nodes.when("a", "set", Then::Another("b", other));
        assert_eq!(cluster.reply("set k 0 0 1~x~"), "STORED~");
        assert_eq!(cluster.values(), ["x"; 3]);
    }
}

#[test]
fn a_write_replaces_no_item_that_a_router_without_leases_has_just_added() {
    for (values, line, before, reply, value) in [
        (["-"; 3], "add k 0 0 1~x~", "ms hearth.turn.", "NOT_STORED~", "7"),
        (["-"; 3], "ma k N30 J9 v~", "mg k", "VA 1~8~", "8"),
        (["-", "1", "1"], "incr k 1~", "mg k", "8~", "8"),
    ] {
        let mut cluster = cluster(values);
        cluster
            .nodes
            .when("z", before, Then::Another("a", "add k 0 0 1~7~"));
        assert_eq!(cluster.reply(line), reply, "{line}");
        assert_eq!(cluster.values()[0], value, "{line}");
    }
}

#[test]
fn a_write_that_has_lost_its_lease_and_missed_an_owner_fails() {
    for (is_missed, reply) in [
        (false, "STORED~"),
        (true, "SERVER_ERROR the write has taken too long: try again~"),
    ] {
        let mut cluster = cluster(["1"; 3]);
        cluster.nodes.always("a", "md hearth.turn.", "NF~");
        is_missed.then(|| cluster.nodes.when("z", "", Then::Dies));
        assert_eq!(cluster.reply("set k 0 0 1~x~"), reply);
    }
}

#[test]
fn a_server_that_cannot_hold_claims_gets_no_replicas() {
    let mut cluster = cluster(["1"; 3]);
    cluster.nodes.always("b", "m", "ERROR~");
    for (line, value) in [("set k 0 0 1~2~", "2"), ("incr k 1~", "3")] {
        cluster.play(line);
        assert_eq!(cluster.values(), [value, "-", value], "{line}");
    }
}

#[test]
fn a_touch_replaces_no_copy() {
    let mut cluster = cluster_with(["1"; 3], r#""read": "nearest""#);
    assert_eq!(
        cluster.play("gat 900 k~"),
        format!(
            "{TAKE} | a: read | b: read | z: read | a: gat 900 k~ | b: touch k 900~ | z: touch k 900~ \
             | => VALUE k 7 1~1~END~ | {RELEASE}"
        )
    );
}

#[test]
fn the_cas_unique_of_any_copy_is_good_once() {
    for settings in [r#""read_others": 0"#, r#""read": "nearest""#] {
        for values in [["1"; 3], ["-", "1", "1"]] {
            let mut cluster = cluster_with(values, settings);
            let unique = cluster.unique();
            let cas = format!("cas k 0 0 1 {unique}~x~");
            assert_eq!([cluster.reply(&cas), cluster.reply(&cas)], ["STORED~", "EXISTS~"]);
            assert_eq!(cluster.values(), ["x"; 3]);
        }
    }
}

#[test]
fn a_client_reads_the_cas_unique_that_its_write_has_returned_or_chosen() {
    for settings in [r#""read_others": 0"#, r#""read": "nearest""#] {
        let mut cluster = cluster_with(["1"; 3], settings);
        assert_eq!(cluster.reply("ms k 1 c~x~"), format!("HD c{}~", cluster.unique()));
        assert_eq!(cluster.reply("ms k 1 E77 c~x~"), "HD c77~");
        assert_eq!(cluster.unique(), "77");
        assert_eq!(cluster.reply("ms k 1 C77~y~"), "HD~");
    }
}

#[test]
fn a_route_above_the_pool_can_fill_a_placeholder_of_its_own() {
    let mut cluster = cluster(["-"; 3]);
    let placeholder = "ms k 0 ME F1213355080 T5 c~~";
    let unique = cluster.reply(placeholder).replace("HD c", "C").replace('~', "");
    assert_eq!(cluster.reply(placeholder), "NS c0~");
    assert_eq!(cluster.reply(&format!("ms k 1 {unique}~x~")), "HD~");
    assert_eq!(cluster.values(), ["x"; 3]);
}

#[test]
fn only_a_miss_of_mg_with_n_takes_a_lease() {
    assert_eq!(
        cluster(["1"; 3]).play("mg k f v N30~"),
        "a: mg k f v~ | => VA 1 f7~1~"
    );
    let mut cluster = cluster(["-"; 3]);
    assert_eq!(
        [(); 2].map(|()| cluster.reply("mg k f v N30~")),
        ["VA 0 f0 W~~", "VA 0 f0 Z~~"]
    );
}

#[test]
fn a_get_goes_on_after_a_failure_or_a_miss_and_repairs_the_miss() {
    const HIT: &str = "=> VALUE k 7 1~1~END~";
    assert_eq!(cluster(["1"; 3]).play("get k~"), format!("a: get k~ | {HIT}"));
    assert_eq!(
        cluster(["-"; 3]).play("get k~"),
        "a: get k~ | b: get k~ | => END~"
    );
    let mut failing = cluster(["1"; 3]);
    failing.nodes.when("a", "", Then::Dies);
    assert_eq!(failing.play("get k~"), format!("a: get k~ | b: get k~ | {HIT}"));
    assert_eq!(
        cluster(["-", "1", "1"]).play("get k~"),
        format!(
            "a: get k~ | b: get k~ | {HIT} | a: claim | a: is it taken? | b: is it taken? | z: is it taken? \
             | b: fetch | a: store 1"
        )
    );
}

#[test]
fn nothing_is_copied_while_a_write_has_the_lease() {
    let mut cluster = cluster(["-", "1", "1"]);
    cluster
        .nodes
        .always("z", "me hearth.turn.", "ME hearth.turn. exp=1~");
    cluster.play("get k~");
    assert_eq!(cluster.values(), ["-", "1", "1"]);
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

impl Cluster {
    fn store_marker(&mut self, condition: &str, data: char) -> String {
        self.play(&format!("ms {MARKER} 1 {condition} c~{data}~"))
    }

    fn markers(&mut self) -> [String; 3] {
        ROLES.map(|server| self.nodes.ask(server, &format!("mg {MARKER} v~")))
    }
}

#[test]
fn a_marker_goes_to_all_owners_at_once_with_the_cas_unique_of_each() {
    let mut cluster = cluster(["-"; 3]);
    let added = cluster.store_marker("ME", 'x');
    let unique = added.rsplit_once("HD c").unwrap().1.replace('~', "");
    let swapped = cluster.store_marker(&format!("C{unique}"), 'y');
    for story in [added, swapped] {
        assert_eq!(story.split(" | ").count(), 5, "{story}");
    }
    assert_eq!(cluster.markers(), ["VA 1~y~"; 3]);
    let unknown = cluster.store_marker("C9", 'z');
    assert!(unknown.contains("a: take"), "{unknown}");
}

#[test]
fn a_new_marker_replaces_none_that_some_owner_has() {
    for holder in ROLES {
        let mut cluster = cluster(["-"; 3]);
        cluster.nodes.ask(holder, &format!("ms {MARKER} 1~y~"));
        let story = cluster.store_marker("ME", 'x');
        assert!(story.contains("=> NS"), "{story}");
        assert_eq!(
            cluster.markers(),
            ROLES.map(|server| if server == holder { "VA 1~y~" } else { "EN~" })
        );
    }
}

#[test]
fn a_follower_that_refuses_a_marker_gets_that_of_the_leader() {
    let mut cluster = cluster(["-"; 3]);
    let unique = cluster
        .store_marker("ME", 'x')
        .rsplit_once("HD c")
        .unwrap()
        .1
        .replace('~', "");
    cluster.nodes.ask("z", &format!("ms {MARKER} 1~z~"));
    let story = cluster.store_marker(&format!("C{unique}"), 'y');
    assert!(story.contains("=> HD"), "{story}");
    assert_eq!(cluster.markers(), ["VA 1~y~"; 3]);
}

//! Tests of trees with several handles.

use changes::Template;
use invalidation::Pattern;

use super::{Config, POOLS, Recording, tree};
use crate::route::config::live_state::LiveState;
use crate::wire::request::FROM_ROUTER;

#[test]
fn one_server_is_the_fast_way_through_any_number_of_handles() {
    let routes = tree(
        r#"{"type": "OperationSelectorRoute",
            "default_policy": {"type": "PrefixSelectorRoute",
                               "policies": {"a": "PoolRoute|A", "ab": "PoolRoute|B", "n": "NullRoute"}},
            "operation_policies": {"delete": "ErrorRoute|no deletes", "set": "AllSyncRoute|PoolRoute|A"}}"#,
    );
    for (line, goes) in [
        ("get a~", "a"),
        ("get abc~", "b"),
        ("mg abc v~", "b"),
        ("mg YWJj b v~", "b"),
        ("incr ac 1~", "a"),
        ("get n~", "nothing"),
        (
            "get zzz~",
            "SERVER_ERROR no route for this key: no prefix matches and there is no wildcard~",
        ),
        ("delete a~", "SERVER_ERROR no deletes~"),
        ("md a~", "SERVER_ERROR no deletes~"),
        ("set zzz 0 0 1~x~", "a"),
    ] {
        assert_eq!(routes.goes(line), goes, "{line}");
    }
}

#[test]
fn a_failover_goes_on_after_failures_and_only_then() {
    let route = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#;
    assert_eq!(tree(route).goes("get k~"), "a?");
    assert_eq!(tree(route).goes("set k 0 0 1~x~"), "a?");
    for (line, says, story) in [
        ("get k~", [("a", "END~"), ("b", "END~")], "a: get k~\n=> END~"),
        (
            "get k~",
            [("a", "timeout"), ("b", "VALUE k 0 1~x~END~")],
            "a: get k~\nb: get k~\n=> VALUE k 0 1~x~END~",
        ),
        (
            "set k 0 0 1~x~",
            [("a", "SERVER_ERROR oops~"), ("b", "STORED~")],
            "a: set k 0 0 1~x~\nb: set k 0 0 1~x~\na: delete k~\n=> STORED~",
        ),
        (
            "delete k~",
            [("a", "timeout"), ("b", "timeout")],
            "a: delete k~\nb: delete k~\n=> timeout",
        ),
    ] {
        let says = says.map(|(server, said)| (server, [said]));
        let says: Vec<(&str, &[&str])> = says
            .iter()
            .map(|(server, said)| (*server, said.as_slice()))
            .collect();
        assert_eq!(tree(route).play(line, &says), story);
    }
    let only_tko = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"],
                       "failover_errors": {"updates": ["tko"]}}"#;
    assert_eq!(
        tree(only_tko).play("set k 0 0 1~x~", &[("a", &["timeout"])]),
        "a: set k 0 0 1~x~\n=> timeout"
    );
}

#[test]
fn all_sync_answers_the_worst_when_all_have_answered() {
    let route = r#""AllSyncRoute|Pool|AB""#;
    for (first, second, answer) in [
        ("TOUCHED~", "NOT_FOUND~", "NOT_FOUND~"),
        ("timeout", "TOUCHED~", "timeout"),
        ("NOT_FOUND~", "timeout", "timeout"),
        ("TOUCHED~", "TOUCHED~", "TOUCHED~"),
    ] {
        assert_eq!(
            tree(route).play("touch k 1~", &[("a", &[first]), ("b", &[second])]),
            format!("a: touch k 1~\nb: touch k 1~\n=> {answer}")
        );
    }
}

#[test]
fn a_routing_prefix_is_for_the_router_and_comes_back_to_the_client() {
    let tree = Recording::of(&format!(
        r#"{{{POOLS}, "routes": [{{"aliases": ["/././"], "route": "PoolRoute|A"}},
                               {{"aliases": ["/b/b/"], "route": "PoolRoute|B"}}]}}"#
    ));
    assert_eq!(tree.goes("get k~"), "a");
    assert_eq!(
        tree.goes("get /x/y/k~"),
        "a",
        "no route has this prefix: it is part of the key"
    );
    assert_eq!(
        tree.play("get /b/b/k~", &[("b", &["VALUE k 0 1~x~END~"])]),
        "b: get k~\n=> VALUE /b/b/k 0 1~x~END~"
    );
    assert_eq!(
        tree.play("set /b/b/k 0 0 1~x~", &[("b", &["STORED~"])]),
        "b: set k 0 0 1~x~\n=> STORED~"
    );
}

#[test]
fn a_stale_item_is_not_copied_and_a_client_still_wins_it() {
    let l1l2 =
        r#"{"type": "L1L2CacheRoute", "l1": "PoolRoute|A", "l2": "PoolRoute|B", "upgradingL1Exptime": 60}"#;
    let warm_up = r#"{"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B", "exptime": 60}"#;
    let cold: &[&str] = &["END~", "EN~", "HD c92~", "HD~"];
    let (won, taken, fresh) = ("VA 1 t9 f7 X W~x~", "VA 1 t9 f7 X Z~x~", "HD c8 f7 s1~");
    let seen = "HD c5 f7 s1 X Z~";
    for route in [l1l2, warm_up] {
        for (warm, returned) in [
            (&[won, seen, "HD~", taken][..], &["b: md k I C5 E5~"][..]),
            (
                &[won, seen, "CLIENT_ERROR invalid flag~", "HD~", taken],
                &["b: md k I C5 E5~", "b: md k I C5~"],
            ),
            (&[won, fresh, taken], &[]),
            (&[taken], &[]),
        ] {
            let story = tree(route).play("get k~", &[("a", cold), ("b", warm)]);
            assert!(story.contains("=> VALUE k 7 1~x~END~"), "{story}");
            assert!(story.ends_with("a: md k C92~"), "{story}");
            let marks: Vec<&str> = story.lines().filter(|line| line.starts_with("b: md")).collect();
            assert_eq!(marks, returned, "{story}");
        }
    }
}

#[test]
fn an_own_delete_reaches_every_server_that_a_client_can_read_and_waits_for_each() {
    let (a, b) = (r#""PoolRoute|A""#, r#""PoolRoute|B""#);
    let of_both = [
        "AllAsyncRoute",
        "AllFastestRoute",
        "AllInitialRoute",
        "AllMajorityRoute",
        "FailoverRoute",
        "HostIdRoute",
        "LatestRoute",
        "LoadBalancerRoute",
        "MissFailoverRoute",
        "OriginalClientHashRoute",
        "RandomRoute",
    ];
    let of_both = of_both.map(|name| format!(r#""type": "{name}", "children": [{a}, {b}]"#));
    let others = [
        format!(
            r#""type": "RateLimitRoute", "target": {a}, "fallback": {b}, "rates": {{"deletes_rate": 0}}"#
        ),
        format!(r#""type": "L1L2CacheRoute", "l1": {a}, "l2": {b}, "upgradingL1Exptime": 9"#),
        format!(r#""type": "WarmUpRoute", "cold": {a}, "warm": {b}"#),
        format!(
            r#""type": "OperationSelectorRoute", "operation_policies": {{"get": {a}, "set": {b}, "delete": "NullRoute"}}"#
        ),
        format!(r#""type": "OperationSelectorRoute", "operation_policies": {{"get": {a}, "gets": {b}}}"#),
    ];
    let live = LiveState {
        has_invalidation_rules: true,
        ..LiveState::default()
    };
    for route in of_both.iter().chain(&others) {
        let tree = Recording::in_state(&format!(r#"{{{POOLS}, "route": {{{route}}}}}"#), &live);
        tree.from(FROM_ROUTER);
        for (a, b, answer) in [
            ("NOT_FOUND~", "DELETED~", "NOT_FOUND~"),
            ("DELETED~", "timeout", "timeout"),
            ("SERVER_ERROR no~", "timeout", "SERVER_ERROR no~"),
            ("NOT_FOUND~", "ERROR~", "ERROR~"),
        ] {
            let story = tree.play("delete k~", &[("a", &[a]), ("b", &[b])]);
            assert_eq!(story.matches(": delete k~").count(), 2, "{route}: {story}");
            assert!(story.ends_with(&format!("=> {answer}")), "{route}: {story}");
        }
    }
}

#[test]
fn an_own_delete_of_a_key_that_cannot_exist_is_done() {
    let tree = tree(r#"{"type": "ModifyKeyRoute", "target": "PoolRoute|A", "ensure_key_prefix": "app:"}"#);
    let delete = format!("delete {}~", "k".repeat(250));
    assert!(tree.goes(&delete).starts_with("CLIENT_ERROR"));
    tree.from(FROM_ROUTER);
    assert_eq!(tree.goes(&delete), "NOT_FOUND~");
}

#[test]
fn the_patterns_for_a_table_match_its_keys_as_the_servers_get_them() {
    let modify = |settings: &str, target: &str| {
        format!(r#"{{"type": "ModifyKeyRoute", {settings}, "target": {target}}}"#)
    };
    let pool = r#""PoolRoute|A""#;
    let replace = r#""replace_key_prefix": "app:us", "ensure_key_prefix": "x""#;
    let splits = r#"{"type": "PoolRoute", "pool": "A", "shard_splits": {"7": {"split_size": 3}}}"#;
    let kept =
        r#"{"type": "PoolRoute", "pool": {"name": "K", "servers": ["a=h:1"], "keep_routing_prefix": true}}"#;
    for route in [
        pool.to_owned(),
        modify(r#""ensure_key_prefix": "app:", "set_key_suffix": ":v2""#, pool),
        modify(
            r#""replace_key_prefix": "user:", "ensure_key_prefix": "u:""#,
            pool,
        ),
        modify(
            r#""replace_key_prefix": "user:7:", "ensure_key_prefix": "u:""#,
            pool,
        ),
        modify(r#""modify_inplace": true, "ensure_key_prefix": "xy""#, pool),
        modify(r#""set_routing_prefix": "/c/d/""#, pool),
        modify(r#""ensure_key_prefix": "app:""#, &modify(replace, pool)),
        format!(r#"{{"type": "KeySplitRoute", "destination": {splits}, "replicas": 3}}"#),
        kept.to_owned(),
    ] {
        let config =
            format!(r#"{{{POOLS}, "routes": [{{"aliases": ["/././", "/a/b/"], "route": {route}}}]}}"#);
        let checked = Config::for_tests(config_file::parse(&config).expect("JSON")).expect("valid");
        for (template, key) in [
            ("user:{id}", "user:7:1"),
            ("user:{id}", "/a/b/user:1"),
            ("user:7:{id}:mail", "user:7:1:mail"),
            ("user:{id}:a|#|b", "user:1:a|#|b"),
            ("/a/b/user:{id}", "/a/b/user:1"),
            ("/{region}/b/user:{id}", "/a/b/user:1"),
        ] {
            let template = Pattern(Template::parse(template).expect("valid").literals());
            let patterns = checked.key_changes.patterns(template);
            let is_matched = |key: &str| patterns.iter().any(|pattern| pattern.matches(key.as_bytes()));
            let story = Recording::of(&config).play(&format!("delete {key}~"), &[("a", &["DELETED~"])]);
            let sent = story
                .lines()
                .filter_map(|line| line.strip_prefix("a: delete ")?.strip_suffix('~'));
            assert_eq!(sent.map(is_matched).min(), Some(true), "{route}: {story}");
            assert!(!is_matched("app:order:1"), "{route}: {key}");
        }
    }
}

//! Tests of trees with several handles.

use super::{POOLS, Recording, tree};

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
            "a: set k 0 0 1~x~\nb: set k 0 0 1~x~\n=> STORED~",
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

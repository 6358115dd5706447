//! Tests of valid configurations and of the error messages for invalid ones.

use config_file::parse;
use serde_json::json;

use super::Config;
use crate::route::config::defaults::Defaults;
use crate::route::config::live_state::LiveState;

/// Parses and validates `text`. Returns the pool names or the error message.
fn check(text: &str) -> Result<String, String> {
    let source = parse(text).map_err(|error| error.to_string())?;
    let config = Config::for_tests(source).map_err(|error| error.to_string())?;
    let pools: Vec<&str> = config.pools.iter().map(|view| view.pool.name.as_str()).collect();
    Ok(pools.join(" "))
}

#[test]
fn files_as_mcrouter_reads_them() {
    for (ack, text) in [
        (
            "comments and trailing commas",
            r#"{ /* pools */ "pools": {"A": {"servers": ["h:1", "h:2",],},}, // one
                "route": "PoolRoute|A", }"#,
        ),
        (
            "a route that is an object, with a hash in words and one in full",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "route": {"type": "PoolRoute", "pool": "A", "hash": {"hash_func": "Ch3", "salt": "s"}}}"#,
        ),
        (
            "a failover in shorthand, down to the ground",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "route": {"type": "FailoverRoute", "children": ["PoolRoute|A", "NullRoute"]}}"#,
        ),
        (
            "the children of a handle in one word",
            r#"{"pools": {"A": {"servers": ["h:1", "h:2"]}}, "route": "AllSyncRoute|Pool|A"}"#,
        ),
        (
            "an operation selector as in mcrouter's wiki",
            r#"{"pools": {"A": {"servers": ["h:1", "h:2"]}},
                "route": {"type": "OperationSelectorRoute",
                          "operation_policies": {"add": "AllSyncRoute|Pool|A", "delete": "AllSyncRoute|Pool|A",
                                                 "get": "LatestRoute|Pool|A", "set": "AllSyncRoute|Pool|A",
                                                 "lease-get": "NullRoute"}}}"#,
        ),
        (
            "prefixes, in a prefix",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "route": {"type": "PrefixSelectorRoute", "wildcard": "ErrorRoute|no",
                          "policies": {"a": {"type": "PrefixSelectorRoute", "policies": {"ab": "PoolRoute|A"}}}}}"#,
        ),
        (
            "named handles, whichever comes first",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "named_handles": [{"type": "FailoverRoute", "name": "safe", "children": ["plain"]},
                                  {"type": "PoolRoute", "name": "plain", "pool": "A"}],
                "route": "safe"}"#,
        ),
        (
            "remarks",
            r#"{"_comment": "x", "pools": {"A": {"servers": ["h:1"], "//": 1}}, "route": {"type": "PoolRoute", "pool": "A", "_why": []}}"#,
        ),
        (
            "what mcrouter reads and does nothing about",
            r#"{"pools": {"A": {"servers": ["h"], "port_override": 1, "qos": {"class": 1, "path": 2}, "hostnames": ["x"],
                              "pool_locality": "region", "enable_compression": true}},
                "route": {"type": "PoolRoute", "pool": "A", "protocol": "ascii"}}"#,
        ),
        (
            "routes with aliases",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "routes": [{"aliases": ["/a/a/", "/./././"], "route": "PoolRoute|A"}]}"#,
        ),
        (
            "a pool that inherits",
            r#"{"pools": {"A": {"inherit": "B", "server_timeout": 200}, "B": {"servers": ["h:1"], "get_errors": "error"}},
                "route": "PoolRoute|A"}"#,
        ),
        (
            "a server listed twice, which has two shares",
            r#"{"pools": {"A": {"servers": ["h:1", "h:1"]}}, "route": "PoolRoute|A"}"#,
        ),
        (
            "hashes by mcrouter's names",
            r#"{"pools": {"A": {"servers": ["h:1", "h:2"]}},
                "route": {"type": "AllSyncRoute", "children": [
                    {"type": "PoolRoute", "pool": "A", "hash": {"hash_func": "Rendezvous", "tags": ["a", "b"]}},
                    {"type": "PoolRoute", "pool": "A",
                     "hash": {"hash_func": "WeightedRendezvous", "tags": ["a", "b"], "weights": [1, 2]}},
                    {"type": "PoolRoute", "pool": "A", "hash": "ConstShard"},
                    {"type": "PoolRoute", "pool": "A", "hash": "Latest"},
                    {"type": "PoolRoute", "pool": "A", "hash": {"hash_func": "Latest", "failover_count": 2, "salt": "x"}},
                    {"type": "HashRoute", "children": "Pool|A", "hash_func": "Latest"},
                    {"type": "HashRoute", "children": "Pool|A", "hash_func": "LoadBalancer", "algorithm": "two-random-choices"}
                ]}}"#,
        ),
        (
            "a pool of one server where one handle stands",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "route": {"type": "ModifyExptimeRoute", "target": "Pool|A", "exptime": 0}}"#,
        ),
        (
            "a list of servers written among children",
            r#"{"pools": {"A": {"servers": ["h:1"]}},
                "route": {"type": "FailoverRoute", "children": ["PoolRoute|A", {"type": "Pool", "name": "B", "servers": ["h:2", "h:3"]}]}}"#,
        ),
        (
            "shadows of children by their place",
            r#"{"pools": {"A": {"servers": ["h:1", "h:2"]}, "B": {"servers": ["h:3"]}},
                "route": {"type": "AllSyncRoute", "children": {"type": "ShadowRoute", "children": "Pool|A",
                          "shadows": [{"target": "PoolRoute|B", "index_range": [0, 1], "key_fraction_range": [0, 0.1]}]}}}"#,
        ),
        (
            "handles over a pool that is empty",
            r#"{"pools": {"A": {"servers": []}}, "route": {"type": "AllSyncRoute", "children": [
                "HashRoute|Pool|A", "LatestRoute|Pool|A", "FailoverRoute|Pool|A", "PoolRoute|A", "RandomRoute|Pool|A"]}}"#,
        ),
        (
            "a pool defined where it is used",
            r#"{"route": {"type": "PoolRoute", "pool": {"name": "P", "servers": ["n=h:1"]}}}"#,
        ),
    ] {
        let text = text.replace("/./././", "/././");
        assert!(check(&text).is_ok(), "{ack}: {:?}", check(&text));
    }
}

#[test]
fn errors_give_their_path_and_suggest_the_nearest_valid_word() {
    let with_route =
        |route: &str| format!(r#"{{"pools": {{"A": {{"servers": ["h:1", "h:2"]}}}}, "route": {route}}}"#);
    for (text, complaint) in [
        (String::new(), "config: expected an object, found nothing"),
        ("{".to_owned(), "1:"),
        ("[]".to_owned(), "config: expected an object"),
        ("{}".to_owned(), "config: needs \"route\" or \"routes\""),
        (with_route("\"AllSyncRoute|A\""), "\"A\" is a pool, not a route handle"),
        (with_route("\"A\""), "write \"PoolRoute|A\""),
        (with_route(r#"{"type": "PoolRoute", "pool": "A", "hash": " "}"#), "the name of the hash is empty"),
        (
            with_route(r#"{"type": "PoolRoute", "pool": "A", "hash": "dalli+whole"}"#),
            "did you mean \"dalli+whole-key\"?",
        ),
        (
            with_route("\"PoolRote|A\""),
            "route: unknown route handle \"PoolRote\"; did you mean `PoolRoute`?",
        ),
        (
            with_route("\"PoolRoute|B\""),
            "route: unknown pool \"B\"; expected one of: A",
        ),
        (
            with_route(r#"{"type": "PoolRoute", "pol": "A"}"#),
            "route.pol: unknown key \"pol\"; did you mean `pool`?",
        ),
        (
            with_route(r#"{"type": "PoolRoute", "pool": "A", "axonlog": true}"#),
            "route.axonlog: this setting of mcrouter is not supported",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1", "h:2"], "failure_domains": [1]}}, "route": "NullRoute"}"#
                .to_owned(),
            "pools.A.failure_domains: expected one value for each of the 2 servers",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h"], "port_override": 70000}}, "route": "NullRoute"}"#
                .to_owned(),
            "pools.A.port_override: ",
        ),
        (
            with_route(
                r#"{"type": "PoolRoute", "pool": "A", "hash": {"hash_func": "WeightedCh3Rv", "weights_rv": "w"}}"#,
            ),
            "there is no --runtime-vars-file",
        ),
        (
            with_route(r#"{"type": "FailoverRoute", "children": "Pool|A", "enable_lease_pairing": true}"#),
            "route.enable_lease_pairing: \"enable_lease_pairing\" also needs a \"name\"",
        ),
        (
            with_route(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", {"type": "AlSyncRoute"}]}"#),
            "route.children[1].type: unknown route handle \"AlSyncRoute\"; did you mean `AllSyncRoute`?",
        ),
        (
            with_route("\"SRRoute|A\""),
            "route: SRRoute is not supported: it finds servers through a service of Facebook's",
        ),
        (
            with_route(r#"{"type": "OperationSelectorRoute", "operation_policies": {"delet": "NullRoute"}}"#),
            "route.operation_policies.delet: unknown operation \"delet\"; did you mean `delete`?",
        ),
        (
            with_route(r#"{"type": "PoolRoute", "pool": "A", "hash": "kitama"}"#),
            "route.hash: unknown hash \"kitama\"",
        ),
        (
            with_route(r#"{"type": "FailoverRoute", "children": [], "failover_errors": ["timout"]}"#),
            "route.failover_errors[0]: unknown choice \"timout\"; did you mean `timeout`?",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1", "h"]}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.servers[1]: \"h\": expected HOST:PORT",
        ),
        (
            r#"{"pools": {"A": {"servers": ["x=h:1", "x=h:2"]}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.servers[1]: server name \"x\" is given twice in this pool",
        ),
        (
            r#"{"pools": {"A": {"servers": [], "sever_timeout": 1}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.sever_timeout: unknown key \"sever_timeout\"; did you mean `server_timeout`?",
        ),
        (
            r#"{"pools": {"A": {"servers": [], "server_timeout": "5x"}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.server_timeout: `x` is no unit of time",
        ),
        (
            r#"{"pools": {"A": {"inherit": "B"}, "B": {"inherit": "A"}}, "route": "NullRoute"}"#.to_owned(),
            "circle",
        ),
        (
            r#"{"named_handles": {"a": "b", "b": "a"}, "route": "a"}"#.to_owned(),
            "this refers to itself",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1"], "connections_per_server": 65}}, "route": "NullRoute"}"#
                .to_owned(),
            "pools.A.connections_per_server: 65 is not from 1 to 64",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1"], "use_ssl": true}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.servers[0]: TLS to servers needs CA",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1", "h:1"]}}, "route": "ReplicatedPoolRoute|A"}"#.to_owned(),
            "route: server \"h:1\" cannot be two replicas",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1", "h:1"], "hash": "ketama"}}, "route": "PoolRoute|A"}"#
                .to_owned(),
            "server name \"h:1\" is given twice",
        ),
        (
            r#"{"pools": {"A": {"servers": [{"type": "PoolRoute", "pool": "A"}]}}, "route": "PoolRoute|A"}"#
                .to_owned(),
            "pools.A: this refers to itself",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1", "h:2", {"type": "NullRoute"}]}}, "route": "ReplicatedPoolRoute|A"}"#
                .to_owned(),
            "route: a replicated pool, or one with replicas, can only contain servers",
        ),
        (
            with_route(r#"{"type": "ModifyExptimeRoute", "target": "Pool|A", "exptime": 0}"#),
            "route.target: expected one route handle, but Pool is a list of 2 servers",
        ),
        (
            with_route(r#"{"type": "PoolRoute", "pool": "A", "hash": "WeightedCh3Rv"}"#),
            "route.hash: WeightedCh3Rv has its weights in a runtime variable",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1"], "tls_cert": "/x"}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.tls_cert: \"tls_cert\" and \"tls_key\" go together",
        ),
        (
            r#"{"pools": {"A": {"servers": ["h:1"], "tls_ca": "/none.pem"}}, "route": "NullRoute"}"#
                .to_owned(),
            "pools.A.tls_ca: /none.pem: ",
        ),
        (
            r#"{"pools": {"A": {"servers": ["srv+x"], "weights": [1]}}, "route": "NullRoute"}"#.to_owned(),
            "pools.A.weights: this list needs a fixed number of servers",
        ),
    ] {
        let error = check(&text).expect_err(&text);
        assert!(
            error.contains(complaint),
            "{text}\n said: {error}\n  for: {complaint}"
        );
    }
}

#[test]
fn another_list_of_servers_changes_that_pool_and_nothing_else() {
    let source = parse(
        r#"{"pools": {"A": {"servers": ["h:1"], "hash": "ketama", "weights": [2]}, "B": {"servers": ["h:9"]}},
                          "route": "PoolRoute|A"}"#,
    )
    .expect("good");
    let config = Config::for_tests(source).expect("good");
    let list = crate::route::config::definition::ServerList {
        servers: vec!["h:1".to_owned(), "n2=h:2".to_owned()],
        weights: None,
    };
    let changed = config.with_servers("A", list.clone()).expect("there is a pool A");
    let changed = Config::check(changed, &Defaults::default(), &LiveState::default(), 2).expect("still good");
    let names: Vec<&str> = changed.pools[0]
        .pool
        .servers
        .iter()
        .map(|server| server.name.as_str())
        .collect();
    assert_eq!(names, ["h:1", "n2"]);
    assert_ne!(changed.checksum(), config.checksum());
    let error = config.with_servers("C", list).expect_err("there is no pool C");
    assert_eq!(
        error.to_string(),
        "pool: unknown pool \"C\"; expected one of: A, B"
    );
}

/// Returns the server that owns each of 300 test keys under the configuration `text`.
fn owners(text: &str) -> Vec<String> {
    let config = Config::for_tests(parse(text).expect("JSON")).expect("good");
    let owner = |key: usize| {
        let explained = super::explain::explain(&config, "get", &format!("key-{key}")).expect("told");
        explained.lines().last().unwrap_or_default().to_owned()
    };
    (0..300).map(owner).collect()
}

#[test]
fn an_empty_setting_that_places_keys_gets_a_warning() {
    for (pool, route, place) in [
        (r#", "hash": null"#, "", "pools.A.hash:"),
        (r#", "hash": {}"#, "", "pools.A.hash:"),
        (r#", "hash": {"hash_func": null}"#, "", "pools.A.hash.hash_func:"),
        (r#", "copies": null"#, "", "pools.A.copies:"),
        ("", r#", "hash": null"#, "route.hash:"),
        (r#", "hash": "dalli", "copies": 2"#, "", ""),
    ] {
        let text = format!(
            r#"{{"pools": {{"A": {{"servers": ["h:1", "h:2"]{pool}}}}}, "route": {{"type": "PoolRoute", "pool": "A"{route}}}}}"#
        );
        let config = Config::for_tests(parse(&text).expect("JSON")).expect("good");
        let places = config
            .ignored
            .iter()
            .filter_map(|warning| warning.split(' ').next());
        assert_eq!(String::from_iter(places), place, "{text}");
    }
}

#[test]
fn only_some_hashes_take_the_text_after_a_hash_stop() {
    for (hash, is_whole) in [
        ("ketama", false),
        ("ketama-twemproxy", false),
        ("ketama+whole-key", true),
        ("Modulo:MD5 + Whole_Key", true),
        ("mediawiki", true),
        ("mediawiki-pecl", true),
    ] {
        let pool = json!({"servers": ["h:1", "h:2"], "hash": hash});
        let config = Config::for_tests(json!({"pools": {"A": pool}, "route": "PoolRoute|A"})).expect(hash);
        let ring = config.pools[0].ring().expect("one ring");
        let owner = |key: String| ring.owner(key.as_bytes());
        let is_spread = (0..40).any(|n| owner(format!("k|#|{n}")) != owner("k".to_owned()));
        assert_eq!(is_spread, is_whole, "{hash}");
        for key in (0..40).map(|n| format!("k|#|{n}")) {
            let marker = [key.as_bytes(), invalidation::MARKER_SUFFIX].concat();
            assert_eq!(ring.owner(&marker), owner(key), "{hash}");
        }
    }
}

#[test]
fn a_pool_with_weights_is_hashed_by_them_unless_it_says_how() {
    let of = |hash: &str, weights: &str| {
        owners(&format!(
            r#"{{"pools": {{"A": {{"servers": ["h:1", "h:2", "h:3"] {weights}}}}},
                 "route": {{"type": "PoolRoute", "pool": "A" {hash}}}}}"#
        ))
    };
    let weights = r#", "weights": [0.1, 0.9, 0.5]"#;
    let by_weight = of(r#", "hash": "WeightedCh3""#, weights);
    assert_eq!(of("", weights), by_weight, "as mcrouter does");
    assert_ne!(of("", ""), by_weight);
    assert_eq!(
        of(r#", "hash": "Ch3""#, weights),
        of("", ""),
        "Ch3 knows no weights"
    );
    assert_ne!(of(r#", "hash": {"salt": "x"}"#, weights), by_weight);
    let salted = r#", "hash": {"hash_func": "WeightedCh3", "salt": "x"}"#;
    assert_eq!(of(r#", "hash": {"salt": "x"}"#, weights), of(salted, weights));
}

#[test]
fn a_fanout_gives_each_server_so_many_places() {
    let pool =
        |servers: &str| format!(r#"{{"pools": {{"A": {{"servers": {servers}}}}}, "route": "PoolRoute|A"}}"#);
    let fanned = owners(&pool(r#"["h:1", "h:2", "h:3"], "additional_fanout": 1"#));
    let listed = owners(&pool(r#"["h:1", "h:1", "h:2", "h:2", "h:3", "h:3"]"#));
    assert_eq!(
        fanned, listed,
        "as mcrouter lists a destination for each of its connections"
    );
}

#[test]
fn the_ring_without_an_ejected_server_moves_its_keys_and_no_others() {
    let source = || {
        parse(
            r#"{"pools": {"A": {"servers": ["a=h:1", "b=h:2", "c=h:3"], "hash": "rendezvous", "auto_eject_hosts": true,
                                "weights": [1, 2, 3]}},
                "route": "PoolRoute|A"}"#,
        )
        .expect("good")
    };
    let whole = Config::for_tests(source()).expect("good");
    let out = |names: &[&str]| {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let live = LiveState {
            ejected: std::sync::Arc::new([("A".to_owned(), names)].into()),
            ..LiveState::default()
        };
        Config::check(source(), &Defaults::default(), &live, 2).expect("good")
    };
    let owner = |config: &Config, key: &str| super::explain::explain(config, "get", key).expect("told");
    let owner = |config: &Config, key: &str| owner(config, key).lines().last().unwrap_or_default().to_owned();
    let (without_b, without_all) = (out(&["b"]), out(&["a", "b", "c"]));
    for key in (0..300).map(|key| format!("key-{key}")) {
        let before = owner(&whole, &key);
        let after = owner(&without_b, &key);
        if before == "server: b" {
            assert_ne!(after, before, "{key}");
        } else {
            assert_eq!(after, before, "{key}");
        }
        assert_eq!(
            owner(&without_all, &key),
            before,
            "{key}: a ring of nobody is no ring"
        );
    }
}

#[test]
fn lenient_mode_skips_what_mcrouter_ignores_and_rejects_the_rest() {
    let lenient = Defaults {
        lenient: true,
        ..Defaults::default()
    };
    let source = json!({
        "pools": {"a b": {"servers": ["h:1"], "regional": 1, "protocol": "caret", "tko_tracker": {}}},
        "route": {"type": "PoolRoute", "pool": "a b", "default": 1, "asynclog": true, "shadows": [
            {"target": "PoolRoute|a b", "key_fraction_range": [-1, 15]},
            {"target": "PoolRoute|a b", "key_fraction_range": [0, 0.5]},
            {"target": "PoolRoute|none"},
        ]},
    });
    assert!(Config::for_tests(source.clone()).is_err());
    let config = Config::check(source, &lenient, &LiveState::default(), 1).map_err(|error| error.to_string());
    let ignored = config.expect("what is left is good").ignored;
    for part in [
        "pools[\"a b\"].regional",
        "pools[\"a b\"].protocol",
        "pools[\"a b\"].tko_tracker",
        "route.default",
        "route.asynclog",
        "route.shadows[0].key_fraction_range",
        "route.shadows[2].target",
    ] {
        let found = ignored.iter().filter(|found| found.starts_with(part)).count();
        assert_eq!(found, 1, "{part}: {ignored:#?}");
    }
    assert_eq!(ignored.len(), 7, "{ignored:#?}");
    for wrong in [
        json!({"pools": {"A": {"servers": ["h:1"], "hash": "ketma"}}, "route": "PoolRoute|A"}),
        json!({"route": {"type": "NoSuchRoute"}}),
        json!({"route": "PoolRoute|A"}),
    ] {
        assert!(
            Config::check(wrong, &lenient, &LiveState::default(), 1).is_err(),
            "it would mean another thing"
        );
    }
}

#[test]
fn a_route_among_the_servers_of_a_pool_has_a_servers_share() {
    let pools = |third: &str| {
        format!(
            r#"{{"pools": {{"A": {{"servers": ["h:1", "h:2", {third}]}}, "B": {{"servers": ["h:3"]}}}}, "route": "PoolRoute|A"}}"#
        )
    };
    let route = r#"{"type": "FailoverRoute", "children": ["PoolRoute|B", "NullRoute"]}"#;
    let explained = owners(&pools(route));
    for (plain, explained) in owners(&pools("\"h:3\"")).iter().zip(explained) {
        assert!(
            explained.contains(plain.trim_start_matches("server: ")),
            "{plain}: {explained}"
        );
    }
}

#[test]
fn numbers_and_switches_in_quotes_are_what_they_say() {
    let text = r#"{"pools": {"A": {"servers": ["h:1", "h:2"], "server_timeout": "250", "connect_timeout": " 2s ", "weights": ["1", "0.5"],
                                     "auto_eject_hosts": "true", "port_override": "7", "connections_per_server": "2"}},
                   "route": {"type": "ModifyExptimeRoute", "target": "PoolRoute|A", "exptime": "60"}}"#;
    let config = Config::for_tests(parse(text).expect("JSON")).expect("a good configuration");
    let server = &config.pools[0].pool.servers[0];
    assert_eq!(server.server_timeout, std::time::Duration::from_millis(250));
    assert_eq!(server.connect_timeout, std::time::Duration::from_secs(2));
    assert_eq!(
        (server.address.to_string().as_str(), server.connections),
        ("h:7", 2)
    );
}

#[test]
fn blanks_around_names_mean_nothing() {
    let servers = |text: &str| {
        let config = Config::for_tests(parse(text).expect("JSON")).expect("a good configuration");
        config.pools[0].pool.servers.clone()
    };
    let plain = r#"{"pools": {"A": {"servers": ["n1=h:1", "h:2"]}}, "route": "PoolRoute|A"}"#;
    let typed = r#"{"pools": {"A ": {"servers": [" n1=h:1", "h:2\r\n"]}}, "route": "PoolRoute| A"}"#;
    assert_eq!(servers(typed), servers(plain));
}

#[test]
fn only_a_pool_without_another_way_or_a_given_timeout_gets_the_long_default() {
    let defaults = Defaults {
        long_timeout: Some(crate::timeouts::LONG_DEFAULT),
        ..Defaults::default()
    };
    let failover = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#;
    let beside = r#"{"type": "PrefixSelectorRoute", "wildcard": "PoolRoute|A", "policies": {"b:": "FailoverRoute|Pool|B"}}"#;
    for (setting, route, (seconds, is_default)) in [
        ("", r#""PoolRoute|A""#, (2, true)),
        ("", beside, (2, true)),
        (r#", "copies": 2"#, r#""PoolRoute|A""#, (1, false)),
        (r#", "server_timeout": "1s""#, r#""PoolRoute|A""#, (1, false)),
        (r#", "server_timeout": "2s""#, r#""PoolRoute|A""#, (2, false)),
        ("", failover, (1, false)),
        ("", r#""ReplicatedPoolRoute|A""#, (1, false)),
        ("", r#""AllSyncRoute|Pool|A""#, (1, false)),
    ] {
        let pools =
            format!(r#"{{"A": {{"servers": ["h:1", "h:2"]{setting}}}, "B": {{"servers": ["h:3", "h:4"]}}}}"#);
        let text = format!(r#"{{"pools": {pools}, "route": {route}}}"#);
        let written: serde_json::Value = serde_json::from_str(&text).unwrap();
        let config = Config::check(written, &defaults, &LiveState::default(), 1).unwrap();
        let server = &config.pool("A").unwrap().pool.servers[0];
        let found = (
            server.server_timeout.as_secs(),
            config.waits_long_by_default(&defaults, server),
        );
        assert_eq!(found, (seconds, is_default), "{text}");
    }
}

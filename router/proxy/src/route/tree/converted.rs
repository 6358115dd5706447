//! Tests that converted twemproxy configurations are valid and send keys to the same servers as twemproxy.

use config_file::twemproxy::{HASH, convert};
use serde::Deserialize;

use super::{Config, explain};
use crate::wire::request::Op;

#[test]
fn converted_files_of_twemproxy_start() {
    for text in [
        "alpha:\n  listen: 127.0.0.1:22121\n  hash: fnv1a_64\n  distribution: ketama\n  auto_eject_hosts: true\n  \
         server_retry_timeout: 2000\n  server_failure_limit: 1\n  timeout: 400\n  hash_tag: \"{}\"\n  servers:\n   \
         - 127.0.0.1:11211:1\n   - 10.0.0.2:11212:2 two\n   - /run/m.sock:1 three\n   - ::1:11213:1\n",
        "b:\n  distribution: random\n  servers: [h:2:1]\n",
    ] {
        let converted = convert(text, None).expect("a good file");
        Config::for_tests(converted.config).expect("it starts");
    }
}

/// One line of the key placement test vectors that were generated with twemproxy.
#[derive(Deserialize)]
struct Picks {
    hash: String,
    servers: Vec<(String, u32)>,
    keys: String,
    picks: Vec<usize>,
}

#[test]
fn keys_stay_where_twemproxy_put_them() {
    let vectors = include_str!("../../../../../crates/placement/src/hash/vectors/twemproxy.jsonl");
    let mut compared = 0;
    for line in vectors.lines() {
        let line: Picks = serde_json::from_str(line).expect("a line of vectors");
        let (front, back) = match line.keys.as_str() {
            "user" => ("key:", ":user"),
            "stopped" => ("WANCache:wiki:", "|#|v"),
            _ => continue,
        };
        let (scheme, hash) = line.hash.split_once(':').unwrap_or((&line.hash, HASH));
        let distribution = if scheme.starts_with("ketama") {
            "ketama"
        } else {
            "modula"
        };
        let mut text = format!("p:\n  hash: {hash}\n  distribution: {distribution}\n  servers:\n");
        for (name, weight) in &line.servers {
            text += &match name.contains(':') {
                true => format!("  - {name}:{weight}\n"),
                false => format!("  - {name}:1:{weight} {name}\n"),
            };
        }
        let converted = convert(&text, None).expect("a good file").config;
        let config = Config::for_tests(converted).expect("it starts");
        for (number, pick) in line.picks.iter().enumerate().take(50) {
            let plan = explain::plan(&config, Op::Get, format!("{front}{}{back}", number * 7919));
            assert_eq!(plan.servers()[0].name, line.servers[*pick].0, "{}", line.hash);
            compared += 1;
        }
    }
    assert!(compared > 1000, "{compared}");
}

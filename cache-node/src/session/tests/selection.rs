//! `hearth list` and `hearth forget`, in memory and on flash.

use std::collections::BTreeMap;
use std::sync::Arc;

use placement::selection::Selection;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::flash::{config, try_start};
use super::{START, Talk};

fn on_prefix(talk: &mut Talk, prefix: &str, verb: &str) -> String {
    let json = serde_json::to_string(&Selection::beginning_with(prefix.as_bytes())).unwrap();
    let (front, back) = json.split_at(7);
    talk.text(&format!(
        "hearth select {front}\r\nhearth select {back}\r\nhearth {verb}\r\n"
    ))
}

#[test]
fn a_list_has_only_the_selected_keys_and_counts_all() {
    let mut talk = Talk::new();
    talk.text("set a1 0 0 1\r\nx\r\nset b1 0 0 1\r\nx\r\nget a1\r\n");
    let list = on_prefix(&mut talk, "a", "list");
    assert!(
        list.starts_with("key=a1 la=1700000000 fetch=yes turns=0 cls=1 size="),
        "{list}"
    );
    assert!(
        list.ends_with("\nexamined=2\nEND\r\n") && !list.contains("b1"),
        "{list}"
    );
}

#[test]
fn the_count_of_examined_keys_keeps_up_with_the_listed_ones() {
    let mut talk = Talk::new();
    (0..2000).for_each(|key| drop(talk.text(&format!("set a{key} 0 0 1\r\nx\r\n"))));
    let (mut listed, mut examined) = (0_u64, 0_u64);
    for line in on_prefix(&mut talk, "a", "list").lines() {
        listed += u64::from(line.starts_with("key="));
        examined += line
            .strip_prefix("examined=")
            .map_or(0, |count| count.parse().unwrap());
        assert!(listed.abs_diff(examined) <= 256, "{listed} {examined}");
    }
    assert_eq!((listed, examined), (2000, 2000));
}

#[test]
fn forgotten_items_never_return_and_later_ones_stay() {
    for seed in 0..12 {
        let directory = tempfile::tempdir().unwrap();
        let mut rng = SmallRng::seed_from_u64(seed);
        let start = || try_start(config(directory.path()), START, &Arc::default()).unwrap();
        let mut talk = start();
        let mut model = BTreeMap::new();
        for step in 0..1500 {
            let prefix = ["a", "ab", "b"][rng.random_range(0..3)];
            let key = format!("{prefix}{}", rng.random_range(0..20));
            match rng.random_range(0..200) {
                0 => {
                    talk.node.save().unwrap();
                    drop(talk);
                    talk = start();
                }
                1..6 => {
                    assert!(on_prefix(&mut talk, prefix, "forget").starts_with("OK "));
                    model.retain(|key: &String, _| !key.starts_with(prefix));
                }
                6..12 => talk.spill(),
                12..50 => drop(talk.node.forget_some()),
                50..120 => {
                    let reply = talk.text(&format!("add {key} 0 0 4\r\n{step:04}\r\n"));
                    assert_eq!(
                        reply == "STORED\r\n",
                        !model.contains_key(&key),
                        "seed {seed}, step {step}"
                    );
                    model.entry(key).or_insert(step);
                }
                _ => {
                    let value = model
                        .get(&key)
                        .map(|step| format!("VALUE {key} 0 4\r\n{step:04}\r\n"));
                    let expected = value.unwrap_or_default() + "END\r\n";
                    assert_eq!(
                        talk.text(&format!("get {key} none\r\n")),
                        expected,
                        "seed {seed}, step {step}"
                    );
                }
            }
        }
        while talk.node.forget_some() {}
        assert_eq!(talk.node.items(), model.len() as u64, "seed {seed}");
    }
}

#[test]
fn a_wrong_selection_forgets_nothing() {
    let mut talk = Talk::new();
    talk.text("set a 0 0 1\r\nx\r\n");
    let deep = "hearth select {\"not\":\r\n".repeat(5000);
    let long =
        format!("hearth select {}\r\n", "%20".repeat(600)).repeat(7100) + "hearth select {\"all\":[]}\r\n";
    for pieces in [
        "",
        "hearth select {\"all\":[\r\n",
        "hearth select {\"new%0D%0A\":[]}\r\n",
        &deep,
        &long,
    ] {
        let reply = talk.text(&format!("{pieces}hearth forget\r\n"));
        assert!(
            reply.starts_with("CLIENT_ERROR ") && reply.lines().count() == 1,
            "{reply}"
        );
    }
    assert_eq!(talk.text("mg a\r\n"), "HD\r\n");
}

#[test]
fn orders_and_selections_have_limits_that_end() {
    let mut talk = Talk::new();
    assert!((0..300).any(|_| on_prefix(&mut talk, "a", "forget") == "BUSY\r\n"));
    while talk.node.forget_some() {}
    let mut others = Vec::new();
    while on_prefix(&mut talk, "a", "forget") != "BUSY\r\n" {
        talk.text("hearth select {\r\n");
        others.push(std::mem::take(&mut talk.session));
    }
    assert_eq!(others.drain(..).count(), 32);
    assert!(on_prefix(&mut talk, "a", "forget").starts_with("OK "));
}

#[test]
fn a_fenced_connection_forgets_nothing() {
    let mut talk = Talk::new();
    talk.text("set a 0 0 1\r\nx\r\nhearth epoch pool 1\r\nhearth select {\"all\":[]}\r\n");
    let late = std::mem::take(&mut talk.session);
    talk.text("hearth epoch pool 2\r\n");
    let current = std::mem::replace(&mut talk.session, late);
    assert_eq!(talk.text("hearth forget\r\n"), "");
    talk.session = current;
    assert_eq!(talk.text("mg a\r\n"), "HD\r\n");
}

#[test]
fn pipelined_meta_gets_share_their_rounds_of_flash_reads() {
    let directory = tempfile::tempdir().unwrap();
    let mut talk = try_start(config(directory.path()), START, &Arc::default()).unwrap();
    for key in 0..50 {
        talk.text(&format!("set k{key} 0 0 1\r\nx\r\n"));
    }
    talk.spill();
    let gets = String::from_iter((0..50).map(|key| format!("mg k{key} u\r\n")));
    let (first, _) = talk.serve(gets.as_bytes(), usize::MAX);
    talk.fetch(first.next);
    assert_eq!(talk.serve(gets.as_bytes(), usize::MAX).1, b"HD\r\n".repeat(50));
}

#[test]
fn a_node_that_may_not_list_or_flush_takes_no_selection() {
    for allowed in [(false, true), (true, false)] {
        let mut talk = Talk::with(|config| (config.dump_enabled, config.flush_enabled) = allowed);
        for verb in ["list", "forget"] {
            assert!(
                on_prefix(&mut talk, "", verb).starts_with("CLIENT_ERROR "),
                "{verb}, {allowed:?}"
            );
        }
        assert!(!talk.text("stats\r\n").contains("hearth_forget_done"));
    }
}

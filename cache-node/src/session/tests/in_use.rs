//! Which keys count as in use, and how routers learn of them.

use placement::selection::Selection;

use super::Talk;

const PLACEHOLDER: &str = "ms k 0 F1213355080 T5\r\n\r\n";
const SET: &str = "set k 0 0 1\r\n1\r\n";

/// The read count of `k` after these requests.
fn reads_after(requests: &[&str]) -> u8 {
    let mut talk = Talk::new();
    talk.text(&requests.concat());
    let store = &talk.node.store;
    let now = store.seconds(talk.node.now());
    store.get(store.lookup(b"k"), now, crate::store::Read::Peek, |item| {
        item.unwrap().reads()
    })
}

#[test]
fn an_overwrite_of_a_read_key_counts_once_and_filling_a_placeholder_not_at_all() {
    const GET: &str = "get k\r\n";
    for (requests, reads) in [
        (&[SET, SET, SET][..], 0),
        (&[PLACEHOLDER, SET], 0),
        (&[PLACEHOLDER, PLACEHOLDER, SET], 0),
        (&["mg k N30\r\n", SET], 0),
        (&[SET, "add k 0 0 1\r\n1\r\n"], 0),
        (&[SET, GET, SET], 2),
        (&[SET, GET, PLACEHOLDER, SET], 2),
        (&[SET, GET, "set k 0 60 5\r\n12345\r\n"], 2),
        (&[SET, GET, SET, PLACEHOLDER, SET], 3),
        (&[SET, GET, "incr k 1\r\n"], 2),
        (&[SET, GET, "append k 0 0 1\r\n1\r\n"], 2),
    ] {
        assert_eq!(reads_after(requests), reads, "{requests:?}");
    }
}

#[test]
fn an_overwritten_key_is_listed_as_used_but_not_as_fetched() {
    let mut talk = Talk::new();
    let all = serde_json::to_string(&Selection::beginning_with(b"k")).unwrap();
    let list = format!("hearth select {all}\r\nhearth list\r\n");
    talk.text(SET);
    assert!(!talk.text(&list).contains("turns="));
    talk.text(&format!("get k\r\n{SET}"));
    let listed = talk.text(&list);
    assert!(
        listed.contains(" turns=1 ") && !listed.contains("fetch"),
        "{listed}"
    );
    assert!(talk.text("lru_crawler metadump all\r\n").contains(" fetch=no "));
    assert_eq!(talk.text("mg k h u Ohearth.turns\r\n"), "HD h0 O1\r\n");
}

#[test]
fn a_copy_takes_over_the_use_of_its_original() {
    let all = serde_json::to_string(&Selection::beginning_with(b"k")).unwrap();
    let list = format!("hearth select {all}\r\nhearth list\r\n");
    let large = format!("set k 0 0 20000\r\n{}\r\n", "v".repeat(20_000));
    for (store, token, expected) in [
        (SET, "0", "la=1700000000 fetch=yes turns=0"),
        (SET, "2.1", "la=1699999999 fetch=yes turns=2"),
        (&large, "200", "la=1700000000 fetch=yes turns=3"),
    ] {
        let mut talk = Talk::new();
        talk.text(store);
        let read = format!("mg k c f s Ohearth.use.{token}\r\n");
        assert_eq!(talk.text(&read), talk.text(&read), "the cas unique stays");
        let listed = talk.text(&list);
        assert!(listed.contains(expected), "{listed}");
        assert_eq!(talk.text("stats first_hits 9 0\r\n"), "END\r\n");
    }
}

#[test]
fn only_the_first_hit_of_a_client_is_listed_and_only_once() {
    let mut talk = Talk::new();
    for key in ["a", "b", "c/d", "e", "router", "peeked", "touched"] {
        talk.text(&format!("set {key} 0 0 1\r\nx\r\n"));
    }
    for read in [
        "get a",
        "get a",
        "gets b absent c/d",
        "mg e f v",
        "mg router f",
        "mg peeked v u",
        "gat 0 touched",
    ] {
        talk.text(&format!("{read}\r\n"));
    }
    let mut take = |keys: u32| talk.text(&format!("stats first_hits {keys} 0\r\n"));
    assert_eq!(take(1), "STAT hit key=a\r\nEND\r\n");
    assert_eq!(
        take(9),
        "STAT hit key=b\r\nSTAT hit key=c%2Fd\r\nSTAT hit key=e\r\nEND\r\n"
    );
    assert_eq!(take(9), "END\r\n");
    assert_eq!(talk.text("stats first_hits\r\n"), "ERROR\r\n");
}

#[test]
fn the_list_of_first_hits_has_a_limit_and_is_secret_without_key_lists() {
    let mut talk = Talk::new();
    for key in 0..1000 {
        talk.text(&format!("set {key:0250} 0 0 1\r\nx\r\nget {key:0250}\r\n"));
    }
    let listed = (0..4).map(|_| talk.text("stats first_hits 9999 0\r\n").lines().count() - 1);
    assert_eq!(Vec::from_iter(listed), [256, 256, 10, 0]);

    let mut talk = Talk::with(|config| config.dump_enabled = false);
    assert_eq!(talk.text("stats first_hits 9 0\r\n"), "ERROR\r\n");
}

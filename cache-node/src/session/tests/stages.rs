//! The steps of staged writes, and every other command that can meet a stage.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use placement::selection::Selection;
use protocol::stage::{Answer, StagedItem, Step, VALUE_MAX_BYTES, id_of};
use protocol::token::Token;
use tempfile::TempDir;

use super::Talk;
use crate::store::Read;

pub(super) const LEASE: &str = "hearth.turn.1";
const FIRST: u64 = id_of(1);
const SECOND: u64 = id_of(2);
const OLD: &str = "set k 7 100 2~10~";
const NEW: &str = "set k 0 0 3~new~";

/// A token that is later than all before it.
fn token(id: u64) -> Token {
    static TIME: AtomicU64 = AtomicU64::new(1);
    let time_us = TIME.fetch_add(1, Ordering::Relaxed);
    Token { id, time_us }
}

impl Talk {
    /// Sends requests in which `~` stands for a line end, and returns the replies in the same form.
    pub(super) fn say(&mut self, requests: &str) -> String {
        self.text(&requests.replace('~', "\r\n")).replace("\r\n", "~")
    }

    pub(super) fn step(&mut self, step: &Step<'_>) -> Vec<u8> {
        let mut wire = BytesMut::new();
        step.encode(&mut wire, LEASE.as_bytes());
        self.send(&wire).0
    }

    /// Returns the reply that the staged command carries, or the name of another answer.
    fn prepare(&mut self, id: u64, command: &str) -> String {
        let command = command.replace('~', "\r\n");
        let command = command.as_bytes();
        match Answer::decode(&self.step(&Step::Prepare {
            token: token(id),
            command,
        })) {
            Answer::Staged { reply, .. } => String::from_utf8_lossy(reply).replace("\r\n", "~"),
            other => format!("{other:?}"),
        }
    }

    fn commit(&mut self, id: u64) {
        let ttl = None;
        self.step(&Step::Commit { id, ttl, key: b"k" });
    }

    /// Returns whether the abort is confirmed.
    fn abort(&mut self, id: u64) -> bool {
        Answer::decode(&self.step(&Step::Abort { id, key: b"k" })) == Answer::Ended
    }

    fn read(&mut self, seen: Option<u64>) -> Vec<u8> {
        let command = b"get k\r\n";
        self.step(&Step::Read { seen, command })
    }

    /// Takes the lease as the leader path does, and returns its cas unique.
    fn take_lease(&mut self) -> Option<u64> {
        let reply = self.say(&format!("ms {LEASE} 0 ME F1213355080 T2 c~~"));
        reply.strip_prefix("HD c")?.trim_end_matches('~').parse().ok()
    }

    fn adopt(&mut self, id: u64, lease: u64) -> Vec<u8> {
        self.step(&Step::Adopt { id, lease, key: b"k" })
    }

    fn stages(&self) -> usize {
        self.node.staged_keys(Duration::ZERO).len()
    }

    /// The lines of `stats` that count commands.
    fn counts(&mut self) -> Vec<String> {
        let is_count = |line: &&str| {
            [
                "cmd_",
                "_hits",
                "_misses",
                "cas_badval",
                "total_items",
                "curr_items",
            ]
            .iter()
            .any(|part| line.contains(part))
        };
        self.text("stats\r\n")
            .lines()
            .filter(is_count)
            .map(str::to_owned)
            .collect()
    }

    fn reads(&self) -> Option<u8> {
        let store = &self.node.store;
        let now = store.seconds(self.node.now());
        store.get(store.lookup(b"k"), now, Read::Peek, |item| Some(item?.reads()))
    }
}

/// A node whose key `k` has an old item, and a stage of [`NEW`].
fn staged() -> Talk {
    let mut talk = Talk::new();
    talk.say(OLD);
    assert_eq!(talk.prepare(FIRST, NEW), "STORED~");
    talk
}

#[test]
fn a_committed_command_equals_the_command_itself() {
    let commands = [
        "set k 1 60 1~x~",
        "set k 1 -1 1~x~",
        "replace k 1 60 1~x~",
        "append k 0 0 1~x~",
        "prepend k 0 0 1~x~",
        "incr k 5~",
        "decr k 5~",
        "delete k~",
        "touch k 60~",
        "touch k -1~",
        "gat 60 k~",
        "ms k 1 T60 F3 k O9 s~x~",
        "ms k 1 MA s~x~",
        "ms aw== 1 b k~x~",
        "md k O9~",
        "ma k v t D3~",
        "ma k v t N30 J9 T60~",
        "mg k v f t s T60 k~",
    ];
    for before in ["", "set k 7 100 2~10~get k~"] {
        let add = before.is_empty().then_some("add k 1 60 1~x~");
        for command in commands.into_iter().chain(add) {
            let [mut direct, mut staged] = [Talk::new(), Talk::new()];
            direct.say(before);
            staged.say(before);
            let counts_before = staged.counts();
            assert_eq!(staged.prepare(FIRST, command), direct.say(command), "{command}");
            assert_eq!(
                staged.counts(),
                counts_before,
                "{command} counts before its commit"
            );
            staged.commit(FIRST);
            // A miss of `mg` with `T` counts as one of a touch, as that of `gat` does.
            if !(command.starts_with("mg") && before.is_empty()) {
                assert_eq!(staged.counts(), direct.counts(), "{before} {command}");
            }
            assert_eq!(staged.reads(), direct.reads(), "{before} {command}");
            assert_eq!(staged.say("mg k v f t~"), direct.say("mg k v f t~"), "{command}");
            assert!(staged.take_lease().is_some(), "{command}");
        }
    }
}

#[test]
fn the_cas_unique_in_the_reply_is_that_of_the_committed_item() {
    let mut talk = Talk::new();
    talk.say(OLD);
    let mut uniques = vec![talk.say("mg k c~")];
    for command in ["ms k 1 c~1~", "ma k c~", "ms k 1 c MA~2~"] {
        let reply = talk.prepare(FIRST, command);
        talk.commit(FIRST);
        assert_eq!(talk.say("mg k c~"), reply, "{command}");
        assert!(!uniques.contains(&reply), "{command}");
        uniques.push(reply);
    }
    assert_eq!(talk.prepare(FIRST, "mg k c T60~"), uniques[3]);
    talk.commit(FIRST);
    let cas = uniques[3].trim_start_matches("HD c").trim_end_matches('~');
    assert_eq!(talk.prepare(FIRST, "cas k 0 0 1 1~x~"), "Refused");
    assert_eq!(talk.prepare(FIRST, &format!("cas k 0 0 1 {cas}~x~")), "STORED~");
}

#[test]
fn a_commit_gives_a_set_the_ttl_that_another_replica_has_drawn() {
    let mut talk = Talk::with(|config| config.ttl_jitter = crate::config::Config::default().ttl_jitter);
    let command = b"set k 0 1000 1\r\nx\r\n";
    let reply = talk.step(&Step::Prepare {
        token: token(FIRST),
        command,
    });
    assert!(matches!(
        Answer::decode(&reply),
        Answer::Staged {
            ttl: Some(900..=1000),
            ..
        }
    ));
    talk.node.advance_clock(1);
    let id = FIRST;
    let ttl = Some(950);
    talk.step(&Step::Commit { id, ttl, key: b"k" });
    assert_eq!(talk.say("mg k t~"), "HD t949~");
}

#[test]
fn an_abort_shows_the_item_again_and_counts_nothing() {
    let mut talk = Talk::new();
    talk.say(OLD);
    let item = talk.say("mg k v f t c~");
    let counts = talk.counts();
    talk.prepare(FIRST, NEW);
    assert!(talk.abort(SECOND));
    assert_eq!(talk.stages(), 1);
    assert!(talk.abort(FIRST));
    talk.commit(FIRST);
    assert_eq!(talk.counts(), counts);
    assert_eq!(talk.say("mg k v f t c~"), item);
    assert!(talk.take_lease().is_some());
}

#[test]
fn a_prepare_that_stages_nothing_takes_nothing() {
    let long = format!(
        "set k 0 0 {}~{}~",
        VALUE_MAX_BYTES + 1,
        "v".repeat(VALUE_MAX_BYTES + 1)
    );
    let expiring = long.replacen("0 0", "0 5", 1);
    for (before, command, expected) in [
        (OLD, "add k 0 0 1~x~", "Refused"),
        ("ms k 0 F1213355080 T5~~", NEW, "Busy"),
        ("set k 0 0 1~x~", "incr k 1~", "Declined"),
        ("set k 0 0 1~1~md k I~", "incr k 1~", "Declined"),
        (&long, "gat 60 k~", "Declined"),
        (&long, "mg k v T60~", "Declined"),
        (&expiring, "touch k 60~", "Declined"),
        ("", &long, "Declined"),
        (OLD, "md k I~", "Declined"),
        (OLD, "ms k 1 E5~x~", "Declined"),
        (OLD, "mg k N30 T60~", "Declined"),
        (OLD, "get k~", "Declined"),
        (OLD, "flush_all~", "Declined"),
        (OLD, "nonsense", "Declined"),
    ] {
        let mut talk = Talk::new();
        talk.say(before);
        assert_eq!(talk.prepare(FIRST, command), expected, "{command:.30}");
        assert!(talk.stages() == 0 && talk.take_lease().is_some(), "{command:.30}");
    }
}

#[test]
fn a_stage_and_a_write_on_the_leader_path_exclude_each_other() {
    let mut talk = staged();
    assert_eq!(talk.take_lease(), None);
    assert_eq!(talk.prepare(SECOND, NEW), "Busy");
    talk.node.advance_clock(1);
    assert_eq!(talk.say(&format!("touch {LEASE} 2~")), "TOUCHED~");
    talk.node.advance_clock(1);
    assert_eq!(talk.take_lease(), None, "the lease was renewed");
    talk.node.advance_clock(1);
    let answer = talk.prepare(SECOND, NEW);
    assert!(answer.starts_with("Floor("), "the token is idle: {answer}");
    assert_eq!(talk.stages(), 1, "the stage outlasts its lease");
    assert!(talk.take_lease().is_some());
    talk.commit(FIRST);
    assert_eq!(
        talk.prepare(SECOND, NEW),
        "Busy",
        "the commit has left the other lease alone"
    );
}

#[test]
fn other_commands_see_a_placeholder_and_leave_the_stage() {
    let placeholder = "VALUE k 1213355080 0~~END~";
    for (command, expected) in [
        ("get k~", placeholder),
        ("get other k~", placeholder),
        ("gat 60 k~", placeholder),
        ("mg k f s c~", &format!("HD f1213355080 s0 c{FIRST}~")),
        ("mg k f N30~", "HD f1213355080~"),
        ("touch k 60~", "TOUCHED~"),
        ("add k 0 0 1~x~", "NOT_STORED~"),
        ("append k 0 0 1~x~", "NOT_STORED~"),
        ("cas k 0 0 1 5~x~", "EXISTS~"),
        ("md k C5~", "EX~"),
        (
            "incr k 1~",
            "CLIENT_ERROR cannot increment or decrement non-numeric value~",
        ),
        ("mg k f Ohearth.use.2~", "HD f1213355080 Ohearth.use.2~"),
    ] {
        let mut talk = staged();
        assert_eq!(talk.say(command), expected);
        talk.commit(FIRST);
        assert_eq!(talk.say("mg k v t~"), "VA 3 t-1~new~", "{command}");
    }
}

#[test]
fn whatever_replaces_or_deletes_the_key_drops_its_stage() {
    let all = serde_json::to_string(&Selection::beginning_with(b"k")).unwrap();
    let too_large = format!("set k 0 0 2000000~{}~", "v".repeat(2_000_000));
    for (command, left) in [
        ("set k 0 0 1~x~", "VA 1~x~"),
        ("replace k 0 0 1~x~", "VA 1~x~"),
        (&format!("ms k 1 C{FIRST}~x~"), "VA 1~x~"),
        ("md k x~", "VA 0~~"),
        ("delete k~", "EN~"),
        (&format!("md k C{FIRST}~"), "EN~"),
        ("md k I~", "EN~"),
        ("touch k -1~", "EN~"),
        (&too_large, "EN~"),
        ("flush_all~", "EN~"),
        (&format!("hearth select {all}~hearth forget~"), "EN~"),
    ] {
        let mut talk = staged();
        talk.say(command);
        assert_eq!(talk.take_lease(), None, "{command:.30} ends the lease");
        talk.commit(FIRST);
        assert_eq!(talk.say("mg k v~"), left, "{command:.30}");
    }
}

#[test]
fn a_list_of_keys_has_a_new_key_that_is_only_staged() {
    let mut talk = Talk::new();
    talk.prepare(FIRST, NEW);
    assert!(talk.say("lru_crawler metadump all~").starts_with("key=k "));
    assert_eq!(talk.say("stats stages~"), "END~");
    talk.node.advance_clock(2);
    assert_eq!(talk.say("stats stages~"), "STAT stage key=k~END~");
    assert!(
        talk.say("stats~")
            .contains("~STAT hearth_stages 1~STAT hearth_stages_overdue 1~")
    );
}

#[test]
fn a_get_reads_beneath_a_stage_only_if_it_has_met_an_earlier_one() {
    let hidden = |id, is_abandoned| Answer::Hidden { id, is_abandoned };
    let mut talk = staged();
    assert_eq!(Answer::decode(&talk.read(None)), hidden(FIRST, false));
    assert_eq!(Answer::decode(&talk.read(Some(FIRST))), hidden(FIRST, false));
    talk.commit(FIRST);
    let value = b"VALUE k 0 3\r\nnew\r\nEND\r\n";
    assert_eq!(Answer::decode(&talk.read(Some(FIRST))), Answer::Visible(value));
    talk.prepare(SECOND, "delete k~");
    assert_eq!(Answer::decode(&talk.read(Some(FIRST))), Answer::Beneath(value));
    talk.node.advance_clock(2);
    assert_eq!(Answer::decode(&talk.read(None)), hidden(SECOND, true));
    let lease = talk.take_lease().unwrap();
    talk.adopt(id_of(3), lease);
    assert_eq!(Answer::decode(&talk.read(Some(SECOND))), hidden(id_of(3), false));
}

#[test]
fn an_adopted_stage_is_lost_to_its_writer() {
    for (command, item) in [
        ("incr k 1~", Some((7, Some(98), "11"))),
        ("touch k 50~", Some((7, Some(48), "10"))),
        (NEW, Some((0, None, "new"))),
        ("delete k~", None),
    ] {
        let mut talk = Talk::new();
        talk.say(OLD);
        talk.prepare(FIRST, command);
        assert_eq!(
            Answer::decode(&talk.adopt(SECOND, FIRST)),
            Answer::Busy,
            "it is too young"
        );
        talk.node.advance_clock(2);
        let lease = talk.take_lease().unwrap();
        assert_eq!(Answer::decode(&talk.adopt(SECOND, lease + 1)), Answer::Busy);
        let expected = Answer::Adopted {
            age: Duration::from_secs(2),
            had_item: true,
            item: item.map(|(flags, ttl, data)| StagedItem {
                flags,
                ttl,
                data: data.as_bytes(),
            }),
        };
        assert_eq!(Answer::decode(&talk.adopt(SECOND, lease)), expected);
        talk.commit(FIRST);
        assert_eq!(talk.say(&format!("ms k 1 C{SECOND}~x~")), "HD~");
        assert!(!talk.abort(FIRST), "{command}");
    }
}

#[test]
fn a_staged_touch_keeps_an_item_whose_former_ttl_ends_before_the_commit() {
    for is_adopted in [false, true] {
        let mut talk = Talk::new();
        talk.say("add k 7 1 2~10~");
        let before = talk.say("gets k~");
        assert_eq!(talk.prepare(FIRST, "touch k 50~"), "TOUCHED~");
        talk.node.advance_clock(2);
        if is_adopted {
            let lease = talk.take_lease().unwrap();
            let answer = talk.adopt(SECOND, lease);
            let Answer::Adopted { item, .. } = Answer::decode(&answer) else {
                panic!("{answer:?}");
            };
            assert_eq!(
                item.map(|item| (item.ttl, item.data)),
                Some((Some(48), &b"10"[..]))
            );
        } else {
            talk.commit(FIRST);
            assert_eq!(talk.say("gets k~"), before);
            assert_eq!(talk.say("mg k t~"), "HD t48~");
        }
    }
}

#[test]
fn a_placeholder_returns_the_expiry_of_the_item_that_it_replaces() {
    for ttl in [30, 0] {
        let mut talk = Talk::new();
        let stored = talk.say(&format!("ms k 1 ME T{ttl} c~1~"));
        let cas = stored.trim_start_matches("HD c").trim_end_matches('~');
        let reply = talk.say(&format!("ms k 0 C{cas} F1213355080 T5 c~~"));
        let expiry = reply.trim_end_matches('~').split_once(" x").map(|(_, at)| at);
        let expected = (ttl > 0).then(|| (talk.node.now().0 + ttl).to_string());
        assert_eq!(expiry, expected.as_deref(), "{reply}");
    }
}

#[test]
fn stages_have_a_memory_limit_and_outlast_evictions() {
    let mut talk = Talk::with(|config| config.memory_limit_bytes = 4 << 20);
    talk.prepare(FIRST, NEW);
    let value = "v".repeat(VALUE_MAX_BYTES);
    let mut staged_bytes = 0;
    for number in 0..200 {
        talk.say(&format!("set filler:{number} 0 0 {}~{value}~", value.len()));
        let command = format!("set other:{number} 0 0 {}\r\n{value}\r\n", value.len());
        let id = id_of(10 + number);
        let command = command.as_bytes();
        let mut wire = BytesMut::new();
        Step::Prepare {
            token: token(id),
            command,
        }
        .encode(&mut wire, format!("lease:{number}").as_bytes());
        if Answer::decode(&talk.send(&wire).0) != Answer::Declined {
            staged_bytes += value.len();
        }
    }
    assert!((1..4 << 20).contains(&staged_bytes), "{staged_bytes}");
    talk.commit(FIRST);
    assert_eq!(talk.say("mg k v~"), "VA 3~new~");
}

#[test]
fn all_shards_share_the_memory_for_stages_and_get_it_back() {
    let mut talk = Talk::new();
    let value = "v".repeat(60_000);
    for flushes in 0..3 {
        for number in 0..30 {
            let command = format!("set other:{number} 0 0 {}\r\n{value}\r\n", value.len());
            let command = command.as_bytes();
            let mut wire = BytesMut::new();
            Step::Prepare {
                token: token(FIRST),
                command,
            }
            .encode(&mut wire, format!("lease:{flushes}:{number}").as_bytes());
            assert_ne!(Answer::decode(&talk.send(&wire).0), Answer::Declined, "{number}");
        }
        assert_eq!(talk.stages(), 30);
        talk.say("flush_all~");
        talk.node.advance_clock(3);
    }
}

#[test]
fn a_touch_of_a_large_item_is_staged_and_can_be_read_past_and_recovered() {
    let value = "v".repeat(900_000);
    let hit = format!("VALUE k 0 {}\r\n{value}\r\nEND\r\n", value.len());
    let mut talk = Talk::new();
    talk.say(&format!("set k 0 0 {}~{value}~", value.len()));
    assert_eq!(talk.prepare(FIRST, "touch k 60~"), "TOUCHED~");
    talk.commit(FIRST);
    assert_eq!(talk.say("mg k s t~"), "HD s900000 t60~");
    assert!(Answer::decode(&talk.read(None)) == Answer::Visible(hit.as_bytes()));
    assert_eq!(talk.prepare(SECOND, "mg k s T90~"), "HD s900000~");
    assert!(Answer::decode(&talk.read(Some(FIRST))) == Answer::Beneath(hit.as_bytes()));
    talk.node.advance_clock(2);
    let lease = talk.take_lease().unwrap();
    let answer = talk.adopt(id_of(3), lease);
    let Answer::Adopted { item: Some(item), .. } = Answer::decode(&answer) else {
        panic!("{}", answer.escape_ascii());
    };
    assert!(item.ttl == Some(88) && item.data == value.as_bytes());
}

#[test]
fn an_item_on_flash_is_only_replaced() {
    let directory = TempDir::new().unwrap();
    let mut talk = Talk::on_flash(directory.path());
    talk.say(OLD);
    assert_eq!(talk.prepare(FIRST, "incr k 1~"), "Declined");
    assert_eq!(talk.prepare(FIRST, NEW), "STORED~");
    assert_eq!(talk.say("mg k f~"), "HD f1213355080~");
    talk.commit(FIRST);
    assert_eq!(talk.say("mg k v~"), "VA 3~new~");
}

#[test]
fn a_saved_store_has_neither_a_stage_nor_the_item_beneath_it() {
    let directory = TempDir::new().unwrap();
    let start = || Talk::with(|config| config.persist = Some(directory.path().to_owned()));
    let mut talk = start();
    talk.say(&format!("{OLD}set other 0 0 1~x~"));
    talk.prepare(FIRST, NEW);
    talk.node.save().unwrap();
    drop(talk);
    assert_eq!(start().say("get k other~"), "VALUE other 0 1~x~END~");
}

#[test]
fn a_node_that_cannot_evict_or_list_keys_has_no_stages() {
    for mut talk in [
        Talk::with(|config| config.evict = false),
        Talk::with(|config| config.dump_enabled = false),
    ] {
        assert!(!talk.say("stats~").contains("hearth_stages"));
        assert_eq!(talk.prepare(FIRST, NEW), "Declined");
    }
}

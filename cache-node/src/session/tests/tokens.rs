//! Leases under tokens: guarded commands, breaking and floors.

use bytes::BytesMut;
use protocol::stage::{Answer, Step, id_of};
use protocol::token::{BROKEN, Guard, Token};

use super::Talk;
use super::stages::LEASE;

const fn token(time_us: u64) -> Token {
    Token {
        id: id_of(time_us),
        time_us,
    }
}

fn guarded(time_us: u64, command: &str) -> Vec<u8> {
    let mut wire = BytesMut::new();
    let guard = Guard {
        id: token(time_us).id,
        lease: LEASE.as_bytes(),
    };
    guard.encode(&mut wire);
    [&wire, command.replace('~', "\r\n").as_bytes()].concat()
}

impl Talk {
    fn take(&mut self, time_us: u64, floor: u64) -> String {
        let token = token(time_us);
        format!("{:?}", Answer::decode(&self.step(&Step::Take { token, floor })))
    }

    fn under(&mut self, time_us: u64, command: &str) -> Vec<u8> {
        self.send(&guarded(time_us, command)).0
    }

    fn release(&mut self, time_us: u64) -> String {
        self.say(&format!("md {LEASE} C{}~", token(time_us).id))
    }
}

#[test]
fn only_the_holder_runs_guarded_commands() {
    let mut talk = Talk::new();
    talk.say("set k 0 0 1~1~");
    let before = talk.say("mg k v t~");
    assert_eq!(talk.under(10, "incr k 1~"), BROKEN);
    assert_eq!(talk.take(10, 0), "Taken");
    assert_eq!(talk.take(20, 0), "Busy");
    for command in ["set k 0 0 1~x~", "incr k 1~", "gat 9 k~", "mg k T9~", "md k~"] {
        assert_eq!(talk.under(20, command), BROKEN, "{command}");
    }
    assert_eq!(talk.say("mg k v t~"), before);
    assert_eq!(talk.under(10, "incr k 1~"), b"2\r\n");
    assert_eq!(talk.release(10), "HD~");
    assert_eq!(talk.under(10, "incr k 1~"), BROKEN);
}

#[test]
fn a_guard_covers_one_request_however_its_bytes_arrive() {
    let wire = guarded(10, "set k 0 0 3~old~set k 0 0 3~new~");
    let mut talk = Talk::new();
    let mut input = Vec::new();
    let mut replies = Vec::new();
    for byte in wire {
        input.push(byte);
        let (served, reply) = talk.serve(&input, 20);
        input.drain(..served.consumed);
        replies.extend(reply);
    }
    assert_eq!(replies, [BROKEN, b"STORED\r\n"].concat());
}

#[test]
fn a_command_is_progress_and_keeps_the_lease() {
    let mut talk = Talk::new();
    talk.take(10, 0);
    for _second in 0..5 {
        talk.node.advance_clock(1);
        assert_eq!(talk.under(10, "delete k~"), b"NOT_FOUND\r\n");
        assert_eq!(talk.take(20, 11), "Busy");
    }
}

#[test]
fn an_idle_token_is_broken_only_by_a_router_that_names_it() {
    let mut talk = Talk::new();
    talk.take(10, 0);
    talk.node.advance_clock(2);
    assert_eq!(talk.under(10, "delete k~"), BROKEN);
    assert_eq!(talk.take(20, 0), "Floor(11)");
    assert_eq!(talk.take(5, 11), "Floor(11)");
    assert_eq!(talk.take(21, 11), "Taken");
    assert!(talk.say("stats~").contains("~STAT hearth_tokens_broken 1~"));
}

#[test]
fn a_floor_refuses_late_steps_even_if_the_lease_was_busy() {
    let mut talk = Talk::new();
    talk.take(5, 0);
    assert_eq!(talk.take(20, 11), "Busy");
    // The holder is below the floor, and goes on.
    assert_eq!(talk.under(5, "delete k~"), b"NOT_FOUND\r\n");
    talk.release(5);
    assert_eq!(talk.take(10, 0), "Floor(11)");
    let prepare = Step::Prepare {
        token: token(10),
        command: b"delete k\r\n",
    };
    assert_eq!(Answer::decode(&talk.step(&prepare)), Answer::Floor(11));
    assert_eq!(talk.take(11, 0), "Taken");
}

#[test]
fn tokens_and_timed_leases_exclude_each_other() {
    let timed = format!("ms {LEASE} 0 ME F1213355080 T2~~");
    let mut talk = Talk::new();
    talk.take(10, 0);
    assert_eq!(talk.say(&timed), "NS~");
    talk.node.advance_clock(2);
    assert_eq!(talk.say(&timed), "HD~");
    assert_eq!(talk.take(20, 11), "Busy");
    assert_eq!(talk.under(10, "delete k~"), BROKEN);
}

#[test]
fn the_server_breaks_a_token_that_no_router_asks_for() {
    let mut talk = Talk::new();
    talk.take(10, 0);
    talk.node.advance_clock(62);
    assert!(talk.say("stats~").contains("~STAT hearth_tokens_broken 1~"));
    assert_eq!(talk.take(10, 0), "Floor(11)");
    assert_eq!(talk.take(20, 0), "Taken");
}

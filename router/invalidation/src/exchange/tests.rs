//! Tests in which routers exchange their announcements of pending deletes by direct calls, without I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::clock;
use servers::server::Address;

use super::{BEAT_SILENT_MAX, Exchange};
use crate::notices::statement::{ConnectionName, LateWrites, Statement, Text};
use crate::pending::account::Job;
use crate::pending::ack::AckOutcome;
use crate::pending::position::Position;
use crate::pending::state::{LedgerState, Standing};
use crate::pending::unanswered::Unanswered;

const DEAD_AFTER: Duration = Duration::from_secs(60);

/// A test router with one server, which has index 0 in its ledger.
struct Router {
    state: LedgerState,
    exchange: Exchange,
    now: Instant,
}

impl Router {
    fn new(process: &str) -> Self {
        Self::at_position(process, 0)
    }

    fn at_position(process: &str, position: u64) -> Self {
        let mut state = LedgerState::new(1 << 20, AckOutcome::Durable);
        state.journal.position = Position::of_directory(position);
        state.standing = Some(Standing::default());
        state.number(&Address::written("h:1"));
        let router = process.split_once('-').map_or("", |(router, _)| router);
        let exchange = Exchange::new(process.to_owned(), router.to_owned(), position);
        Self {
            state,
            exchange,
            now: clock::now(),
        }
    }

    fn says(&mut self) -> (String, Arc<Statement>) {
        let statement = self.exchange.compose(&mut self.state, self.now);
        self.exchange.known(&mut self.state, statement.version);
        (self.exchange.process.clone(), statement)
    }

    fn hears(&mut self, (process, statement): &(String, Arc<Statement>)) {
        self.exchange
            .hear(&mut self.state, [(process, &**statement)].into_iter(), self.now);
    }

    /// Returns which of the keys `a`, `b` and `c` this router refuses to read from its server.
    fn refuses(&self) -> String {
        let refused = ["a", "b", "c"].into_iter();
        refused
            .filter(|key| self.state.accounts[0].forbids(key.as_bytes()))
            .collect()
    }

    /// Marks all of the server's due delete and fence jobs as done.
    fn deletes(&mut self) {
        (self.state.accounts[0].foreign.values_mut()).for_each(|foreign| foreign.note_answer(self.now));
        while let Some(Job::Delete(_, owner, report) | Job::Fence(_, _, owner, report)) =
            self.state.accounts[0].next_job(None, self.now)
        {
            self.state.carried_out(0, &owner, &report);
        }
    }

    /// Cuts this router off from the coordinator and lets it miss a write. Returns its announcement, which
    /// then blocks the whole server.
    fn closes_the_server(&mut self) -> (String, Arc<Statement>) {
        self.exchange.is_out_of_touch = true;
        self.stalls()
    }

    /// Simulates a missed write of `a` on a server that no router reaches. Returns the announcement a second
    /// later.
    fn stalls(&mut self) -> (String, Arc<Statement>) {
        self.state.add(0, b"a");
        self.says();
        self.says();
        self.now += Duration::from_secs(1);
        self.says()
    }

    fn waits_alone(&mut self, time: Duration) {
        let process = self.exchange.process.clone();
        for passed in [Duration::ZERO, time] {
            self.now += passed;
            self.exchange
                .bury(&mut self.state, &BTreeSet::from([&process]), DEAD_AFTER, self.now);
        }
    }

    fn doubts(&mut self, key: &str, can_be_fenced: bool) {
        let name = ConnectionName {
            router: "r".to_owned(),
            run: "1".to_owned(),
            number: 1,
        };
        let keys = BTreeSet::from([Text(key.as_bytes().into())]);
        let writes = LateWrites {
            connection: can_be_fenced.then_some(name),
            keys,
            is_hold: false,
        };
        self.state
            .add_doubt(0, Unanswered::inherited(writes, 1, self.now, 1));
    }
}

#[test]
fn the_report_of_one_router_settles_a_key_for_all() {
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(Router::new);
    a.state.add(0, b"a");
    let notice = a.says();
    b.hears(&notice);
    c.hears(&notice);
    assert_eq!([&a, &b, &c].map(Router::refuses), ["a", "a", "a"]);
    b.deletes();
    let report = b.says();
    a.hears(&report);
    c.hears(&report);
    assert_eq!([&a, &b, &c].map(Router::refuses), ["", "", ""]);
}

#[test]
fn a_report_does_not_settle_a_write_that_was_missed_after_the_notice() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    a.state.add(0, b"a");
    b.hears(&a.says());
    b.deletes();
    a.state.add(0, b"a");
    a.hears(&b.says());
    b.hears(&a.says());
    assert_eq!([&a, &b].map(Router::refuses), ["a", "a"]);
}

#[test]
fn only_a_fence_lets_another_router_end_a_doubt() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    a.doubts("a", true);
    a.doubts("b", false);
    b.hears(&a.says());
    b.now += Duration::from_secs(5);
    b.deletes();
    assert_eq!(
        b.refuses(),
        "ab",
        "a server that has just woken has a second for its replies"
    );
    b.now += Duration::from_secs(1);
    b.deletes();
    a.hears(&b.says());
    assert_eq!([&a, &b].map(Router::refuses), ["b", "b"]);
}

#[test]
fn an_older_statement_changes_nothing() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    let whole = a.closes_the_server();
    a.deletes();
    b.hears(&a.says());
    b.hears(&whole);
    assert_eq!(b.refuses(), "");
}

#[test]
fn a_router_that_dies_costs_its_keys_unless_its_notice_was_whole() {
    for (is_whole, refused) in [(false, "ab"), (true, "abc")] {
        let [mut a, mut b, mut c] = ["a", "b", "c"].map(Router::new);
        a.doubts("b", false);
        a.state.add(0, b"a");
        let notice = if is_whole {
            a.closes_the_server()
        } else {
            a.stalls()
        };
        b.hears(&notice);
        c.hears(&notice);
        b.waits_alone(DEAD_AFTER / 2);
        assert!(!b.state.accounts[0].has_entries(), "it may come back");
        b.waits_alone(DEAD_AFTER / 2);
        c.hears(&b.says());
        assert_eq!([&b, &c].map(Router::refuses), [refused; 2]);
        b.deletes();
        c.hears(&b.says());
        assert_eq!(
            [&b, &c].map(Router::refuses),
            ["b"; 2],
            "the late write may still arrive"
        );
    }
}

#[test]
fn a_router_names_its_keys_again_when_it_has_the_coordinator_back_or_stops() {
    for (is_out_of_touch, is_leaving) in [(false, false), (true, true)] {
        let [mut a, mut b] = ["a", "b"].map(Router::new);
        b.hears(&a.closes_the_server());
        a.state.add(0, b"b");
        a.exchange.is_out_of_touch = is_out_of_touch;
        a.exchange.is_leaving = is_leaving;
        b.hears(&a.says());
        b.waits_alone(DEAD_AFTER);
        assert_eq!(b.refuses(), "ab");
    }
}

#[test]
fn a_router_that_was_taken_for_dead_repeats_its_notice() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    b.hears(&a.closes_the_server());
    b.waits_alone(DEAD_AFTER);
    b.deletes();
    b.hears(&a.says());
    assert_eq!(b.refuses(), "");
    a.hears(&b.says());
    b.hears(&a.says());
    assert_eq!(b.refuses(), "abc");
}

#[test]
fn a_restarted_router_replaces_its_statement_and_empties_nothing() {
    let [mut first, mut second, mut b] = ["a-1", "a-2", "b"].map(Router::new);
    let whole = first.closes_the_server();
    b.hears(&whole);
    second.hears(&whole);
    b.hears(&second.says());
    assert_eq!([&second, &b].map(Router::refuses), ["a", "a"]);
}

#[test]
fn a_late_statement_of_a_restarted_router_closes_the_server_only_until_its_session_ends() {
    for hearer in [0, 1] {
        let [mut first, second, b] = ["a-1", "a-2", "b"].map(Router::new);
        let mut running = [second, b];
        first.state.add(0, b"b");
        running[0].hears(&first.says());
        let successor = running[0].says();
        running[1].hears(&successor);
        let router = &mut running[hearer];
        router.hears(&first.closes_the_server());
        let processes = ["a-1", "a-2", "b"].map(String::from);
        for (sessions, refused) in [(&processes[..], "abc"), (&processes[1..], "ab")] {
            let sessions = sessions.iter().collect();
            router
                .exchange
                .bury(&mut router.state, &sessions, DEAD_AFTER, router.now);
            assert_eq!(router.refuses(), refused, "router {hearer}");
        }
    }
}

#[test]
fn known_pending_deletes_need_a_heartbeat_only_without_the_coordinator() {
    let mut a = Router::new("a");
    a.exchange.had_contact(&mut a.state, a.now + DEAD_AFTER);
    a.state.add(0, b"a");
    a.exchange.compose(&mut a.state, a.now);
    assert!(a.exchange.needs_heartbeat(&a.state, a.now));
    a.says();
    assert!(!a.exchange.needs_heartbeat(&a.state, a.now));
    a.exchange.is_out_of_touch = true;
    assert!(a.exchange.needs_heartbeat(&a.state, a.now));
}

#[test]
fn a_closed_server_is_emptied_only_if_the_directory_lacks_a_position_that_was_saved() {
    for (is_saved, found, is_emptied) in [
        (true, Some(7), true),
        (true, Some(8), false),
        (true, Some(9), false),
        // A crash before the write.
        (false, Some(7), false),
        (false, Some(6), true),
        // A rollback to a release without positions.
        (true, None, false),
    ] {
        let mut first = Router::at_position("a-1", 7);
        first.closes_the_server();
        let position = &mut first.state.journal.position;
        assert_eq!(position.latest, 8);
        if is_saved {
            position.saved = position.latest;
        }
        let (mut second, mut b) = (Router::new("a-2"), Router::new("b"));
        Arc::make_mut(&mut second.exchange.own).found_position = found;
        second.state.add(0, b"a");
        b.hears(&second.says());
        b.hears(&first.says());
        let sessions = ["a-2", "b"].map(String::from);
        (b.exchange).bury(&mut b.state, &sessions.iter().collect(), DEAD_AFTER, b.now);
        second.hears(&first.says());
        let flushes = [second, b].map(|router| router.state.accounts[0].backlog.is_everything());
        assert_eq!(flushes, [is_emptied; 2], "{is_saved}, {found:?}");
    }
}

#[test]
fn a_position_is_saved_only_for_new_deletes_at_a_closed_server_and_twice_a_second_at_most() {
    let mut a = Router::new("a");
    a.stalls();
    assert_eq!(a.state.journal.position.latest, 0, "the keys are announced");
    a.exchange.is_out_of_touch = true;
    for (has_deletes, expected) in [(true, 10), (false, 11), (false, 11)] {
        for key in 0..500 {
            if has_deletes {
                a.state.add(0, key.to_string().as_bytes());
            }
            a.says();
            a.now += Duration::from_millis(10);
        }
        assert_eq!(a.state.journal.position.latest, expected);
    }
}

#[test]
fn a_router_that_is_back_at_the_coordinator_says_so_until_its_former_entry_is_too_old() {
    for outage in [Duration::ZERO, Duration::from_secs(60)] {
        let mut a = Router::new("a");
        a.says();
        a.now += Duration::from_secs(60);
        assert!(!a.exchange.needs_line(a.now));
        a.exchange.is_out_of_touch = true;
        a.says();
        a.now += outage;
        a.says();
        let former_entry_counts_until = a.now + BEAT_SILENT_MAX;
        a.exchange.is_out_of_touch = false;
        while a.now < former_entry_counts_until {
            a.says();
            assert!(a.exchange.needs_line(a.now), "{outage:?}");
            assert!(a.exchange.needs_heartbeat(&a.state, a.now), "{outage:?}");
            a.now += Duration::from_millis(500);
        }
        assert!(!a.exchange.needs_line(a.now), "an idle router writes nothing");
    }
}

/// The announcement of a router whose last delete has succeeded.
fn reaching((process, mut statement): (String, Arc<Statement>)) -> (String, Arc<Statement>) {
    let notices = Arc::make_mut(&mut statement).notices.values_mut();
    notices.for_each(|notice| notice.reaches = true);
    (process, statement)
}

#[test]
fn a_router_gets_help_only_when_it_stops_making_progress() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    for key in ["a", "b", "c"] {
        a.deletes();
        a.state.add(0, key.as_bytes());
        b.hears(&reaching(a.says()));
        for _ in 0..2 {
            b.deletes();
            assert_eq!(b.refuses(), key);
            b.now += Duration::from_millis(400);
        }
    }
    b.deletes();
    assert_eq!(b.refuses(), "");
}

#[test]
fn after_an_outage_each_router_has_time_for_its_own_deletes() {
    for has_failed in [false, true] {
        let [mut a, mut b] = ["a", "b"].map(Router::new);
        b.hears(&a.stalls());
        let outage = &mut b.state.accounts[0].outage;
        let began = b.now;
        has_failed.then(|| outage.note_failure(began));
        b.now += Duration::from_millis(if has_failed { 20 } else { 900 });
        outage.note_answer(began, b.now);
        for refused in ["a", "a", ""] {
            b.deletes();
            assert_eq!(b.refuses(), refused);
            b.now += Duration::from_secs(1);
        }
    }
}

#[test]
fn a_notice_that_crosses_a_report_gets_no_key_deleted_twice() {
    let [mut a, mut b] = ["a", "b"].map(Router::new);
    b.hears(&a.stalls());
    b.deletes();
    a.state.add(0, b"b");
    b.hears(&a.says());
    b.deletes();
    a.hears(&b.says());
    b.hears(&a.says());
    let job = b.state.accounts[0].next_job(None, b.now);
    assert!(
        matches!(&job, Some(Job::Delete(keys, ..)) if *keys == [Text(b"b"[..].into())]),
        "{job:?}"
    );
}

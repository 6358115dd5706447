//! Clients that send every command at the same time, and check the replies with [`one_server`].

use std::{
    io::Read as _,
    net::SocketAddr,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Instant,
};

use one_server::{Allowances, Connection, Protocol, Workload};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::client::Client;

/// Each client sends requests at least this often.
const ROUNDS_MIN: usize = 150;
const CLIENTS: usize = 4;

struct Run {
    workload: Mutex<Workload>,
    began: Instant,
    is_over: AtomicBool,
}

impl Run {
    fn workload(&self) -> MutexGuard<'_, Workload> {
        self.workload.lock().expect("no client has failed")
    }

    fn exchange(&self, client: &mut Client, connection: &mut Connection, requests: &[u8]) {
        client.send(requests);
        while connection.waiting() > 0 {
            let mut bytes = [0; 4096];
            let len = client.stream().read(&mut bytes).expect("a reply");
            assert!(len > 0, "the connection was closed");
            self.workload()
                .receive(connection, &bytes[..len], self.began.elapsed());
        }
    }

    fn work(&self, number: usize, addr: SocketAddr) {
        let protocol = if number == 0 {
            Protocol::Binary
        } else {
            Protocol::Text
        };
        let mut client = Client::connect(addr);
        let mut connection = self.workload().connect(protocol);
        let mut random = SmallRng::seed_from_u64(number as u64);
        let dice = &mut |limit| random.random_range(0..limit);
        for round in (0..).take_while(|round| *round < ROUNDS_MIN || !self.is_over.load(Ordering::Relaxed)) {
            if round % 4 == 0 {
                self.workload().shift_focus(dice);
            }
            let requests = self.workload().send(&mut connection, self.began.elapsed(), dice);
            self.exchange(&mut client, &mut connection, &requests);
        }
    }
}

/// Sends requests to the addresses in turn, at least until `meanwhile` ends. Returns the replies that one server
/// could not have given.
pub fn wrong_replies(addrs: &[SocketAddr], allowances: Allowances, meanwhile: impl FnOnce()) -> Vec<String> {
    let run = &Run {
        workload: Mutex::new(Workload::new("any:")),
        began: crate::clock::now(),
        is_over: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        for (number, addr) in addrs.iter().cycle().take(CLIENTS).enumerate() {
            scope.spawn(move || run.work(number, *addr));
        }
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(meanwhile));
        run.is_over.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    let workload = run.workload();
    let outcomes = workload.outcomes();
    for kind in ["hit", "done", "number", "absent", "conflict"] {
        assert!(
            outcomes.contains_key(kind),
            "no reply of the kind {kind}: {outcomes:?}"
        );
    }
    workload
        .check(allowances)
        .iter()
        .map(ToString::to_string)
        .collect()
}

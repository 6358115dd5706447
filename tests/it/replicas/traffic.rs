//! Writes, deletes and reads through all routers while a test changes the pool. No read may return an old value.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tests::{
    client::Client,
    clock::pause,
    history::{End, History, Verdict},
    process::Process,
};

use super::{keys::text, pool::Pool};

const WRITERS: usize = 2;
const KEYS_PER_WRITER: usize = 50;
/// The pause between requests, which leaves the processor to other tests.
pub(super) const REST: Duration = Duration::from_millis(3);

/// Sets the flag when it is dropped, so that threads end even if the test fails.
struct SetOnDrop<'f>(&'f AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Runs `action`. Meanwhile, each of `rounds` is repeated in a thread of its own, at least once.
pub(super) fn repeat_during(rounds: Vec<impl FnMut() + Send>, action: impl FnOnce()) {
    let is_over = &AtomicBool::new(false);
    thread::scope(|threads| {
        let _ending = SetOnDrop(is_over);
        for mut round in rounds {
            threads.spawn(move || {
                round();
                while !is_over.load(SeqCst) {
                    pause(REST);
                    round();
                }
            });
        }
        action();
    });
}

/// Runs `action` under traffic. Afterwards, each router is asked for each key once more.
pub(super) fn under_traffic(pool: &mut Pool, action: impl FnOnce(&mut Pool)) {
    let history = &History::new(WRITERS * KEYS_PER_WRITER);
    let routers: Vec<SocketAddr> = pool.routers.iter().map(Process::addr).collect();
    let writer = |writer: usize| {
        let mut clients: Vec<Client> = routers.iter().map(|router| Client::connect(*router)).collect();
        let mut rng = SmallRng::seed_from_u64(writer as u64);
        move || {
            let key = writer * KEYS_PER_WRITER + rng.random_range(0..KEYS_PER_WRITER);
            let [writing, reading] = [(); 2].map(|()| rng.random_range(0..clients.len()));
            write(&mut clients[writing], history, key, &mut rng);
            read(&mut clients[reading], history, rng.random_range(0..history.len()));
        }
    };
    repeat_during((0..WRITERS).map(writer).collect(), || action(pool));
    for router in routers {
        let mut client = Client::connect(router);
        (0..history.len()).for_each(|key| read(&mut client, history, key));
    }
}

fn write(client: &mut Client, history: &History, key: usize, rng: &mut SmallRng) {
    let version = history.begin(key);
    let reply = match rng.random_bool(0.3) {
        true => client.ask(&format!("delete busy:{key}")),
        false => client.ask(&format!("set busy:{key} 0 0 9\r\n{version:09}")),
    };
    let end = match reply.as_str() {
        "STORED" | "DELETED" | "NOT_FOUND" => End::Acknowledged,
        error if error.starts_with("SERVER_ERROR") => End::Refused,
        other => panic!("busy:{key}: {other}"),
    };
    history.end(key, version, end);
}

fn read(client: &mut Client, history: &History, key: usize) {
    let since = history.look(key);
    if let Some(value) = client.get(&format!("busy:{key}")).map(text) {
        let version = value
            .parse()
            .unwrap_or_else(|_| panic!("busy:{key} is {value:?}"));
        assert_eq!(history.judge(key, since, version), Verdict::Fresh, "busy:{key}");
    }
}

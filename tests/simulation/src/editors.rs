//! Clients that edit by `set`, ignore its reply, and hang up when it is late. After the faults, no key may have a value
//! that is older than its last write, whatever the reply was.
//!
//! Each key has one editor, so only a write that was abandoned can overlap another. A key is edited once, so that later
//! edits do not hide an old value.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, elapsed};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::plan::Extra;
use super::world::World;

/// An editor has this many keys, and stores each this many rounds before it edits it.
const KEYS: usize = 40;
const AHEAD: usize = 4;
/// The editors end after this time, because simulating traffic costs real time.
const BUSY_FOR: Duration = Duration::from_secs(12);
/// The least time that a client waits before it hangs up, and the time that its close may need beside the network's.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const CLOSE_TAKES: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Answered,
    Abandoned,
    /// The connection has failed, so the write may never have reached the router.
    Unknown,
}

#[derive(Debug, Clone)]
struct Write {
    key: String,
    /// A `set` stores its place among all writes.
    is_set: bool,
    router: usize,
    connected_at: Duration,
    began: Duration,
    outcome: Outcome,
}

pub(super) struct Editors {
    world: Rc<World>,
    writes: RefCell<Vec<Write>>,
    tasks: RefCell<JoinSet<()>>,
    has_ended: Cell<bool>,
}

impl Editors {
    pub(super) fn begin(world: &Rc<World>, mut dice: Dice) -> Rc<Self> {
        let editors = Rc::new(Self {
            world: Rc::clone(world),
            writes: RefCell::default(),
            tasks: RefCell::default(),
            has_ended: Cell::new(false),
        });
        for editor in 0..2 {
            let work = Rc::clone(&editors).work(editor, Dice(dice.roll()));
            editors.tasks.borrow_mut().spawn_local(work);
        }
        editors
    }

    async fn work(self: Rc<Self>, editor: usize, mut dice: Dice) {
        let cluster = &self.world.cluster;
        let until = elapsed() + BUSY_FOR;
        let routers = cluster.routers - usize::from(cluster.idle_router.is_some());
        let mut clients = Vec::from_iter((0..routers).map(|router| Client::new(&self.world, router)));
        let key = |number: usize| format!("edited:{editor}:{number}");
        for number in (0..KEYS).take_while(|_| !self.has_ended.get() && elapsed() < until) {
            sleep(dice.millis_up_to(300)).await;
            let client = &mut clients[dice.below(routers)];
            self.write(client, (&key(number + AHEAD), true), &mut dice).await;
            let mut outcome = Outcome::Abandoned;
            // After it has hung up, a client tries once more.
            for _ in 0..2 {
                // A route that limits the rate of deletes acknowledges some without forwarding them.
                let is_set = !dice.one_in(3) || cluster.extra == Extra::RowsAndRateLimit;
                if outcome == Outcome::Abandoned {
                    let client = &mut clients[dice.below(routers)];
                    outcome = self.write(client, (&key(number), is_set), &mut dice).await;
                }
            }
        }
    }

    async fn write(&self, client: &mut Client, (key, is_set): (&str, bool), dice: &mut Dice) -> Outcome {
        if !client.is_connected().await {
            return Outcome::Unknown;
        }
        let number = self.writes.borrow().len();
        self.writes.borrow_mut().push(Write {
            key: key.to_owned(),
            is_set,
            router: client.router,
            connected_at: client.connected_at,
            began: elapsed(),
            outcome: Outcome::Unknown,
        });
        let request = match is_set {
            true => format!("set {key} 0 0 8\r\n{number:08}\r\n"),
            false => format!("delete {key}\r\n"),
        };
        let latency = Duration::from_millis(self.world.cluster.latency_max_ms);
        let time_limit = match dice.one_in(4) {
            true => Duration::from_secs(60),
            false => TIMEOUT_MIN + latency + dice.millis_up_to(400),
        };
        let outcome = match timeout(time_limit, client.lines(&request, |_| true)).await {
            Ok(Some(_)) => Outcome::Answered,
            Ok(None) => Outcome::Unknown,
            Err(_) => {
                sleep(CLOSE_TAKES + latency).await;
                Outcome::Abandoned
            }
        };
        self.writes.borrow_mut()[number].outcome = outcome;
        outcome
    }

    pub(super) async fn end(&self) {
        self.has_ended.set(true);
        self.tasks.take().join_all().await;
    }

    /// Whether the value of the write `old` must be gone after the write `newer`.
    fn replaces(&self, newer: &Write, old: &Write) -> bool {
        let routers = &self.world.routers;
        let situations = self.world.situations.borrow();
        let was_killed = |write: &Write| routers[write.router].killed_at.get() >= Some(write.began);
        // After a power failure, a connection leads nowhere, and its client does not notice.
        let is_unread = routers[newer.router].stopped_at.get() >= Some(newer.connected_at);
        // A router that wakes forgets the stores of clients that have left.
        let is_unread = is_unread || newer.is_set && routers[newer.router].frozen_until.get() >= newer.began;
        let has_arrived =
            newer.outcome == Outcome::Answered || newer.outcome == Outcome::Abandoned && !is_unread;
        // A router orders only its own writes, and cannot tell which of two unread ones came first.
        let router = &routers[old.router];
        let is_deaf = router.frozen_until.get() >= old.began || router.stopped_at.get() >= Some(old.began);
        let is_ordered = old.router == newer.router
            && !is_deaf
            && !was_killed(old)
            && !situations.takes_all_sync(&old.key);
        let has_ended = old.outcome == Outcome::Answered || old.outcome == Outcome::Abandoned && is_ordered;
        has_arrived && has_ended && !was_killed(newer) && situations.between(old.began, elapsed()).is_none()
    }

    /// Reads all keys through all routers, and describes the first old value.
    pub(super) async fn old_value(&self) -> Option<String> {
        let writes = self.writes.borrow().clone();
        let mut keys = Vec::from_iter(writes.iter().map(|write| &write.key[..]));
        keys.sort_unstable();
        keys.dedup();
        if !keys.is_empty() {
            for router in 0..self.world.cluster.routers {
                let mut client = Client::new(&self.world, router);
                client.is_connected().await;
                let is_last = |line: &str| line == "END" || line.contains("ERROR");
                let lines = client
                    .lines(&format!("get {}\r\n", keys.join(" ")), is_last)
                    .await;
                for number in lines
                    .iter()
                    .flatten()
                    .filter_map(|line| line.parse::<usize>().ok())
                {
                    let old = &writes[number];
                    let mut later = writes[number + 1..].iter().filter(|newer| newer.key == old.key);
                    if let Some(newer) = later.find(|newer| self.replaces(newer, old)) {
                        assert!(old.is_set);
                        return Some(format!(
                            "router {router} has the value of {old:?}, in spite of {newer:?}"
                        ));
                    }
                }
            }
        }
        None
    }
}

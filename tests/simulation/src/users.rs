//! Clients with sessions, locks and counters, which notice each harm to them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, elapsed};
use tokio::time::sleep;

use super::client::{Client, Write};
use super::outage_plan::{Clients, OutagePlan, Standard};
use super::world::{Broken, World};

const SESSIONS: usize = 16;
/// So many of them are saved by any client at any time. The others have one request at a time.
const SHARED_SESSIONS: usize = 2;
const LOCKS: usize = 3;
const COUNTERS: usize = 3;

/// The limits of the design. They excuse each later harm to the key that has met one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    /// A failed delete is carried out later, unless its member was cut off.
    FailedDelete,
    /// A delete that reaches no replica is saved for later, and gets `NOT_FOUND`. It excuses only that reply.
    SavedDelete,
    /// A failed set removes the item, unless its member was cut off.
    FailedSet,
    /// On servers without tokens, a write whose member is paused can overlap the next one.
    PausedWrite,
    /// Two members, or a stop of all, are no fault of one machine of three.
    NoMajority,
    /// A delete that was sent again can take effect twice, as on memcached.
    ResentDelete,
}

impl Limit {
    fn excuses_under(self, standard: Standard) -> bool {
        standard == Standard::Documented || matches!(self, Self::FailedDelete | Self::ResentDelete)
    }
}

#[derive(Clone)]
struct Session {
    key: String,
    is_stored: bool,
    is_busy: bool,
    /// A set has failed, and none has succeeded since.
    is_in_doubt: bool,
}

struct Lock {
    key: String,
    holder: Option<usize>,
}

struct Counter {
    key: String,
    /// The results of its increments. `None` until it is created.
    results: Option<BTreeSet<u64>>,
    /// How many increments were sent, whatever their replies.
    sent: u64,
}

pub(super) struct Users {
    world: Rc<World>,
    /// The router of the machine that fails.
    pub victim: usize,
    clients: Clients,
    standard: Standard,
    /// Whether the clients of the other machines must not time out.
    pub forbids_timeouts: Cell<bool>,
    pub are_working: Cell<bool>,
    /// Whether gets at the victim may miss, because its outage outlasts their wait.
    pub may_victim_miss: Cell<bool>,
    /// The end of the last cut that has begun.
    pub cut_ends_at: Cell<Duration>,
    /// Whether the cluster promises nothing in this outage.
    pub lack_majority: Cell<bool>,
    /// The keys of the locks and counters that the victim is writing.
    victims_writes: RefCell<Vec<String>>,
    sessions: RefCell<Vec<Session>>,
    locks: RefCell<Vec<Lock>>,
    counters: RefCell<Vec<Counter>>,
    keys: Cell<usize>,
    /// The keys that have met a limit.
    excused: RefCell<BTreeMap<String, Limit>>,
    /// How many harms each limit has excused.
    pub excuses: RefCell<BTreeMap<Limit, u64>>,
}

impl Users {
    pub(super) fn new(world: &Rc<World>, victim: usize, plan: &OutagePlan) -> Rc<Self> {
        let users = Self {
            world: Rc::clone(world),
            victim,
            clients: plan.clients,
            standard: plan.standard,
            forbids_timeouts: Cell::new(false),
            are_working: Cell::new(true),
            may_victim_miss: Cell::new(false),
            cut_ends_at: Cell::default(),
            lack_majority: Cell::new(false),
            victims_writes: RefCell::default(),
            sessions: RefCell::default(),
            locks: RefCell::default(),
            counters: RefCell::default(),
            keys: Cell::new(0),
            excused: RefCell::default(),
            excuses: RefCell::default(),
        };
        users
            .sessions
            .replace((0..SESSIONS).map(|_| users.new_session()).collect());
        users
            .locks
            .replace((0..LOCKS).map(|_| users.new_lock()).collect());
        users
            .counters
            .replace((0..COUNTERS).map(|_| users.new_counter()).collect());
        Rc::new(users)
    }

    fn new_key(&self, kind: &str) -> String {
        self.keys.update(|count| count + 1);
        format!("{kind}:{}", self.keys.get())
    }

    fn new_session(&self) -> Session {
        Session {
            key: self.new_key("session"),
            is_stored: false,
            is_busy: false,
            is_in_doubt: false,
        }
    }

    fn new_lock(&self) -> Lock {
        Lock {
            key: self.new_key("lock"),
            holder: None,
        }
    }

    fn new_counter(&self) -> Counter {
        Counter {
            key: self.new_key("counter"),
            results: None,
            sent: 0,
        }
    }

    fn excuse(&self, key: &str, limit: Limit) {
        if limit.excuses_under(self.standard) {
            self.excused.borrow_mut().insert(key.to_owned(), limit);
        }
    }

    /// Call this when the victim is paused.
    pub(super) fn excuse_paused_writes(&self) {
        for key in self.victims_writes.borrow().iter() {
            self.excuse(key, Limit::PausedWrite);
        }
    }

    fn harm(&self, broken: Broken, key: &str, what: &str) {
        let limit = if self.lack_majority.get() && Limit::NoMajority.excuses_under(self.standard) {
            Some(Limit::NoMajority)
        } else {
            self.excused.borrow().get(key).copied()
        };
        match limit {
            Some(limit) => *self.excuses.borrow_mut().entry(limit).or_default() += 1,
            None => self.world.fail(broken, format!("{key} {what}")),
        }
    }

    /// Runs the client with this `number` at `router`.
    pub(super) async fn work(self: Rc<Self>, number: usize, router: usize, mut dice: Dice) {
        let mut client = Client::of_kind(&self.world, router, self.clients);
        while self.are_working.get() {
            sleep(Duration::from_millis(1) + dice.millis_up_to(60)).await;
            if !client.is_connected().await {
                continue;
            }
            match dice.below(4) {
                0 => self.use_lock(&mut client, number, dice.below(LOCKS)).await,
                1 => self.count(&mut client, dice.below(COUNTERS)).await,
                _ => {
                    let place = dice.below(SESSIONS);
                    let write = match dice.below(10) {
                        0 if place >= SHARED_SESSIONS => Some(Write::Delete),
                        0..6 => Some(Write::Set),
                        _ => None,
                    };
                    self.visit(&mut client, place, write).await;
                }
            }
            if client.timeouts > 0 && router != self.victim && self.forbids_timeouts.get() {
                let what = format!("a client of router {router} has timed out");
                self.world.fail(Broken::SlowWrites, what);
            }
        }
    }

    /// Runs a client at the victim that only reads, because the others soon wait for their writes in an outage.
    pub(super) async fn read(self: Rc<Self>, mut dice: Dice) {
        let mut client = Client::of_kind(&self.world, self.victim, self.clients);
        while self.are_working.get() {
            sleep(Duration::from_millis(1) + dice.millis_up_to(60)).await;
            self.visit(&mut client, dice.below(SESSIONS), None).await;
        }
    }

    /// Reads the session in this `place`, and then writes it.
    async fn visit(&self, client: &mut Client, place: usize, write: Option<Write>) {
        let is_shared = place < SHARED_SESSIONS;
        let before = self.sessions.borrow()[place].clone();
        if before.is_busy {
            return;
        }
        self.sessions.borrow_mut()[place].is_busy = !is_shared;
        let key = &before.key;
        let began = elapsed();
        let found = client.get("get", std::slice::from_ref(key)).await;
        let may_miss = self.standard == Standard::Strict
            || before.is_in_doubt
            || client.router == self.victim && self.may_victim_miss.get();
        if before.is_stored && !may_miss && found.is_some_and(|found| found.is_empty()) {
            let what = format!("has missed at router {}, asked at {began:?}", client.router);
            self.harm(Broken::NoService, key, &what);
        }
        if let Some(write) = write
            && client.is_connected().await
        {
            let resends = client.resends;
            let is_done = client.write(write, key).await == Some(true);
            if write == Write::Delete && client.resends > resends {
                self.excuse(key, Limit::ResentDelete);
            }
            let session = &mut self.sessions.borrow_mut()[place];
            match (write, is_done) {
                (Write::Delete, true) => session.is_stored = false,
                (Write::Delete, false) => {
                    session.is_stored = false;
                    if client.router != self.victim {
                        self.excuse(key, Limit::FailedDelete);
                    }
                }
                (_, true) => (session.is_stored, session.is_in_doubt) = (true, false),
                (_, false) => {
                    session.is_in_doubt = true;
                    if client.router != self.victim {
                        self.excuse(key, Limit::FailedSet);
                    }
                }
            }
        }
        self.sessions.borrow_mut()[place].is_busy = false;
    }

    /// Sends a write of a lock or a counter, and returns the reply. Calls `resend` before it sends it again.
    async fn ask(&self, client: &mut Client, key: &str, request: String, resend: impl FnOnce()) -> String {
        let is_victim = client.router == self.victim;
        if is_victim {
            self.victims_writes.borrow_mut().push(key.to_owned());
        }
        let mut reply = client.lines(&request, |_| true).await;
        if reply.is_none() && client.reconnects().await {
            resend();
            reply = client.lines(&request, |_| true).await;
        }
        let mut writes = self.victims_writes.borrow_mut();
        if is_victim && let Some(place) = writes.iter().position(|written| written == key) {
            writes.remove(place);
        }
        reply.and_then(|mut lines| lines.pop()).unwrap_or_default()
    }

    /// Tries to take a lock, or releases it. A lock whose request has failed is not used again.
    /// Nor is one whose request is sent again, because the second attempt can meet the first, or free the next holder's lock.
    async fn use_lock(&self, client: &mut Client, number: usize, place: usize) {
        let key = self.locks.borrow()[place].key.clone();
        let is_holder = (self.locks.borrow_mut()[place].holder)
            .take_if(|holder| *holder == number)
            .is_some();
        let request = if is_holder {
            format!("delete {key}\r\n")
        } else {
            format!("add {key} 0 0 1\r\nx\r\n")
        };
        let began = elapsed();
        let retire = || {
            let lock = &mut self.locks.borrow_mut()[place];
            if lock.key == key {
                *lock = self.new_lock();
            }
        };
        let reply = self.ask(client, &key, request, retire).await;
        let was_cut_off = client.router == self.victim && began < self.cut_ends_at.get();
        let lock = &mut self.locks.borrow_mut()[place];
        match reply.as_str() {
            _ if lock.key != key => {}
            "DELETED" | "NOT_STORED" => {}
            "STORED" if lock.holder.is_none() => lock.holder = Some(number),
            "NOT_FOUND" if was_cut_off && Limit::SavedDelete.excuses_under(self.standard) => {
                *self.excuses.borrow_mut().entry(Limit::SavedDelete).or_default() += 1;
            }
            "STORED" | "NOT_FOUND" => {
                let what = format!(
                    "has a holder, but router {} says {reply}, asked at {began:?}",
                    client.router
                );
                self.harm(Broken::LockGivenTwice, &key, &what);
                *lock = self.new_lock();
            }
            _ => *lock = self.new_lock(),
        }
    }

    async fn count(&self, client: &mut Client, place: usize) {
        let key = self.counters.borrow()[place].key.clone();
        let highest = match &self.counters.borrow()[place].results {
            Some(results) => results.last().copied(),
            None => None,
        };
        let Some(highest) = highest else {
            let mut counter = self.new_counter();
            let request = format!("add {} 0 0 1\r\n0\r\n", counter.key);
            if self.ask(client, &counter.key, request, || {}).await == "STORED" {
                counter.results = Some(BTreeSet::from([0]));
                self.counters.borrow_mut()[place] = counter;
            }
            return;
        };
        let note_sent = || {
            let counter = &mut self.counters.borrow_mut()[place];
            counter.sent += u64::from(counter.key == key);
        };
        note_sent();
        let reply = self
            .ask(client, &key, format!("incr {key} 1\r\n"), note_sent)
            .await;
        let counter = &mut self.counters.borrow_mut()[place];
        let (Some(results), true) = (&mut counter.results, counter.key == key) else {
            return;
        };
        // No limit of the design excuses an increment that has counted twice.
        if reply.parse::<u64>().is_ok_and(|result| result > counter.sent) {
            let what = format!("{key} is {reply} after {} increments", counter.sent);
            self.world.fail(Broken::WrongReply, what);
        }
        let is_lost = match reply.parse::<u64>() {
            Ok(result) => result <= highest || !results.insert(result),
            Err(_) => reply == "NOT_FOUND",
        };
        if is_lost {
            let what = format!("was {highest}, but router {} says {reply}", client.router);
            self.harm(Broken::WrongReply, &key, &what);
            counter.results = None;
        }
    }

    /// Checks at a cluster that is well again that nothing is lost. A session whose save has failed has some value too.
    pub(super) async fn expect_all(&self, router: usize) {
        let mut client = Client::new(&self.world, router);
        let sessions = self.sessions.borrow().clone();
        for session in sessions {
            let found = client.get("get", std::slice::from_ref(&session.key)).await;
            if session.is_stored && found.is_none_or(|found| found.is_empty()) {
                self.harm(Broken::LostItem, &session.key, "is gone");
            }
        }
        for place in 0..COUNTERS {
            self.count(&mut client, place).await;
        }
        for place in 0..LOCKS {
            self.use_lock(&mut client, usize::MAX, place).await;
        }
    }
}

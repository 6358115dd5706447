//! The clients of a [spike](super::spike). They do not wait for each other: a new one connects whenever all are busy.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, elapsed};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::capacity::PAGE;
use super::plan::{Extra, Stores};
use super::talk::Talk;
use super::world::{Broken, World};

const PAGES: usize = 240;
/// One get in four is for one of the first so many pages, if the clients store.
const POPULAR_PAGES: usize = 12;
/// The time between a miss and its store. It exceeds the jitter of the network, as in a real one.
const DATABASE: Duration = Duration::from_millis(15);
/// How often a client overwrites or deletes a page, if the clients wait for their stores.
const EDIT_EVERY: Duration = Duration::from_millis(200);
const VERSION_DIGITS: usize = 8;
/// Most gets time out during a spike, so a client tries several times.
const READS_BEFORE_APPEND: usize = 3;

/// One get of a page.
pub(super) struct Get {
    pub sent: Duration,
    pub answered: Duration,
    pub is_hit: bool,
    pub has_timed_out: bool,
    /// Whether an edit may have removed the page.
    pub may_miss: bool,
}

/// A row of the database. Stores and edits do not overlap, so the clients themselves never store an old version.
#[derive(Default)]
struct Page {
    version: Cell<u32>,
    /// The cache has acknowledged that all versions below this one are gone.
    oldest: Cell<u32>,
    may_be_gone: Cell<bool>,
    stores: Cell<u32>,
    is_edited: Cell<bool>,
    /// For each router, the first version that it has refused since it last stored the page.
    refused: RefCell<BTreeMap<usize, u32>>,
}

impl Page {
    fn note_reply(&self, router: usize, reply: &str) {
        if reply == "STORED" {
            self.refused.borrow_mut().remove(&router);
            self.may_be_gone.set(false);
        } else if reply.contains("ERROR") {
            self.refused
                .borrow_mut()
                .entry(router)
                .or_insert(self.version.get());
        }
    }

    /// A router cannot tell whether another router's value is older or newer than the one that it has refused.
    fn may_seem_old(&self) -> bool {
        self.refused
            .borrow()
            .values()
            .any(|first| *first < self.version.get())
    }
}

pub(super) struct Crowd {
    world: Rc<World>,
    stores: Option<Stores>,
    /// After this time, a client closes its connection, and takes its get for a miss.
    timeout: Duration,
    page_bytes: usize,
    pages: Vec<Page>,
    /// Each with the number of its router.
    idle: RefCell<Vec<(usize, Talk)>>,
    gets: RefCell<Vec<Get>>,
}

impl Crowd {
    /// Clients that only read, unless `stores` says how they store a page after its miss.
    pub(super) fn new(
        world: &Rc<World>,
        stores: Option<Stores>,
        timeout: Duration,
        page_bytes: usize,
    ) -> Rc<Self> {
        Rc::new(Self {
            world: Rc::clone(world),
            stores,
            timeout,
            page_bytes,
            pages: (0..PAGES).map(|_| Page::default()).collect(),
            idle: RefCell::default(),
            gets: RefCell::default(),
        })
    }

    fn set(&self, number: usize, option: &str) -> String {
        let version = self.pages[number].version.get();
        let len_bytes = self.page_bytes;
        let rest = "x".repeat(len_bytes - VERSION_DIGITS);
        format!("set {PAGE}{number} 0 0 {len_bytes}{option}~{version:0VERSION_DIGITS$}{rest}~")
    }

    /// Stores all pages. Returns false if that has failed.
    pub(super) async fn fill(&self) -> bool {
        let sets = String::from_iter((0..PAGES).map(|number| self.set(number, "")));
        Talk::with(&self.world, 0).await.ask(&sets, PAGES).await.0 == ["STORED"; PAGES]
    }

    async fn connect(&self, number: usize) -> (usize, Talk) {
        let idle = self.idle.borrow_mut().pop();
        let router = number % self.world.cluster.routers;
        match idle {
            Some(talk) => talk,
            None => (router, Talk::with(&self.world, router).await),
        }
    }

    /// The lines of the reply, or none after a timeout.
    async fn get(&self, (router, talk): (usize, &mut Talk), number: usize) -> Vec<String> {
        let get = format!("get {PAGE}{number}~");
        talk.ask_within(self.timeout, &get, (&self.world, router)).await
    }

    async fn read(self: Rc<Self>, number: usize) {
        let page = &self.pages[number];
        let sent = elapsed();
        let oldest = page.oldest.get();
        let was_gone = page.may_be_gone.get() || page.may_seem_old();
        let (router, mut talk) = self.connect(number).await;
        let reply = self.get((router, &mut talk), number).await;
        let version = reply
            .get(1)
            .map(|value| value[..VERSION_DIGITS].parse::<u32>().unwrap());
        self.gets.borrow_mut().push(Get {
            sent,
            answered: elapsed(),
            is_hit: version.is_some(),
            has_timed_out: reply.is_empty(),
            may_miss: was_gone || page.may_be_gone.get() || page.may_seem_old(),
        });
        if let Some(version) = version.filter(|version| *version < oldest) {
            self.world.fail(
                Broken::OldValue,
                format!("{PAGE}{number} has version {version} after {oldest}"),
            );
        }
        if let Some(stores) = self.stores
            && version.is_none()
            && !page.is_edited.get()
        {
            page.stores.update(|count| count + 1);
            sleep(DATABASE).await;
            match stores {
                Stores::NoReply => drop(talk.ask(&self.set(number, " noreply"), 0).await),
                Stores::Awaited => page.note_reply(router, &talk.ask(&self.set(number, ""), 1).await.0[0]),
            }
            page.stores.update(|count| count - 1);
        }
        self.idle.borrow_mut().push((router, talk));
    }

    async fn edit(self: Rc<Self>, number: usize) {
        let page = &self.pages[number];
        if page.stores.get() > 0 || page.is_edited.replace(true) {
            return;
        }
        page.version.update(|version| version + 1);
        page.may_be_gone.set(true);
        let edit = match number % 2 {
            // A route that limits the rate of deletes acknowledges some without forwarding them.
            1 if self.world.cluster.extra != Extra::RowsAndRateLimit => format!("delete {PAGE}{number}~"),
            _ => self.set(number, ""),
        };
        let (router, mut talk) = self.connect(number).await;
        self.get((router, &mut talk), number).await;
        let reply = talk.ask(&edit, 1).await.0;
        if !reply[0].contains("ERROR") {
            page.oldest.set(page.version.get());
        }
        page.note_reply(router, &reply[0]);
        // The client ignores the error, finds the stale page, and appends to it. That makes the page no newer.
        if reply[0].contains("ERROR") {
            for _ in 0..READS_BEFORE_APPEND {
                if self.get((router, &mut talk), number).await.len() > 1 {
                    talk.ask(&format!("append {PAGE}{number} 0 0 1~+~"), 1).await;
                    break;
                }
            }
        }
        page.is_edited.set(false);
        self.idle.borrow_mut().push((router, talk));
    }

    /// Sends a get after each `pause`. Returns when it did.
    pub(super) async fn offer(
        self: &Rc<Self>,
        pause: Duration,
        lasts: Duration,
        clients: &mut JoinSet<()>,
        dice: &mut Dice,
    ) -> Range<Duration> {
        let began = elapsed();
        let mut edit_due = EDIT_EVERY;
        for due in (0..).map(|number| pause * number).take_while(|due| *due < lasts) {
            if began + due > elapsed() {
                sleep(began + due - elapsed()).await;
            }
            let is_popular = self.stores.is_some() && dice.one_in(4);
            clients.spawn_local(Rc::clone(self).read(dice.below(if is_popular {
                POPULAR_PAGES
            } else {
                PAGES
            })));
            if self.stores == Some(Stores::Awaited) && due >= edit_due {
                edit_due += EDIT_EVERY;
                clients.spawn_local(Rc::clone(self).edit(dice.below(PAGES)));
            }
        }
        began..elapsed()
    }

    /// Describes a page whose last edit has not reached the cache, whatever its reply was.
    pub(super) async fn old_page(&self) -> Option<String> {
        let (_, mut talk) = self.connect(0).await;
        for (number, page) in self
            .pages
            .iter()
            .enumerate()
            .filter(|(_, page)| page.version.get() > 0)
        {
            let reply = talk.ask(&format!("get {PAGE}{number}~"), 1).await.0;
            let version = reply
                .get(1)
                .map(|value| value[..VERSION_DIGITS].parse::<u32>().unwrap());
            if version.is_some_and(|version| version < page.version.get()) {
                return Some(format!("{PAGE}{number} still has version {version:?}"));
            }
        }
        None
    }

    pub(super) fn count(&self, is_meant: impl Fn(&Get) -> bool) -> f64 {
        let count = self.gets.borrow().iter().filter(|get| is_meant(get)).count();
        u32::try_from(count).unwrap().into()
    }
}

//! The ledger's state: each server's pending deletes, the changes not yet saved to disk, and the requests
//! that wait for them. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use servers::clock;
use servers::server::{Address, unpinned};
use tokio::sync::Notify;
use tracing::warn;

use crate::keys::backlog::EVERYTHING;
use crate::keys::recent_patterns::RecentPatterns;
use crate::notices::statement::{Report, Text};
use crate::pending::accepted::Accepted;
use crate::pending::account::{Account, KeySet, KeySetEntry, Owner};
use crate::pending::ack::{Ack, AckOutcome};
use crate::pending::gate::ServerBacklog;
use crate::pending::position::Position;
use crate::pending::unanswered::Unanswered;

/// The most keys with timed-out writes that are tracked for one server. Above it, no key is read from the
/// server until the additional writes are resolved.
pub const LATE_KEYS_MAX: usize = 100_000;
/// The size limit of one server's pending deletes by pattern, in bytes. Above it, the server is emptied.
pub(crate) const PATTERNS_MAX_BYTES: usize = 16 * 1024;

/// The most servers that are gone and keep their accounts. The ledger recognises their contents if they return.
const IDLE_MAX: usize = 256;

/// Wakes the ledger's tasks.
#[derive(Debug, Default)]
pub(crate) struct Wakers {
    /// Wakes the supervisor task when a server may need a background task, or when there is a new deadline.
    pub supervisor: Notify,
    pub writer: Notify,
    /// Wakes the task that writes accepted contents to the record.
    pub contents: Notify,
    /// Wakes the coordinator client when this router's announcement of pending deletes may have changed.
    pub coordinator: Notify,
    pub server_poller: Notify,
    /// A stale flag must be set, or a read lease has changed. All waiters are woken.
    pub flags: Notify,
    pub slow_write: Notify,
}

impl Wakers {
    pub(crate) fn statement_changed(&self) {
        self.coordinator.notify_one();
        self.server_poller.notify_one();
    }
}

/// A change to the pending deletes that must be written to the state directory.
#[derive(Debug)]
pub(crate) enum Change {
    Added {
        account: usize,
        sequence: u64,
        since_unix: u64,
        key: Arc<[u8]>,
    },
    Settled {
        account: usize,
        upto: u64,
    },
    /// The pending deletes of this directory in the old format 1 have all been queued in the new format, so the
    /// directory can be removed.
    Converted {
        directory: PathBuf,
    },
    /// A former id of the directory is succeeded, or belongs to a running router.
    Forgotten {
        former_id: String,
    },
}

/// The changes to pending deletes that wait to be saved to disk. They are written in numbered batches.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    pub is_saved: bool,
    pub changes: Vec<Change>,
    /// Whether `doubts.json` must be rewritten, because timed-out writes, key patterns or a server's identity
    /// have changed.
    pub has_doubts: bool,
    /// The number of the last batch of changes that the disk writer has begun. `written` is the last one that
    /// it has finished.
    pub taken: u64,
    pub written: u64,
    pub disk_bytes: u64,
    pub position: Position,
    /// Why the last batch could not be written.
    pub error: Option<String>,
}

impl Journal {
    pub(crate) const fn is_empty(&self) -> bool {
        self.changes.is_empty() && !self.has_doubts
    }

    /// The batch after which all changes so far are on the disk.
    fn next_written(&self) -> u64 {
        self.taken + u64::from(!self.is_empty())
    }
}

/// The ledger entries of one server that a request waits for: pending deletes up to `sequence`, and other
/// entries up to `id`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    pub account: usize,
    pub sequence: u64,
    pub id: u64,
}

#[derive(Debug)]
struct Waiter {
    ack: Ack,
    needs: Vec<Need>,
    batch: u64,
    until: Instant,
    on_disk_error: OnDiskError,
    /// Whether the other routers read none of its keys already, because of a hold.
    is_announced: bool,
}

/// What a waiting request does if its entries cannot be saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDiskError {
    Fail,
    /// Its reply is decided already. It still waits until the other routers know the entries.
    Wait,
}

/// What a router with a coordinator knows of the other routers.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// The newest version of this router's announcement that all other routers have seen, and until when the
    /// router may rely on that.
    pub known: u64,
    pub known_until: Option<Instant>,
    /// The end of the read lease. Until then, this router is sure to know every pending delete of other routers
    /// that it must respect.
    pub reads_until: Option<Instant>,
    /// The same by the latest polls alone. It is later than the lease while no server answers, because reads then wait
    /// for another poll.
    pub polled_until: Option<Instant>,
    /// Whether the read lease has expired. Every read must then check the ledger under its lock.
    pub is_blind: bool,
    /// When the last gap in a member's read lease has ended, in [`clock::micros`].
    pub gap_end_us: u64,
    /// Whether a member has lost the read lease that it has had.
    pub is_in_gap: bool,
    /// Whether neither a server nor the coordinator has answered for 3 s. This router's list of servers may then
    /// be outdated.
    pub is_cut_off: bool,
    /// Whether the coordinator is out of reach, or another router has lost its session.
    pub lacks_a_router: bool,
    pub reached: super::majority::Reached,
}

impl Standing {
    /// When reads must stop.
    pub(crate) fn lease_end(&self) -> Option<Instant> {
        self.reached.limit(self.reads_until?)
    }
}

/// The state of the server lists. A delete by pattern compares it before and after its wait, and repeats if it differs.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Placement {
    /// Grows when a change of servers begins or ends, and when a server is added.
    pub version: u64,
    pub is_changing: bool,
}

/// A write to several replicas that took much longer than usual.
#[derive(Debug)]
pub(crate) struct SlowWrite {
    pub owners: Vec<Arc<ServerBacklog>>,
    /// How many of the first owners may be set aside.
    pub suspects: usize,
    /// The longest ping that is usual for these servers.
    pub limit: Duration,
    pub at: Instant,
}

#[derive(Debug)]
pub(crate) struct LedgerState {
    pub accounts: Vec<Account>,
    by_address: AHashMap<Address, usize>,
    /// The accounts that are blank, for the next new servers.
    free: BTreeSet<usize>,
    /// The highest sequence number of the freed accounts. Other routers may still report it as applied.
    freed_sequence: u64,
    /// The account in use for each twin.
    twin_users: BTreeMap<usize, usize>,
    /// The name by which other routers know this process.
    pub process: String,
    pub placement: Placement,
    /// The newest slow write whose owners have yet to be examined.
    pub slow_write: Option<SlowWrite>,
    /// The account of the server that is set aside, and the time before which none is.
    pub aside: Option<usize>,
    pub no_aside_until: Option<Instant>,
    pub journal: Journal,
    /// The contents that the cluster's record has, by address.
    pub recorded: BTreeMap<String, Accepted>,
    /// The machines that the record has for host names, by address. Its contents say nothing about other machines.
    pub machines: BTreeMap<String, Vec<IpAddr>>,
    /// What this router knows of the other routers. `None` without a coordinator.
    pub standing: Option<Standing>,
    pub wakers: Arc<Wakers>,
    /// Counts the flushes and the deletes by pattern. The router's own caches drop their values when the count
    /// changes.
    pub flushes: Arc<AtomicU64>,
    pub recent_patterns: RecentPatterns,
    /// The number of requests that failed because their pending deletes could not be saved and announced to the
    /// other routers in time.
    pub overdue: u64,
    /// The pending deletes that were added since the start.
    pub enqueued: u64,
    waiters: Vec<Waiter>,
    /// The outcome that a request gets once its pending delete is saved and announced to the other routers.
    success: AckOutcome,
    limit_bytes: u64,
    /// The total size of the pending deletes of all servers, in bytes.
    bytes: u64,
    last_id: u64,
}

impl LedgerState {
    pub(crate) fn new(limit_bytes: u64, success: AckOutcome) -> Self {
        Self {
            accounts: Vec::new(),
            by_address: AHashMap::new(),
            free: BTreeSet::new(),
            freed_sequence: 0,
            twin_users: BTreeMap::new(),
            process: String::new(),
            placement: Placement::default(),
            slow_write: None,
            aside: None,
            no_aside_until: None,
            journal: Journal::default(),
            recorded: BTreeMap::new(),
            machines: BTreeMap::new(),
            standing: None,
            wakers: Arc::default(),
            flushes: Arc::default(),
            recent_patterns: RecentPatterns::default(),
            overdue: 0,
            enqueued: 0,
            waiters: Vec::new(),
            success,
            limit_bytes,
            bytes: 0,
            last_id: 0,
        }
    }

    pub(crate) fn find(&self, address: &Address) -> Option<&Account> {
        self.by_address.get(address).map(|number| &self.accounts[*number])
    }

    /// Returns the index of the ledger's state for a server. Creates that state if there is none.
    pub(crate) fn number(&mut self, address: &Address) -> usize {
        if let Some(number) = self.by_address.get(address) {
            return *number;
        }
        let number = self.free.pop_first().unwrap_or(self.accounts.len());
        let account = self.new_account(address.clone(), number);
        match self.accounts.get_mut(number) {
            Some(blank) => *blank = account,
            None => self.accounts.push(account),
        }
        self.by_address.insert(address.clone(), number);
        self.refresh(number);
        self.pair_twins();
        number
    }

    fn new_account(&self, address: Address, number: usize) -> Account {
        let mut account = Account::new(ServerBacklog::new(address, number));
        account.backlog.continue_after(self.freed_sequence);
        account.backlog.settle(self.freed_sequence);
        account
    }

    /// Frees the accounts of the servers that have been gone longest, above [`IDLE_MAX`] of them.
    pub(crate) fn free_accounts(&mut self, has_task: impl Fn(usize) -> bool, now: Instant) {
        // Changes on their way to the disk name accounts by their numbers.
        let is_saving = !self.journal.changes.is_empty() || self.journal.written < self.journal.taken;
        if self.by_address.len() <= IDLE_MAX || is_saving {
            return;
        }
        let mut idle = Vec::new();
        for (number, account) in self.accounts.iter_mut().enumerate() {
            let is_idle = account.is_idle() && !self.free.contains(&number) && !has_task(number);
            account.idle_since = is_idle.then(|| account.idle_since.unwrap_or(now));
            idle.extend(account.idle_since.map(|since| (since, number)));
        }
        idle.sort_unstable();
        idle.truncate(idle.len().saturating_sub(IDLE_MAX));
        for (_, number) in &idle {
            self.freed_sequence = self.freed_sequence.max(self.accounts[*number].backlog.last());
            let blank = self.new_account(Address::written(""), *number);
            let gone = std::mem::replace(&mut self.accounts[*number], blank);
            self.by_address.remove(&gone.gate.address);
            self.free.insert(*number);
        }
        if !idle.is_empty() {
            self.pair_twins();
            self.save_doubts();
        }
    }

    /// Finds the addresses `HOST/IP:PORT` that stand for the same machine as `HOST:PORT`. Routers go from one to the
    /// other at different moments, and must obey each other's notices meanwhile.
    pub(crate) fn pair_twins(&mut self) {
        for user in std::mem::take(&mut self.twin_users).into_values() {
            self.accounts[user].twin = None;
        }
        for pinned in 0..self.accounts.len() {
            let Some((plain, ip)) = unpinned(&self.accounts[pinned].name) else {
                continue;
            };
            let Some(&plain) = self.by_address.get(&Address::written(&plain)) else {
                continue;
            };
            let server = self.accounts[plain].server.clone();
            let is_there = server
                .iter()
                .flat_map(|server| &server.at)
                .any(|at| at.ip() == ip);
            let (user, twin) = match self.accounts[pinned].is_in_use() {
                true if server.is_none() => (pinned, plain),
                false if is_there => {
                    self.accounts[pinned].server = server;
                    (plain, pinned)
                }
                true | false => continue,
            };
            self.accounts[user].twin = Some(twin);
            self.twin_users.insert(twin, user);
            self.refresh(twin);
        }
    }

    /// Whether a server may have an old value of `key`, now or later.
    pub(crate) fn forbids(&self, account: &Account, key: &[u8]) -> bool {
        account.forbids(key) || account.twin.is_some_and(|twin| self.accounts[twin].forbids(key))
    }

    /// Like [`Self::forbids`], for the server at `address`.
    pub(crate) fn forbids_at(&self, address: &Address, key: &[u8]) -> bool {
        self.find(address)
            .is_some_and(|account| self.forbids(account, key))
    }

    /// Gives each server in use what the record says of its contents.
    pub(crate) fn learn_contents(&mut self, now: Instant) {
        for number in 0..self.accounts.len() {
            let account = &mut self.accounts[number];
            let presumed = account.contents.presumed().cloned();
            if account.is_in_use() && account.contents.learn(self.recorded.get(&account.name), now) {
                // What a new router has seen before it read the record may be another application's.
                if let Some(presumed) = presumed.filter(|origin| !account.contents.has_origin(origin)) {
                    account.met.retain(|met| !met.has_origin_of(&presumed));
                }
                self.save_doubts();
                self.refresh(number);
            }
        }
    }

    /// Panics if the state contradicts itself.
    pub(crate) fn check_invariants(&self) {
        let bytes: u64 = self.accounts.iter().map(|account| account.backlog.bytes()).sum();
        assert_eq!(self.bytes, bytes, "the size of all pending deletes is their sum");
        assert!(
            self.journal.written <= self.journal.taken,
            "a batch is taken before it is written"
        );
        for (number, account) in self.accounts.iter().enumerate() {
            let name = &account.name;
            assert_eq!(
                self.by_address.get(&account.gate.address),
                (!self.free.contains(&number)).then_some(&number),
                "{name} has one account"
            );
            assert!(
                !account.forbids_any() || account.gate.is_behind.load(Ordering::Acquire),
                "{name} has unreadable keys, and workers do not know it"
            );
            let mut ids = account
                .doubts
                .keys()
                .chain(account.key_sets.keys())
                .chain(account.holds.keys());
            assert!(
                ids.all(|id| *id <= self.last_id),
                "{name} has an entry that no waiter can cover"
            );
        }
        for need in self.waiters.iter().flat_map(|waiter| &waiter.needs) {
            let last = self.accounts[need.account].backlog.last();
            assert!(
                need.sequence <= last,
                "a request waits for a delete that does not exist"
            );
        }
    }

    pub(crate) const fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) const fn last_id(&self) -> u64 {
        self.last_id
    }

    /// Whether the read lease has expired, so that other routers may have pending deletes that this router has
    /// not seen.
    pub(crate) fn is_blind(&self, now: Instant) -> bool {
        self.standing
            .as_ref()
            .is_some_and(|standing| standing.lease_end().is_none_or(|until| until <= now))
    }

    /// Whether the polls of the servers are too old to show the routers that serve without the coordinator.
    pub(crate) fn lacks_polls(&self, now: Instant) -> bool {
        self.standing
            .as_ref()
            .is_some_and(|standing| standing.polled_until.is_none_or(|until| until <= now))
    }

    /// Allows or blocks reads from all servers when the read lease has begun or expired.
    pub(crate) fn check_lease(&mut self, now: Instant) {
        let is_blind = self.is_blind(now);
        if let Some(standing) = &mut self.standing
            && std::mem::replace(&mut standing.is_blind, is_blind) != is_blind
        {
            if standing.is_in_gap {
                standing.gap_end_us = clock::micros();
            }
            standing.is_in_gap = is_blind && standing.reached.is_needed() && standing.lease_end().is_some();
            (0..self.accounts.len()).for_each(|number| self.refresh(number));
            self.wakers.flags.notify_waiters();
        }
    }

    /// Notes that a member's read lease has ended. Call it before each renewal, which would hide the gap.
    pub(crate) fn notice_gap(&mut self, now: Instant) {
        if self.lacks_majority(now) {
            self.check_lease(now);
        }
    }

    /// Whether this is a member without a read lease.
    pub(crate) fn lacks_majority(&self, now: Instant) -> bool {
        let is_member = self
            .standing
            .as_ref()
            .is_some_and(|standing| standing.reached.is_needed());
        is_member && self.is_blind(now)
    }

    /// Whether this member has lacked its read lease at any moment since this time in [`clock::micros`].
    pub(crate) fn has_lacked_lease(&self, since_us: u64) -> bool {
        let gap_end_us = self.standing.as_ref().map_or(0, |standing| standing.gap_end_us);
        gap_end_us > since_us || self.lacks_majority(clock::now())
    }

    /// Updates the lock-free flag that says whether a server has unreadable keys, and wakes the tasks that work
    /// for this server.
    pub(crate) fn refresh(&mut self, number: usize) {
        let is_blind = self.standing.as_ref().is_some_and(|standing| standing.is_blind);
        let is_in_gap = self.standing.as_ref().is_some_and(|standing| standing.is_in_gap);
        // An account with a twin takes the lock for each read only while the twin has something to forget.
        let twin = self.accounts[number].twin;
        let is_blind = is_blind || twin.is_some_and(|twin| self.accounts[twin].forbids_any());
        if let Some(user) = self.twin_users.get(&number) {
            self.refresh(*user);
        }
        let account = &mut self.accounts[number];
        if account.patterns().next().is_none() {
            account.cleared.forget();
        }
        let has_entries = account.has_entries();
        if let Some(flagged) = &mut account.flagged {
            flagged.is_announced &= has_entries;
            if has_entries && !flagged.is_announced {
                self.wakers.flags.notify_waiters();
            }
        }
        let is_behind = is_blind || account.forbids_any();
        if account.gate.is_behind.swap(is_behind, Ordering::AcqRel) || is_behind {
            account.gate.changes.fetch_add(1, Ordering::AcqRel);
        }
        let is_announced = account
            .foreign
            .values()
            .any(|foreign| foreign.has_keys() || foreign.closes() || foreign.has_holds());
        account
            .gate
            .set_has_deletes(!account.backlog.is_empty() || is_announced || is_in_gap);
        account.gate.work.notify_one();
        account.gate.changed.notify_waiters();
        self.wakers.supervisor.notify_one();
    }

    fn save(&mut self, change: Change) {
        if self.journal.is_saved {
            self.journal.changes.push(change);
            self.wakers.writer.notify_one();
        }
    }

    /// Queues the pending deletes again that the disk has refused. Their writes have failed, but may have been edits.
    pub(crate) fn save_refused(&mut self) {
        for (account, Account { backlog, .. }) in self.accounts.iter().enumerate() {
            let changes = backlog
                .unsaved()
                .map(|(sequence, since_unix, key)| Change::Added {
                    account,
                    sequence,
                    since_unix,
                    key: key.into(),
                });
            self.journal.changes.extend(changes);
        }
    }

    pub(crate) fn save_doubts(&mut self) {
        self.journal.has_doubts = self.journal.is_saved && !host::without(host::Rule::LateWritesAreSaved);
        self.wakers.writer.notify_one();
    }

    /// Saves a new [`Position`] behind the pending deletes, if there are new ones and the last one is older than `pause`.
    pub(crate) fn advance_position(&mut self, pause: Duration, now: Instant) {
        if self.journal.position.advance(self.enqueued, pause, now) {
            self.save_doubts();
        }
    }

    /// Changes a server's pending deletes, and updates the total size of all pending deletes.
    pub(crate) fn with_backlog<R>(&mut self, number: usize, change: impl FnOnce(&mut Account) -> R) -> R {
        let account = &mut self.accounts[number];
        let before = account.backlog.bytes();
        let result = change(account);
        self.bytes = self.bytes + account.backlog.bytes() - before;
        result
    }

    /// Adds a pending delete, and returns the sequence number that covers it.
    pub(crate) fn add(&mut self, account: usize, key: &[u8]) -> u64 {
        if self.accounts[account].is_dismissed && self.accounts[account].server.is_none() {
            return 0;
        }
        let since_unix = clock::unix().as_secs();
        let room_bytes = self.limit_bytes.saturating_sub(self.bytes);
        self.merge_repeated_keys(account);
        let was_empty = self.accounts[account].backlog.is_empty();
        if let Some(gaps) = &mut self.accounts[account].gaps {
            gaps.add(key);
        }
        let added = self.with_backlog(account, |account| {
            account.backlog.add(key, since_unix, room_bytes)
        });
        let sequence = added.sequence;
        if let Some(saved) = added.to_save.as_ref().filter(|saved| ***saved != *key) {
            debug_assert_eq!(**saved, *EVERYTHING);
            self.will_empty(account, "its pending deletes need more room than --spool-limit");
        }
        if let Some(key) = added.to_save {
            self.accounts[account].totals.enqueued += 1;
            self.enqueued += 1;
            self.save(Change::Added {
                account,
                sequence,
                since_unix,
                key,
            });
            if was_empty {
                self.refresh(account);
            }
            if was_empty || !self.accounts[account].outgoing.covers_all() {
                self.wakers.statement_changed();
            }
        }
        sequence
    }

    /// Drops the older entries of repeated keys, if the other routers must obey the newer ones and no request relies on
    /// the older ones alone.
    fn merge_repeated_keys(&mut self, number: usize) {
        let account = &mut self.accounts[number];
        if account.backlog.has_repeated_keys() {
            let needs = self.waiters.iter().flat_map(|waiter| &waiter.needs);
            let needed = needs
                .filter(|need| need.account == number)
                .map(|need| need.sequence);
            let promised = self.standing.as_ref().map(|_| account.outgoing.promised());
            (account.backlog).merge_repeated_keys(needed.chain(promised).min().unwrap_or(u64::MAX));
        }
    }

    /// Logs why a server loses all its items.
    pub(crate) fn will_empty(&self, account: usize, why: &str) {
        warn!(
            server = self.accounts[account].name,
            "the server will be emptied, because {why}"
        );
    }

    /// Adds a pending delete that replaces an earlier entry, such as a timed-out write. Other routers may
    /// already block its key, so the next announcement must keep blocking it.
    pub(crate) fn carry_over(&mut self, account: usize, key: &[u8]) -> u64 {
        let sequence = self.add(account, key);
        self.accounts[account].outgoing.promise(sequence);
        sequence
    }

    /// Puts `key` in doubt if a step of its write has timed out at this server, and may still arrive.
    pub(crate) fn doubt_key(&mut self, account: usize, key: &Text) {
        let mut has_changed = false;
        for doubt in self.accounts[account].doubts.values_mut() {
            has_changed |= doubt.doubt_key(key);
        }
        if has_changed {
            self.entries_changed(account);
        }
    }

    pub(crate) fn add_doubt(&mut self, account: usize, mut doubt: Unanswered) {
        if self.accounts[account].late_keys() + doubt.writes.keys.len() > LATE_KEYS_MAX {
            self.will_empty(account, "too many of its writes have timed out");
            doubt.writes.keys = BTreeSet::from([Text(EVERYTHING.into())]);
            doubt.in_order = Vec::new();
        }
        let id = self.new_id();
        self.accounts[account].doubts.insert(id, doubt);
        self.entries_changed(account);
    }

    pub(crate) fn add_key_set(&mut self, account: usize, keys: KeySet) -> Need {
        if self.accounts[account].pattern_bytes() + keys.bytes() > PATTERNS_MAX_BYTES {
            self.will_empty(account, "it has missed too many deletes by prefix");
            return Need {
                account,
                sequence: self.add(account, EVERYTHING),
                id: 0,
            };
        }
        let id = self.new_id();
        let announced_in = matches!(keys, KeySet::NotOwned(_)).then_some(0);
        self.accounts[account]
            .key_sets
            .insert(id, KeySetEntry { keys, announced_in });
        self.entries_changed(account);
        Need {
            account,
            sequence: 0,
            id,
        }
    }

    fn entries_changed(&mut self, account: usize) {
        self.save_doubts();
        self.refresh(account);
        self.wakers.statement_changed();
    }

    /// Stops tracking the timed-out writes that have arrived or never will. Their keys become pending deletes.
    pub(crate) fn end_doubts(&mut self, account: usize, mut has_ended: impl FnMut(&Unanswered) -> bool) {
        let ended: Vec<_> = self.accounts[account]
            .doubts
            .extract_if(.., |_, doubt| has_ended(doubt))
            .collect();
        for key in ended.iter().flat_map(|(_, doubt)| doubt.keys_to_delete()) {
            self.carry_over(account, &key.0);
        }
        if let Some((first, _)) = ended.first() {
            // Requests that waited for these timed-out writes now wait for the pending deletes of their keys.
            let sequence = self.accounts[account].backlog.last();
            let needs = self.waiters.iter_mut().flat_map(|waiter| &mut waiter.needs);
            for need in needs.filter(|need| need.account == account && need.id >= *first) {
                need.sequence = sequence;
            }
            self.entries_changed(account);
            self.release();
        }
    }

    /// Removes this router's pending deletes and timed-out writes that `report` names. Returns how many were
    /// removed.
    pub(crate) fn remove(&mut self, number: usize, report: &Report) -> u64 {
        let backlog = &mut self.accounts[number].backlog;
        let upto = backlog.past_void(report.upto.min(backlog.last()));
        let keys = self.with_backlog(number, |account| account.backlog.settle(upto));
        if keys > 0 {
            self.save(Change::Settled {
                account: number,
                upto,
            });
        }
        let account = &mut self.accounts[number];
        let mut remove =
            |id: &&u64| account.doubts.remove(id).is_some() || account.key_sets.remove(id).is_some();
        let others = report.ids.iter().filter(&mut remove).count() as u64;
        if others > 0 {
            self.save_doubts();
        }
        if keys + others > 0 {
            self.refresh(number);
            self.wakers.statement_changed();
            self.release();
        }
        keys
    }

    /// Records that the pending deletes in `report` were applied on the server.
    pub(crate) fn carried_out(&mut self, number: usize, owner: &Owner, report: &Report) {
        let Some(process) = owner else {
            self.accounts[number].totals.replayed += self.remove(number, report);
            return;
        };
        if let Some(foreign) = self.accounts[number].foreign.get_mut(process) {
            foreign.carried_out(report);
            self.refresh(number);
            self.wakers.statement_changed();
        }
    }

    pub(crate) fn forget_former_id(&mut self, former_id: String) {
        self.save(Change::Forgotten { former_id });
    }

    pub(crate) fn converted(&mut self, directory: PathBuf) {
        self.save(Change::Converted { directory });
    }

    /// Finishes `ack` when the pending deletes are applied, or are saved and known to the other routers.
    /// Reports a refusal after `timeout`.
    pub(crate) fn wait(&mut self, ack: Ack, needs: Vec<Need>, timeout: Duration, on_disk_error: OnDiskError) {
        self.add_waiter(Waiter {
            ack,
            needs,
            batch: self.journal.next_written(),
            until: clock::now() + timeout,
            on_disk_error,
            is_announced: false,
        });
    }

    /// The same for the pending delete of a key that a known hold covers.
    pub(crate) fn wait_until_saved(
        &mut self,
        ack: Ack,
        (account, sequence): (usize, u64),
        timeout: Duration,
    ) {
        self.add_waiter(Waiter {
            ack,
            needs: vec![Need {
                account,
                sequence,
                id: 0,
            }],
            batch: self.journal.next_written(),
            until: clock::now() + timeout,
            on_disk_error: OnDiskError::Fail,
            is_announced: true,
        });
    }

    fn add_waiter(&mut self, waiter: Waiter) {
        if self.has_failed_to_save(&waiter) {
            return waiter.ack.finish(AckOutcome::Refused);
        }
        if self.is_served(&waiter, clock::now()) {
            return waiter.ack.finish(self.success);
        }
        if self.waiters.is_empty() {
            self.wakers.supervisor.notify_one();
        }
        self.waiters.push(waiter);
        self.refuse_if_cut_off();
    }

    /// Fails the waiting requests while this router reaches neither a server nor its coordinator. Their deletes
    /// stay pending.
    ///
    /// The other routers may move keys during the outage. A request that waited for its end could then succeed with
    /// a delete on the key's former server.
    pub(crate) fn refuse_if_cut_off(&mut self) {
        if self.standing.as_ref().is_some_and(|standing| standing.is_cut_off) {
            let may_fail = |waiter: &mut Waiter| waiter.on_disk_error == OnDiskError::Fail;
            for waiter in self.waiters.extract_if(.., may_fail) {
                self.overdue += 1;
                waiter.ack.finish(AckOutcome::Refused);
            }
        }
    }

    /// The version of this router's announcement of pending deletes that all other routers have seen. `None`
    /// without a coordinator.
    pub(crate) fn known(&self, now: Instant) -> Option<u64> {
        let standing = self.standing.as_ref()?;
        let holds = standing.known_until.is_some_and(|until| now < until);
        Some(if holds { standing.known } else { 0 })
    }

    /// Whether the disk write that a new waiter needs has failed already, so that [`Self::refuse`] has missed it.
    fn has_failed_to_save(&self, waiter: &Waiter) -> bool {
        let is_pending = |need: &Need| !self.accounts[need.account].is_settled(need.sequence, need.id);
        waiter.on_disk_error == OnDiskError::Fail
            && waiter.batch <= self.journal.written
            && self.journal.error.is_some()
            && waiter.needs.iter().any(is_pending)
    }

    fn is_served(&self, waiter: &Waiter, now: Instant) -> bool {
        let known = self.known(now);
        let is_written = waiter.batch <= self.journal.written;
        waiter.needs.iter().all(|need| {
            let account = &self.accounts[need.account];
            account.is_settled(need.sequence, need.id)
                || is_written
                    && (waiter.is_announced
                        || account.is_known(need.sequence, need.id, known)
                        || host::without(host::Rule::DeletesWaitUntilKnown))
        })
    }

    /// Answers the waiting requests whose pending deletes are applied, or are saved and known to the other
    /// routers.
    pub(crate) fn release(&mut self) {
        let now = clock::now();
        let mut waiters = std::mem::take(&mut self.waiters);
        for waiter in waiters.extract_if(.., |waiter| self.is_served(waiter, now)) {
            waiter.ack.finish(self.success);
        }
        self.waiters = waiters;
        // A delete by pattern may have waited for the other routers too.
        if self.accounts.iter().any(|account| !account.key_sets.is_empty()) {
            self.wakers.supervisor.notify_one();
        }
    }

    /// Fails the requests that wait for a disk write, because the pending deletes of the server `account` could
    /// not be saved.
    pub(crate) fn refuse(&mut self, batch: u64, account: Option<usize>) {
        let is_hit = |need: &Need| account.map_or(need.id > 0, |account| account == need.account);
        let failed = self.waiters.extract_if(.., |waiter| {
            waiter.on_disk_error == OnDiskError::Fail
                && waiter.batch >= batch
                && waiter.needs.iter().any(is_hit)
        });
        failed.for_each(|waiter| waiter.ack.finish(AckOutcome::Refused));
    }

    /// Ends the waiting requests and unanswered writes whose deadlines have passed. Returns whether any
    /// deadline is left.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        for waiter in self.waiters.extract_if(.., |waiter| waiter.until <= now) {
            self.overdue += 1;
            waiter.ack.finish(AckOutcome::Refused);
        }
        for number in 0..self.accounts.len() {
            let lost = self.accounts[number]
                .doubts
                .values()
                .filter(|doubt| doubt.until <= now);
            self.accounts[number].totals.late_expired +=
                lost.map(|doubt| doubt.writes.keys.len() as u64).sum::<u64>();
            self.end_doubts(number, |doubt| doubt.is_over(now));
        }
        !self.waiters.is_empty() || self.accounts.iter().any(|account| !account.doubts.is_empty())
    }

    pub(crate) const fn waiting(&self) -> usize {
        self.waiters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::{AckOutcome, Address, IDLE_MAX, LedgerState, Report, clock};

    #[test]
    fn servers_that_come_and_go_leave_a_bounded_number_of_accounts() {
        let mut state = LedgerState::new(1 << 20, AckOutcome::InMemory);
        let address = |pod: usize| Address::written(&format!("pod-{pod}:11211"));
        let waiting = state.number(&address(0));
        state.add(waiting, b"kept");
        let mut reported = 0;
        for pod in 1..4 * IDLE_MAX {
            let number = state.number(&address(pod));
            let upto = state.add(number, b"key");
            state.remove(number, &Report::of_keys(upto));
            reported = if pod == 1 { upto } else { reported };
            state.free_accounts(|_| false, clock::now());
            state.check_invariants();
        }
        assert!(state.accounts.len() <= IDLE_MAX + 2);
        assert!(
            state
                .find(&address(0))
                .is_some_and(|account| account.forbids(b"kept"))
        );
        assert!(state.find(&address(1)).is_none() && state.find(&address(4 * IDLE_MAX - 1)).is_some());

        // Another router's report from the first life of an address settles nothing in its second.
        let returned = state.number(&address(1));
        state.add(returned, b"new");
        state.remove(returned, &Report::of_keys(reported));
        assert!(state.accounts[returned].forbids(b"new"));
    }
}

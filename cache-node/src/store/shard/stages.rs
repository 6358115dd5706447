//! The stages of a shard: results of replicated writes that wait for their commit.
//!
//! A stage hides its key's item. To all other commands the key is then a placeholder, whose cas unique is the stage's id.
//! Whatever replaces or deletes the key drops its stage too. A stage is never evicted, and never ends by itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use eviction::Queue;
use protocol::stage::{LEASE_MIN, VALUE_MAX_BYTES};
use protocol::token::Token;
use smallvec::SmallVec;

use super::by_hash::ByHash;
use super::leases::{Leases, Untaken};
use super::{Item, ItemValue, Shard, Source, Value, item};
use crate::staged_command::StagedCommand;
use crate::store::api::{
    CasPatch, Change, Lookup, NewItem, NewValue, Patch, Read, Seconds, StoreError, Updated,
};
use crate::store::stage_budget::StageBudget;

/// The largest item that a step reads, or touches without its value. It is the default of `-I`.
const ITEM_MAX_BYTES: usize = 1 << 20;
/// A shard's table keeps room for this many stages when it is idle.
const ENTRIES_KEPT: usize = 256;
/// How many adopted ids a shard remembers. Their writers ask within seconds, if at all.
const ADOPTED_MAX: usize = 1024;
/// The TTL that a staged key shows. Routers hide an empty item with a short one from `me`.
const SHOWN_TTL_SECONDS: u32 = 5;
/// The stage of a touch keeps a copy of an item that expires this soon. Even a dead router's stage is recovered by then.
const EXPIRES_SOON_SECONDS: u32 = 10;

/// What a write brings to its stage.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) id: u64,
    /// The time of the node's clock.
    pub(crate) since: Duration,
    pub(crate) command: StagedCommand,
    /// Whether the reply has the cas unique of the result.
    pub(crate) returns_cas: bool,
}

/// What a command needs of the item that it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// It replaces or deletes the item.
    Nothing,
    /// It keeps the item, and does not read its value.
    Item,
    /// It gets the value in one slice.
    Value,
}

/// Why a write was not staged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unstaged {
    /// The key has a stage or a placeholder.
    Busy,
    /// The command leaves the item as it is.
    Refused,
    /// The write needs the leader path.
    Declined,
    /// See [`Untaken::Floor`].
    Floor(u64),
}

impl From<Untaken> for Unstaged {
    fn from(untaken: Untaken) -> Self {
        match untaken {
            Untaken::Busy => Self::Busy,
            Untaken::Floor(floor) => Self::Floor(floor),
            Untaken::Full => Self::Declined,
        }
    }
}

/// The item that a stage leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) flags: u32,
    pub(crate) expires: Option<Seconds>,
    pub(crate) data: Vec<u8>,
    cas: Option<u64>,
    fetched: bool,
}

#[derive(Debug)]
enum Effect {
    /// The key has no item afterwards.
    Remove,
    /// The new expiry, and the touched item if the stored one can expire before the commit.
    Touch(Option<Seconds>, Option<Outcome>),
    Put(Outcome),
}

#[derive(Debug)]
struct Stage {
    key: SmallVec<[u8; 48]>,
    ticket: Ticket,
    prepared_at: Seconds,
    had_item: bool,
    is_adopted: bool,
    effect: Effect,
}

impl Stage {
    fn bytes(&self) -> usize {
        let value_bytes = match &self.effect {
            Effect::Put(outcome) | Effect::Touch(_, Some(outcome)) => outcome.data.len(),
            Effect::Remove | Effect::Touch(_, None) => 0,
        };
        size_of::<Self>() + self.key.len() + value_bytes
    }
}

/// A stage that has been applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    pub(crate) command: StagedCommand,
    /// Whether the command has found an item, and whether it has left one.
    pub(crate) had_item: bool,
    pub(crate) has_item: bool,
    /// The length and the expiry of the item that it has replaced.
    pub(crate) replaced: Option<(usize, Option<Seconds>)>,
    pub(crate) expires: Option<Seconds>,
}

/// What `adopt` has found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Adoption {
    Stage {
        age: Duration,
        had_item: bool,
        outcome: Option<Outcome>,
    },
    Empty,
    /// An item, a placeholder, or a stage that is too young.
    Occupied,
}

/// What a get finds that may look beneath a stage.
pub(crate) enum Sight<'a> {
    Visible(Option<Item<'a>>),
    Beneath(Option<Item<'a>>),
    Hidden {
        id: u64,
        since: Duration,
    },
    /// The item is large, stale or on flash, so it needs an ordinary get.
    Unusual,
}

#[derive(Debug, Default)]
pub(super) struct Stages {
    table: ByHash<Stage>,
    budget: Arc<StageBudget>,
    /// The first ids of the latest adopted stages.
    adopted: VecDeque<u64>,
    leases: Leases,
}

impl Stages {
    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty() && self.leases.is_empty()
    }

    fn of(&self, key: Lookup<'_>) -> Option<&Stage> {
        self.table.get(&key.hash).filter(|stage| *stage.key == *key.key)
    }

    fn insert(&mut self, hash: u64, stage: Stage) {
        self.budget.take(stage.bytes());
        self.table.insert(hash, stage);
    }

    fn remove(&mut self, key: Lookup<'_>) -> Option<Stage> {
        self.of(key)?;
        let stage = self.table.remove(&key.hash)?;
        self.budget.give_back(stage.bytes());
        Some(stage)
    }

    fn remove_with_id(&mut self, key: Lookup<'_>, id: u64) -> Option<Stage> {
        if self.of(key)?.ticket.id == id {
            self.remove(key)
        } else {
            None
        }
    }

    /// Drops the stages of the keys that `is_meant` selects.
    pub(super) fn drop_where(&mut self, is_meant: impl Fn(&[u8]) -> bool) {
        for (_, stage) in self.table.extract_if(|_, stage| is_meant(&stage.key)) {
            self.budget.give_back(stage.bytes());
        }
    }

    /// The id of the stage or the lease that has this key.
    fn id_at(&self, key: Lookup<'_>, now: Seconds) -> Option<u64> {
        let of_stage = || self.of(key).map(|stage| stage.ticket.id);
        self.leases.holder(key, now).or_else(of_stage)
    }

    /// Visits the items that the stages would store, so that a list of keys has them too.
    pub(super) fn scan(&self, now: u32, visit: &mut impl FnMut(&[u8], Item<'_>)) {
        for stage in self.table.values() {
            if let Effect::Put(outcome) | Effect::Touch(_, Some(outcome)) = &stage.effect {
                let mut item = detached(&outcome.data, stage.ticket.id, now);
                item.flags = outcome.flags;
                item.expires = outcome.expires;
                visit(&stage.key, item);
            }
        }
    }
}

/// A placeholder with this value, which lies outside the log.
fn detached(data: &[u8], cas: u64, now: u32) -> Item<'_> {
    Item {
        flags: protocol::CLAIM_FLAGS,
        value: Value(ItemValue::Whole(data)),
        expires: Some(Seconds(now.saturating_add(SHOWN_TTL_SECONDS))),
        fetched: false,
        stale: false,
        win_sent: false,
        last_access: Seconds(now),
        source: Source::Detached {
            cas,
            size_bytes: u32::try_from(data.len()).unwrap_or(u32::MAX),
            // A read of it is no first hit.
            reads: 1,
            queue: Queue::Small,
        },
    }
}

fn is_placeholder(item: &Item<'_>) -> bool {
    item.flags == protocol::CLAIM_FLAGS && item.value.is_empty()
}

/// Whether a step may use this item. Recovery could not store the marks of a stale one.
fn is_usual(item: &Item<'_>, bytes_max: usize) -> bool {
    item.value.len() <= bytes_max && !item.stale && !item.win_sent
}

fn value_of(item: &Item<'_>) -> Vec<u8> {
    let mut data = Vec::with_capacity(item.value.len());
    item.value.for_each_chunk(|chunk| data.extend_from_slice(chunk));
    data
}

/// The same item with its value in one slice, which is `room` if the store has it in pieces.
fn in_one_piece<'a>(item: Item<'a>, room: &'a mut Vec<u8>) -> Item<'a> {
    if item.value.as_slice().is_some() {
        return item;
    }
    *room = value_of(&item);
    Item {
        value: Value(ItemValue::Whole(room)),
        ..item
    }
}

fn outcome_of(new: &NewItem<'_>, old: Option<&Item<'_>>) -> Outcome {
    let old_value = || old.map(value_of).unwrap_or_default();
    Outcome {
        flags: new.flags,
        expires: new.expires,
        data: match new.body {
            NewValue::Replace(data) => data.to_vec(),
            NewValue::Append(more) => [&old_value(), more].concat(),
            NewValue::Prepend(more) => [more, &old_value()].concat(),
        },
        cas: None,
        fetched: new.fetched,
    }
}

fn touched(item: &Item<'_>, expires: Option<Seconds>) -> Outcome {
    Outcome {
        flags: item.flags,
        expires,
        data: value_of(item),
        cas: Some(item.cas()),
        fetched: true,
    }
}

impl Shard {
    pub(in crate::store) fn share_stage_budget(&mut self, budget: &Arc<StageBudget>) {
        self.stages.budget = Arc::clone(budget);
    }

    /// The placeholder that stands for the stage or the lease with this key, if there is one.
    #[inline(always)]
    pub(in crate::store) fn shown_stage(&mut self, key: Lookup<'_>, now: u32) -> Option<Item<'static>> {
        if self.stages.is_empty() {
            return None;
        }
        self.stage_id(key, now).map(|id| detached(b"", id, now))
    }

    #[inline(never)]
    fn stage_id(&mut self, key: Lookup<'_>, now: u32) -> Option<u64> {
        self.flush_if_due(now);
        self.stages.id_at(key, Seconds(now))
    }

    /// Takes the lease with this name, unless a router has it in any way. `floor` counts in either case.
    pub(in crate::store) fn take_lease(
        &mut self,
        name: Lookup<'_>,
        now: Seconds,
        token: Token,
        floor: u64,
    ) -> Result<(), Untaken> {
        self.stages.leases.raise_floor(floor);
        if self.find_alive(name, now.0, false).is_some() || self.stages.of(name).is_some() {
            return Err(Untaken::Busy);
        }
        self.stages.leases.take(name, now, token, floor)
    }

    pub(in crate::store) const fn leases(&mut self) -> &mut Leases {
        &mut self.stages.leases
    }

    /// [`Shard::update`] for a key that has a stage. `change` was decided for the placeholder.
    #[cold]
    pub(super) fn update_staged<'c, R>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        shown: &Item<'_>,
        (change, result): (Change<'c>, R),
        apply: impl FnOnce(&mut Self, Change<'c>) -> Result<u64, StoreError>,
    ) -> Result<Updated<R>, StoreError> {
        let invalidates = |patch: &Patch| {
            patch.stale == Some(true) || patch.expires.flatten().is_some_and(|expires| expires <= now)
        };
        if let Change::Patch(Patch {
            expires: Some(Some(expires)),
            ..
        }) = change
        {
            self.stages.leases.renew(key, expires);
        }
        let change = match change {
            Change::Patch(patch) if invalidates(&patch) => Change::Delete,
            Change::Keep | Change::Patch(_) | Change::Restore(_) => {
                let cas = shown.cas();
                return Ok(Updated { result, cas });
            }
            change @ (Change::Put(_) | Change::Delete) => change,
        };
        let cas = apply(self, change)?;
        self.stages.remove(key);
        self.stages.leases.release(key, shown.cas());
        Ok(Updated { result, cas })
    }

    /// Keeps the change that `decide` returns as the key's stage. The result has its cas unique if the ticket asks for it.
    pub(in crate::store) fn stage<'c, R>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        (ticket, needs): (Ticket, Needs),
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, Unstaged> {
        let found = self.find_alive(key, now.0, false);
        if self.stages.table.contains_key(&key.hash) {
            return Err(Unstaged::Busy);
        }
        if let Some(found) = &found
            && ticket.returns_cas
            && matches!(ticket.command, StagedCommand::Touch { .. })
        {
            self.note(found, now.0, Read::PeekWithCas);
        }
        let mut room = Vec::new();
        let item = match found.as_ref().map(|found| self.view(found, now.0)) {
            Some(item) if is_placeholder(&item) => return Err(Unstaged::Busy),
            Some(item) => match needs {
                Needs::Nothing => Some(item),
                Needs::Item if is_usual(&item, ITEM_MAX_BYTES) => Some(item),
                Needs::Value if is_usual(&item, VALUE_MAX_BYTES) => Some(in_one_piece(item, &mut room)),
                Needs::Item | Needs::Value => return Err(Unstaged::Declined),
            },
            None => None,
        };
        if item.is_none() && !ticket.command.is_plain_set() && self.is_on_flash(key) {
            return Err(Unstaged::Declined);
        }
        let old_cas = item.as_ref().map_or(0, Item::cas);
        let (change, result) = decide(item);
        let mut effect = match change {
            Change::Keep if item.is_some() => return Err(Unstaged::Refused),
            Change::Keep | Change::Delete => Effect::Remove,
            Change::Patch(Patch {
                expires: Some(expires),
                ..
            }) => {
                let soon = Seconds(now.0.saturating_add(EXPIRES_SOON_SECONDS));
                let expiring = item.filter(|item| item.expires.is_some_and(|at| at <= soon));
                if expiring.is_some_and(|item| !is_usual(&item, VALUE_MAX_BYTES)) {
                    return Err(Unstaged::Declined);
                }
                Effect::Touch(expires, expiring.map(|item| touched(&item, expires)))
            }
            Change::Put(new) => Effect::Put(outcome_of(&new, item.as_ref())),
            Change::Patch(_) | Change::Restore(_) => return Err(Unstaged::Declined),
        };
        let mut cas = old_cas;
        if let Effect::Put(outcome) = &mut effect {
            let len = outcome.data.len();
            if len > VALUE_MAX_BYTES
                || self.is_too_large(key, len)
                || item::cell_bytes(key.key.len(), len, true, true) > self.item_bytes_max
            {
                return Err(Unstaged::Declined);
            }
            if ticket.returns_cas {
                cas = self.log.reserve_cas(old_cas);
                outcome.cas = Some(cas);
            }
        }
        let stage = Stage {
            key: key.key.into(),
            ticket,
            prepared_at: now,
            had_item: found.is_some(),
            is_adopted: false,
            effect,
        };
        if !self.stages.budget.has_room(stage.bytes()) {
            return Err(Unstaged::Declined);
        }
        self.stages.insert(key.hash, stage);
        Ok(Updated { result, cas })
    }

    /// Applies the stage with this id. `ttl` replaces that of its item.
    pub(in crate::store) fn commit(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        id: u64,
        ttl: Option<u32>,
    ) -> Option<Committed> {
        self.flush_if_due(now.0);
        let stage = self.stages.remove_with_id(key, id)?;
        let expires = match (&stage.effect, ttl) {
            (Effect::Put(_), Some(ttl)) => Some(Seconds(stage.prepared_at.0.saturating_add(ttl))),
            (Effect::Put(outcome), None) => outcome.expires,
            (Effect::Touch(expires, _), _) => *expires,
            (Effect::Remove, _) => None,
        };
        let mut replaced = None;
        let applied = self.update(key, now, Read::Peek, None, |item| {
            replaced = item.map(|item| (item.value.len(), item.expires));
            let change = match &stage.effect {
                Effect::Touch(..) if item.is_some() => Change::Patch(Patch {
                    expires: Some(expires),
                    fetched: Some(true),
                    cas: CasPatch::Keep,
                    ..Patch::default()
                }),
                Effect::Put(outcome) | Effect::Touch(_, Some(outcome)) => Change::Put(NewItem {
                    flags: outcome.flags,
                    expires,
                    cas: outcome.cas,
                    fetched: outcome.fetched,
                    ..NewItem::new(&outcome.data)
                }),
                // An item that has moved to flash meanwhile would keep its former expiry there.
                Effect::Touch(_, None) | Effect::Remove => Change::Delete,
            };
            (change, ())
        });
        if applied.is_err() {
            self.remove_item(key, now);
        }
        Some(Committed {
            command: stage.ticket.command,
            had_item: stage.had_item,
            has_item: !matches!(stage.effect, Effect::Remove),
            replaced,
            expires,
        })
    }

    fn remove_item(&mut self, key: Lookup<'_>, now: Seconds) {
        // A delete needs no memory, so it cannot fail.
        let _deleted = self.update(key, now, Read::Peek, None, |_item| (Change::Delete, ()));
    }

    /// Drops the stage with this id, which shows the item again.
    pub(in crate::store) fn abort(&mut self, key: Lookup<'_>, id: u64) {
        self.stages.remove_with_id(key, id);
    }

    pub(in crate::store) fn was_adopted(&self, id: u64) -> bool {
        self.stages.adopted.contains(&id)
    }

    /// Gives the key's stage this id. `time` is that of the node's clock.
    pub(in crate::store) fn adopt(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        id: u64,
        time: Duration,
    ) -> Adoption {
        let found = self.find_alive(key, now.0, false);
        let age = match self.stages.of(key) {
            Some(stage) => time.saturating_sub(stage.ticket.since),
            None if found.is_some() || self.is_on_flash(key) => return Adoption::Occupied,
            None => return Adoption::Empty,
        };
        if age < LEASE_MIN {
            return Adoption::Occupied;
        }
        let Some(mut stage) = self.stages.remove(key) else {
            return Adoption::Occupied;
        };
        if !std::mem::replace(&mut stage.is_adopted, true) {
            if self.stages.adopted.len() == ADOPTED_MAX {
                self.stages.adopted.pop_front();
            }
            self.stages.adopted.push_back(stage.ticket.id);
        }
        stage.ticket.id = id;
        let item = found.as_ref().map(|found| self.view(found, now.0));
        let (outcome, had_item) = match (&stage.effect, item) {
            (Effect::Put(outcome), _) => (Some(outcome.clone()), stage.had_item),
            (Effect::Remove, _) => (None, stage.had_item),
            (Effect::Touch(expires, _), Some(item)) => (Some(touched(&item, *expires)), true),
            (Effect::Touch(_, Some(outcome)), None) => (Some(outcome.clone()), true),
            // The item was evicted here, so the stage of a replica that still has it must win.
            (Effect::Touch(_, None), None) => (None, false),
        };
        self.stages.insert(key.hash, stage);
        Adoption::Stage {
            age,
            had_item,
            outcome,
        }
    }

    /// Reads the key for a get that has `seen` a stage before. A later stage was prepared on a visible item while that get
    /// was running, so the get may return that item.
    pub(in crate::store) fn read_past_stage<R>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        (read, seen): (Read, Option<u64>),
        visit: impl FnOnce(Sight<'_>) -> R,
    ) -> R {
        let found = self.find_alive(key, now.0, false);
        let is_usual = match &found {
            Some(found) => is_usual(&self.view(found, now.0), ITEM_MAX_BYTES),
            None => !self.is_on_flash(key),
        };
        let is_staged = match self.stages.of(key) {
            Some(stage) if is_usual && !stage.is_adopted && seen.is_some_and(|id| id != stage.ticket.id) => {
                true
            }
            Some(stage) => {
                let Ticket { id, since, .. } = stage.ticket;
                return visit(Sight::Hidden { id, since });
            }
            None if is_usual => false,
            None => return visit(Sight::Unusual),
        };
        if let Some(found) = &found {
            self.note(found, now.0, read);
        }
        let mut room = Vec::new();
        let item = found
            .as_ref()
            .map(|found| in_one_piece(self.view(found, now.0), &mut room));
        visit(if is_staged {
            Sight::Beneath(item)
        } else {
            Sight::Visible(item)
        })
    }

    /// Visits the key of each stage, and the time at which it was prepared.
    pub(in crate::store) fn for_each_stage(&mut self, now: Seconds, mut visit: impl FnMut(&[u8], Duration)) {
        self.flush_if_due(now.0);
        self.stages.leases.tidy(now);
        // The table has the size of its busiest moment, which the budget does not count.
        self.stages.table.shrink_to(ENTRIES_KEPT);
        for stage in self.stages.table.values() {
            visit(&stage.key, stage.ticket.since);
        }
    }
}

//! What one server does with one key.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{CREATED_TTL, Command, Hit, Mode, Outcome, Ttl, Unique, Value};

/// No test lasts this many seconds.
const AGE_MAX: i64 = 1000;

/// What a cluster may do that one server would not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Allowances {
    /// The pool keeps copies. A plain read that overlaps a write of its key may miss. A read that overlaps a touch may
    /// report either time to live.
    pub has_copies: bool,
    /// Items move between servers. A `cas` may then be refused, and an item that cannot be copied may vanish: one that
    /// is stale, or that `mg` with `N` has created.
    pub moves_items: bool,
    /// A failover may shorten a time to live to this many seconds.
    pub failover_ttl: Option<i64>,
    pub faults: Faults,
}

/// With any fault, a get may miss an item that stays, and a request may get an error. A write that got an error may
/// or may not have happened. A delete may be answered `DELETED` for a copy that no client could read any more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Faults {
    #[default]
    None,
    /// Some server that holds each item answers all the time.
    KeepItems,
    /// An item may vanish.
    LoseItems,
}

/// What stands behind a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Servers {
    One,
    /// Each write goes to several servers at once. A read that overlaps it may find it done or not, and so may the next
    /// one. A server that contradicts a reply forgets the item, so a read may miss what another server still has.
    Mirrors,
}

/// One command for the key, with what its client saw.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub number: usize,
    pub command: Command,
    /// `None` if the client does not know what has happened.
    pub outcome: Option<Outcome>,
    pub connection: usize,
    /// The operation that the connection has sent just before, without waiting for its reply.
    pub follows: Option<usize>,
    pub overlaps_write: bool,
    pub overlaps_touch: bool,
    pub allowances: Allowances,
    pub servers: Servers,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Item {
    value: Value,
    /// `None` where servers differ.
    is_stale: Option<bool>,
    can_be_copied: bool,
    /// The operations whose replies had this item's cas unique.
    sources: BTreeSet<usize>,
}

impl Item {
    fn new(value: Value) -> Self {
        Self {
            value,
            is_stale: Some(false),
            can_be_copied: true,
            sources: BTreeSet::new(),
        }
    }

    fn created(data: String) -> Self {
        let flags = 0;
        let ttl = CREATED_TTL;
        Self::new(Value { data, flags, ttl })
    }

    fn with_data(mut self, data: String) -> Self {
        self.value.data = data;
        self.is_stale = self.is_stale.filter(|is_stale| !is_stale);
        self.sources.clear();
        self
    }

    fn with_ttl(mut self, ttl: Ttl) -> Option<Self> {
        self.value.ttl = ttl;
        (ttl >= 0).then_some(self)
    }

    fn has(&self, unique: Unique) -> bool {
        self.sources.contains(&unique.source)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    item: Option<Item>,
    /// An item that `mg` with `N` has missed during a fault. It may have stayed, while a gutter got the empty item.
    missed: Option<Item>,
    /// The last operation of each connection.
    last: BTreeMap<usize, usize>,
}

/// Runs a command. Returns the outcome, in which [`Outcome::Done`] also stands for a hit, and the item afterwards.
fn execute(command: &Command, item: Option<Item>) -> (Outcome, Option<Item>) {
    let stored = |value: &Value| (Outcome::Done, Item::new(value.clone()).with_ttl(value.ttl));
    let Some(item) = item else {
        return match command {
            Command::Store(Mode::Set | Mode::Add, value) => stored(value),
            Command::Lease => {
                let mut empty = Item::created(String::new());
                empty.can_be_copied = false;
                (Outcome::Done, Some(empty))
            }
            Command::Count {
                initial: Some(initial),
                ..
            } => (
                Outcome::Number(*initial),
                Some(Item::created(initial.to_string())),
            ),
            _ => (Outcome::Absent, None),
        };
    };
    match command {
        Command::Get | Command::Lease => (Outcome::Done, Some(item)),
        Command::GetAndTouch(ttl) | Command::Touch(ttl) => (Outcome::Done, item.with_ttl(*ttl)),
        Command::Store(Mode::Cas(unique), _) | Command::Delete(Some(unique)) if !item.has(*unique) => {
            (Outcome::Conflict, Some(item))
        }
        Command::Store(Mode::Add, _) => (Outcome::Conflict, Some(item)),
        Command::Store(Mode::Set | Mode::Replace | Mode::Cas(_), value) => stored(value),
        Command::Store(Mode::Append, value) => {
            let data = format!("{}{}", item.value.data, value.data);
            (Outcome::Done, Some(item.with_data(data)))
        }
        Command::Store(Mode::Prepend, value) => {
            let data = format!("{}{}", value.data, item.value.data);
            (Outcome::Done, Some(item.with_data(data)))
        }
        Command::Delete(_) => (Outcome::Done, None),
        Command::Invalidate => {
            let mut stale = Item::new(item.value);
            stale.is_stale = Some(true);
            stale.can_be_copied = false;
            (Outcome::Done, Some(stale))
        }
        Command::Count { delta, .. } => match item.value.data.parse::<u64>() {
            Ok(number) => {
                let number = number.saturating_add_signed(*delta);
                (Outcome::Number(number), Some(item.with_data(number.to_string())))
            }
            Err(_) => (Outcome::NotNumeric, Some(item)),
        },
    }
}

impl Operation {
    /// Whether a hit shows `item`. A `cache-node` shortens a time to live by up to a tenth.
    fn shows(&self, hit: &Hit, item: &Item, is_created: bool) -> bool {
        let Value { data, flags, ttl } = &item.value;
        let is_ttl_open =
            self.overlaps_touch && (self.allowances.has_copies || self.servers == Servers::Mirrors);
        let is_shortened = |left| {
            self.allowances
                .failover_ttl
                .is_some_and(|max| (0..=max).contains(&left))
        };
        let has_ttl = hit.left.filter(|_| !is_ttl_open).is_none_or(|left| match ttl {
            _ if is_shortened(left) => true,
            0 => left == -1,
            _ => (ttl * 9 / 10 - AGE_MAX..=ttl + 10).contains(&left),
        });
        let has_mark = hit
            .is_stale
            .zip(item.is_stale)
            .is_none_or(|(seen, is)| seen == is);
        let has_token = hit.is_stale != Some(false) || hit.has_won == is_created;
        // memcached pads a number that has become shorter.
        hit.data.trim_end() == data && hit.flags == *flags && has_ttl && has_mark && has_token
    }

    /// The item afterwards, if one server that holds `before` gives this outcome.
    fn on(&self, outcome: &Outcome, before: Option<Item>) -> Option<Option<Item>> {
        let (expected, mut after) = execute(&self.command, before.clone());
        let fits = match outcome {
            Outcome::Hit(hit) => {
                let shown = before.as_ref().or(after.as_ref());
                expected == Outcome::Done && shown.is_some_and(|item| self.shows(hit, item, before.is_none()))
            }
            outcome => *outcome == expected,
        };
        if let Some(item) = after.as_mut()
            && *outcome != Outcome::Conflict
        {
            item.sources.insert(self.number);
        }
        fits.then_some(after)
    }

    /// The item afterwards, if a cluster that holds `before` may give this operation's outcome.
    fn allowed(&self, before: Option<&Item>) -> Option<Option<Item>> {
        let Allowances {
            has_copies,
            moves_items,
            faults,
            ..
        } = self.allowances;
        let has_faults = faults != Faults::None;
        let is_single = before.is_some_and(|item| !item.can_be_copied);
        let may_vanish = faults == Faults::LoseItems || is_single && (moves_items || has_faults);
        let Some(outcome) = &self.outcome else {
            // If it has not happened, the search puts it last.
            let (outcome, after) = execute(&self.command, before.cloned());
            let is_add = matches!(self.command, Command::Store(Mode::Add, _));
            return Some(match outcome {
                Outcome::Conflict if is_add && may_vanish => execute(&self.command, None).1,
                _ => after,
            });
        };
        let is_mirrored = self.servers == Servers::Mirrors;
        match (&self.command, outcome) {
            // One server lacks the item, and the others have taken the command.
            (Command::Touch(_), Outcome::Absent) if is_mirrored => {
                return Some(execute(&self.command, before.cloned()).1);
            }
            // These go to only one server, so the others keep the item.
            (Command::GetAndTouch(_), Outcome::Absent) if is_mirrored => return Some(before.cloned()),
            (Command::GetAndTouch(..0), _) if is_mirrored && self.on(outcome, before.cloned()).is_some() => {
                return Some(before.cloned());
            }
            (Command::Lease, _) if is_mirrored && before.is_some() && self.on(outcome, None).is_some() => {
                return Some(before.cloned());
            }
            _ => {}
        }
        let is_excused = match (&self.command, outcome) {
            (Command::Get | Command::GetAndTouch(_), Outcome::Hit(_)) if is_mirrored => self.overlaps_write,
            (Command::Get, Outcome::Absent) => has_faults || may_vanish || has_copies && self.overlaps_write,
            (Command::Delete(None), Outcome::Done) => has_faults && before.is_none(),
            (Command::Store(Mode::Cas(_), _) | Command::Delete(Some(_)), Outcome::Conflict) => {
                before.is_some() && (moves_items || has_faults)
            }
            _ => false,
        };
        self.on(outcome, before.cloned())
            .or_else(|| is_excused.then(|| before.cloned()))
            .or_else(|| self.on(outcome, None).filter(|_| may_vanish))
    }

    /// The state after this operation, or `None` if it cannot come next.
    pub(crate) fn after(&self, state: &State) -> Option<State> {
        let mut last = state.last.clone();
        if self.outcome.is_some() {
            let before = last.insert(self.connection, self.number);
            if self.follows.is_some() && self.follows != before {
                return None;
            }
        }
        let missed = state
            .missed
            .as_ref()
            .and_then(|missed| self.allowed(Some(missed)));
        let Some(item) = self.allowed(state.item.as_ref()) else {
            return missed.map(|item| State {
                item,
                missed: None,
                last,
            });
        };
        let has_missed = self.allowances.faults == Faults::LoseItems
            && matches!(
                (&self.command, &self.outcome),
                (Command::Lease, Some(Outcome::Hit(hit))) if hit.has_won && hit.data.is_empty()
            );
        let missed = match has_missed {
            true => state.missed.clone().or_else(|| state.item.clone()),
            false => missed.flatten(),
        };
        let missed = missed.filter(|missed| item.as_ref() != Some(missed));
        Some(State { item, missed, last })
    }
}

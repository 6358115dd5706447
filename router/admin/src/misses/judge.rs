//! Decides why one sampled get has missed, and which event is to blame. This module does no I/O.

use std::sync::Arc;

use invalidation::Pattern;
use miss_reason::{Cause, Evidence, Finding, Futile, Note, Reason, State, Tick, classify};
use servers::server::Address;
use service::history::MarkId;

use super::places::{Place, Rings, owners};
use super::witness::Signs;
use proxy::counters::misses::Miss;
use proxy::route::pool::hash::ring::KeyRing;

/// How long a sign at a server leaves it open what has happened to a key without a note.
const SIGN_SECONDS: u32 = 3600;
/// How long a key without a note is taken to wait for a delete by prefix, if it may not be read.
const DELETING_SECONDS: u32 = 60;
/// After a pool that had room has lost servers, its evictions count for that event this long without doubt.
const SQUEEZED_SECONDS: u32 = 3600;
/// A copy that is lost within this long after another may not have been refilled.
pub(super) const REFILL_SECONDS: u32 = 60;
/// By default, `cache-node` shortens a time to live by up to this part of it.
const JITTER_PART: u32 = 10;

/// The keys whose items an event has removed.
#[derive(Clone)]
pub(super) enum Keys {
    All,
    Matching(Vec<Pattern>),
    /// The keys that had no copy outside these servers, under the rings of that time.
    OfServers(Vec<Address>, Rings),
    /// The keys of a pool that have kept none of their servers.
    Moved(String, [Arc<KeyRing>; 2]),
}

impl Keys {
    pub(super) fn have(&self, place: &Place) -> bool {
        let key = &place.key[..];
        match self {
            Self::All => true,
            Self::Matching(patterns) => patterns.iter().any(|pattern| pattern.matches(key)),
            Self::OfServers(lost, rings) => match rings.get(&place.pool) {
                Some(ring) => owners(ring, key).all(|owner| lost.contains(owner)),
                None => place.servers.iter().any(|server| lost.contains(server)),
            },
            Self::Moved(pool, [before, after]) => {
                *pool == place.pool && owners(after, key).all(|owner| !before.is_owner(owner, key))
            }
        }
    }
}

/// An event that may have removed the items which were stored before it.
#[derive(Clone)]
pub(super) struct Loss {
    pub mark: MarkId,
    pub at: Tick,
    /// For an outage its start: only the stores since then were lost.
    pub since: Tick,
    pub keys: Keys,
    pub reason: Reason,
    /// False for an event that should have kept the items, such as a warm change. It gets the blame only if nothing
    /// else explains a miss.
    pub is_certain: bool,
    /// The signs of the servers at that time.
    pub signs: Signs,
    /// Whether the event came before the router's start, so that no key has a note from before it.
    pub is_inherited: bool,
    /// Whether the event is a cold change whose old servers could have passed on their items.
    pub could_be_warm: bool,
}

/// Whether a miss would have been a hit without an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    Sure(MarkId),
    /// The key may have been missing anyway. Such misses count as far as they exceed the usual ones.
    Doubtful(MarkId),
}

/// All that is known about one miss.
pub(super) struct Case<'c> {
    pub miss: &'c Miss,
    pub place: &'c Place,
    /// What the key's `cache-node` servers have found.
    pub finding: Finding,
    /// The signs of the key's servers. `has_unseen` is false for those whose samples the router has read.
    pub signs: Signs,
    /// The outage of the key's servers, and whether they still do not answer.
    pub outage: Option<(MarkId, bool)>,
    /// The events so far, oldest first.
    pub losses: &'c [Loss],
}

impl Case<'_> {
    /// The reason of the miss, and the event that has caused it.
    pub(super) fn judge(&self) -> (Reason, Option<Blame>) {
        let is_down = self.outage.is_some_and(|(_, lasts)| lasts);
        let certain = self.loss(|loss| loss.is_certain && loss.reason != Reason::Unavailable);
        if self.miss.is_unanswered || is_down {
            // Keys that wait for their delete by prefix may not be read, but the delete is the reason.
            let deleting =
                certain.filter(|loss| self.outage.is_none() && matches!(loss.keys, Keys::Matching(_)));
            let get = &self.miss.get;
            return match (deleting, self.outage) {
                (Some(loss), _) if self.note().is_some() => (loss.reason, self.blame(loss.mark, loss.signs)),
                (Some(loss), _) if get.at <= loss.at.plus(DELETING_SECONDS) => {
                    (loss.reason, Some(Blame::Doubtful(loss.mark)))
                }
                (_, outage) => {
                    // The failures that make the router eject a server come before that event, and before any other.
                    let ejection =
                        certain.filter(|loss| matches!(loss.keys, Keys::Moved(..)) && get.at <= loss.at);
                    let mark = outage.map(|(mark, _)| mark).or(ejection.map(|loss| loss.mark));
                    let was_flushed = self
                        .note()
                        .zip(self.flushed_at())
                        .is_some_and(|(note, at)| note.at < at);
                    let blame = match mark {
                        Some(mark) if !was_flushed => self.blame(mark, self.signs),
                        _ => None,
                    };
                    (Reason::Unavailable, blame)
                }
            };
        }
        if self.futile().is_some() {
            return (Reason::Compulsory, None);
        }
        // A store that a server has missed leaves a pending delete, which that server takes for a client's.
        let unstored = if self.had_item() {
            self.loss(|loss| loss.reason == Reason::Unavailable)
        } else {
            None
        };
        let (evidence, loss) = match self.finding {
            Finding::Deleted if unstored.is_none() => (only(Reason::Invalidated), None),
            Finding::Expired => (only(Reason::Expired), None),
            Finding::Vanished if self.signs.evicted.is_some() => (only(Reason::Evicted), None),
            Finding::Flushed | Finding::Matched => {
                let loss = self.removal().or(certain);
                let reason = loss.map_or(Reason::Invalidated, |loss| loss.reason);
                // The node has seen the item, so it was stored even if this router has no note.
                let blame = loss.and_then(|loss| match self.note() {
                    Some(note) if note.at <= loss.at => self.blame(loss.mark, loss.signs),
                    _ if loss.signs.evicted.is_some() => Some(Blame::Doubtful(loss.mark)),
                    _ => Some(Blame::Sure(loss.mark)),
                });
                return (classify(only(reason)), blame);
            }
            _ => self.by_own_note(certain.or(unstored)),
        };
        match classify(evidence) {
            Reason::Evicted => (
                Reason::Evicted,
                self.removal_of_servers().or_else(|| self.lost_replica()),
            ),
            reason => (reason, loss.and_then(|loss| self.blame(loss.mark, loss.signs))),
        }
    }

    /// What is known of the miss beyond its `reason`.
    pub(super) fn cause(&self, reason: Reason) -> Option<Cause> {
        let loss = || self.loss(|loss| loss.reason == reason && loss.is_certain);
        match reason {
            Reason::Compulsory => self.futile().map(Cause::Futile),
            Reason::Unavailable => self.outage.filter(|(_, lasts)| *lasts).map(|_| Cause::ServerDown),
            Reason::NodeCold => loss()
                .filter(|loss| self.needed_a_copy(loss))
                .map(|_| Cause::OnlyCopy),
            Reason::Remapped => loss()
                .filter(|loss| loss.could_be_warm)
                .map(|_| Cause::ColdChange),
            Reason::Unknown
                if self.note().is_none()
                    && self.loss(|loss| loss.is_inherited && loss.is_certain).is_some() =>
            {
                Some(Cause::Reboot)
            }
            Reason::Unknown if !self.signs.has_sample && self.signs.is_shared(self.miss.get.at) => {
                Some(Cause::SharedMemcached)
            }
            _ => None,
        }
    }

    /// Whether a second copy of the key would have outlasted `loss`.
    fn needed_a_copy(&self, loss: &Loss) -> bool {
        let Keys::OfServers(_, rings) = &loss.keys else {
            return false;
        };
        let is_near = |other: &&Loss| other.at.max(loss.at) <= other.at.min(loss.at).plus(REFILL_SECONDS);
        let mut restarts = self
            .losses
            .iter()
            .filter(|other| other.reason == Reason::NodeCold && other.is_certain);
        let ring = rings.get(&self.place.pool);
        ring.is_some_and(|ring| !ring.has_copies() && ring.addresses().count() > 1)
            && restarts.all(|other| !is_near(&other) || other.keys.have(self.place))
    }

    /// When all servers were last flushed before the get.
    fn flushed_at(&self) -> Option<Tick> {
        let flushes = self.losses.iter().filter(|loss| {
            matches!(loss.keys, Keys::All) && loss.reason == Reason::Invalidated && self.has_begun(loss)
        });
        flushes.map(|loss| loss.at).max()
    }

    /// A flush can have a delay. Other events are noticed after their first misses.
    fn has_begun(&self, loss: &Loss) -> bool {
        !matches!(loss.keys, Keys::All) || !loss.is_certain || loss.at <= self.miss.get.at.plus(1)
    }

    /// The events that can have caused the miss, oldest first. A flush of all servers would also have removed the items
    /// that earlier events have lost.
    fn suspects(&self) -> impl DoubleEndedIterator<Item = &Loss> {
        let flushed_at = self.flushed_at();
        self.losses.iter().filter(move |loss| Some(loss.at) >= flushed_at)
    }

    /// The key's note, unless it says nothing.
    fn note(&self) -> Option<Note> {
        self.miss.get.note.filter(|note| note.state != State::Unknown)
    }

    /// Why the key's last store has had no effect. If the router refuses a value, a node sees only a delete.
    fn futile(&self) -> Option<Futile> {
        match (self.note().map(|note| note.state), self.finding) {
            (Some(State::Futile(why)), Finding::Nothing | Finding::Unknown | Finding::Deleted) => Some(why),
            (_, finding) => finding.futile(),
        }
    }

    /// Blames an eviction on the last change of the key's pool, if servers have left in it.
    fn removal_of_servers(&self) -> Option<Blame> {
        let (loss, [before, after]) = self.suspects().rev().find_map(|loss| match &loss.keys {
            Keys::Moved(pool, rings) if *pool == self.place.pool => Some((loss, rings)),
            _ => None,
        })?;
        let had_room = loss
            .signs
            .evicted
            .is_none_or(|at| at.plus(SQUEEZED_SECONDS) < loss.at);
        let is_smaller = after.addresses().count() < before.addresses().count();
        if had_room && is_smaller && self.miss.get.at <= loss.at.plus(SQUEEZED_SECONDS) {
            return Some(Blame::Sure(loss.mark));
        }
        let mut old = before.addresses();
        old.any(|old| after.addresses().all(|new| new != old))
            .then_some(Blame::Doubtful(loss.mark))
    }

    /// A key that one server has evicted would still hit if its other replica were not down, or had not been emptied.
    fn lost_replica(&self) -> Option<Blame> {
        let servers = Some(&self.place.servers).filter(|servers| servers.len() > 1)?;
        let has_emptied = |loss: &&Loss| {
            let is_ours = matches!(&loss.keys, Keys::OfServers(lost, _) if servers.iter().any(|server| lost.contains(server)));
            let is_later = self.note().is_none_or(|note| note.at <= loss.at);
            // The evictions after a lower limit would have come anyway.
            let has_same_memory = self.signs.shrunk < Some(loss.at);
            is_ours && is_later && has_same_memory && loss.is_certain && loss.reason == Reason::NodeCold
        };
        let emptied = self.suspects().rfind(has_emptied).map(|loss| loss.mark);
        emptied
            .max(self.outage.map(|(mark, _)| mark))
            .map(Blame::Doubtful)
    }

    /// The evidence without a finding of a node. A server's signs show what else can have happened to the key, and
    /// only a reason that is left alone counts.
    fn by_own_note<'l>(&'l self, loss: Option<&'l Loss>) -> (Evidence, Option<&'l Loss>) {
        let signs = &self.signs;
        let now = self.miss.get.at;
        let note = self.note().filter(|note| note.state != State::DeletedUnseen);
        let since = Some(note.map_or(now.minus(SIGN_SECONDS), |note| note.at));
        // A node would have reported a delete, or an expiry that it has seen.
        let would_report = signs.has_sample && self.finding != Finding::Unknown;
        let [expired, deleted] =
            [signs.expired, signs.deleted_by_others].map(|sign| sign >= since && !would_report);
        let evicted = signs.evicted >= since;
        let is_shared = signs.is_shared(now);
        let Some(note) = note else {
            // A server that has kept its items, but not its notes, may have evicted the key or let it expire.
            let is_removal = |loss: &Loss| match loss.is_certain {
                true => loss.reason != Reason::Unavailable,
                false => loss.is_inherited && (evicted || signs.expired >= since),
            };
            let loss = self.loss(|loss| is_removal(loss) && loss.signs.has_unseen(now));
            let was_deleted = self
                .miss
                .get
                .note
                .is_some_and(|note| note.state == State::DeletedUnseen);
            let is_untracked = self.miss.get.note != self.note();
            let may_be_unseen = is_untracked
                || loss.is_some()
                || signs.has_unseen(now) && (evicted || expired || deleted || was_deleted);
            let is_new = !may_be_unseen && !self.place.servers.is_empty();
            return (Evidence::NONE.with(Reason::Compulsory, is_new), loss);
        };
        if matches!(note.state, State::Futile(_)) {
            // A node has seen a later store.
            return (Evidence::NONE, None);
        }
        let alone = |reason, others: bool| Evidence::NONE.with(reason, !(is_shared && others));
        let has_expired = |slack| matches!(note.state, State::Stored { expires } if expires <= slack);
        match loss {
            _ if note.state == State::Deleted => {
                let is_old = note.at.plus(1) < now;
                return (alone(Reason::Invalidated, is_old && (evicted || expired)), None);
            }
            // A flush comes before the expiry only if the item was still there.
            Some(loss)
                if note.has_item(if loss.reason == Reason::Invalidated {
                    loss.at
                } else {
                    now
                }) =>
            {
                let later = [signs.evicted, signs.deleted_by_others]
                    .into_iter()
                    .max()
                    .flatten();
                return (alone(loss.reason, later > Some(loss.at)), Some(loss));
            }
            // memcached counts whole seconds, so an item can expire up to one second early.
            _ if has_expired(now) || has_expired(now.plus(1)) && !evicted => {
                return (alone(Reason::Expired, evicted || deleted), None);
            }
            _ => {}
        }
        let kept = self.loss(|loss| !loss.is_certain);
        let evicted = evicted || kept.is_some_and(|loss| loss.signs.evicted >= since);
        let expired = match note.state {
            State::Stored { expires } if signs.has_sample && expires != Tick::NEVER => has_expired(
                Tick(
                    now.0
                        .saturating_add(expires.0.saturating_sub(note.at.0) / JITTER_PART),
                )
                .plus(1),
            ),
            State::Stored { .. } => expired && is_shared,
            _ => signs.expired >= since,
        };
        match (evicted, deleted, expired) {
            (true, false, false) => (only(Reason::Evicted), None),
            (false, true, false) => (only(Reason::Invalidated), None),
            (false, false, true) => (only(Reason::Expired), None),
            (false, false, false) => (kept.map_or(Evidence::NONE, |loss| only(loss.reason)), kept),
            _ => (Evidence::NONE, None),
        }
    }

    /// The first of the `wanted` events that has hit the key since its note. Without a note, it is the last one.
    fn loss(&self, wanted: impl Fn(&Loss) -> bool) -> Option<&Loss> {
        let mut losses = self.suspects().filter(|loss| {
            let is_in_time = self
                .note()
                .is_none_or(|note| (loss.since..=loss.at).contains(&note.at));
            is_in_time && wanted(loss) && self.has_begun(loss) && loss.keys.have(self.place)
        });
        if self.note().is_some() {
            losses.next()
        } else {
            losses.next_back()
        }
    }

    /// The event that has caused a node's finding of a flush or a delete by prefix. The note may be outdated.
    fn removal(&self) -> Option<&Loss> {
        let fits = |loss: &Loss| match (&loss.keys, self.finding) {
            (Keys::Matching(_), finding) => finding == Finding::Matched,
            (_, Finding::Matched) => false,
            _ => loss.is_certain && matches!(loss.reason, Reason::Invalidated | Reason::NodeCold),
        };
        let last = || {
            self.suspects()
                .rfind(|loss| fits(loss) && loss.keys.have(self.place))
        };
        self.loss(fits).or_else(last)
    }

    fn had_item(&self) -> bool {
        self.miss
            .get
            .note
            .is_some_and(|note| note.has_item(self.miss.get.at))
    }

    /// Blames the event `mark` if the get could have hit without it. `signs` are those from before the event.
    fn blame(&self, mark: MarkId, signs: Signs) -> Option<Blame> {
        let now = self.miss.get.at;
        match self.miss.get.note {
            Some(note) if self.had_item() && signs.evicted < Some(note.at) && !signs.is_shared(now) => {
                Some(Blame::Sure(mark))
            }
            _ => (self.had_item() || signs.has_unseen(now)).then_some(Blame::Doubtful(mark)),
        }
    }
}

const fn only(reason: Reason) -> Evidence {
    Evidence::NONE.with(reason, true)
}

#[cfg(test)]
mod tests {
    use miss_reason::{Futile, KeyHash, Note};
    use service::history::{History, Tone};

    use super::{
        Address, Blame, Case, Finding, Keys, Loss, MarkId, Miss, Pattern, Place, Reason, Signs, State, Tick,
    };
    use proxy::counters::misses::Get;

    fn at(seconds: u32) -> Tick {
        Tick::START.plus(seconds)
    }

    fn mark() -> MarkId {
        History::default().mark_with_cost(0, Tone::Warn, "", "")
    }

    /// The miss of `user:1` at second 100. Its note is from second 10, and the events are from second 50.
    #[derive(Clone)]
    struct Story {
        state: Option<State>,
        finding: Finding,
        signs: Signs,
        loss: Option<(Keys, Reason, bool)>,
        is_unanswered: bool,
        servers: &'static [&'static str],
        outage: Option<(MarkId, bool)>,
        /// The event of a flush of all servers at second 70.
        flush: Option<MarkId>,
    }

    fn stored(expires: Tick) -> Story {
        Story {
            state: Some(State::Stored { expires }),
            finding: Finding::Nothing,
            signs: Signs::default(),
            loss: None,
            is_unanswered: false,
            servers: &["a:1"],
            outage: None,
            flush: None,
        }
    }

    impl Story {
        fn with(mut self, edit: impl FnOnce(&mut Self)) -> Self {
            edit(&mut self);
            self
        }

        fn after(self, keys: Keys, reason: Reason, is_certain: bool) -> Self {
            self.with(|story| story.loss = Some((keys, reason, is_certain)))
        }

        fn judge(self) -> (Reason, Option<Blame>) {
            let key = b"user:1";
            let signs = self.signs;
            let get = Get {
                hash: KeyHash::of(key),
                at: at(100),
                note: self.state.map(|state| Note { at: at(10), state }),
                weight: 1.0,
            };
            let loss = self.loss.map(|(keys, reason, is_certain)| Loss {
                mark: mark(),
                at: at(50),
                since: Tick(0),
                keys,
                reason,
                is_certain,
                signs,
                is_inherited: false,
                could_be_warm: false,
            });
            let flush = loss.clone().zip(self.flush).map(|(loss, mark)| Loss {
                mark,
                at: at(70),
                keys: Keys::All,
                reason: Reason::Invalidated,
                is_certain: true,
                ..loss
            });
            let case = Case {
                miss: &Miss {
                    key: key[..].into(),
                    get,
                    is_unanswered: self.is_unanswered,
                },
                place: &Place {
                    pool: "main".to_owned(),
                    key: key.to_vec(),
                    servers: self
                        .servers
                        .iter()
                        .map(|server| Address::written(server))
                        .collect(),
                },
                finding: self.finding,
                signs,
                outage: self.outage,
                losses: &Vec::from_iter(loss.into_iter().chain(flush)),
            };
            case.judge()
        }
    }

    fn server(address: &str) -> Keys {
        Keys::OfServers(vec![Address::written(address)], Default::default())
    }

    #[test]
    fn an_eviction_needs_evictions_at_the_server_since_the_store() {
        let with = |evicted| {
            stored(Tick::NEVER)
                .with(|story| story.signs.evicted = evicted)
                .judge()
                .0
        };
        let reasons = [None, Some(at(5)), Some(at(20))].map(with);
        assert_eq!(reasons, [Reason::Unknown, Reason::Unknown, Reason::Evicted]);
    }

    #[test]
    fn with_other_writers_only_a_reason_that_is_left_alone_counts() {
        let shared = stored(Tick::NEVER).with(|story| story.signs.stored_by_others = Some(at(90)));
        let unseen = shared.clone().with(|story| story.state = None);
        let evicting = |story: &mut Story| story.signs.evicted = Some(at(90));
        let deleting = |story: &mut Story| story.signs.deleted_by_others = Some(at(90));
        for (story, expected) in [
            (shared.clone().with(evicting), Reason::Evicted),
            (shared.clone().with(deleting), Reason::Invalidated),
            (shared.clone().with(evicting).with(deleting), Reason::Unknown),
            (
                shared
                    .with(evicting)
                    .with(|story| story.finding = Finding::Deleted),
                Reason::Invalidated,
            ),
            (unseen.clone(), Reason::Compulsory),
            (unseen.with(evicting), Reason::Unknown),
        ] {
            assert_eq!(story.judge().0, expected);
        }
    }

    #[test]
    fn an_event_is_blamed_only_for_its_own_keys_and_for_gets_that_would_have_hit() {
        let crash = |story: Story, address| story.after(server(address), Reason::NodeCold, true).judge();
        let lasting = stored(Tick::NEVER);
        let sure = Some(Blame::Sure(mark()));
        assert_eq!(crash(lasting.clone(), "a:1"), (Reason::NodeCold, sure));
        assert_eq!(crash(lasting.clone(), "b:1"), (Reason::Unknown, None));
        assert_eq!(crash(stored(at(70)), "a:1"), (Reason::Expired, None));
        assert_eq!(
            crash(lasting.clone().with(|story| story.state = None), "a:1"),
            (Reason::Compulsory, None)
        );
        let full = lasting.with(|story| story.signs.evicted = Some(at(40)));
        assert_eq!(
            crash(full, "a:1"),
            (Reason::NodeCold, Some(Blame::Doubtful(mark())))
        );
        let flushed = stored(at(70)).after(Keys::All, Reason::Invalidated, true);
        assert_eq!(flushed.judge(), (Reason::Invalidated, None));
    }

    #[test]
    fn an_eviction_may_be_due_to_the_loss_of_the_other_replica() {
        let evicted = stored(Tick::NEVER).with(|story| {
            story.servers = &["a:1", "b:1"];
            story.finding = Finding::Vanished;
            story.signs.evicted = Some(at(90));
        });
        let emptied = |address| evicted.clone().after(server(address), Reason::NodeCold, true);
        let doubtful = Some(Blame::Doubtful(mark()));
        for (story, blame) in [
            (evicted.clone(), None),
            (
                evicted.clone().with(|story| story.outage = Some((mark(), false))),
                doubtful,
            ),
            (emptied("b:1"), doubtful),
            (emptied("c:1"), None),
            (
                emptied("b:1").with(|story| story.signs.shrunk = Some(at(40))),
                doubtful,
            ),
            (
                emptied("b:1").with(|story| story.signs.shrunk = Some(at(80))),
                None,
            ),
            (
                evicted.clone().after(server("b:1"), Reason::NodeCold, false),
                None,
            ),
        ] {
            assert_eq!(story.judge(), (Reason::Evicted, blame));
        }
    }

    #[test]
    fn a_key_with_an_unknown_past_has_no_reason_unless_a_node_knows_one() {
        let story = stored(Tick::NEVER).with(|story| story.state = Some(State::Unknown));
        let with = |finding| story.clone().with(|story| story.finding = finding).judge().0;
        let reasons = [Finding::Nothing, Finding::Unknown, Finding::Expired].map(with);
        assert_eq!(reasons, [Reason::Unknown, Reason::Unknown, Reason::Expired]);
    }

    #[test]
    fn a_store_without_effect_is_no_store_and_no_event_has_lost_it() {
        let refused = stored(Tick::NEVER).with(|story| story.state = Some(State::Futile(Futile::TooLarge)));
        let dated = stored(Tick::NEVER).with(|story| story.finding = Finding::PastDate);
        for story in [
            refused.clone().with(|story| story.finding = Finding::Deleted),
            refused,
            dated,
        ] {
            let story = story.with(|story| story.signs.evicted = Some(at(90)));
            assert_eq!(
                story.after(server("a:1"), Reason::NodeCold, true).judge(),
                (Reason::Compulsory, None)
            );
        }
    }

    #[test]
    fn a_warm_change_is_blamed_only_if_nothing_else_explains_the_miss() {
        let moved = |expires| stored(expires).after(Keys::All, Reason::Remapped, false);
        assert_eq!(
            moved(Tick::NEVER).judge(),
            (Reason::Remapped, Some(Blame::Sure(mark())))
        );
        let full = moved(Tick::NEVER).with(|story| story.signs.evicted = Some(at(40)));
        assert_eq!(full.judge(), (Reason::Evicted, None));
        let jittered = moved(at(108)).with(|story| story.signs.has_sample = true);
        assert_eq!(jittered.judge(), (Reason::Expired, None));
    }

    #[test]
    fn a_key_that_waits_for_its_delete_by_prefix_counts_as_deleted() {
        let blocked = stored(Tick::NEVER).with(|story| story.is_unanswered = true);
        let after = |prefix: &str| {
            let keys = Keys::Matching(vec![Pattern(vec![prefix.into(), Vec::new()])]);
            blocked.clone().after(keys, Reason::Invalidated, true).judge().0
        };
        assert_eq!(
            [after("user:"), after("page:")],
            [Reason::Invalidated, Reason::Unavailable]
        );
    }

    #[test]
    fn no_miss_after_a_flush_of_all_is_blamed_on_an_earlier_event() {
        let mut history = History::default();
        let [_crash, flush] = [0, 1].map(|at| history.mark_with_cost(at, Tone::Warn, "", ""));
        let story = stored(Tick::NEVER)
            .after(server("a:1"), Reason::NodeCold, true)
            .with(|story| story.flush = Some(flush));
        for finding in [Finding::Nothing, Finding::Flushed] {
            let verdict = story.clone().with(|story| story.finding = finding).judge();
            assert_eq!(verdict, (Reason::Invalidated, Some(Blame::Sure(flush))));
        }
        let down = story.with(|story| story.outage = Some((mark(), true)));
        assert_eq!(down.judge(), (Reason::Unavailable, None));
    }
}

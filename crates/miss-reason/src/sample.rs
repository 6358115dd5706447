//! Notes about a sample of keys, in fixed memory and without locks.
//!
//! The sample begins with all keys. Each time that its table is full, it goes up one *level* and keeps half of them.
//! A few popular keys can cause many of the misses, and would then be in the sample or not by chance. So a second,
//! small table has the keys that were written last and those that are read most, whatever their hash. A key's hash must
//! never decide whether it gets there, or the keys of the first table would count too little or too much.
//!
//! Threads that write the same place at once can lose a note. That changes an estimate by one miss.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64};

use crate::note::{Finding, KeyHash, Note, SPARE_BITS, State, Tick};

/// The places for sampled keys: 2 MiB. The table counts as full at about 80,000 keys.
pub const PLACES: usize = 1 << 17;
/// A search for new notes skips this many places at once if none of them has any.
const BLOCK: usize = WINDOW;
const BLOCKS: usize = PLACES / BLOCK;
/// The slots for keys that were written last or are read most: 264 KiB.
const SLOTS: usize = 1 << 13;
/// A key is popular once it leads the other keys of its slot by this many counted reads. The lead has a limit, so that a
/// key which is no longer read soon gives way.
const LEAD_MIN: u8 = 2;
const LEAD_MAX: u8 = 16;
/// A key lies in one of this many places after its first.
const WINDOW: usize = 32;
/// The smallest sample has one key in 16 million.
const LEVEL_MAX: u32 = 24;
/// A full table forgets a key that nothing has happened to for this long, before it goes up a level.
const REACH_SECONDS: u32 = 86_400;

#[derive(Debug, Default)]
struct Place {
    /// The key's hash, with its last [`Finding`] in the spare bits. Zero if the place was never used.
    key: AtomicU64,
    note: AtomicU64,
}

impl Place {
    #[inline(always)]
    fn has(&self, hash: KeyHash) -> bool {
        self.key.load(Relaxed) ^ hash.0 <= SPARE_BITS
    }

    fn note(&self) -> Note {
        Note::from_bits(self.note.load(Relaxed))
    }

    fn take(&self, hash: KeyHash, note: u64) {
        self.note.store(note, Relaxed);
        self.key.store(hash.with(Finding::Nothing), Relaxed);
    }

    fn is_outdated(&self, now: Tick) -> bool {
        self.note().at.plus(REACH_SECONDS) < now
    }
}

/// Two places of the second table.
#[derive(Debug, Default)]
#[repr(align(32))]
struct Slot {
    written: Place,
    popular: Place,
}

/// How the sample covers one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cover {
    /// All keys like this one have notes.
    Whole,
    /// The key stands for this many keys.
    OneIn(u32),
    /// The sample cannot know the key.
    Outside,
}

/// Notes about a sample of keys.
#[derive(Debug)]
pub struct Sample {
    /// The largest hash that gets a note.
    noted_max: AtomicU64,
    /// The level whose keys have had notes for long enough. It is above that of `noted_max` after the sample has grown.
    level: AtomicU32,
    grown_at: AtomicU32,
    places: Box<[Place; PLACES]>,
    /// For each block of places, the time of the youngest note of a key whose first place is in it.
    youngest: Box<[AtomicU32; BLOCKS]>,
    slots: Box<[Slot; SLOTS]>,
    /// By how many reads the popular key of each slot leads.
    leads: Box<[AtomicU8; SLOTS]>,
}

fn table<T: Default + std::fmt::Debug, const N: usize>() -> Box<[T; N]> {
    let places: Box<[T]> = std::iter::repeat_with(T::default).take(N).collect();
    places.try_into().expect("it has N places")
}

/// The first place of a key, before it is cut to a table's size. The level uses the hash's other end.
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "a part of the hash")]
const fn home(hash: KeyHash) -> usize {
    hash.0 as usize >> 4
}

impl Default for Sample {
    fn default() -> Self {
        Self {
            noted_max: AtomicU64::new(u64::MAX),
            level: AtomicU32::new(0),
            grown_at: AtomicU32::new(0),
            places: table(),
            youngest: table(),
            slots: table(),
            leads: table(),
        }
    }
}

impl Sample {
    /// The sample has one key in 2 to the power of this.
    #[inline]
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level.load(Relaxed)
    }

    /// Goes up to `level`, if the sample is below it.
    pub fn shrink_to(&self, level: u32) {
        let level = level.min(LEVEL_MAX);
        if self.level.fetch_max(level, Relaxed) == 0 && level > 0 {
            // Writes do not update these places at level 0.
            for Slot { written, popular } in self.slots.iter() {
                written.key.store(0, Relaxed);
                let noted = self.noted(KeyHash::from_bits(popular.key.load(Relaxed)));
                popular
                    .note
                    .store(noted.map_or(0, |place| place.note.load(Relaxed)), Relaxed);
            }
        }
        self.noted_max.fetch_min(u64::MAX >> level, Relaxed);
    }

    /// Notes a write. Call it for all keys alike, whatever their notes say.
    #[inline(always)]
    pub fn write(&self, hash: KeyHash, note: Note) {
        let first = &self.places[home(hash) % PLACES];
        match self.level() == 0 && first.has(hash) {
            true => {
                first.note.store(note.bits(), Relaxed);
                self.mark_block(hash, note.bits());
            }
            false => self.write_elsewhere(hash, note.bits()),
        }
    }

    /// Lets [`Self::changes`] find a note. The time is rounded up, so that a block is written once a second at most.
    #[inline(always)]
    fn mark_block(&self, hash: KeyHash, note: u64) {
        let youngest = &self.youngest[home(hash) % PLACES / BLOCK];
        let at = (note >> 32) as u32;
        if youngest.load(Relaxed) < at {
            youngest.fetch_max(at | (Tick::PER_SECOND - 1), Relaxed);
        }
    }

    #[inline(never)]
    fn write_elsewhere(&self, hash: KeyHash, note: u64) {
        if self.level() > 0 {
            let Slot { written, popular } = self.slot(hash);
            match written.has(hash) {
                true => written.note.store(note, Relaxed),
                false => written.take(hash, note),
            }
            if popular.has(hash) {
                popular.note.store(note, Relaxed);
            }
        }
        self.write_sampled(hash, note);
    }

    /// Replaces the note of a key, without changing how the key is covered.
    pub fn update(&self, hash: KeyHash, note: Note) {
        let Slot { written, popular } = self.slot(hash);
        for place in [written, popular].into_iter().filter(|place| place.has(hash)) {
            place.note.store(note.bits(), Relaxed);
        }
        self.write_sampled(hash, note.bits());
    }

    /// Counts a read that was chosen without regard to its key. The key that is read most keeps its note.
    #[inline]
    pub fn count_read(&self, hash: KeyHash) {
        let popular = &self.slot(hash).popular;
        let lead = &self.leads[home(hash) % SLOTS];
        match (popular.has(hash), lead.load(Relaxed)) {
            (true, LEAD_MAX..) => {}
            (true, reads) => lead.store(reads + 1, Relaxed),
            (false, reads @ 1..) => lead.store(reads - 1, Relaxed),
            (false, 0) => {
                let known = self.place(hash);
                let (key, note) = known.map_or((hash.with(Finding::Unknown), 0), |place| {
                    (place.key.load(Relaxed), place.note.load(Relaxed))
                });
                popular.note.store(note, Relaxed);
                popular.key.store(key, Relaxed);
                lead.store(1, Relaxed);
            }
        }
    }

    #[inline(always)]
    fn write_sampled(&self, hash: KeyHash, note: u64) {
        if hash.0 > self.noted_max.load(Relaxed) {
            return;
        }
        self.mark_block(hash, note);
        for place in self.window(hash) {
            match place.key.load(Relaxed) {
                key if key ^ hash.0 <= SPARE_BITS => return place.note.store(note, Relaxed),
                0 if self.level() == 0 => return place.take(hash, note),
                0 => break,
                _ => {}
            }
        }
        self.add(hash, note);
    }

    /// Gives a new key the place of one that has left the sample, or else of an outdated one.
    #[cold]
    fn add(&self, hash: KeyHash, note: u64) {
        let now = Note::from_bits(note).at;
        loop {
            let noted_max = self.noted_max.load(Relaxed);
            let is_free = |place: &&Place| !(1..=noted_max).contains(&place.key.load(Relaxed));
            let free = self.window(hash).find(is_free);
            match free.or_else(|| self.window(hash).find(|place| place.is_outdated(now))) {
                _ if hash.0 > noted_max => return,
                Some(place) => return place.take(hash, note),
                None if noted_max.leading_zeros() >= LEVEL_MAX => return,
                None => self.shrink_to(noted_max.leading_zeros() + 1),
            }
        }
    }

    #[inline(always)]
    fn window(&self, hash: KeyHash) -> impl Iterator<Item = &Place> {
        (0..WINDOW).map(move |step| &self.places[(home(hash) + step) % PLACES])
    }

    #[inline(always)]
    fn slot(&self, hash: KeyHash) -> &Slot {
        &self.slots[home(hash) % SLOTS]
    }

    /// The place with a key's note. A sampled key without one in the first table was not written.
    #[inline(always)]
    fn place(&self, hash: KeyHash) -> Option<&Place> {
        let noted = self.noted(hash);
        if noted.is_some() || hash.is_in(self.level()) {
            return noted;
        }
        let Slot { written, popular } = self.slot(hash);
        [popular, written].into_iter().find(|place| place.has(hash))
    }

    /// A key's place in the first table.
    #[inline(always)]
    fn noted(&self, hash: KeyHash) -> Option<&Place> {
        if hash.0 > self.noted_max.load(Relaxed) {
            return None;
        }
        for place in self.window(hash) {
            match place.key.load(Relaxed) {
                key if key ^ hash.0 <= SPARE_BITS => return Some(place),
                0 => break,
                _ => {}
            }
        }
        None
    }

    /// How the sample covers a key.
    #[inline]
    #[must_use]
    pub fn cover(&self, hash: KeyHash) -> Cover {
        let Slot { written, popular } = self.slot(hash);
        match self.level() {
            0 => Cover::Whole,
            _ if written.has(hash) => Cover::Whole,
            _ if popular.has(hash) && self.leads[home(hash) % SLOTS].load(Relaxed) >= LEAD_MIN => {
                Cover::Whole
            }
            level if hash.is_in(level) => Cover::OneIn(1 << level),
            _ => Cover::Outside,
        }
    }

    /// The note of a key, if it has one.
    #[inline]
    #[must_use]
    pub fn read(&self, hash: KeyHash) -> Option<Note> {
        self.place(hash).map(Place::note)
    }

    /// Notes the delete of a key, without knowing whether it had an item.
    pub fn delete(&self, hash: KeyHash, at: Tick) {
        let state = match self.read(hash).map(|note| note.state) {
            Some(State::Unknown | State::Futile(_)) => return,
            None | Some(State::DeletedUnseen) => State::DeletedUnseen,
            Some(State::Stored { .. } | State::Found | State::Deleted) => State::Deleted,
        };
        self.update(hash, Note { at, state });
    }

    /// Calls `examine` with the note of a key that has missed, and keeps the result beyond later writes.
    #[inline(always)]
    pub fn missed(&self, hash: KeyHash, examine: impl FnOnce(Note) -> Finding) -> Finding {
        let Some(place) = self.place(hash) else {
            return Finding::Nothing;
        };
        let finding = examine(place.note());
        place.key.store(hash.with(finding), Relaxed);
        finding
    }

    /// What was found at the last miss of a key.
    #[must_use]
    pub fn finding(&self, hash: KeyHash) -> Finding {
        match self.place(hash) {
            Some(place) => Finding::from_number(place.key.load(Relaxed) & SPARE_BITS),
            None if hash.is_in(self.level()) => Finding::Nothing,
            None => Finding::Unknown,
        }
    }

    /// The sampled keys of `level` whose notes are not older than `since`, from the place `first` on. Each comes with
    /// its place.
    pub fn changes(
        &self,
        since: Tick,
        level: u32,
        first: usize,
    ) -> impl Iterator<Item = (usize, KeyHash, Note)> {
        let most = self.noted_max.load(Relaxed).min(u64::MAX >> level.min(LEVEL_MAX));
        let has_news = move |block: usize| self.youngest[block % BLOCKS].load(Relaxed) >= since.0;
        // A key can lie in the block after that of its first place.
        let blocks =
            (first / BLOCK..BLOCKS).filter(move |block| has_news(*block) || has_news(block + BLOCKS - 1));
        let numbers = blocks.flat_map(move |block| first.max(block * BLOCK)..(block + 1) * BLOCK);
        let places = numbers.map(|number| (number, &self.places[number]));
        let changed = places.filter(move |(_, place)| place.note.load(Relaxed) >= u64::from(since.0) << 32);
        changed.filter_map(move |(number, place)| {
            let key = place.key.load(Relaxed);
            (1..=most)
                .contains(&key)
                .then(|| (number, KeyHash::from_bits(key), place.note()))
        })
    }

    /// Lets a sample grow again after a flood of keys has passed. Call it about once in an hour.
    pub fn grow(&self, now: Tick) {
        let noted = self.noted_max.load(Relaxed).leading_zeros();
        if noted < self.level() {
            // Keys that have just joined the sample would all look as if they were never stored.
            if Tick(self.grown_at.load(Relaxed)).plus(REACH_SECONDS) <= now {
                self.level.store(noted, Relaxed);
            }
        } else if noted > 0 {
            let keys = self.changes(now.minus(REACH_SECONDS), noted, 0).count();
            let spare_levels = (PLACES / 4 / keys.max(1)).max(1).ilog2();
            let noted_max = u64::MAX >> noted.saturating_sub(spare_levels);
            if spare_levels > 0 {
                for place in self.places.iter() {
                    // A key that has left the sample has missed writes since. Its place stays marked as used.
                    if place.key.load(Relaxed).leading_zeros() < noted {
                        place.take(KeyHash::from_bits(u64::MAX), 0);
                    }
                }
            }
            self.noted_max.store(noted_max, Relaxed);
            self.grown_at.store(now.0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cover, Finding, KeyHash, Note, REACH_SECONDS, Sample, State, Tick};

    fn key(number: u32) -> KeyHash {
        KeyHash::of(format!("user:{number}").as_bytes())
    }

    fn stored(at: Tick) -> Note {
        let state = State::Stored { expires: Tick::NEVER };
        Note { at, state }
    }

    /// The number of these keys that the sample estimates to have a note.
    fn estimate(sample: &Sample, keys: std::ops::Range<u32>) -> u32 {
        let known = keys.map(key).filter(|hash| sample.read(*hash).is_some());
        let weights = known.map(|hash| match sample.cover(hash) {
            Cover::Whole => 1,
            Cover::OneIn(keys) => keys,
            Cover::Outside => 0,
        });
        weights.sum()
    }

    #[test]
    fn few_keys_are_all_known_and_many_are_estimated() {
        let sample = Sample::default();
        (0..50_000).for_each(|number| sample.write(key(number), stored(Tick::START)));
        assert_eq!((sample.level(), estimate(&sample, 0..60_000)), (0, 50_000));
        (50_000..500_000).for_each(|number| sample.write(key(number), stored(Tick::START)));
        assert!((2..=4).contains(&sample.level()), "{}", sample.level());
        assert!(estimate(&sample, 0..600_000).abs_diff(500_000) < 10_000);
    }

    #[test]
    fn changes_has_each_new_note_wherever_its_key_lies() {
        let sample = Sample::default();
        (0..60_000).for_each(|number| sample.write(key(number), stored(Tick::START)));
        for round in 1..300 {
            let at = Tick::START.plus(round);
            let written = Vec::from_iter((round..60_300).step_by(300).map(key));
            written.iter().for_each(|hash| sample.write(*hash, stored(at)));
            let found = Vec::from_iter(sample.changes(at, 0, 0));
            assert_eq!(found.len(), written.len());
            assert!(found.iter().all(|(_, hash, _)| written.contains(hash)));
            assert_eq!(sample.changes(at, 0, found[99].0).count(), found.len() - 99);
        }
    }

    #[test]
    fn numbered_keys_of_any_length_fit_as_well_as_random_ones() {
        for digits in [5, 12, 16, 24, 32, 50] {
            let sample = Sample::default();
            for number in 0..50_000 {
                sample.write(
                    KeyHash::of(format!("{number:0digits$}").as_bytes()),
                    stored(Tick::START),
                );
            }
            assert_eq!(sample.level(), 0, "{digits} digits");
        }
    }

    #[test]
    fn a_key_that_is_written_often_is_covered_whatever_its_hash() {
        let sample = Sample::default();
        sample.shrink_to(20);
        assert_eq!(sample.cover(key(1)), Cover::Outside);
        sample.delete(key(1), Tick::START);
        assert_eq!(
            (sample.cover(key(1)), sample.read(key(1))),
            (Cover::Outside, None)
        );
        sample.write(key(1), stored(Tick::START));
        sample.delete(key(1), Tick::START);
        assert_eq!(sample.cover(key(1)), Cover::Whole);
        assert_eq!(sample.read(key(1)).unwrap().state, State::Deleted);
    }

    #[test]
    fn a_popular_key_keeps_its_note_among_any_number_of_other_writes() {
        let sample = Sample::default();
        let popular = 0..24;
        let read = || popular.clone().for_each(|number| sample.count_read(key(number)));
        (0..3).for_each(|_| read());
        for (at, others) in [
            (Tick::START, 100..300_000),
            (Tick::START.plus(9), 300_000..400_000),
        ] {
            popular
                .clone()
                .for_each(|number| sample.write(key(number), stored(at)));
            others.for_each(|number| sample.write(key(number), stored(at)));
            for hash in popular.clone().map(key) {
                assert_eq!(
                    (sample.cover(hash), sample.read(hash)),
                    (Cover::Whole, Some(stored(at)))
                );
            }
        }
    }

    #[test]
    fn a_popular_key_whose_store_was_not_noted_has_an_unknown_past() {
        let sample = Sample::default();
        sample.shrink_to(20);
        (0..3).for_each(|_| sample.count_read(key(1)));
        sample.delete(key(1), Tick::START);
        assert_eq!(sample.read(key(1)).unwrap().state, State::Unknown);
        assert_eq!(
            [1, 2].map(|number| sample.finding(key(number))),
            [Finding::Unknown; 2]
        );
    }

    #[test]
    fn a_finding_outlasts_the_store_that_follows_its_miss() {
        let sample = Sample::default();
        assert_eq!(sample.missed(key(1), |_| Finding::Expired), Finding::Nothing);
        sample.write(key(1), stored(Tick::START));
        sample.missed(key(1), |_| Finding::Expired);
        sample.write(key(1), stored(Tick::START.plus(5)));
        assert_eq!(sample.finding(key(1)), Finding::Expired);
        let changed = |since| sample.changes(Tick::START.plus(since), 0, 0).count();
        assert_eq!((changed(5), changed(6)), (1, 0));
    }

    #[test]
    fn after_a_flood_of_keys_the_sample_grows_again_and_knows_nothing_outdated() {
        let sample = Sample::default();
        (0..400_000).for_each(|number| sample.write(key(number), stored(Tick::START)));
        let days = |count| Tick::START.plus(count * (REACH_SECONDS + 1));
        let level = sample.level();
        sample.grow(days(1));
        let returned = (0..1000).map(key).filter(|hash| !hash.is_in(level));
        assert_eq!(returned.filter_map(|hash| sample.read(hash)).count(), 0);
        (0..1000).for_each(|number| sample.write(key(number), stored(days(1))));
        assert_eq!(sample.level(), level);
        sample.grow(days(2));
        assert_eq!((sample.level(), estimate(&sample, 0..1000)), (0, 1000));
    }
}

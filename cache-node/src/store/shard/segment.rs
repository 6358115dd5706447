//! The log: fills, seals and frees segments. A segment is a frame with a row of metadata. This module tracks
//! live bytes but does not interpret them.

use eviction::Queue;

use super::arena::Arena;
use super::item::{DEAD, Header};
use super::queue::{Fifo, Linked, Links, NONE};
use super::ttl_class::CLASSES;

/// Only clients can assign cas uniques this large, and the store ignores them when it generates new ones.
/// Otherwise one client could make all later cas uniques too large for others.
const CHOSEN_MIN: u64 = 1 << 62;

/// The life cycle of a memory frame that is used as a log segment.
///
/// ```text
/// Unused -> Active -> Sealed -> Leaving -> Unused
///                       '-------------------^   when its last item is removed
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The frame is not a segment: it is free, or holds an index page or pieces of large values.
    Unused,
    /// New cells are being appended to the segment.
    Active,
    /// The segment takes no more cells, and waits in its eviction queue.
    Sealed,
    /// The segment has left its eviction queue. It is being emptied, or all its items have expired and it waits
    /// to be emptied.
    Leaving,
}

/// The metadata of one log segment, a row in the shard's segment table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    /// The segment's sequence number, which forms the high part of cas uniques.
    pub(super) seq: u64,
    /// Bytes written to the segment so far, including dead cells.
    pub(super) used: u32,
    /// Bytes in live cells.
    pub(super) live: u32,
    /// The latest expiry of any item in the segment, or `u32::MAX` if an item never expires.
    pub(super) last_expiry: u32,
    /// When the segment entered its queue: see [`Log::next_turn`].
    pub(super) turn: u64,
    pub(super) links: Links,
    pub(super) state: State,
    pub(super) queue: Queue,
    pub(super) class: u8,
}

impl Linked for Segment {
    fn next(&self) -> u32 {
        self.links.next
    }

    fn links(&mut self) -> &mut Links {
        &mut self.links
    }
}

impl Segment {
    /// The table row for a frame that is not used as a segment.
    pub(super) const UNUSED: Self = Self {
        seq: 0,
        used: 0,
        live: 0,
        last_expiry: 0,
        turn: 0,
        links: Links::ALONE,
        state: State::Unused,
        queue: Queue::Small,
        class: 0,
    };
}

/// A shard's item log: all its segments and their eviction queues.
pub(super) struct Log {
    /// The segment table, indexed by frame number.
    pub(super) rows: Vec<Segment>,
    fifos: [Fifo; 2],
    pub(super) active: [[u32; CLASSES]; 2],
    pub(super) next_seq: u64,
    /// The last result of [`Self::next_turn`].
    pub(super) turn: u64,
    /// Segments with a lower sequence number are flushed.
    pub(super) flushed_below: u64,
    /// The offset added to every cas unique that this shard generates.
    pub(super) cas_base: u64,
    /// The largest cas unique sent to a client. Every later write gets a larger one.
    told: u64,
    /// The number of segments in use.
    pub(super) segments: u32,
    /// The number of segments in use in each eviction queue.
    pub(super) by_queue: [u32; 2],
}

impl Log {
    pub(super) fn new(limit_frames: u32, cas_base: u64) -> Self {
        Self {
            rows: Vec::with_capacity(limit_frames as usize),
            fifos: [Fifo::EMPTY; 2],
            active: [[NONE; CLASSES]; 2],
            next_seq: 1,
            turn: 0,
            flushed_below: 0,
            cas_base,
            told: 0,
            segments: 0,
            by_queue: [0; 2],
        }
    }

    #[inline]
    pub(super) fn segment(&self, frame: u32) -> &Segment {
        &self.rows[frame as usize]
    }

    /// Returns the segment table, indexed by frame number. It includes rows of frames that are now unused.
    pub(super) fn rows(&self) -> &[Segment] {
        &self.rows
    }

    pub(super) fn segments(&self) -> u32 {
        self.segments
    }

    /// Returns the number of segments in an eviction queue, including those still being filled.
    pub(super) fn segments_in(&self, queue: Queue) -> u32 {
        self.by_queue[queue as usize]
    }

    /// Returns the oldest sealed segment of an eviction queue.
    pub(super) fn oldest(&self, queue: Queue) -> Option<u32> {
        self.fifos[queue as usize].oldest()
    }

    /// Iterates over the sealed segments of an eviction queue, oldest first.
    pub(super) fn sealed(&self, queue: Queue) -> impl Iterator<Item = u32> {
        self.fifos[queue as usize].iter(&self.rows)
    }

    /// Whether `pos` lies in a segment.
    #[inline]
    pub(super) fn has(&self, arena: &Arena, pos: usize) -> bool {
        let row = self.rows.get(arena.frame_of(pos) as usize);
        row.is_some_and(|row| row.state != State::Unused)
    }

    /// Numbers the segments and large values in the order in which they enter an eviction queue. Each kind has
    /// its own list, and the numbers tell which of the two oldest is older.
    pub(super) fn next_turn(&mut self) -> u64 {
        self.turn += 1;
        self.turn
    }

    /// Appends a sealed segment to the end of an eviction queue.
    pub(super) fn line_up(&mut self, queue: Queue, frame: u32) {
        self.rows[frame as usize].turn = self.next_turn();
        self.fifos[queue as usize].push(&mut self.rows, frame);
    }

    /// Returns the free bytes in the active segment of this eviction queue and TTL class.
    fn room(&self, arena: &Arena, queue: Queue, class: usize) -> usize {
        match self.active[queue as usize][class] {
            NONE => 0,
            frame => arena.frame_bytes() - self.rows[frame as usize].used as usize,
        }
    }

    /// Allocates `bytes` for a cell and returns its position, or `None` if a new frame is needed and none is
    /// free. An `expires` of zero means never.
    pub(super) fn append(
        &mut self,
        arena: &mut Arena,
        queue: Queue,
        class: usize,
        expires: u32,
        bytes: usize,
    ) -> Option<usize> {
        debug_assert!(bytes <= arena.frame_bytes());
        if self.room(arena, queue, class) < bytes {
            let frame = arena.take()?;
            self.seal(arena, queue, class);
            self.open(arena, frame, queue, class);
        }
        let frame = self.active[queue as usize][class];
        let row = &mut self.rows[frame as usize];
        let offset = row.used as usize;
        #[expect(clippy::cast_possible_truncation, reason = "a cell is smaller than a frame")]
        let bytes = bytes as u32;
        row.used += bytes;
        row.live += bytes;
        row.last_expiry = row.last_expiry.max(if expires == 0 { u32::MAX } else { expires });
        Some(arena.start_of(frame) + offset)
    }

    fn open(&mut self, arena: &Arena, frame: u32, queue: Queue, class: usize) {
        if self.rows.len() <= frame as usize {
            self.rows.resize(frame as usize + 1, Segment::UNUSED);
        }
        #[expect(clippy::cast_possible_truncation, reason = "there are four classes")]
        let class_byte = class as u8;
        let seq = self.upcoming_seq(arena);
        self.rows[frame as usize] = Segment {
            seq,
            state: State::Active,
            queue,
            class: class_byte,
            ..Segment::UNUSED
        };
        self.next_seq = seq + 1;
        self.segments += 1;
        self.by_queue[queue as usize] += 1;
        self.active[queue as usize][class] = frame;
    }

    /// Seals the active segment of this eviction queue and TTL class, if there is one, and appends it to the
    /// queue.
    fn seal(&mut self, arena: &mut Arena, queue: Queue, class: usize) {
        let frame = std::mem::replace(&mut self.active[queue as usize][class], NONE);
        if frame == NONE {
            return;
        }
        self.rows[frame as usize].state = State::Sealed;
        self.line_up(queue, frame);
        if self.rows[frame as usize].live == 0 {
            self.free(arena, frame);
        }
    }

    /// Seals the active segments that `which` selects.
    pub(super) fn seal_where(&mut self, arena: &mut Arena, which: impl Fn(&Segment) -> bool) {
        for queue in [Queue::Small, Queue::Main] {
            for class in 0..CLASSES {
                let frame = self.active[queue as usize][class];
                if frame != NONE && which(&self.rows[frame as usize]) {
                    self.seal(arena, queue, class);
                }
            }
        }
    }

    /// Removes a sealed segment from its eviction queue, so that memory reclaim can empty it.
    pub(super) fn take_out(&mut self, frame: u32) {
        let row = &mut self.rows[frame as usize];
        debug_assert_eq!(row.state, State::Sealed);
        row.state = State::Leaving;
        let queue = row.queue;
        self.fifos[queue as usize].remove(&mut self.rows, frame);
    }

    /// Returns a segment that could not be emptied to the end of its eviction queue.
    pub(super) fn put_back(&mut self, frame: u32) {
        let row = &mut self.rows[frame as usize];
        row.state = State::Sealed;
        let queue = row.queue;
        self.line_up(queue, frame);
    }

    /// Frees a segment that has no live cells.
    pub(super) fn free(&mut self, arena: &mut Arena, frame: u32) {
        let row = &mut self.rows[frame as usize];
        debug_assert_eq!(row.live, 0);
        let queue = row.queue;
        let state = row.state;
        row.state = State::Unused;
        if state == State::Sealed {
            self.fifos[queue as usize].remove(&mut self.rows, frame);
        }
        self.segments -= 1;
        self.by_queue[queue as usize] -= 1;
        arena.give_back(frame);
    }

    /// Marks a cell as dead. Frees its segment if that is sealed and has no live cells left.
    pub(super) fn kill(&mut self, arena: &mut Arena, pos: usize, mut header: Header) {
        header.set(DEAD, true);
        header.write(arena.tail_mut(pos));
        self.lose(arena, pos, header.cell_bytes());
    }

    /// Subtracts `bytes` from the live bytes of the segment that contains `pos`, and frees a sealed segment
    /// that becomes empty.
    pub(super) fn lose(&mut self, arena: &mut Arena, pos: usize, bytes: usize) {
        let frame = arena.frame_of(pos);
        let row = &mut self.rows[frame as usize];
        #[expect(clippy::cast_possible_truncation, reason = "a cell is smaller than a frame")]
        let bytes = bytes as u32;
        row.live -= bytes;
        if row.live == 0 && row.state == State::Sealed {
            self.free(arena, frame);
        }
    }

    /// Raises the latest expiry of the segment that contains `pos` to `expires`, where zero means never.
    pub(super) fn note_expiry(&mut self, arena: &Arena, pos: usize, expires: u32) {
        let row = &mut self.rows[arena.frame_of(pos) as usize];
        row.last_expiry = row.last_expiry.max(if expires == 0 { u32::MAX } else { expires });
    }

    /// Returns the eviction queue and TTL class of the segment that contains `pos`.
    #[inline]
    pub(super) fn place(&self, arena: &Arena, pos: usize) -> (Queue, usize) {
        let row = &self.rows[arena.frame_of(pos) as usize];
        (row.queue, usize::from(row.class))
    }

    /// Returns the cas unique derived from the record's position: its offset in all bytes ever written to the
    /// log. It is unique, because a record is overwritten only if no client has seen it.
    #[inline]
    pub(super) fn cas_at(&self, arena: &Arena, pos: usize) -> u64 {
        let frame = arena.frame_of(pos);
        let offset = pos - arena.start_of(frame);
        self.cas_of(arena, self.rows[frame as usize].seq, offset)
    }

    /// The sequence number of the next segment, chosen so that its cas uniques exceed all that were sent to
    /// clients.
    pub(super) fn upcoming_seq(&self, arena: &Arena) -> u64 {
        let words = (arena.frame_bytes() / 4) as u64;
        self.next_seq
            .max(self.told.saturating_sub(self.cas_base).div_ceil(words))
    }

    /// Records that this cas unique is sent to a client.
    #[inline]
    pub(super) fn note_cas_sent(&mut self, cas: u64) {
        if cas > self.told && cas < CHOSEN_MIN {
            self.told = cas;
        }
    }

    /// Returns a cas unique for an item that is stored later, above `old` and all that clients have seen.
    pub(super) fn reserve_cas(&mut self, old: u64) -> u64 {
        let cas = self.told.max(old).max(self.cas_base).checked_add(1).unwrap_or(1);
        self.note_cas_sent(cas);
        cas
    }

    /// Returns an upper bound for the cas uniques that this shard has derived from positions or sent to
    /// clients.
    pub(super) fn cas_max(&self, arena: &Arena) -> u64 {
        self.cas_of(arena, self.upcoming_seq(arena), 0)
    }

    /// After a restart, assumes that every cas unique below the next segment was sent to a client.
    pub(super) fn assume_all_cas_sent(&mut self, arena: &Arena) {
        self.told = self.cas_of(arena, self.next_seq, 0).wrapping_sub(1);
    }

    /// Returns the cas unique to store explicitly in a new record. Returns `None` if the one derived from its
    /// position already exceeds `old` and all that clients have seen.
    #[inline]
    pub(super) fn fresh_cas(
        &self,
        arena: &Arena,
        place: (Queue, usize),
        bytes: usize,
        old: u64,
    ) -> Option<u64> {
        let known = self.told.max(old);
        if known == 0 || self.next_cas(arena, place.0, place.1, bytes) > known {
            return None;
        }
        known.checked_add(1)
    }

    /// Returns the position-derived cas unique that a cell of `bytes` bytes would get if it were appended
    /// now.
    pub(super) fn next_cas(&self, arena: &Arena, queue: Queue, class: usize, bytes: usize) -> u64 {
        if self.room(arena, queue, class) < bytes {
            return self.cas_of(arena, self.upcoming_seq(arena), 0);
        }
        let row = &self.rows[self.active[queue as usize][class] as usize];
        self.cas_of(arena, row.seq, row.used as usize)
    }

    #[inline]
    fn cas_of(&self, arena: &Arena, seq: u64, offset: usize) -> u64 {
        let words = (arena.frame_bytes() / 4) as u64;
        self.cas_base
            .wrapping_add(seq.wrapping_mul(words))
            .wrapping_add((offset / 4) as u64 + 1)
    }

    /// Flushes all existing segments. Segments opened later are not affected.
    pub(super) fn flush(&mut self, arena: &mut Arena) {
        self.seal_where(arena, |_| true);
        self.flushed_below = self.next_seq;
    }

    /// Whether the item at `pos` was invalidated by a `flush_all`.
    #[inline]
    pub(super) fn is_flushed(&self, arena: &Arena, pos: usize) -> bool {
        self.flushed_below > 0 && self.rows[arena.frame_of(pos) as usize].seq < self.flushed_below
    }

    /// Whether every item in the segment is expired or flushed at `now`.
    pub(super) fn is_over(&self, segment: &Segment, now: u32) -> bool {
        segment.last_expiry <= now || segment.seq < self.flushed_below
    }
}

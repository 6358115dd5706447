//! `get gets gat gats`. Each value is copied once, from the store into the reply buffer. Consecutive gets of
//! one connection are looked up as a batch. A multi-key reply pauses when the buffer is full and returns its
//! position.

use arrayvec::ArrayVec;
use bytes::BytesMut;
use flash::{Place, Record};
use protocol::encode::{CRLF, response as reply};
use protocol::{Get, Key, Keys};

use crate::execute::{self, Context, Status, count_gets};
use crate::fetches::{Fetched, Fetches, LONG_RECORD_BYTES};
use crate::reuse::Touch;
use crate::session::observe::{Action, report};
use crate::store::{Item, Lookup, Read, Seconds, Store, Visit};

/// Maximum number of keys in one batched lookup: enough to overlap their CPU cache misses, and few enough to
/// fit on the stack.
const BATCH_KEYS: usize = 64;

/// The longest lines around one value: `VALUE` with key, flags, length and cas unique, and `END`.
const LINES_BYTES: usize = 320;

/// How much of a batch of gets was answered. A batch stops early when the reply buffer is full or an item is
/// on flash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retrieved {
    /// Every key was answered.
    All,
    /// The batch stopped early. All requests before input offset `consumed` were answered, and the first
    /// `keys` keys of the next request.
    Part { consumed: usize, keys: usize },
}

/// Pipelined gets whose keys are collected for one batched lookup. A batch holds only `get` or only `gets`
/// requests.
pub(super) struct GetBatch<'a> {
    lookups: ArrayVec<Lookup<'a>, BATCH_KEYS>,
    /// The end positions of the requests whose last key is in this batch.
    ends: ArrayVec<RequestEnd, BATCH_KEYS>,
    /// How many keys of the first request were answered before this batch.
    skipped: usize,
    with_cas: bool,
    /// The input offset after the last fully answered request.
    answered: usize,
}

/// The end of one get request, as a position in the batch's keys and in the input.
#[derive(Clone, Copy)]
struct RequestEnd {
    /// The number of batch keys up to the end of this request.
    keys: usize,
    /// The input offset of the end of this request.
    input: usize,
}

impl<'a> GetBatch<'a> {
    /// Creates an empty batch. All requests before input offset `answered` are already answered.
    pub(super) fn new(with_cas: bool, answered: usize) -> Self {
        Self {
            lookups: ArrayVec::new(),
            ends: ArrayVec::new(),
            skipped: 0,
            with_cas,
            answered,
        }
    }

    /// Adds the keys of a get request that ends at input offset `end`, except the first `skip` keys, which
    /// are already answered. Flushes the batch whenever it is full.
    pub(super) fn push(
        &mut self,
        cx: &Context<'_>,
        keys: Keys<'a>,
        skip: usize,
        end: usize,
        out: &mut BytesMut,
    ) -> Retrieved {
        if keys.len() == 1 && self.lookups.len() < BATCH_KEYS {
            // A single key needs no splitting: the parser has already found it.
            self.lookups.push(cx.store().lookup(keys.first().as_bytes()));
            self.ends.push(RequestEnd {
                keys: self.lookups.len(),
                input: end,
            });
            return Retrieved::All;
        }
        if skip > 0 {
            self.skipped = skip;
        }
        let mut keys = keys.iter();
        if let Some(last) = skip.checked_sub(1) {
            keys.nth(last);
        }
        for key in keys {
            if self.lookups.len() == BATCH_KEYS
                && let part @ Retrieved::Part { .. } = self.flush(cx, out)
            {
                return part;
            }
            self.lookups.push(cx.store().lookup(key.as_bytes()));
        }
        self.ends.push(RequestEnd {
            keys: self.lookups.len(),
            input: end,
        });
        Retrieved::All
    }

    /// Looks up all collected keys and writes their replies. Stops early if the reply buffer is full or an
    /// item is on flash.
    pub(super) fn flush(&mut self, cx: &Context<'_>, out: &mut BytesMut) -> Retrieved {
        let read = if self.with_cas { Read::WithCas } else { Read::Plain };
        let mut replies = Replies {
            cx,
            out,
            lookups: &self.lookups,
            ends: &self.ends,
            with_cas: self.with_cas,
            answered: self.answered,
            request_start: 0,
            hits: 0,
            stopped: None,
            flash: cx.fetches.map(|fetches| (cx.store(), fetches, cx.at)),
            from_flash: Vec::new(),
            long: None,
        };
        cx.store().get_many(&self.lookups, cx.at, read, &mut replies);
        if cx.fetches.is_some() {
            replies.finish_flash(read);
        }
        let Replies {
            answered,
            request_start,
            hits,
            stopped,
            ..
        } = replies;
        let done = stopped.unwrap_or(self.lookups.len());
        for lookup in &self.lookups[..done] {
            cx.sample(*lookup, Touch::Get);
        }
        cx.count_reads(&self.lookups[..done]);
        count_gets(cx, done, hits);
        // Count the answered keys of the unfinished get. If it is this batch's first request, add the keys that
        // earlier batches answered.
        let skipped = if request_start == 0 { self.skipped } else { 0 };
        let keys = skipped + done - request_start;
        self.answered = answered;
        self.skipped = keys;
        self.lookups.clear();
        self.ends.clear();
        stopped.map_or(Retrieved::All, |_index| Retrieved::Part {
            consumed: answered,
            keys,
        })
    }
}

/// Writes the replies to a batch of gets while the store looks up its keys.
struct Replies<'b, 'k> {
    cx: &'b Context<'b>,
    out: &'b mut BytesMut,
    lookups: &'b [Lookup<'k>],
    /// The requests that still need their `END` line.
    ends: &'b [RequestEnd],
    with_cas: bool,
    /// The input offset after the last fully answered request.
    answered: usize,
    /// The batch index of the first key of the request that is being answered.
    request_start: usize,
    hits: u64,
    /// The index of the first key left unanswered, because the reply buffer was full or its item is on flash.
    stopped: Option<usize>,
    flash: Option<(&'b Store, &'b Fetches, Seconds)>,
    /// The keys that were answered from flash, each as its index in the batch, its flash location and its
    /// record.
    from_flash: Vec<(usize, Place, &'b Record)>,
    /// The flash record at which the batch of gets stopped, because it is too long to copy while shards are
    /// locked.
    long: Option<(usize, Place, &'b Record)>,
}

impl<'b> Replies<'b, '_> {
    /// Looks up a key on flash after a miss in memory, and queues a read of its record if needed. The key's
    /// shard must be locked.
    fn on_flash(&self, index: usize) -> Option<(Place, Fetched<'b>)> {
        let key = self.lookups[index];
        let (store, fetches, _at) = self.flash?;
        let place = store.find_on_flash(key.key)?;
        Some((place, fetches.get(key, place)))
    }

    /// Answers a key that is not in memory with its flash record or a miss. Stops the batch of gets if the
    /// record is not read yet, or is too long to copy now.
    #[cold]
    fn answer_missing(&mut self, index: usize) {
        match self.on_flash(index) {
            None | Some((_, Fetched::Unreadable)) => self.answer(index, None),
            Some((_place, Fetched::NotYet)) => self.stopped = Some(index),
            Some((place, Fetched::Record(record))) if record.value().len() > LONG_RECORD_BYTES => {
                self.stopped = Some(index);
                self.long = Some((index, place, record));
            }
            Some((place, Fetched::Record(record))) => self.answer_record(index, place, record),
        }
    }

    fn answer_record(&mut self, index: usize, place: Place, record: &'b Record) {
        self.from_flash.push((index, place, record));
        self.answer(
            index,
            self.flash
                .and_then(|(store, _fetches, at)| store.view_of(record, at)),
        );
    }

    /// Finishes a batch of gets once no shard is locked: writes the reply for a long flash record, and
    /// reports the flash hits to the store.
    #[cold]
    fn finish_flash(&mut self, read: Read) {
        if let Some((index, place, record)) = self.long.take() {
            // Without room for the lines around the value, the buffer would double.
            self.out.reserve(record.value().len() + LINES_BYTES);
            self.answer_record(index, place, record);
            self.stopped = Some(index + 1).filter(|next| *next < self.lookups.len());
        }
        let Some((store, _fetches, at)) = self.flash else {
            return;
        };
        for (index, place, record) in self.from_flash.drain(..) {
            store.note_read(self.lookups[index], place, record, at, read);
        }
    }

    #[inline(always)]
    fn answer(&mut self, index: usize, item: Option<Item<'_>>) {
        if let Some(item) = item {
            self.hits += 1;
            self.cx.note_hit(self.lookups[index].key, &item);
            value(self.cx, self.out, self.lookups[index].key, &item, self.with_cas);
        } else {
            self.cx.missed(self.lookups[index].key);
        }
        if let [done, ends @ ..] = self.ends
            && done.keys == index + 1
        {
            self.out.extend_from_slice(reply::END);
            self.answered = done.input;
            self.request_start = index + 1;
            self.ends = ends;
        }
    }
}

impl Visit for Replies<'_, '_> {
    #[inline(always)]
    fn visit(&mut self, index: usize, item: Option<Item<'_>>) {
        if self.stopped.is_some() {
            // If the batch of gets already waits for flash, queue the reads for its remaining keys too, so
            // that it waits only once.
            if item.is_none()
                && self
                    .flash
                    .is_some_and(|(_store, fetches, _at)| fetches.is_waiting())
            {
                self.on_flash(index);
            }
        } else if self.cx.replies.is_reached(self.out) {
            self.stopped = Some(index);
        } else if item.is_none() && self.flash.is_some() {
            self.answer_missing(index);
        } else {
            self.answer(index, item);
        }
    }
}

/// Serves a get of one key that is not part of a pipeline.
#[inline]
pub(super) fn single(cx: &Context<'_>, key: Key<'_>, with_cas: bool, out: &mut BytesMut) {
    let read = if with_cas { Read::WithCas } else { Read::Plain };
    execute::get(cx, key.as_bytes(), read, |item| {
        value(cx, out, key.as_bytes(), item, with_cas);
    });
    out.extend_from_slice(reply::END);
}

/// Serves keys one at a time, starting at index `skip`. Used for `gat`, `gats` and observed gets. Returns the
/// index of the next key if the buffer fills up or a flash read is needed.
pub(super) fn one_by_one(cx: &Context<'_>, get: &Get<'_>, skip: usize, out: &mut BytesMut) -> Option<usize> {
    let read = if get.with_cas { Read::WithCas } else { Read::Plain };
    for (number, key) in get.keys.iter().enumerate().skip(skip) {
        if cx.replies.is_reached(out) {
            return Some(number);
        }
        let key = key.as_bytes();
        let before = out.len();
        let visit = |item: &Item<'_>| value(cx, out, key, item, get.with_cas);
        let outcome = match get.touch {
            Some(exptime) => execute::touch(cx, key, exptime, read, visit),
            None => execute::get(cx, key, read, visit),
        };
        if outcome.status != Status::Done {
            // If the new expiry could not be stored, reply with a miss instead of an item with the wrong TTL.
            cx.replies.truncate(out, before);
        }
        if outcome.status == Status::Deferred {
            return Some(number);
        }
        report(cx, key, || Action::Get, &outcome);
    }
    out.extend_from_slice(reply::END);
    None
}

#[inline(always)]
pub(super) fn value(cx: &Context<'_>, out: &mut BytesMut, key: &[u8], item: &Item<'_>, with_cas: bool) {
    let cas = with_cas.then(|| item.cas());
    reply::value_header(out, key, item.flags, item.value.len(), cas);
    cx.append_value(item, out);
    out.extend_from_slice(CRLF);
}

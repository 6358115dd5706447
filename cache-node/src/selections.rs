//! Keeps the selections of keys that routers send within limits of memory and time, each one and all together.

use std::sync::Arc;

use parking_lot::Mutex;
use placement::selection::{Cost, Selection, Selector};

use crate::budget::Budget;

/// The longest selection. A ring of 1,000 servers takes about 100 KiB.
const BYTES_MAX: usize = 4 << 20;
/// The longest selection that is kept after its order, to explain later misses.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// The most connections that send or use a selection at one time.
const CONNECTIONS_MAX: usize = 32;
/// All selections together may take the memory for connections divided by this number.
const MEMORY_SHARE: usize = 4;
/// The most steps to test one key, a fraction of a millisecond. A change of 1,000 servers with three copies takes
/// less than half of them.
pub(crate) const KEY_STEPS_MAX: u64 = 1 << 17;
/// The most steps to build the rings of a selection, a few seconds.
const BUILD_STEPS_MAX: u64 = 1 << 30;
/// A selection within these two limits is prepared so quickly that other clients can wait for it.
const QUICK_BYTES: usize = 8 << 10;
const QUICK_BUILD_STEPS: u64 = 1 << 18;

/// The selections of a node.
#[derive(Debug)]
pub(crate) struct Selections {
    /// The memory for connections, which the selections take from.
    budget: Arc<Budget>,
    used: Mutex<Used>,
}

#[derive(Debug, Default)]
struct Used {
    bytes: usize,
    connections: usize,
}

/// Why a node does not take a selection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Other selections take what it needs. The router may try again.
    Busy,
    Invalid(String),
}

impl Refusal {
    pub(crate) fn invalid(why: impl ToString) -> Self {
        Self::Invalid(why.to_string().chars().take(200).collect())
    }
}

/// What one selection takes of the limits, until this is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    of: Arc<Selections>,
    bytes: usize,
    has_connection: bool,
}

/// A selection that is arriving.
#[derive(Debug)]
pub(crate) struct Text {
    json: Vec<u8>,
    share: Share,
}

/// A selection that is ready for use.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) keys: Arc<Selector>,
    /// Whether it is short and has only patterns, so that it can be kept after its order to explain later misses.
    pub(crate) explains_misses: bool,
    /// The steps to test one key.
    pub(crate) key_steps: u64,
    pub(crate) share: Share,
}

impl Selections {
    pub(crate) fn new(budget: &Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(budget),
            used: Mutex::default(),
        })
    }

    /// Begins the selection of a connection.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<Text, Refusal> {
        let mut used = self.used.lock();
        if used.connections >= CONNECTIONS_MAX {
            return Err(Refusal::Busy);
        }
        used.connections += 1;
        let share = Share {
            of: Arc::clone(self),
            bytes: 0,
            has_connection: true,
        };
        Ok(Text {
            json: Vec::new(),
            share,
        })
    }
}

impl Share {
    fn resize(&mut self, bytes: u64) -> Result<(), Refusal> {
        let limit = self.of.budget.limit_bytes() / MEMORY_SHARE;
        let Some(bytes) = usize::try_from(bytes).ok().filter(|bytes| *bytes <= limit) else {
            return Err(Refusal::invalid(format_args!(
                "the selection needs more than {limit} bytes, a quarter of --connection-memory"
            )));
        };
        let mut used = self.of.used.lock();
        used.bytes = Some(used.bytes - self.bytes + bytes)
            .filter(|sum| *sum <= limit)
            .ok_or(Refusal::Busy)?;
        self.of
            .budget
            .draw(bytes.cast_signed() - self.bytes.cast_signed());
        self.bytes = bytes;
        Ok(())
    }

    /// Records that the selection no longer belongs to a connection.
    pub(crate) fn leave_connection(&mut self) {
        self.of.used.lock().connections -= usize::from(std::mem::take(&mut self.has_connection));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.leave_connection();
        let _always_fits = self.resize(0);
    }
}

impl Text {
    pub(crate) fn add(mut self, piece: &[u8]) -> Result<Self, Refusal> {
        let len = self.json.len() + piece.len();
        if len > BYTES_MAX {
            return Err(Refusal::invalid(format_args!(
                "a selection has at most {BYTES_MAX} bytes"
            )));
        }
        // The buffer doubles when it grows.
        self.share.resize(2 * len as u64)?;
        self.json.extend_from_slice(piece);
        Ok(self)
    }

    /// Whether [`Self::prepare`] ends so soon that a worker thread may call it.
    pub(crate) fn is_quick(&self) -> bool {
        let cost = || serde_json::from_slice(&self.json).map(|selection| Cost::of(&selection));
        self.json.len() <= QUICK_BYTES && !cost().is_ok_and(|cost| cost.build_steps > QUICK_BUILD_STEPS)
    }

    /// Parses the selection and builds its rings. The memory for each step is taken before the step.
    pub(crate) fn prepare(self) -> Result<Prepared, Refusal> {
        let Self { json, mut share } = self;
        let parsed_bytes = parsed_bytes(&json);
        share.resize(2 * json.len() as u64 + parsed_bytes)?;
        let selection: Selection = serde_json::from_slice(&json).map_err(Refusal::invalid)?;
        let explains_misses = json.len() <= KEPT_BYTES_MAX && is_by_patterns(&selection);
        drop(json);
        let cost = Cost::of(&selection);
        if cost.key_steps > KEY_STEPS_MAX || cost.build_steps > BUILD_STEPS_MAX {
            return Err(Refusal::invalid(
                "the selection would take too long: it has too many servers, replicas or patterns",
            ));
        }
        let kept_bytes = cost.table_bytes.saturating_add(parsed_bytes);
        share.resize(kept_bytes.saturating_add(cost.build_bytes))?;
        let keys = selection.selector().map_err(Refusal::invalid)?;
        share.resize(kept_bytes)?;
        Ok(Prepared {
            keys: Arc::new(keys),
            explains_misses,
            key_steps: cost.key_steps,
            share,
        })
    }
}

/// Whether a selection has only patterns, as that of a delete by prefix. One with a ring removes keys that have moved.
fn is_by_patterns(selection: &Selection) -> bool {
    match selection {
        Selection::All(sets) | Selection::Any(sets) => sets.iter().all(is_by_patterns),
        Selection::Not(set) => is_by_patterns(set),
        Selection::Matching(_) => true,
        _ => false,
    }
}

/// An upper bound for the memory that a selection takes once it is parsed. Lists have room to double.
fn parsed_bytes(json: &[u8]) -> u64 {
    let bytes = |pair: &[u8]| match pair {
        [_, b'[' | b'{'] => 192,
        [b'0'..=b'9', b','] => 16,
        [_, b','] => 64,
        _text => 2,
    };
    json.windows(2).map(bytes).sum()
}

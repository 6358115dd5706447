//! Commands and replies, whichever protocol carries them.

/// A time to live in seconds. The values that the workload uses are far apart, so that a reply shows which one counts.
/// 0 is "never", and a negative one ends the item at once.
pub(crate) type Ttl = i64;

/// The time to live of an item that `mg` or `ma` creates.
pub(crate) const CREATED_TTL: Ttl = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Value {
    pub data: String,
    pub flags: u32,
    pub ttl: Ttl,
}

/// A cas unique, and the number of the operation whose reply had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unique {
    pub number: u64,
    pub source: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Set,
    Add,
    Replace,
    Append,
    Prepend,
    Cas(Unique),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Command {
    Get,
    GetAndTouch(Ttl),
    /// `mg` with `N`, which creates an empty item if the key is missing.
    Lease,
    Touch(Ttl),
    Store(Mode, Value),
    Delete(Option<Unique>),
    /// `md` with `I`, which marks the item as stale.
    Invalidate,
    Count {
        delta: i64,
        /// The number that a missing key gets.
        initial: Option<u64>,
    },
}

impl Command {
    pub(crate) const fn has_meta_form_only(&self) -> bool {
        matches!(
            self,
            Self::Lease | Self::Invalidate | Self::Delete(Some(_)) | Self::Count { initial: Some(_), .. }
        )
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hit {
    pub data: String,
    pub flags: u32,
    /// The seconds that are left, or -1. Only `mg` returns the following fields.
    pub left: Option<i64>,
    pub is_stale: Option<bool>,
    pub has_won: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Hit(Hit),
    /// Stored, deleted or touched.
    Done,
    Number(u64),
    /// The key has no item.
    Absent,
    /// An `add` has found an item, or a cas unique is not the item's.
    Conflict,
    NotNumeric,
    Error(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    pub outcome: Outcome,
    pub unique: Option<u64>,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            unique: None,
        }
    }
}

/// One request. Only a get has several keys.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub command: Command,
    pub keys: Vec<String>,
    pub is_meta: bool,
    /// Whether a get in the text protocol asks for cas uniques.
    pub wants_unique: bool,
}

/// The replies to a request, one for each key, and their length in bytes. `None` while they are incomplete.
pub(crate) type Parsed = Option<(Vec<Reply>, usize)>;

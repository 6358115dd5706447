//! The request types of the binary protocol. Related opcodes share a variant, and the [`Tag`] records the
//! exact opcode.

use crate::exptime::Exptime;
use crate::key::Key;
use crate::meta::SetMode;
use crate::request::ArithVerb;

/// One request of a client, borrowing from the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// The opcode and opaque value to echo in the reply.
    pub tag: Tag,
    /// If set, the change applies only if the item still has this cas unique. Reads ignore it.
    pub cas: Option<u64>,
    /// The command and its arguments.
    pub command: Command<'a>,
}

/// The part of a request that its reply repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Tag {
    /// The opcode as sent. The reply to a quiet command echoes the quiet opcode.
    pub opcode: u8,
    /// The opaque value, which the server echoes without interpreting it.
    pub opaque: [u8; 4],
}

/// A binary protocol command with its arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command<'a> {
    /// The command GET or GETK reads an item.
    Get {
        /// The item's key.
        key: Key<'a>,
    },
    /// GAT, GATK: get the item and set its expiry.
    GetAndTouch {
        /// The item's key.
        key: Key<'a>,
        /// The item's new expiry.
        exptime: Exptime,
    },
    /// TOUCH: set the item's expiry. The reply contains only the item's flags.
    Touch {
        /// The item's key.
        key: Key<'a>,
        /// The item's new expiry.
        exptime: Exptime,
    },
    /// SET, ADD, REPLACE, APPEND or PREPEND. If the request has a cas unique, SET, ADD and REPLACE all act as a
    /// compare-and-swap.
    Store(Store<'a>),
    /// The command DELETE removes an item.
    Delete {
        /// The item's key.
        key: Key<'a>,
    },
    /// The command INCREMENT or DECREMENT changes a number.
    Arith(Arith<'a>),
    /// The command FLUSH invalidates all items.
    FlushAll {
        /// When the flush takes effect. Zero means immediately.
        delay: Exptime,
    },
    /// NOOP: does nothing. Its reply shows the client that all earlier requests have been processed.
    Noop,
    /// The command VERSION asks for the server's version.
    Version,
    /// The command STAT asks for statistics.
    Stats {
        /// The group of statistics. Empty for the general statistics.
        group: &'a [u8],
    },
    /// QUIT: close the connection after sending the replies to all earlier requests.
    Quit,
    /// SASL LIST: list the supported mechanisms.
    SaslList,
    /// SASL AUTH: begins a login.
    SaslAuth {
        /// The mechanism's name, in upper or lower case.
        mechanism: &'a [u8],
        /// The client's initial response. Empty if the client waits for a challenge.
        data: &'a [u8],
    },
    /// SASL STEP: continues a login.
    SaslStep {
        /// The mechanism's name, repeated from SASL AUTH.
        mechanism: &'a [u8],
        /// The client's response to the challenge.
        data: &'a [u8],
    },
}

/// The arguments of a binary storage command, such as SET or APPEND.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Store<'a> {
    /// Which storage command this is.
    pub mode: SetMode,
    /// The item's key.
    pub key: Key<'a>,
    /// The client flags. Zero for APPEND and PREPEND, which keep the item's flags.
    pub flags: u32,
    /// The item's expiry, never negative. Zero for APPEND and PREPEND, which keep the item's expiry.
    pub exptime: Exptime,
    /// The value to store, which may contain any bytes.
    pub data: &'a [u8],
}

/// The arguments of INCREMENT and DECREMENT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arith<'a> {
    /// Whether to increment or decrement.
    pub verb: ArithVerb,
    /// The item's key.
    pub key: Key<'a>,
    /// The amount to add or subtract.
    pub delta: u64,
    /// The initial value and expiry for creating a missing item. The delta is not applied to it. With `None`,
    /// no item is created.
    pub initial: Option<(u64, Exptime)>,
}

/// The operation of an opcode. The quiet and normal opcodes map to the same operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    /// The opcodes GET and GETK.
    Get,
    /// The opcodes GAT and GATK (get and touch).
    GetAndTouch,
    /// The opcode TOUCH.
    Touch,
    /// The opcodes SET, ADD, REPLACE, APPEND and PREPEND.
    Store(SetMode),
    /// The opcode DELETE.
    Delete,
    /// The opcodes INCREMENT and DECREMENT.
    Arith(ArithVerb),
    /// The opcode FLUSH.
    FlushAll,
    /// The opcode NOOP.
    Noop,
    /// The opcode VERSION.
    Version,
    /// The opcode STAT.
    Stats,
    /// The opcode QUIT.
    Quit,
    /// The opcode that lists the SASL mechanisms.
    SaslList,
    /// The opcode that begins a SASL login.
    SaslAuth,
    /// The opcode that continues a SASL login.
    SaslStep,
}

impl<'a> Command<'a> {
    /// The command's key, if it has one.
    #[inline]
    #[must_use]
    pub const fn key(&self) -> Option<Key<'a>> {
        match *self {
            Self::Get { key }
            | Self::GetAndTouch { key, .. }
            | Self::Touch { key, .. }
            | Self::Delete { key }
            | Self::Store(Store { key, .. })
            | Self::Arith(Arith { key, .. }) => Some(key),
            Self::FlushAll { .. }
            | Self::Noop
            | Self::Version
            | Self::Stats { .. }
            | Self::Quit
            | Self::SaslList
            | Self::SaslAuth { .. }
            | Self::SaslStep { .. } => None,
        }
    }
}

impl Operation {
    /// Maps an opcode to its operation. `None` for opcodes that current memcached does not support.
    #[inline]
    #[must_use]
    pub const fn from_opcode(opcode: u8) -> Option<Self> {
        Some(match opcode {
            0x00 | 0x09 | 0x0c | 0x0d => Self::Get,
            0x1d | 0x1e | 0x23 | 0x24 => Self::GetAndTouch,
            0x1c => Self::Touch,
            0x01 | 0x11 => Self::Store(SetMode::Set),
            0x02 | 0x12 => Self::Store(SetMode::Add),
            0x03 | 0x13 => Self::Store(SetMode::Replace),
            0x0e | 0x19 => Self::Store(SetMode::Append),
            0x0f | 0x1a => Self::Store(SetMode::Prepend),
            0x04 | 0x14 => Self::Delete,
            0x05 | 0x15 => Self::Arith(ArithVerb::Incr),
            0x06 | 0x16 => Self::Arith(ArithVerb::Decr),
            0x08 | 0x18 => Self::FlushAll,
            0x0a => Self::Noop,
            0x0b => Self::Version,
            0x10 => Self::Stats,
            0x07 | 0x17 => Self::Quit,
            0x20 => Self::SaslList,
            0x21 => Self::SaslAuth,
            0x22 => Self::SaslStep,
            _ => return None,
        })
    }
}

impl Tag {
    /// Whether this is a quiet opcode. Quiet reads get no reply on a miss, and other quiet commands get none
    /// on success.
    #[inline]
    #[must_use]
    pub const fn is_quiet(self) -> bool {
        matches!(self.opcode, 0x09 | 0x0d | 0x11..=0x1a | 0x1e | 0x24)
    }

    /// Whether the command is allowed before login. Only VERSION and the SASL commands are.
    #[must_use]
    pub(crate) const fn is_for_strangers(self) -> bool {
        matches!(
            Operation::from_opcode(self.opcode),
            Some(Operation::Version | Operation::SaslList | Operation::SaslAuth | Operation::SaslStep)
        )
    }

    /// Whether the reply includes the key, on a hit or a miss: GETK, GATK and their quiet variants.
    #[inline]
    #[must_use]
    pub const fn wants_key(self) -> bool {
        matches!(self.opcode, 0x0c | 0x0d | 0x23 | 0x24)
    }
}

//! Errors in requests and replies.

/// An error in a request or a reply (protocol.txt, "Error strings").
///
/// Each request error has a [reply line](ProtocolError::reply_line) with the same text as in memcached
/// 1.6.45. The step that carries the error says whether the connection can continue
/// ([`Step::Reject`](crate::Step::Reject)) or not ([`Step::Close`](crate::Step::Close)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum ProtocolError {
    /// The command's name is not known.
    #[error("unknown command")]
    UnknownCommand,
    /// Missing or malformed arguments, or a key that is too long.
    #[error("bad command line format")]
    BadCommandLine,
    /// A `delete` command has arguments other than the key, `0` and `noreply`.
    #[error("bad command line format of delete")]
    DeleteUsage,
    /// A request's data block is not followed by CR LF at its declared length.
    #[error("bad data chunk")]
    BadDataChunk,
    /// The exptime of touch, gat, gats or flush_all is not a number.
    #[error("invalid exptime argument")]
    InvalidExptime,
    /// The delta of incr or decr is not an unsigned 64-bit number.
    #[error("invalid numeric delta argument")]
    InvalidDelta,
    /// A meta flag that the command cannot take.
    #[error("invalid meta flag")]
    InvalidFlag,
    /// A meta flag given twice.
    #[error("duplicate meta flag")]
    DuplicateFlag,
    /// An invalid or duplicate flag in `ma`, which reports both with the same error.
    #[error("invalid or duplicate meta flag")]
    InvalidOrDuplicateFlag,
    /// A meta flag that needs a numeric argument has an invalid one.
    #[error("bad token in command line")]
    BadToken,
    /// The `J` flag (initial value) of a meta command is not an unsigned 64-bit number.
    #[error("invalid numeric initial value")]
    InvalidInitial,
    /// The `D` flag (delta) of a meta command is not an unsigned 64-bit number.
    #[error("invalid numeric delta value")]
    InvalidMetaDelta,
    /// The key has the `b` flag but is not valid base64.
    #[error("key is not base64")]
    KeyDecoding,
    /// An opaque token longer than 32 bytes.
    #[error("opaque token too long")]
    OpaqueTooLong,
    /// More than 20 tokens on a meta line.
    #[error("too many meta flags")]
    TooManyFlags,
    /// The `M` flag of `ms` is not a valid mode.
    #[error("invalid mode for ms")]
    InvalidSetMode,
    /// The `M` flag of `ma` is not a valid mode.
    #[error("invalid mode for ma")]
    InvalidArithMode,
    /// A value longer than [`RequestLimits::value_len_bytes`](crate::RequestLimits::value_len_bytes).
    #[error("value over the size limit")]
    ValueTooLarge,
    /// There is no LF within the line length limit, so the start of the next command cannot be found.
    #[error("line over the length limit")]
    LineTooLong,
    /// The input starts with 0x80, the magic byte of the binary protocol, but this decoder reads only the text
    /// protocol.
    #[error("binary protocol on a text connection")]
    BinaryProtocol,
    /// A line like `X ... HTTP/1.1`: an HTTP client has connected to the memcached port.
    #[error("an http request on a memcached port")]
    HttpRequest,
    /// A reply line is malformed, so the end of the reply cannot be found.
    #[error("malformed reply line")]
    BadReplyLine,
    /// A reply's data block is not followed by CR LF at its declared length.
    #[error("malformed data block in a reply")]
    BadReplyBlock,
    /// A reply that exceeds the decoder's size limit.
    #[error("reply over the size limit")]
    ReplyTooLarge,
}

//! The reply line for each protocol error.

use super::response as lines;
use crate::error::ProtocolError;

impl ProtocolError {
    /// The reply line for this error, including CR LF. Errors in a server's reply map to `SERVER_ERROR` lines
    /// that a proxy can send to its client.
    #[inline]
    #[must_use]
    pub const fn reply(self) -> &'static [u8] {
        match self {
            Self::UnknownCommand | Self::BinaryProtocol | Self::HttpRequest => lines::ERROR,
            Self::BadCommandLine => lines::BAD_COMMAND_LINE,
            Self::DeleteUsage => lines::DELETE_USAGE,
            Self::BadDataChunk => lines::BAD_DATA_CHUNK,
            Self::InvalidExptime => lines::INVALID_EXPTIME,
            Self::InvalidDelta => lines::INVALID_DELTA,
            Self::InvalidFlag => lines::INVALID_FLAG,
            Self::DuplicateFlag => lines::DUPLICATE_FLAG,
            Self::InvalidOrDuplicateFlag => lines::INVALID_OR_DUPLICATE_FLAG,
            Self::BadToken => lines::BAD_TOKEN,
            Self::InvalidInitial => lines::INVALID_INITIAL,
            Self::InvalidMetaDelta => lines::INVALID_META_DELTA,
            Self::KeyDecoding => lines::KEY_DECODING,
            Self::OpaqueTooLong => lines::OPAQUE_TOO_LONG,
            Self::TooManyFlags => lines::TOO_MANY_FLAGS,
            Self::InvalidSetMode => lines::INVALID_SET_MODE,
            Self::InvalidArithMode => lines::INVALID_ARITH_MODE,
            Self::ValueTooLarge => lines::VALUE_TOO_LARGE,
            Self::LineTooLong => lines::LINE_TOO_LONG,
            Self::BadReplyLine | Self::BadReplyBlock => lines::MALFORMED_REPLY,
            Self::ReplyTooLarge => lines::REPLY_TOO_LARGE,
        }
    }

    /// The reply line for this error, without CR LF.
    #[inline]
    #[must_use]
    pub fn reply_line(self) -> &'static [u8] {
        self.reply().strip_suffix(b"\r\n").unwrap_or_default()
    }
}

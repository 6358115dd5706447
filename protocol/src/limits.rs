//! Size limits for requests. The defaults match memcached.

/// The maximum number of tokens parsed from a classic command line (`MCMC_PARSER_MAX_TOKENS`). `get` is
/// exempt.
pub(crate) const TOKENS_MAX: usize = 23;
/// The maximum number of tokens on a meta command line, including the command and the key (memcached's
/// `MFLAG_MAX_OPT_LENGTH`).
pub(crate) const META_TOKENS_MAX: usize = 20;
/// The maximum length of an opaque token, including the flag letter `O` (memcached's
/// `MFLAG_MAX_OPAQUE_LENGTH`).
pub(crate) const OPAQUE_TOKEN_MAX: usize = 32;
/// The maximum number of leading spaces before a `get` that exceeds the normal line limit
/// (`try_read_command_ascii`).
pub(crate) const GET_LEADING_BLANKS_MAX: usize = 100;
/// The largest data length that a command may declare. memcached adds 2 to it in an `i32`.
pub(crate) const BLOCK_LEN_MAX: usize = 2_147_483_645;

/// The size limits of a [`RequestDecoder`](crate::RequestDecoder). `Default` matches memcached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// The maximum value size, in bytes (`-I`). A larger value is discarded as it arrives, and the reply is
    /// `SERVER_ERROR object too large for cache`.
    pub value_len_bytes: usize,
    /// The maximum length of a command line before its LF, in bytes. A longer line closes the connection.
    pub line_len_bytes: usize,
    /// The line length limit for retrievals, which can have any number of keys. memcached has no such limit.
    pub get_line_len_bytes: usize,
}

impl RequestLimits {
    /// memcached's item limit, and so its largest value: 1 MiB (`-I`).
    pub(crate) const VALUE_LEN_BYTES: usize = 1024 * 1024;
    /// memcached's line limit: 2048 bytes.
    pub(crate) const LINE_LEN_BYTES: usize = 2048;
    /// The default line length limit for `get`: 8 MiB, or about 33,000 keys of maximum length.
    pub(crate) const GET_LINE_LEN_BYTES: usize = 8 * 1024 * 1024;
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self {
            value_len_bytes: Self::VALUE_LEN_BYTES,
            line_len_bytes: Self::LINE_LEN_BYTES,
            get_line_len_bytes: Self::GET_LINE_LEN_BYTES,
        }
    }
}

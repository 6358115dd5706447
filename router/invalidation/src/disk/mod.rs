//! The files of the `--state` directory.

pub(crate) mod counters;
pub mod gutter_keys;
pub mod key_file;
pub(crate) mod record;
pub(crate) mod spool;
pub(crate) mod storage;

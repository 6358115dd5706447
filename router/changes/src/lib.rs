//! Database row changes, and the cache keys that they invalidate.
//!
//! A database writes every change to a log. [`pgoutput`], [`test_decoding`], [`binlog`] and [`debezium`] parse
//! its formats, and [`Rules`] map a row to its cache keys. This crate uses no sockets or clocks.

mod json_stream;
mod row;

mod template;

mod rules;

pub mod binlog;
pub mod debezium;
pub mod pgoutput;
pub mod test_decoding;

pub use row::{Change, Row, Table, Value};
pub use rules::{Affected, ColumnProblem, MissedChanges, Rules, RulesError};
pub use template::Template;

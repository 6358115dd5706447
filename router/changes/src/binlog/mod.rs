//! Events of the binary log of MySQL and MariaDB, as a replica receives them.
//!
//! Sources: "Replication Protocol" in MySQL's internals manual, and the pages on replication events in MariaDB's knowledge base.

mod bytes;
mod compressed;
mod event;
mod gtid;
mod json;
mod kind;
mod number;
mod rows;
mod sql;
mod statement;
mod stream;
mod value;

pub use event::{Event, Header};
pub use gtid::{Executed, Gtid, Gtids, Tag};
pub use kind::Column;
pub use rows::{Answers, Decoded, Rows};
pub use statement::{Statement, Xa};
pub use stream::{Decoder, Next, Piece};

//! Follows the log of PostgreSQL, MySQL or MariaDB, and passes each changed row to a [`sink::ChangeSink`].
//!
//! A follower reconnects by itself, and pauses longer if its [`FollowError`] needs an operator.
//!
//! It confirms a position to the database only when the sink has finished the deletes of all transactions up to
//! there. A restart therefore repeats changes and never skips one.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use database_log::{postgres::Follower, sink::ChangeSink, url::DatabaseUrl};
//! use servers::tls::Tls;
//!
//! async fn follow(sink: Arc<dyn ChangeSink>) -> Result<(), String> {
//!     let url = DatabaseUrl::parse("postgres://cache@db.local/shop", |name| std::env::var(name).ok())?;
//!     Follower::new(sink, url, Tls::default(), None).run().await;
//!     Ok(())
//! }
//! ```

mod delay;
mod error;
mod lsn;
pub mod sampler;
pub mod url;

pub mod batch;
mod connect;
pub mod log;
pub mod positions;

mod choice;
pub mod sink;

mod retries;
mod track;

pub mod saved;

pub mod mysql;
pub mod postgres;

pub use error::FollowError;

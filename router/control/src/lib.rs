//! The router's background work, and the only place where its configuration and its servers change.
//!
//! Routers agree through *records* in a store. A pool's record has its servers and the phase of a change. Its *desired
//! state* has the servers that it should get next. Each router has a record of its own, which says how far it has
//! followed.
//!
//! | part | job |
//! |---|---|
//! | `router/decisions` | gets the records, what the router has observed, and the time. Returns one action, and all jobs that should run |
//! | `admin_requests`, `job_table`, `refills`, `sources`, `delayed_flush`, `moved_keys`, `other_routers`, `machines/` | each owns some data and decides about it, without I/O |
//! | `driver/` | reads events, asks those two, and carries out the answers. `mod.rs` has the loop |
//! | `jobs.rs`, `copy_keys/` | the jobs, which talk to servers: probe, clean, migrate |
//! | `observer/` | reads the servers' statistics, and starts keep-alives and sweeps |
//! | `role/` | finds the coordinator among the routers, and moves that role |
//! | `member/` | the router as a member of `hearth serve` |
//! | `tasks.rs` | the one list of background tasks |
//!
//! **Example: `hearth add c=HOST:PORT`.**
//!
//! 1. The admin server gets `POST /servers/add`, and sends the longer list to the driver as a `Command`.
//! 2. `driver/commands.rs` makes it the pool's `DesiredState`, and `router/decisions` gets it written to the store.
//!    `hearth add` then polls the progress. Requests that wait for their answer instead stay in `admin_requests.rs`.
//! 3. The *leader* is the first live router that has joined. It probes the servers and cleans those that get keys back
//!    (`begin.rs`). `job_table.rs` knows which of these jobs run.
//! 4. The leader writes the first phase into the pool's record.
//! 5. Each router saves that record, and switches its workers (`driver/follow.rs`). Its own record then shows the
//!    revision as *applied*. When its earlier requests have ended, it shows the revision as *confirmed*.
//! 6. The leader writes each further phase when the last one has ended (`change.rs`), and all routers repeat step 5.
//!
//! | phase | a key that moves | the phase ends when |
//! |---|---|---|
//! | `fence` | is read at its old server. Writes wait | all routers have confirmed it. After 2 s without that, the change is taken back and tried again. After three tries, a pool without replicas changes cold, and a replicated one keeps waiting |
//! | `pull` | is read at both servers, and migrates | all routers have confirmed it, and the migration has ended. It is complete, the rest cannot be migrated, or a limit, an operator or the next change has stopped it |
//! | `settle` | is read only at its new server | all routers have confirmed it |
//! | `steady` | is deleted at its old server | another list is desired, and step 3 is done |
//!
//! A cold change skips `pull`. Without replicas, its `fence` ends as soon as all routers have applied it. `hearth abort`
//! goes back through `fence`. The proxy's `route/pool/transition/` routes the requests in these phases.
//!
//! **A router without a coordinator** takes the same steps, with a store in its own memory.
//! `router/decisions/src/deployment.rs` names the five differences, and all other code asks for one of them.
//!
//! **A new fact about a router**, which other routers must learn:
//!
//! 1. Add a field to `RouterState` in `router/coordination/src/records/router_state.rs`, and to `entries` and `from`
//!    there. It is stored in the map `finds`, whose unknown keys other routers ignore.
//! 2. Fill it in `statement` of `router/decisions/src/member.rs`. A fact that only the driver knows gets there through
//!    `Observed`.
//! 3. If routers must understand it before any relies on it, raise `PROTOCOL`.
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

pub mod change_status;
mod error;
mod progress_log;

pub mod role;

pub mod shared;

mod command;
mod copy_limit;
mod delayed_flush;
mod entries;
mod layout;
mod refills;
mod regained;
mod renames;
mod same_server;
mod sources;
mod watched_file;
mod workers;

mod clean_ups;
mod copy_keys;
mod machines;
pub mod observer;
mod other_routers;

mod builder;
mod job_table;
mod jobs;
mod moved_keys;
mod resize_log;
mod saved;

mod admin_requests;

mod driver;

mod handle;

pub mod member;

pub mod tasks;

pub use command::KeyMigration;
pub use command::Latest;
pub use command::ListChange;
pub use command::ListsInForce;
pub use copy_keys::expected_seconds;
pub use copy_keys::holds_placeholders;
pub use copy_keys::own_hits;
pub use copy_limit::CopyLimit;
pub use driver::Driver;
pub use driver::Place;
pub use error::ChangeError;
pub use handle::Control;
pub use same_server::expect_no_member;
pub use saved::Saved;
pub use watched_file::ConfigFile;

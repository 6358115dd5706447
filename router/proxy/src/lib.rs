//! The request path of the router. It stays in one crate, because release builds have no link-time optimisation.
//!
//! ```text
//! socket ─▶ worker/dispatch (parse) ─▶ route (which server?) ─▶ upstream (connection) ─▶ server
//!                 ▲                                                       │
//!                 └───────────────── reply, matched in order ─────────────┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | `timeouts.rs` | the timeouts of the request path that depend on each other, and their relations |
//! | `net/`, `wire/` | sockets and timers; requests and replies as the router handles them. `wire/fate.rs` decides what becomes of a write that fails |
//! | `counters/` | what each worker counts, hot keys and prefixes, and the sample of keys |
//! | `upstream/` | a worker's connections to servers. `window.rs`, `queue.rs`, `client_timeout.rs` and `second_tries.rs` decide what is sent and what waits (`docs/how-it-works/queues.md`) |
//! | `database/` | deletes the keys of rows that changed |
//! | `route/engine/` | the trait of a route handle. `effect.rs` is what each handle states of itself. `walk.rs` carries out the handles' decisions |
//! | `route/pool/` | the routes of one pool: hash, server, placeholders, a resize, and `replicas/` for replicated keys |
//! | `route/state/` | what handles share between workers and keep over a reload |
//! | `route/config/` | reads and checks pools and handles. `definition.rs` keeps changed server lists beside the written text |
//! | `route/handles/` | one file per route handle, and their table |
//! | `route/tree/` | a whole checked configuration, the kinds of its pools, its promises, and `--explain` |
//! | `server_lists/` | notices other routers with another server list. Answers `config get cluster` |
//! | `settings.rs`, `shared.rs` | the settings; the state that the workers share |
//! | `stats/` | the command `stats` |
//! | `worker/` | the event loop of a thread. `sessions/` has its clients and their replies, and `dispatch/` parses and routes their requests. `rounds.rs` reads and writes many clients in one system call. `writes/` has what the workers know about writes, and its `mod.rs` follows one `set` through its possible ends. `write_order.rs` and `shedding.rs` carry out its decisions. `read_ahead.rs` finds the writes behind one that waits. `abandoned.rs` refuses writes that have waited for the start and lost their client, and `departures.rs` drops the waiting gets of clients that have left |
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.
//!
//! **Example: `get user:1`.** The session parses the request in place and asks the first route handle. Its function
//! `step` returns the next step, for example "send it to this server". `route/engine/walk.rs` repeats this until a server
//! is found, and appends the request to that server's buffer. The reply goes into the client's buffer, in the order of
//! the requests. Without a handle that waits for the reply, nothing is allocated.
//!
//! **Example: `set user:1`, and the server does not answer.** The request times out. `invalidation` stores a pending
//! delete for `user:1`. The client gets `SERVER_ERROR`. Until the server is back and has deleted the key, gets of
//! `user:1` are misses.
//!
//! **Example: `set user:1` with replicas.** `route/pool/replicas/writes.rs` chooses the path. `staged.rs` sends the steps
//! of `protocol/src/stage.rs`, `votes.rs` decides from the answers, and each server keeps the result in its
//! `store/shard/stages.rs` until the commit. Any other outcome goes to the leader path in `write.rs`, which also runs
//! `recovery.rs`.
//!
//! **Example: `get user:1` on a full pool with replicas.** The server notes the key in `first_hits.rs` if this hit has
//! protected its item. The observer of the crate `control` has found the pool full, so the get also starts a round of
//! `route/pool/replicas/keep_alive.rs`, which fetches those keys and reads them at their other owners.
//!
//! **Example: a client must wait.** `sessions/flow.rs` has each reason as a `Hold`, with a table of what begins and ends
//! it. `sessions/meter.rs` books the client's memory. To add a reason:
//!
//! 1. Add it to `Hold` and to that table.
//! 2. Call `flow.hold` where the wait begins, and `Sessions::release` where it ends. The release also schedules the flush
//!    that resumes the client.
//! 3. Say in `worker/audit.rs` what will end it. The simulation asserts that after each iteration, and less often from 32
//!    clients on.
//! 4. Let a client meet it in `tests/simulation/src/holds.rs`. That test takes the release out, and expects the audit to
//!    fail.
//!
//! The compiler asks for steps 3 and 4.

/// Whether [`invariant!`] checks its condition.
pub const CHECKS_INVARIANTS: bool = cfg!(any(debug_assertions, feature = "simulation"));

/// Like `debug_assert!`, but also checked in the simulation. That is built without debug assertions, because the standard
/// library's checks of its own unsafe code are slow to compile and to run.
#[macro_export]
macro_rules! invariant {
    ($($arguments:tt)+) => {
        if $crate::CHECKS_INVARIANTS {
            assert!($($arguments)+);
        }
    };
}

pub mod timeouts;

pub mod net;
pub mod wire;

pub mod counters;

pub mod database;
pub mod upstream;

pub mod route;

pub mod server_lists;

pub mod settings;

pub mod shared;

pub mod stats;

pub mod worker;

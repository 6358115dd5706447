//! Changes a cache cluster under load, measures cold against warm hit rate, and compares both with a prediction.
//!
//! ```text
//! scenario (TOML) ─▶ runner::simulated ──▶ prediction ─┐
//!         └────────▶ runner::run ──▶ real servers ─────┴─▶ measure ─▶ report
//! ```
//!
//! | module | content |
//! |---|---|
//! | `workload/` | keys, popularity, sizes and traces. `long_run.rs` calculates what a warm cache holds, and `fit.rs` finds a workload for a user's numbers |
//! | `measure/`, `record/` | the figures of a run, the reasons for its misses and the cost of its events; recordings of running servers. `result.rs` has the typed result, which is all that reports read |
//! | `forecast/` | a server's memory in a simulation, and answers from a recording |
//! | `document/` | TOML that remembers its places, for error messages |
//! | `scenario/` | reads and checks a scenario and its thresholds |
//! | `fleet.rs` | the servers as clients see them, and the owner of each key |
//! | `cluster/`, `drive/`, `report/` | real servers and routers; the clients (`lookaside/` for `[workload]`, `site/` for named workloads), their I/O driver, and the requests of a warm start (`warm_plan.rs`); sentences, tables and pages. `report/change.rs` has the cost of a change and its words, for all commands. `report/schema_1.rs` and `report/sentences.rs` read the stored runs of earlier builds |
//! | `model/` | what can be calculated of a scenario's site. `item.rs` has the sizes of items. `scale.rs` shrinks a large site and scales it back, and `drive/other_keys.rs` gives its database the load of the other keys |
//! | `runner/` | carries out phases and events, on real or simulated servers. `warmth.rs` starts a run warm, and `herd.rs` adds a single key to a sample |
//! | `live.rs` | shows a run's progress |
//! | `command/`, `subcommands.rs`, `cli.rs` | one module for each command; their list; the program `loadtest`. `output.rs` checks each file that an option names |
//!
//! Each line imports only lines above it.
//!
//! **`loadtest` exports its commands,** and `hearth/src/cli.rs` adds them to its own. They include `cache-node` and
//! `router`, because a run starts its cluster from its own binary (`docs/decisions/0003-one-binary-rehearses.md`).
//!
//! **Example: `run builtin:resize`.** The program first simulates all requests, with the same store code as `cache-node`.
//! Then it starts real servers, sends the same requests at their intended times, and adds a server through the router's
//! admin address. Each miss gets a reason. The report shows measurement and simulation side by side. `runner/pricing.rs`
//! simulates the run again with fewer of its changes, and `runner/what_if.rs` with each remedy.
//!
//! **Example: `resize --from 5 --to 3`.** `command/resize/` writes a scenario, and runs it cold and warm. The two servers
//! stop when the router reports that their items have migrated. `cluster/options.rs` gives the real cluster and the
//! simulation the same options. For a recording, `runner/recording.rs` finds the items to store first, and
//! `drive/lookaside/replay.rs` lets items expire by the recording's clock.
//!
//! **Example: `resize --items 3.5M --rate 20000 --hit-rate 95%`.** `model/movement.rs` finds the keys that the hash moves
//! and the peak memory, `model/limits.rs` calculates the limits, `command/resize/calculation.rs` makes rows and advice of
//! them, and `report/survival.rs` prints the table. For the example, `command/resize/site.rs` fits a workload, and
//! corrects it until its simulation has that hit rate. Both runs are samples that start warm
//! (`docs/how-it-works/warm-start.md`). `model/scale.rs` scales their counts back.
//!
//! **Example: `run --router HOST:PORT`.** This cluster cannot be simulated. The client keeps each miss of a key that it
//! has stored, and `runner/observer/` notes what the routers and servers report. After the run, `measure/causes.rs` gives
//! each of these misses its event or its reason.
//!
//! **Example: `forecast --servers A,B,C`.** `command/observe.rs` reads `stats` and `watch`. `forecast/stream.rs` extends
//! the recording until it outlasts the servers' memory. Each answer is one simulation of that stream, with other servers.

mod access;
mod clock;
mod exit;
mod program;
mod quantity;
mod text;

mod workload;

mod measure;
mod record;

mod forecast;

mod document;

mod scenario;

mod fleet;

mod cluster;
mod drive;
mod report;

mod model;

mod runner;

mod live;

mod command;

mod subcommands;

mod cli;

pub use self::cli::main;
pub use self::cluster::process::end_with_owner;
pub use self::subcommands::{add_commands, parse, run};

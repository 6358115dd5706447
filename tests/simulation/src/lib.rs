//! Simulates whole clusters in one thread from a random seed, and checks Hearth's guarantees.
//!
//! Routers, the coordination store and the nodes' sessions are the production code. Only network, disks and
//! clocks are simulated, by the crate `host`.
//!
//! `docs/how-it-works/simulation.md` says how to run it, and how to read a failure.
#![cfg(test)]

mod capacity;
mod coordinator;
mod history;
mod plan;
mod stages;
mod trace;

mod layouts;
mod member_plan;
mod plan_text;
mod replicas;
mod scenarios;

mod error_replies;
mod identity;
mod outage_plan;
mod roles;
mod rules;

mod cache_server;
mod strict_plan;

mod link;

mod member_host;

mod router;

mod impossible;

mod world;

mod cures;
mod faults;
mod operator;
mod talk;

mod crowd;
mod machines;
mod popular;
mod slow;
mod stalls;

mod spike;

mod client;

mod commands;
mod editors;
mod idle_sessions;
mod load;
mod users;

mod prefix;

mod story;

mod member_site;
mod runner;
mod script;

mod after_stalls;
mod busy;
mod costs;
mod dropped;
mod elections;
mod given_up;
mod holds;
mod member_story;
mod member_writes;
mod outage_story;
mod promotions;
mod regressions;
mod replies;
mod reverts;
mod saved;
mod second_tries;
mod stranded;
mod tests;
mod tokens;
mod too_old;

mod members;
mod missing_rules;
mod outages;
mod strict_simulation;

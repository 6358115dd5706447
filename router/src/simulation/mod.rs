//! Simulates whole clusters in one thread from a random seed, and checks Hearth's guarantees.
//!
//! Routers, the coordination store and the nodes' sessions are the production code. Only network, disks and
//! clocks are simulated, by the crate `host`.
//!
//! `docs/how-it-works/simulation.md` says how to run it, and how to read a failure.

mod history;
mod plan;

mod identity;
mod layouts;
mod plan_text;
mod replicas;

mod capacity;
mod error_replies;
mod roles;

mod cache_server;
mod coordinator;
mod member_plan;
mod scenarios;

mod member_host;
mod outage_plan;

mod router;
mod rules;

mod impossible;

mod world;

mod client;
mod cures;
mod faults;
mod machines;
mod operator;

mod commands;
mod editors;
mod link;
mod load;
mod prefix;

mod talk;

mod crowd;
mod popular;

mod slow;
mod spike;
mod stages;
mod stalls;

mod story;

mod member_site;
mod users;

mod member_story;
mod outage_story;

mod runner;
mod script;

mod after_stalls;
mod busy;
mod costs;
mod dropped;
mod given_up;
mod holds;
mod member_writes;
mod members;
mod outages;
mod promotions;
mod regressions;
mod replies;
mod reverts;
mod saved;
mod stranded;
mod tests;
mod too_old;

mod missing_rules;

//! The tasks that connect to servers and to the coordinator. The other directories decide what they do.

pub(crate) mod at_coordinator;
pub(crate) mod clearer;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod contents;
mod counter;
pub(crate) mod deleter;
pub(crate) mod flagger;
pub(crate) mod matching;
pub(crate) mod on_servers;
pub(crate) mod receipts;
mod routers;
pub(crate) mod run;
pub(crate) mod slow_replicas;
pub(crate) mod sweep;
pub(crate) mod task;

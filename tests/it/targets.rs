//! The targets that protocol tests run against: cache-node, memcached and routers. All must give clients the
//! same replies.

use tests::{
    cluster::{Cluster, Layout},
    process::Program,
};

/// The kind of server or cluster that a test's client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Against {
    CacheNode,
    DebianMemcached,
    CurrentMemcached,
    ShardedRouter,
    ReplicatedRouter,
    RouterOverMemcached,
    ReplicatedRouterOverMemcached,
}

impl Against {
    /// Reports that a test is skipped because this target is not installed. The current memcached is always
    /// optional, because no package provides it.
    #[track_caller]
    pub(crate) fn skip(self, what: &str, reason: &str) {
        let what = format!("{what} against {self:?}");
        match self {
            Self::CurrentMemcached => crate::say_skipped(&what, reason),
            _ => crate::skipped(&what, reason),
        }
    }

    /// Starts the target, or returns why it is not available on this machine.
    pub(crate) fn start(self) -> Result<Cluster, String> {
        let memory: &[&str] = &["-m", "64", "-t", "1"];
        let stock = match self {
            Self::DebianMemcached => Some(Program::Memcached),
            Self::CurrentMemcached => Some(Program::CurrentMemcached),
            Self::RouterOverMemcached | Self::ReplicatedRouterOverMemcached => Some(stock_memcached()?),
            Self::CacheNode | Self::ShardedRouter | Self::ReplicatedRouter => None,
        };
        if let Some(program) = stock {
            program.locate()?;
        }
        Ok(match self {
            Self::CacheNode => Cluster::single(Program::CacheNode, memory),
            Self::DebianMemcached => Cluster::single(Program::Memcached, memory),
            Self::CurrentMemcached => Cluster::single(Program::CurrentMemcached, memory),
            Self::ShardedRouter => Cluster::routed(Layout::Sharded, Program::CacheNode, 3, &[]),
            Self::ReplicatedRouter => Cluster::routed(Layout::Replicated, Program::CacheNode, 2, &[]),
            Self::RouterOverMemcached => Cluster::routed(Layout::Sharded, stock_memcached()?, 3, &[]),
            Self::ReplicatedRouterOverMemcached => {
                Cluster::routed(Layout::Replicated, stock_memcached()?, 2, &[])
            }
        })
    }
}

/// The newest stock memcached that is installed.
pub(crate) fn stock_memcached() -> Result<Program, String> {
    let newest_first = [Program::CurrentMemcached, Program::Memcached];
    let found = newest_first.into_iter().find(|program| program.locate().is_ok());
    found.ok_or_else(|| "no memcached on PATH".into())
}

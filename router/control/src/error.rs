//! Why a configuration or another list of servers is not taken into use.

use proxy::route::config::check::ConfigError;

/// Why a new configuration or server list was rejected. The router keeps using the old one.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    #[error(
        "pool {pool}: its cluster places keys by {agreed}, not by {configured}. To change that, see \"Change the hash\" in the manual"
    )]
    OtherHash {
        pool: String,
        agreed: String,
        configured: String,
    },
    #[error(
        "pool {pool} is {theirs} at the router {router}, and {ours} here: give all routers the same configuration"
    )]
    OtherKind {
        pool: String,
        router: String,
        theirs: String,
        ours: String,
    },
    #[error("the router {0} is about to switch to this configuration: this router serves when it has")]
    RoutesAreChanging(String),
    #[error("the router {0} is switching to another configuration: give it to this router too")]
    OthersSwitch(String),
    #[error(
        "the coordinator shows routes that this router has left: it waits until the others have updated them"
    )]
    RoutesMayBeRestored,
    #[error(
        "a router that does not reach the coordinator uses pool {0} in another way: this one waits for it"
    )]
    OtherKindOnServers(String),
    #[error(
        "the other routers have switched from these routes to new ones: give all routers the same configuration"
    )]
    RoutesAbandoned,
    #[error(
        "pool {0} cannot change yet, because the routers have not all switched to the same routes: see `hearth status`"
    )]
    AwaitsRecord(String),
    #[error("the router {0} runs 0.5.0 or older. Upgrade all routers to 0.6.0 first, or stop them all")]
    RouterTooOld(String),
    #[error("some threads have timed out")]
    ThreadsStuck,
    #[error("the router is ending")]
    Ending,
}

impl ChangeError {
    /// Whether the same request may succeed later, or at another router.
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Invalid(_) | Self::OtherHash { .. } | Self::OtherKind { .. } | Self::RoutesAbandoned => {
                false
            }
            Self::RoutesAreChanging(_)
            | Self::OthersSwitch(_)
            | Self::RoutesMayBeRestored
            | Self::OtherKindOnServers(_)
            | Self::AwaitsRecord(_)
            | Self::RouterTooOld(_)
            | Self::ThreadsStuck
            | Self::Ending => true,
        }
    }
}

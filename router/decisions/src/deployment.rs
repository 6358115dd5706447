//! What it means that a router has no coordinator.
//!
//! Such a router takes the same steps as a cluster, with a store of records in its own memory. [`Deployment`] lists all
//! that differs. Other code asks for the difference that it depends on, and not for the [`Mode`].

/// Whether the router runs alone, or shares its pool records with other routers through a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Alone,
    Cluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deployment {
    /// The records are in another process. It can be unreachable, return from a backup, and hold other clusters.
    /// Otherwise the router creates its records itself, always has the newest ones, and keeps them in its state file.
    pub has_coordinator: bool,
    /// Other routers may follow the same records. They must agree on hashes, addresses and routes, may be of older
    /// releases, and may reach servers that this one does not.
    pub has_peers: bool,
    /// The router's own configuration always has the desired servers, copies and hash. Admin requests and discovery edit
    /// it. Otherwise the desired state is a record, and only an edit of the file is a request.
    pub configuration_is_desired_state: bool,
    /// A pool's record lists the servers that need a clean-up, so that any leader can do it. Otherwise the router tracks
    /// them in its state file.
    pub records_list_clean_ups: bool,
    /// Routers that this one does not know may use its servers, so it leaves unknown items alone.
    pub may_share_servers: bool,
}

impl Deployment {
    pub const fn of(mode: Mode) -> Self {
        let is_cluster = matches!(mode, Mode::Cluster);
        Self {
            has_coordinator: is_cluster,
            has_peers: is_cluster,
            configuration_is_desired_state: !is_cluster,
            records_list_clean_ups: is_cluster,
            may_share_servers: !is_cluster,
        }
    }
}

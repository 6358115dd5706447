//! What `hearth serve` is to a simulated router: its options, its server, and its view of the network.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin_api::member::{Member, Server};
use async_trait::async_trait;
use cache_node::simulated::{Saved, Snapshot};
use decisions::membership::Interfaces;
use host::simulation::{Machine, connect};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::cache_server::CacheServer;
use super::coordinator::{self, Calls};
use super::link::Neighbour;
use ::router::args::{Host, Options};
use control::member::{Identity, Neighbours, SavedItems, Surveyor, Wishes};
use control::role::{Role, Seal};
use proxy::route::config::zone::OwnZone;

const SERVER_PORT: u16 = 11212;

/// The addresses of each host name.
pub(super) type Dns = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

/// What a member's process is started with.
pub(super) struct MemberStart {
    pub name: String,
    pub join: Vec<String>,
    pub dns: Dns,
    pub server: CacheServer,
    /// The items in shared memory.
    pub items: Option<Saved>,
    /// The server that this one goes on from, as if it had not stopped.
    pub snapshot: Option<Snapshot>,
    /// Whether the member runs with `--dial-own-server`.
    pub dials: bool,
}

impl MemberStart {
    /// Takes the steps of `hearth serve` before its router starts.
    pub(super) async fn prepare(
        self,
        options: &mut Options,
        calls: &Calls,
        state: &Path,
    ) -> Result<Identity, String> {
        let ip = Machine::current().address();
        let surveyor = Surveyor {
            seal: Seal(None),
            routers: Arc::new(calls.clone()),
            neighbours: Arc::new(Network {
                ip,
                dns: self.dns,
                calls: calls.clone(),
            }),
        };
        let wishes = Wishes {
            name: self.name.clone(),
            join: Vec::from_iter(
                self.join
                    .iter()
                    .map(|host| format!("{host}:{}", coordinator::PORT)),
            ),
            advertise: None,
            admin_port: coordinator::PORT,
            state: state.to_owned(),
            replicas: 2,
            security: decisions::role::Security::default(),
        };
        let disk = host::disk::Disk::start().map_err(|error| error.to_string())?;
        disk.files().create_folder(state).or_else(|error| {
            disk.files()
                .list(state)
                .map(drop)
                .map_err(|_missing| error.to_string())
        })?;
        let mut identity = Identity::find_with(wishes, surveyor, |_| {}).await?;
        identity.describe(Some(Server {
            address: format!("{ip}:{SERVER_PORT}"),
            zone: self.name.clone(),
            ..Default::default()
        }));
        options.config = None;
        options.zone = Some(OwnZone::Named(self.name));
        options.start_as(identity.router_start().await);
        options.has_default_partition = true;
        let neighbour = Neighbour::new((ip, SERVER_PORT).into());
        options.host = Some(Host {
            own_server: if self.dials {
                None
            } else {
                Some(Arc::new(neighbour))
            },
            presence: identity.presence.clone(),
            clients: Vec::new(),
            local_admin: None,
            other_bytes: 0,
        });
        let (open, opened) = oneshot::channel();
        host::spawn(async move {
            if let Ok(saved) = opened.await {
                let items = match saved {
                    SavedItems::Serve => self.items,
                    SavedItems::Flush => None,
                };
                let started = |server: &_| neighbour.note_start(server);
                self.server
                    .beside_router(SERVER_PORT, items, self.snapshot, started)
                    .await;
            }
        });
        identity.open(Some(Box::new(|saved| {
            open.send(saved)
                .map_err(|_unparsed| "the process has ended".to_owned())
        })))?;
        Ok(identity)
    }
}

/// A machine has one address, and a route to all others.
struct Network {
    ip: IpAddr,
    dns: Dns,
    calls: Calls,
}

impl Interfaces for Network {
    fn is_own(&self, ip: IpAddr) -> bool {
        ip == self.ip
    }

    fn source(&self, _destination: IpAddr) -> Option<IpAddr> {
        Some(self.ip)
    }
}

#[async_trait]
impl Neighbours for Network {
    async fn look_up(&self, address: &str) -> Vec<SocketAddr> {
        let (host, _) = address.rsplit_once(':').expect("HOST:PORT");
        let named = || self.dns.lock().get(host).cloned().unwrap_or_default();
        let ips = host.parse().map_or_else(|_name| named(), |ip| vec![ip]);
        ips.into_iter().map(|ip| (ip, coordinator::PORT).into()).collect()
    }

    async fn connect(&self, address: &str) -> io::Result<()> {
        connect(address.parse().expect("an address")).await.map(drop)
    }

    /// All simulated members sign their description.
    async fn member_at(&self, _address: &str) -> Option<Member> {
        None
    }

    async fn probe_from(&self, address: &str, server: &Server) -> Option<String> {
        let server = server.address.parse().expect("an address");
        let probe = async move |_| timeout(Duration::from_secs(2), connect(server)).await?.map(drop);
        let probed: io::Result<()> = self.calls.at_router(address, probe).await?;
        probed.err().map(|error| error.to_string())
    }

    async fn hand_over(&self, address: &str) -> bool {
        let relieve = async |role: Arc<Role>| role.relieve().await.is_ok();
        self.calls.at_router(address, relieve).await == Some(true)
    }
}

//! What a member finds out about its network and the other machines.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use admin_api::member::{Member, Server};
use admin_api::preview::Preview;
use async_trait::async_trait;
use cluster_link::{Port, Refusal};
use decisions::membership::{Answer, Asked, Entry, Interfaces, Peer, Survey};
use decisions::role::Report;
use futures_util::future::join_all;
use serde_json::json;
use servers::{host_name, own_address};
use service::admin::{Token, client};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::role::{Http, Network, Seal, Unanswered};

/// How long a connection or a lookup may take. It covers one lost SYN, which Linux repeats after 1 s.
pub(super) const CONNECT_MAX: Duration = Duration::from_millis(1200);
/// How long a lookup may take before the last addresses of its name count.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a server that accepts a connection may take to refuse the token. After that, it counts as slow.
const REFUSAL_MAX: Duration = Duration::from_millis(200);
/// The most addresses that one survey asks.
const ASKED_MAX: usize = 256;

/// The simulation has its own network.
#[async_trait]
pub trait Neighbours: Interfaces + Send + Sync {
    /// The addresses of `HOST:PORT`. There are none while DNS fails, unless it has answered before.
    async fn look_up(&self, address: &str) -> Vec<SocketAddr>;

    /// Opens a connection, and closes it. The caller limits the time.
    async fn connect(&self, address: &str) -> io::Result<()>;

    /// The same for a server, which must not refuse this member's token.
    async fn reach_server(&self, address: &str) -> io::Result<()> {
        self.connect(address).await
    }

    /// Why the port at `address` has refused the last handshake that it has answered.
    fn refusal(&self, _address: &str) -> Option<Refusal> {
        None
    }

    /// The unsigned answer to `GET /member`.
    async fn member_at(&self, address: &str) -> Option<Member>;

    /// Why the coordinator at `address` cannot use `server`, if it says so.
    async fn probe_from(&self, address: &str, server: &Server) -> Option<String>;

    /// Asks the member at `address` to take the role from this one. Returns whether it has.
    async fn hand_over(&self, address: &str) -> bool;
}

struct System(Option<Token>);

impl Interfaces for System {
    fn is_own(&self, ip: IpAddr) -> bool {
        own_address::is_own(ip)
    }

    fn source(&self, destination: IpAddr) -> Option<IpAddr> {
        own_address::towards(destination)
    }
}

#[async_trait]
impl Neighbours for System {
    async fn look_up(&self, address: &str) -> Vec<SocketAddr> {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let lookup = host_name::addresses(
            host.trim_matches(['[', ']']),
            port.parse().unwrap_or(0),
            LOOKUP_TIMEOUT,
        );
        timeout(CONNECT_MAX, lookup)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    async fn connect(&self, address: &str) -> io::Result<()> {
        TcpStream::connect(&*self.look_up(address).await).await.map(drop)
    }

    async fn reach_server(&self, address: &str) -> io::Result<()> {
        let socket = TcpStream::connect(&*self.look_up(address).await).await?;
        let peer = socket.peer_addr()?;
        let Some(keyring) = self.0.as_ref().map(Token::keyring) else {
            return Ok(());
        };
        // The router's own connections keep a known answer up to date.
        if keyring.last_answer(peer) != Some(Ok(())) {
            let handshake = cluster_link::connect(keyring, Port::Server, socket, None);
            let _noted_in_the_keyring = timeout(REFUSAL_MAX, handshake).await;
        }
        (keyring.last_answer(peer).unwrap_or(Ok(()))).map_err(io::Error::other)
    }

    fn refusal(&self, address: &str) -> Option<Refusal> {
        self.0
            .as_ref()?
            .keyring()
            .last_answer(address.parse().ok()?)?
            .err()
    }

    async fn member_at(&self, address: &str) -> Option<Member> {
        let body = client::send(CONNECT_MAX, "GET", address, "/member", "", None)
            .await
            .ok()?;
        serde_json::from_str::<Member>(&body)
            .ok()
            .filter(|member| !member.id.is_empty())
    }

    async fn probe_from(&self, address: &str, server: &Server) -> Option<String> {
        // The pool may have the server's name at its former address.
        let mut probed = server.clone();
        probed.name = format!("new-{:08x}", host::random::u64() >> 32);
        let body = json!({"servers": [probed.entry()], "force": true, "dry_run": true}).to_string();
        let answer = client::send(
            client::PATIENCE,
            "POST",
            address,
            "/servers/add",
            &body,
            self.0.as_ref(),
        );
        let preview: Preview = serde_json::from_str(&answer.await.ok()?).ok()?;
        let mut servers = preview.pools.into_iter().flat_map(|pool| pool.servers);
        servers.find(|server| server.name == probed.name)?.error
    }

    async fn hand_over(&self, address: &str) -> bool {
        let body = json!({"relieve": true}).to_string();
        client::send(
            client::PATIENCE,
            "POST",
            address,
            "/coordinator/promote",
            &body,
            self.0.as_ref(),
        )
        .await
        .is_ok()
    }
}

/// Asks other machines with the signed poll of the coordinator's role.
#[derive(Clone)]
pub struct Surveyor {
    pub seal: Seal,
    pub routers: Arc<dyn Network>,
    pub neighbours: Arc<dyn Neighbours>,
}

impl Surveyor {
    pub(crate) fn new(token: Option<Token>) -> Self {
        Self {
            seal: Seal(token.clone()),
            routers: Arc::new(Http(token.clone())),
            neighbours: Arc::new(System(token)),
        }
    }

    pub(super) async fn resolve(&self, written: &[String]) -> Vec<Entry> {
        let entries = written.iter().map(|written| async move {
            Entry {
                written: written.clone(),
                addresses: self.neighbours.look_up(written).await,
            }
        });
        join_all(Vec::from_iter(entries)).await
    }

    pub(super) async fn connect(&self, address: &str) -> io::Result<()> {
        timeout(CONNECT_MAX, self.neighbours.connect(address)).await?
    }

    pub(super) async fn reach_server(&self, address: &str) -> io::Result<()> {
        timeout(CONNECT_MAX, self.neighbours.reach_server(address)).await?
    }

    pub(super) const fn token(&self) -> Option<&Token> {
        self.seal.0.as_ref()
    }

    /// Asks all addresses of `join` and the `known` ones at once.
    pub(super) async fn survey(&self, own: &Member, join: &[Entry], known: BTreeSet<String>) -> Survey {
        let mut all = Vec::<(String, Option<SocketAddr>)>::new();
        for Entry { written, addresses } in join {
            all.extend(addresses.iter().map(|address| (written.clone(), Some(*address))));
            all.extend(addresses.is_empty().then(|| (written.clone(), None)));
        }
        for address in known {
            let parsed = address
                .parse()
                .ok()
                .filter(|parsed| all.iter().all(|(_, named)| *named != Some(*parsed)));
            all.extend(parsed.map(|parsed| (address, Some(parsed))));
        }
        let asked = all
            .into_iter()
            .take(ASKED_MAX)
            .map(|(written, found)| async move {
                let address = found.map_or_else(|| written.clone(), |found| found.to_string());
                Asked {
                    is_local: found.is_some_and(|found| self.neighbours.is_own(found.ip())),
                    answer: match found {
                        None => Answer::Silent("its name does not resolve".to_owned()),
                        Some(_) if address == own.admin => Answer::Refused,
                        Some(_) => self.meet(&address).await,
                    },
                    written,
                    address,
                }
            });
        Survey::of(own, &join_all(Vec::from_iter(asked)).await)
    }

    async fn meet(&self, address: &str) -> Answer {
        if let Err(error) = self.connect(address).await {
            return match error.kind() {
                io::ErrorKind::ConnectionRefused => Answer::Refused,
                _ => Answer::Silent(error.to_string()),
            };
        }
        let (report, failure) = match self.routers.ask(address, None).await {
            Ok(signed) => (self.seal.open::<Report>(&signed), None),
            Err(Unanswered::NoRole) => (None, None),
            Err(Unanswered::Failed(why)) => (None, Some(why)),
        };
        let refusal = failure.as_ref().and_then(|_| self.neighbours.refusal(address));
        let presence = report.as_ref().and_then(|report| report.presence.as_ref());
        // Without a report, only a member of 0.6.0 or one on this machine describes itself.
        let member = match (presence, failure, refusal) {
            (Some(presence), ..) => Some(presence.member.clone()),
            (None, Some(why), None) => return Answer::Silent(why),
            (None, ..) => self.neighbours.member_at(address).await,
        };
        let member = match (member, refusal) {
            (Some(member), Some(Refusal::NoLink)) => return Answer::Earlier(Box::new(member)),
            (Some(member), _) => member,
            (None, Some(Refusal::OtherToken)) => return Answer::OtherToken,
            (None, _) => return Answer::Stranger,
        };
        let server_error = match &member.server {
            Some(server) if report.is_some() => self
                .connect(&server.address)
                .await
                .err()
                .map(|error| error.to_string()),
            _ => None,
        };
        Answer::Member(Box::new(Peer {
            member,
            report,
            server_error,
        }))
    }
}

//! The host names of coordinators and databases. The system resolves them, on threads of their own. The process keeps
//! the last addresses of each name, so that a slow or failed lookup does not cut it off.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
pub use service::ask_system;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::clock;

/// The most names that are remembered, and the most addresses of one name that are tried.
const NAMES_MAX: usize = 1024;
const ADDRESSES_MAX: usize = 16;
/// How long a new connection waits for a lookup if the name has addresses already.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);
/// How long an attempt to connect runs alone before the next address is tried too (RFC 8305, section 5).
const HEAD_START: Duration = Duration::from_millis(250);

static NAMES: Mutex<BTreeMap<String, watch::Sender<Name>>> = Mutex::new(BTreeMap::new());

/// What the process knows about one host name.
#[derive(Debug, Default)]
struct Name {
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// Why the latest lookup has failed, if it has.
    error: Option<String>,
    /// When the lookup in flight began. A name has at most one.
    asked_at: Option<Instant>,
    /// The addresses whose servers have failed, with the latest failure at the end.
    failed: Vec<IpAddr>,
}

impl Name {
    fn record(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        self.asked_at = None;
        self.error = answer.as_ref().err().map(ToString::to_string);
        if let Ok(mut found) = answer {
            found.truncate(ADDRESSES_MAX);
            self.failed
                .retain(|ip| found.iter().any(|address| address.ip() == *ip));
            self.addresses = found;
        }
    }

    fn try_last(&mut self, ip: IpAddr) {
        self.failed.retain(|other| *other != ip);
        self.failed.push(ip);
    }

    /// The addresses in the order in which they are tried.
    fn in_turn(&self, port: u16) -> Vec<SocketAddr> {
        let mut addresses = self.addresses.clone();
        addresses.sort_by_key(|address| self.failed.iter().position(|ip| *ip == address.ip()));
        addresses.iter_mut().for_each(|address| address.set_port(port));
        addresses
    }
}

/// Starts a lookup of `host`, unless one is in flight. Its result is kept even if nobody waits for it.
fn start_lookup(host: &str) -> watch::Receiver<Name> {
    let mut names = NAMES.lock();
    if names.len() >= NAMES_MAX && !names.contains_key(host) {
        names.pop_first();
    }
    let name = names.entry(host.to_owned()).or_default();
    if name.borrow().asked_at.is_none() {
        name.send_modify(|name| name.asked_at = Some(clock::now()));
        let host = host.to_owned();
        let result = name.clone();
        let look_up = move || {
            let answer = ask_system(&host);
            result.send_modify(|name| name.record(answer));
        };
        // The thread is not joined, because a lookup cannot be cancelled and must not delay the end of the process.
        let thread = std::thread::Builder::new().name("name-lookup".to_owned());
        if let Err(error) = thread.spawn(look_up) {
            name.send_modify(|name| name.record(Err(error)));
        }
    }
    name.subscribe()
}

fn literal(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    Some(vec![SocketAddr::new(host.parse().ok()?, port)])
}

/// Returns the addresses that the system finds for `host` now.
pub async fn current_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Some(address) = literal(host, port) {
        return Ok(address);
    }
    let mut name = start_lookup(host);
    let name = name.wait_for(|name| name.asked_at.is_none()).await;
    let name = name.map_err(io::Error::other)?;
    match &name.error {
        Some(why) => Err(io::Error::other(why.clone())),
        None => Ok(name.in_turn(port)),
    }
}

/// Like [`current_addresses`], but returns the last addresses if the lookup fails or has taken longer than `time_limit`.
pub async fn addresses(host: &str, port: u16, time_limit: Duration) -> io::Result<Vec<SocketAddr>> {
    let asked_at = NAMES.lock().get(host).and_then(|name| name.borrow().asked_at);
    let waited = asked_at.map(clock::since).unwrap_or_default();
    let last = || {
        let last = NAMES.lock().get(host).map(|name| name.borrow().in_turn(port));
        last.filter(|last| !last.is_empty())
    };
    let mut lookup = std::pin::pin!(current_addresses(host, port));
    match timeout(time_limit.saturating_sub(waited), &mut lookup).await {
        Ok(found) => found.or_else(|error| last().ok_or(error)),
        Err(_slow) => match last() {
            Some(last) => Ok(last),
            None => lookup.await,
        },
    }
}

/// Connects to the first address of `HOST:PORT` that accepts. The caller limits the time.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let (host, port) = split(address)?;
    let addresses = addresses(host, port, LOOKUP_TIMEOUT).await?;
    let mut waiting = addresses.iter();
    let mut attempts = JoinSet::new();
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    loop {
        if let Some(&next) = waiting.next() {
            // An address counts as failed until it accepts, because the caller may give up at any time.
            edit(host, |name| name.try_last(next.ip()));
            attempts.spawn(async move { Ok((next.ip(), crate::own_address::connect(next).await?)) });
        }
        match timeout(HEAD_START, attempts.join_next()).await {
            Ok(Some(attempt)) => match attempt? {
                Ok((ip, stream)) => {
                    edit(host, |name| name.failed.retain(|other| *other != ip));
                    return Ok(stream);
                }
                Err(error) => failure = error,
            },
            Ok(None) => return Err(failure),
            Err(_slow) => {}
        }
    }
}

/// Lets later connections to `HOST:PORT` try `peer` last, because that server accepts them but does not work. Returns
/// whether the name has other addresses.
pub fn avoid(address: &str, peer: SocketAddr) -> bool {
    let mut has_others = false;
    if let Ok((host, _)) = split(address) {
        edit(host, |name| {
            name.try_last(peer.ip());
            has_others = name.addresses.iter().any(|other| other.ip() != peer.ip());
        });
    }
    has_others
}

fn edit(host: &str, edit: impl FnOnce(&mut Name)) {
    if let Some(name) = NAMES.lock().get(host) {
        name.send_modify(edit);
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio::sync::watch;

    use super::{NAMES, Name, addresses, avoid, clock, connect};

    fn at(number: u8, port: u16) -> SocketAddr {
        ([127, 0, 0, number], port).into()
    }

    /// Gives `host` these last addresses, and a lookup that ends only through the result.
    fn with_slow_lookup(host: &str, numbers: &[u8]) -> watch::Sender<Name> {
        let name = watch::Sender::new(Name {
            addresses: numbers.iter().map(|number| at(*number, 0)).collect(),
            asked_at: Some(clock::now()),
            ..Name::default()
        });
        NAMES.lock().insert(host.to_owned(), name.clone());
        name
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_stand_in_for_a_slow_or_failed_lookup() {
        for (last, lookup_seconds, answer, expected) in [
            (&[1][..], 1, Some(2), Some(2)),
            (&[1], 60, Some(2), Some(1)),
            (&[1], 1, None, Some(1)),
            (&[], 60, Some(2), Some(2)),
            (&[], 1, None, None),
        ] {
            let name = with_slow_lookup("slow.test", last);
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(lookup_seconds)).await;
                let answer = answer.map(|number| vec![at(number, 0)]);
                name.send_modify(|name| name.record(answer.ok_or(io::ErrorKind::TimedOut.into())));
            });
            let found = addresses("slow.test", 7, Duration::from_secs(30)).await;
            assert_eq!(
                found.ok(),
                expected.map(|ip| vec![at(ip, 7)]),
                "{last:?} {answer:?}"
            );
        }
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn each_address_is_tried_and_a_failed_one_last() {
        let first = TcpListener::bind(at(72, 0)).await.unwrap();
        let port = first.local_addr().unwrap().port();
        let second = TcpListener::bind(at(73, port)).await.unwrap();
        with_slow_lookup("three.test", &[71, 72, 73]);
        let address = format!("three.test:{port}");
        let peer = async || connect(&address).await.and_then(|stream| stream.peer_addr());
        let reached = peer().await.unwrap();
        assert!(avoid(&address, reached));
        let in_turn = addresses("three.test", port, Duration::ZERO).await.unwrap();
        assert_eq!(in_turn.last(), Some(&reached));
        drop(first);
        assert_eq!(peer().await.unwrap(), at(73, port));
        drop(second);
        assert_eq!(peer().await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}

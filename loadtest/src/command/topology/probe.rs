//! The topology probe. It sets keys through the router, reads them back and checks each node. Then it deletes
//! them through the router and checks again. Keys have a per-run prefix and a short TTL, and are always
//! deleted from every node at the end.

use std::net::SocketAddr;
use std::time::Duration;

use super::Target;
use super::client::{Client, plain};
use crate::clock;

/// TTL of the test keys, so that they disappear even if the cleanup fails.
const EXPTIME_SECONDS: u32 = 60;
/// Maximum number of reads per node while waiting for asynchronous replication.
const LOOKS_MAX: u32 = 5;
/// Pause between repeated reads of a node.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The topology probe's results for one node.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NodeSeen {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) version: String,
    /// The error that prevented probing this node.
    pub(super) problem: Option<String>,
    /// For each test key, whether this node holds it.
    pub(super) holds: Vec<bool>,
    /// Number of keys on this node whose value differs from the one that was set.
    pub(super) wrong: usize,
    /// Number of keys still on this node after they were deleted through the router.
    pub(super) left_after_delete: usize,
    /// Index of the first node that is the same server as this one. Usually its own index.
    pub(super) same_as: Option<usize>,
}

impl NodeSeen {
    pub(super) fn keys(&self) -> usize {
        self.holds.iter().filter(|holds| **holds).count()
    }
}

/// The topology probe's results for the router and all nodes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Seen {
    pub(super) router_address: SocketAddr,
    pub(super) router_version: String,
    /// Number of test keys. Of these, the router acknowledged `stored`, returned `read_back` with the right
    /// value, and returned `wrong` with another value.
    pub(super) keys: usize,
    pub(super) stored: usize,
    pub(super) read_back: usize,
    pub(super) wrong: usize,
    pub(super) sampled: Vec<String>,
    pub(super) was_stored: Vec<bool>,
    pub(super) nodes: Vec<NodeSeen>,
}

/// Runs the topology probe against the router and the nodes.
///
/// # Errors
/// Returns a message if the router cannot be used at all.
pub(super) fn run(router: &Target, nodes: &[Target], keys: u32, timeout: Duration) -> Result<Seen, String> {
    let not_answering =
        |error: std::io::Error| format!("router {} is not answering: {}", router.address, plain(&error));
    let mut through = Client::connect(router.address, timeout).map_err(not_answering)?;
    // Not every router answers `version` (twemproxy closes the connection on it).
    let router_version = match through.version() {
        Ok(version) => version,
        Err(_) => {
            through = Client::connect(router.address, timeout).map_err(not_answering)?;
            "version not told".to_owned()
        }
    };
    let nonce = format!("{:x}-{:x}", clock::unix_now().as_nanos(), std::process::id());
    let items: Vec<(String, String)> = (0..keys)
        .map(|n| (format!("loadtest:topology:{nonce}:{n}"), format!("{nonce}:{n}")))
        .collect();
    let sampled: Vec<String> = items.iter().map(|(key, _)| key.clone()).collect();
    let mut connected: Vec<(NodeSeen, Option<Client>)> =
        nodes.iter().map(|node| connect(node, timeout)).collect();
    find_twins(&mut connected, &nonce);

    let outcome = through
        .set(&items, EXPTIME_SECONDS)
        .and_then(|stored| Ok((stored, through.get(&sampled)?)));
    let (was_stored, read) = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            clean_up(&mut connected, &sampled);
            return Err(not_answering(error));
        }
    };
    let right = |found: &[Option<String>]| {
        found
            .iter()
            .zip(&items)
            .filter(|(found, (_, value))| found.as_ref() == Some(value))
            .count()
    };
    let wrong = |found: &[Option<String>]| found.iter().flatten().count() - right(found);
    for (node, client) in &mut connected {
        read_keys_at_node(node, client, &sampled, &items, &was_stored);
    }
    // Check that a delete through the router also removes the keys from the nodes.
    let deleted = through.delete(&sampled).is_ok();
    for (node, client) in &mut connected {
        if let (true, Some(client)) = (deleted, client.as_mut()) {
            node.left_after_delete = left(client, &sampled);
        }
    }
    clean_up(&mut connected, &sampled);
    Ok(Seen {
        router_address: router.address,
        router_version,
        keys: items.len(),
        stored: was_stored.iter().filter(|stored| **stored).count(),
        read_back: right(&read),
        wrong: wrong(&read),
        sampled,
        was_stored,
        nodes: connected.into_iter().map(|(node, _)| node).collect(),
    })
}

fn connect(target: &Target, timeout: Duration) -> (NodeSeen, Option<Client>) {
    let mut node = NodeSeen {
        name: target.name.clone(),
        address: target.address,
        version: String::new(),
        problem: None,
        holds: Vec::new(),
        wrong: 0,
        left_after_delete: 0,
        same_as: None,
    };
    match Client::connect(target.address, timeout).and_then(|mut client| Ok((client.version()?, client))) {
        Ok((version, client)) => {
            node.version = version;
            (node, Some(client))
        }
        Err(error) => {
            node.problem = Some(plain(&error));
            (node, None)
        }
    }
}

/// Detects addresses that lead to the same server, by writing a marker key to each node and reading it from
/// the others.
fn find_twins(nodes: &mut [(NodeSeen, Option<Client>)], nonce: &str) {
    let marks: Vec<String> = (0..nodes.len())
        .map(|n| format!("loadtest:topology:{nonce}:node{n}"))
        .collect();
    for index in 0..nodes.len() {
        let (node, Some(client)) = &mut nodes[index] else {
            continue;
        };
        let item = [(marks[index].clone(), nonce.to_owned())];
        match client
            .get(&marks[..index])
            .and_then(|found| client.set(&item, EXPTIME_SECONDS).map(|_| found))
        {
            Ok(found) => node.same_as = Some(found.iter().position(Option::is_some).unwrap_or(index)),
            Err(error) => node.problem = Some(plain(&error)),
        }
    }
    for (_, client) in nodes.iter_mut() {
        if let Some(client) = client {
            // If the delete fails, the marker keys expire anyway.
            let _ = client.delete(&marks);
        }
    }
}

/// Reads the test keys from a node. Retries if some are missing, because a replica may be written slightly
/// later.
fn read_keys_at_node(
    node: &mut NodeSeen,
    client: &mut Option<Client>,
    keys: &[String],
    items: &[(String, String)],
    stored: &[bool],
) {
    let Some(reader) = client else {
        node.holds = vec![false; keys.len()];
        return;
    };
    let mut before = usize::MAX;
    for _ in 0..LOOKS_MAX {
        match reader.get(keys) {
            Ok(found) => {
                node.holds = found.iter().map(Option::is_some).collect();
                node.wrong = found
                    .iter()
                    .zip(items)
                    .filter(|(found, (_, value))| found.as_ref().is_some_and(|found| found != value))
                    .count();
            }
            Err(error) => {
                node.problem = Some(plain(&error));
                node.holds = vec![false; keys.len()];
                *client = None;
                return;
            }
        }
        let missing = node
            .holds
            .iter()
            .zip(stored)
            .filter(|(holds, stored)| **stored && !**holds)
            .count();
        // Stop when all keys are present or none has arrived since the last read.
        if missing == 0 || missing == before {
            return;
        }
        before = missing;
        pause();
    }
}

/// Counts the keys that remain on a node after a delete. Retries briefly, because deletes may still be in
/// flight.
fn left(client: &mut Client, keys: &[String]) -> usize {
    let mut left = 0;
    for _ in 0..LOOKS_MAX {
        left = client.get(keys).map_or(0, |found| found.iter().flatten().count());
        if left == 0 {
            break;
        }
        pause();
    }
    left
}

fn clean_up(nodes: &mut [(NodeSeen, Option<Client>)], keys: &[String]) {
    for (_, client) in nodes.iter_mut() {
        if let Some(client) = client {
            // Ignore errors, because the test keys expire within a minute anyway.
            let _ = client.delete(keys);
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a command on the main thread with nothing else to do"
)]
fn pause() {
    std::thread::sleep(LOOK_AGAIN);
}

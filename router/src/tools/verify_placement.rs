//! `router --verify-placement CLIENT [KEY]...`: checks that the router places keys as a client library does. It
//! compares a hash with the servers that hold the client's keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use client::ReplyKind;
use invalidation::own_items::is_own_item;
use placement::{HashKind, KeyHash, hashed_part};
use protocol::{Get, Key, Keys, Request};
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::plain::connection;
use servers::server::{Address, Server};
use servers::tls::Tls;
use service::look_up_in_thread;
use tokio::time::timeout;

use crate::args::Options;
use crate::startup::configuration;
use proxy::route::engine::Handle;
use proxy::route::pool::hash::settings::WHOLE_KEY;
use proxy::route::tree::explain;
use proxy::wire::request::Op;

/// The keys exclude chance if an unrelated hash would find them all with at most this probability.
const CHANCE_MAX: f64 = 1e-6;
/// This share of the listed keys may lie elsewhere. Clients leave such keys behind when a server is down.
const STRAYS_MAX: f64 = 0.01;
/// The most keys that are read from the lists of all servers together, and the longest wait for one list.
const LISTED_MAX: usize = 50_000;
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Other hashes are tried on this many of the keys that the hash finds, and as many of those that it misses.
const TRIED_KEYS: usize = 100;

/// Keys, each with the names of the servers that hold it.
type Stored = BTreeMap<Vec<u8>, BTreeSet<String>>;

/// The routes that `--hash` gives, and the share of the keys of each server.
struct Hash {
    routes: Handle,
    servers: Vec<(Server, f64)>,
}

impl Hash {
    fn named(options: &Options, name: &str) -> Result<Self, String> {
        let options = Options {
            hash: name.to_owned(),
            ..options.clone()
        };
        let config = configuration(&options).map_err(|error| error.to_string())?;
        let servers = config.pools.iter().flat_map(|view| {
            let shares = view.topology.iter().flat_map(placement::predict::shares);
            view.pool
                .servers
                .iter()
                .map(|server| Server::clone(server))
                .zip(shares)
        });
        Ok(Self {
            servers: servers.collect(),
            routes: explain::routes(&config),
        })
    }

    fn place(&self, key: &[u8]) -> String {
        let plan = explain::plan_in(&self.routes, Op::Get, key);
        let first = plan.servers().first();
        first.map_or_else(|| "no server".to_owned(), |server| server.name.clone())
    }

    fn finds(&self, (key, holders): (&Vec<u8>, &BTreeSet<String>)) -> bool {
        holders.contains(&self.place(key))
    }

    /// The probability that an unrelated hash finds all these keys.
    fn chance(&self, stored: &Stored) -> f64 {
        let share = |holders: &BTreeSet<String>| {
            let holding = self
                .servers
                .iter()
                .filter(|(server, _)| holders.contains(&server.name));
            holding.map(|(_, share)| share).sum::<f64>()
        };
        // Keys with the same text before a hash stop may be one piece of evidence.
        let by_part = BTreeMap::from_iter(stored.iter().map(|(key, holders)| (hashed_part(key), holders)));
        by_part.into_values().map(share).product()
    }

    /// How many keys exclude chance, wherever they lie.
    fn keys_needed(&self) -> f64 {
        let largest = self.servers.iter().map(|(_, share)| *share).fold(0.0, f64::max);
        CHANCE_MAX.log(largest).ceil()
    }
}

/// Returns a confirmation for the user, or an error that explains the mismatch.
pub(crate) fn like(options: &Options, client: &str, keys: &[String]) -> Result<String, String> {
    let hash = Hash::named(options, client)?;
    let tls = options.load_tls().map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let servers = Vec::from_iter(hash.servers.iter().map(|(server, _)| server));
    let named = runtime.block_on(look_up(&servers, &tls, keys))?;
    let mut stored = named.clone();
    let mut said = String::new();
    if hash.chance(&named) > CHANCE_MAX {
        for server in &servers {
            match runtime.block_on(list(server, &tls, LISTED_MAX / servers.len())) {
                Ok(Some(keys)) => {
                    for key in keys {
                        stored.entry(key).or_default().insert(server.name.clone());
                    }
                }
                Ok(None) => said += &format!("{} does not list its keys.\n", server.name),
                Err(error) => return Err(format!("cannot ask {}: {error}", server.name)),
            }
        }
    }
    if stored.is_empty() {
        return Err(said + "there is no key to check: name keys that the client has stored");
    }
    let (found, missed): (Stored, Stored) = stored.into_iter().partition(|(key, at)| hash.finds((key, at)));
    let all = found.len() + missed.len();
    let missed_named = missed.iter().find(|(key, _)| named.contains_key(*key));
    if let Some((key, holders)) = missed_named.or(missed.first_key_value()) {
        said += &format!(
            "{client} misses {} of {all} keys. For example, it puts \"{}\" on {}, but {} has it.\n{}",
            missed.len(),
            key.escape_ascii(),
            hash.place(key),
            holders.first().map_or("", String::as_str),
            advice(options, &found, &missed)
        );
        #[expect(clippy::cast_precision_loss, reason = "a share of few keys")]
        if missed_named.is_some() || missed.len() as f64 > STRAYS_MAX * all as f64 {
            return Err(said.trim_end().to_owned());
        }
    }
    if named.len() == 1 {
        for key in named.keys() {
            let place = hash.place(key);
            let key = key.escape_ascii();
            said += &format!("{client} puts \"{key}\" on {place}, and there it is\n");
        }
    }
    said += &format!("{client} finds {} of {all} keys. ", found.len());
    Ok(said + &certainty(&hash, &found))
}

fn certainty(hash: &Hash, found: &Stored) -> String {
    let chance = hash.chance(found);
    if hash.servers.iter().filter(|(_, share)| *share > 0.0).count() == 1 {
        "One server gets all keys, so every hash finds them.\n".to_owned()
    } else if chance <= CHANCE_MAX {
        "That is enough to exclude chance.\n".to_owned()
    } else {
        format!(
            "That is NOT enough to exclude chance: a wrong hash passes this check with a probability of {:.4} %.\n\
             Name at least {} keys that the client has stored.\n",
            chance * 100.0,
            hash.keys_needed()
        )
    }
}

/// Names the hashes that find the keys, or else the usual reasons for a mismatch.
fn advice(options: &Options, found: &Stored, missed: &Stored) -> String {
    let [found, missed] =
        [found, missed].map(|keys| keys.iter().step_by(keys.len().div_ceil(TRIED_KEYS).max(1)));
    let tried = Vec::from_iter(missed.chain(found));
    let plain = Vec::from_iter(HashKind::names().map(str::to_owned));
    let with_option = HashKind::FORMS
        .iter()
        .filter_map(|form| form.strip_suffix("[:HASH]"));
    let with_option = Vec::from_iter(with_option.flat_map(|name| {
        KeyHash::ALL
            .iter()
            .map(move |hash| format!("{name}:{}", hash.name()))
    }));
    let has_stop = tried.iter().any(|(key, _)| hashed_part(key).len() < key.len());
    let endings = ["", WHOLE_KEY].into_iter().take(1 + usize::from(has_stop));
    for (ending, names) in endings.flat_map(|ending| [(ending, &plain), (ending, &with_option)]) {
        let fits = |name: &String| {
            Hash::named(options, name).is_ok_and(|hash| {
                let mut strays = tried.iter().filter(|key| !hash.finds(**key));
                strays.nth(tried.len() / TRIED_KEYS).is_none()
            })
        };
        let fitting = Vec::from_iter(names.iter().map(|name| format!("{name}{ending}")).filter(fits));
        if !fitting.is_empty() {
            return format!("These hashes fit the keys: {}\n", fitting.join(", "));
        }
    }
    "No other hash fits the keys. Write the servers with the names and in the order that the client uses.\n\
     If the client leaves a prefix out of its hash, name it with --hash-skip-prefix.\n\
     If other clients use these servers too, name enough keys of this one.\n"
        .to_owned()
}

/// Asks all servers for `keys`. Each must be on one of them.
async fn look_up(servers: &[&Server], tls: &Tls, keys: &[String]) -> Result<Stored, String> {
    let mut stored = Stored::new();
    if !keys.is_empty() {
        for server in servers.iter() {
            let held = held_by(server, tls, keys).await;
            for key in held.map_err(|error| format!("cannot ask {}: {error}", server.name))? {
                let holders = stored.entry(key.clone().into_bytes()).or_default();
                holders.insert(server.name.clone());
            }
        }
    }
    match keys.iter().find(|key| !stored.contains_key(key.as_bytes())) {
        Some(key) => Err(format!(
            "no server has {key:?}: name a key that the client has stored"
        )),
        None => Ok(stored),
    }
}

/// Host names are not resolved when a configuration is only checked.
async fn resolved(server: &Server) -> io::Result<Server> {
    let mut server = server.clone();
    if let (Address::Tcp(address), []) = (&server.address, server.at.as_slice()) {
        server.at = look_up_in_thread(address).await?;
    }
    Ok(server)
}

async fn held_by<'k>(server: &Server, tls: &Tls, keys: &'k [String]) -> io::Result<Vec<&'k String>> {
    let mut asked = connection(&resolved(server).await?, tls, server.server_timeout).await?;
    let mut held = Vec::new();
    for key in keys {
        let one = Key::new(key.as_bytes()).ok().and_then(Keys::one);
        let get = Request::Get(Get {
            with_cas: false,
            touch: None,
            keys: one.ok_or_else(|| io::Error::other(format!("{key:?} is no key of the text protocol")))?,
        });
        let reply = asked.ask(&get).await?;
        match reply.kind {
            ReplyKind::Hit => held.push(key),
            ReplyKind::Miss => {}
            _ => return Err(reply.unexpected()),
        }
    }
    Ok(held)
}

/// Up to `most` keys of clients. `None` if the server refuses its list, or is busy with another one.
async fn list(server: &Server, tls: &Tls, most: usize) -> io::Result<Option<Vec<Vec<u8>>>> {
    let connection = open(&resolved(server).await?, tls).await?;
    let mut list = match timeout(LIST_TIMEOUT, KeyList::begin(connection)).await {
        Ok(Ok(list)) => list,
        Ok(Err(InspectError::Unreachable(error))) => return Err(error),
        Ok(Err(InspectError::Refused(_))) | Err(_) => return Ok(None),
    };
    let mut keys = Vec::new();
    while keys.len() < most
        && let Some(line) = list.next().await?
    {
        keys.extend(listed_key(&line).filter(|key| !is_own_item(key)));
    }
    Ok(Some(keys))
}

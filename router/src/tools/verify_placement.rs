//! `router --verify-placement CLIENT KEY`: checks that the router places keys as a client library does. It
//! asks all servers for a key that the client has stored.

use std::io;

use client::ReplyKind;
use cluster::HashKind;
use protocol::{Get, Key, Keys, Request};
use servers::plain::connection;
use servers::server::{Address, Server};
use servers::tls::Tls;
use tokio::net::lookup_host;

use crate::args::Options;
use crate::route::tree::explain;
use crate::startup::configuration;
use crate::wire::request::Op;

/// Returns a confirmation for the user, or an error that explains the mismatch.
pub(crate) fn like(options: &Options, client: &str, key: &str) -> Result<String, String> {
    let placed_by = |hash: &str| {
        let options = Options {
            hash: hash.to_owned(),
            ..options.clone()
        };
        let config = configuration(&options).map_err(|error| error.to_string())?;
        let place = explain::plan(&config, Op::Get, key).servers().first().cloned();
        Ok::<_, String>((config, place.ok_or("no server has a share of the keys")?))
    };
    let (config, place) = placed_by(client)?;
    let tls = options.load_tls().map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let mut holders = Vec::new();
    for server in config.pools.iter().flat_map(|view| &view.pool.servers) {
        match runtime.block_on(has(server, &tls, key)) {
            Ok(true) => holders.push(&server.name),
            Ok(false) => {}
            Err(error) => return Err(format!("cannot ask {}: {error}", server.name)),
        }
    }
    let Some(holder) = holders.first() else {
        return Err(format!(
            "no server has {key:?}: name a key that the client has stored"
        ));
    };
    if holders.contains(&&place.name) {
        return Ok(format!(
            "{client} puts {key:?} on {}, and there it is\n",
            place.name
        ));
    }
    let others =
        HashKind::names().filter(|name| placed_by(name).is_ok_and(|(_, place)| place.name == **holder));
    let others: Vec<&str> = others.collect();
    Err(format!(
        "{client} puts {key:?} on {}, but {holder} has it.\n\
         If the client leaves a prefix out of its hash, name it with --hash-skip-prefix.\n\
         These hashes would put it there: {}",
        place.name,
        others.join(", ")
    ))
}

async fn has(server: &Server, tls: &Tls, key: &str) -> io::Result<bool> {
    let mut server = server.clone();
    // Host names are not resolved when a configuration is only checked.
    if let (Address::Tcp(address), []) = (&server.address, server.at.as_slice()) {
        server.at = lookup_host(address).await?.collect();
    }
    let keys = Key::new(key.as_bytes()).ok().and_then(Keys::one);
    let get = Request::Get(Get {
        with_cas: false,
        touch: None,
        keys: keys.ok_or_else(|| io::Error::other("no key of the text protocol"))?,
    });
    let mut asked = connection(&server, tls, server.server_timeout).await?;
    let reply = asked.ask(&get).await?;
    match reply.kind {
        ReplyKind::Hit => Ok(true),
        ReplyKind::Miss => Ok(false),
        _ => Err(reply.unexpected()),
    }
}

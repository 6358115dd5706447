//! The light traffic of the playground: a look-aside client of an imaginary shop. Its misses have several reasons.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use client::{Connection, ReplyFormat, ReplyKind};
use rand::RngExt as _;
use rand_distr::Zipf;
use tokio::time::MissedTickBehavior;

use crate::cluster;
use crate::workload::seed::{Random, stream};

/// One kind of item of the shop.
struct Kind {
    prefix: &'static str,
    keys: u32,
    value_len: usize,
    /// 0 for items that stay.
    ttl_seconds: u32,
    gets_per_tick: usize,
    /// The chance in each tick that an item changes, so that its key is deleted.
    changes: f64,
}

/// Users change and pages expire. Products stay, so they miss only after an event.
const KINDS: [Kind; 3] = [
    Kind {
        prefix: "user",
        keys: 1500,
        value_len: 200,
        ttl_seconds: 0,
        gets_per_tick: 9,
        changes: 0.3,
    },
    Kind {
        prefix: "product",
        keys: 1500,
        value_len: 1500,
        ttl_seconds: 0,
        gets_per_tick: 11,
        changes: 0.0,
    },
    Kind {
        prefix: "page",
        keys: 200,
        value_len: 12_000,
        ttl_seconds: 30,
        gets_per_tick: 4,
        changes: 0.0,
    },
];
/// The probability that the made-up site gets a new search in one tick of its traffic.
const SEARCHES: f64 = 0.2;
/// The time to live of a cached search result.
const SEARCH_TTL_SECONDS: u32 = 60;
/// With this, the client reads almost 500 keys a second.
const TICK: Duration = Duration::from_millis(50);
const SKEW: f64 = 0.7;

/// Sends requests until the future is dropped. After an error, it connects again.
pub(super) async fn send(router: SocketAddr) {
    let mut random = stream(1, "playground", 0);
    let mut is_filled = false;
    loop {
        // Users may stop servers to see what happens, so errors are expected.
        let _error = browse(router, &mut random, &mut is_filled).await;
        tokio::time::sleep(TICK).await;
    }
}

async fn browse(router: SocketAddr, random: &mut Random, is_filled: &mut bool) -> io::Result<()> {
    let mut connection = cluster::connect(router).await?;
    // The shop has run for a while, so its cache begins warm.
    if !*is_filled {
        for kind in KINDS.iter() {
            for rank in 1..=kind.keys {
                let ttl_seconds = kind.ttl_seconds.min(1 + rank % kind.ttl_seconds.max(1));
                store(
                    &mut connection,
                    &format!("{}:{rank}", kind.prefix),
                    ttl_seconds,
                    kind.value_len,
                )
                .await?;
            }
        }
    }
    *is_filled = true;
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        for kind in &KINDS {
            let ranks = Zipf::new(kind.keys.into(), SKEW).expect("a positive number of keys");
            for _ in 0..kind.gets_per_tick {
                let key = format!("{}:{}", kind.prefix, random.sample::<f64, _>(ranks));
                read(&mut connection, &key, kind.ttl_seconds, kind.value_len).await?;
            }
            if random.random_bool(kind.changes) {
                let delete = format!("delete {}:{}\r\n", kind.prefix, random.sample::<f64, _>(ranks));
                connection.queue_spelled(delete.as_bytes(), ReplyFormat::Delete);
                connection.reply().await?;
            }
        }
        if random.random_bool(SEARCHES) {
            let key = format!("search:{:016x}", random.random::<u64>());
            read(&mut connection, &key, SEARCH_TTL_SECONDS, 500).await?;
        }
    }
}

/// Gets a key, and stores it after a miss.
async fn read(connection: &mut Connection, key: &str, ttl_seconds: u32, value_len: usize) -> io::Result<()> {
    connection.queue_spelled(format!("mg {key} v\r\n").as_bytes(), ReplyFormat::MetaGet);
    match connection.reply().await?.kind {
        ReplyKind::Miss => store(connection, key, ttl_seconds, value_len).await,
        _ => Ok(()),
    }
}

async fn store(connection: &mut Connection, key: &str, ttl_seconds: u32, value_len: usize) -> io::Result<()> {
    let set = format!(
        "set {key} 0 {ttl_seconds} {value_len}\r\n{}\r\n",
        "x".repeat(value_len)
    );
    connection.queue_spelled(set.as_bytes(), ReplyFormat::Store);
    connection.reply().await.map(drop)
}

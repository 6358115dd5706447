//! `router --diff OLD NEW`: which share of the keys another configuration moves, per pool and server.

use std::fmt::Write as _;

use proxy::route::pool::checked::PoolView;
use proxy::route::pool::hash::placing::moved;
use proxy::route::pool::hash::settings::HashSettings;
use proxy::route::tree::Config;

/// Number of sample keys. The resulting shares are accurate to 0.2 %.
const KEYS: usize = 100_000;

/// Returns a table of the keys that move when `new` replaces `old`.
pub(crate) fn compare(old: &Config, new: &Config) -> String {
    let mut output = String::new();
    for before in &old.pools {
        match new.pools.iter().find(|view| view.pool.name == before.pool.name) {
            Some(after) => pool(&mut output, before, after),
            None => line(&mut output, &before.pool.name, "is gone"),
        }
    }
    for after in &new.pools {
        if !old.pools.iter().any(|view| view.pool.name == after.pool.name) {
            line(&mut output, &after.pool.name, "is new");
        }
    }
    if output.is_empty() {
        output.push_str("no pools\n");
    }
    output
}

fn line(output: &mut String, pool: &str, what: &str) {
    let _ = writeln!(output, "pool {pool} {what}");
}

fn pool(output: &mut String, before: &PoolView, after: &PoolView) {
    let name = &before.pool.name;
    if before.topology.is_none() || after.topology.is_none() {
        let what = match (&before.topology, &after.topology) {
            (None, None) => "is not hashed: each key is on every server",
            (None, Some(_)) => "is hashed now: keys that were on every server have one",
            _ => "is not hashed any more: each key is on every server",
        };
        return line(output, name, what);
    }
    let (Some(placed), Some(placed_anew)) = (before.placing(), after.placing()) else {
        return line(output, name, "has no servers on one side");
    };
    let keys = (0..KEYS).map(|key| (format!("key:{key}"), 1));
    let moved = moved(&placed, &placed_anew, keys);
    let percent = |part: u64| share(part, moved.total);
    let _ = writeln!(
        output,
        "pool {name}: {:.1} % of the keys move",
        moved.key_fraction() * 100.0
    );
    let hash = placed.hash();
    let new_hash = placed_anew.hash();
    if hash != new_hash {
        let _ = writeln!(output, "  hash {hash} becomes {new_hash}");
    }
    if before.hashed.as_ref().map(HashSettings::checksum) != after.hashed.as_ref().map(HashSettings::checksum)
    {
        output.push_str("  its salt, hashed part of the keys, buckets or fanout change\n");
    }
    for server in &moved.servers {
        let change = match (server.before, server.after) {
            (0, _) => " (new)",
            (_, 0) => " (gone)",
            _ => "",
        };
        let _ = writeln!(
            output,
            "  {}{change}: {:.1} % -> {:.1} %, gets {:.1} %, gives {:.1} %",
            server.name,
            percent(server.before),
            percent(server.after),
            percent(server.gained),
            percent(server.lost),
        );
    }
}

#[expect(clippy::cast_precision_loss, reason = "a share of a hundred thousand keys")]
fn share(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

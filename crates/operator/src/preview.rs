//! The dry run of a change of servers, as text.

use std::collections::BTreeMap;

use admin_api::checks::Overview;
use admin_api::preview::{Lack, Pool, Preview, Role, Server};
use service::number::{bytes, count};

use crate::text::{paragraph, percent, sentence, table, time};

fn servers(preview: &Preview, change: Role) -> impl Iterator<Item = &Server> {
    let servers = preview.pools.iter().flat_map(|pool| &pool.servers);
    servers.filter(move |server| server.change == change)
}

pub(crate) fn joining(preview: &Preview) -> impl Iterator<Item = &Server> {
    servers(preview, Role::Joins)
}

pub(crate) fn leaving(preview: &Preview) -> impl Iterator<Item = &Server> {
    servers(preview, Role::Leaves)
}

/// Whether the change deletes items that a new server holds.
pub(crate) fn empties_a_server(preview: &Preview) -> bool {
    joining(preview).any(|server| server.foreign_items > 0)
}

/// Whether the change can lose items, so that the command asks first.
pub(crate) fn needs_consent(preview: &Preview) -> bool {
    leaving(preview).next().is_some()
        || empties_a_server(preview)
        || joining(preview).any(|server| server.is_proxy)
}

pub(crate) fn text(preview: &Preview) -> String {
    let unkept = preview.unkept_promises.iter();
    let unkept = unkept.map(|unkept| paragraph("Note: ", &sentence(&unkept.to_string())));
    Vec::from_iter(preview.pools.iter().map(of_pool)).join("\n") + &String::from_iter(unkept)
}

/// The text for a change that copies no items.
pub(crate) fn cold_text(preview: &Preview) -> String {
    let mut preview = preview.clone();
    for pool in &mut preview.pools {
        pool.copy_s = None;
        // Without a migration, a server needs room only for the keys that it has in the end.
        let staying = pool.servers.iter().filter(|server| server.change != Role::Leaves);
        pool.excess_bytes = staying
            .map(|server| Some(server.bytes_after?.saturating_sub(server.limit_bytes?)))
            .sum();
        for server in &mut pool.servers {
            server.needed_bytes = None;
            server.lacks.take_if(|lack| *lack != Lack::KeyListToClean);
        }
    }
    text(&preview)
        + &paragraph(
            "Warning: ",
            "The items are not migrated. Each key that moves is missed once.",
        )
}

fn of_pool(pool: &Pool) -> String {
    let size = |number: Option<u64>| number.map_or_else(|| "?".to_owned(), bytes);
    let row = |server: &Server| {
        let stays = |text: String| {
            if server.change == Role::Leaves {
                "-".to_owned()
            } else {
                text
            }
        };
        [
            server.name.clone(),
            if server.address == server.name {
                ""
            } else {
                &server.address
            }
            .to_owned(),
            match server.change {
                Role::Joins => "joins",
                Role::Leaves => "leaves",
                Role::Stays => "",
            }
            .to_owned(),
            stays(server.share_after.map_or_else(|| "?".to_owned(), percent)),
            size(server.bytes),
            stays(size(server.bytes_after)),
            size(server.limit_bytes),
        ]
    };
    let headings = [
        "SERVER",
        "ADDRESS",
        "",
        ">KEYS AFTER",
        ">ITEMS NOW",
        ">AFTER",
        ">LIMIT",
    ];
    let mut out = table(headings, &Vec::from_iter(pool.servers.iter().map(row)));
    out += &paragraph(
        "",
        "These sizes count the items alone, in memory and on flash. `hearth status` shows memory only, with the index and the gaps between items.",
    );
    out += "\n";
    let moves = match pool.moved_share {
        Some(share) if pool.copies > 1 => format!("{} of the keys get a new replica.", percent(share)),
        Some(share) => format!("{} of the keys move.", percent(share)),
        None => "the routes do not show which keys move.".to_owned(),
    };
    let room = match pool.excess_bytes {
        Some(0) => "The servers have room.".to_owned(),
        Some(excess) => format!(
            "The servers do NOT have room: they will evict up to {}.{}",
            bytes(excess),
            remedy(pool).unwrap_or_default()
        ),
        None => "It is unknown whether the servers have room.".to_owned(),
    };
    let lasts = match pool.copy_s {
        None | Some([_, 0 | 1]) => String::new(),
        Some([fastest, slowest]) if fastest == slowest => {
            format!(" Migration takes about {}.", time(fastest))
        }
        Some([fastest, slowest]) => format!(
            " Migration takes from {} to {}. It is slower from memcached or flash, and under load.",
            time(fastest),
            time(slowest)
        ),
    };
    out += &paragraph("", &format!("Pool {}: {moves} {room}{lasts}", pool.name));
    for warning in pool.servers.iter().filter_map(|server| warning(pool, server)) {
        out += &paragraph("Warning: ", &warning);
    }
    for warning in lacks(pool) {
        out += &paragraph("Warning: ", &warning);
    }
    out
}

/// Names the memory with which the migration evicts nothing, after a space.
fn remedy(pool: &Pool) -> Option<String> {
    let short = pool
        .servers
        .iter()
        .filter(|server| server.needed_bytes > server.limit_bytes);
    let most = short.clone().max_by_key(|server| server.needed_bytes)?;
    // The text must not round the memory down.
    let needed = bytes(most.needed_bytes?.saturating_add(most.needed_bytes? / 50));
    let who = match short.count() {
        1 => format!("{} needs {needed}", most.name),
        servers => format!("{servers} servers need up to {needed} each"),
    };
    let why = match most.bytes_after < most.limit_bytes && most.change == Role::Stays {
        true => " during the migration, because a moved item stays on its former server until the end",
        false => "",
    };
    Some(format!(" To avoid that, {who}{why}."))
}

/// The items that the servers which took keys have evicted between `before` and `after`. `None` if none says so.
pub(crate) fn evicted(before: &Preview, after: &Overview) -> Option<u64> {
    let servers = before.pools.iter().flat_map(|pool| &pool.servers);
    let takers = servers.filter(|server| server.needed_bytes.is_some());
    // A server can be in several pools.
    let counts = BTreeMap::from_iter(takers.filter_map(|taker| {
        let mut servers = after.pools.iter().flat_map(|pool| &pool.servers);
        let now = servers
            .find(|server| server.address == taker.address)?
            .evictions?;
        Some((&taker.address, now.saturating_sub(taker.evictions?)))
    }));
    counts.into_values().reduce(u64::saturating_add)
}

/// The warnings about servers that cannot give or take all items.
fn lacks(pool: &Pool) -> impl Iterator<Item = String> {
    let texts = [
        (
            Lack::KeyList,
            "There is no key list of NAMES, so only keys in use will move. The change ends when the old servers give hardly any hits, \
             which can take many minutes. Idle keys stay behind, and each is missed once.",
        ),
        (
            Lack::KeyListInStep,
            "There is no key list of NAMES, so a new server gets only the keys that are written during the change. It misses the \
             others. With a ReplicatedPoolRoute, the keys that are read would move too.",
        ),
        (
            Lack::KeyListToClean,
            "There is no key list of NAMES. Such a server is EMPTIED first if it may hold stale values of the keys that it gets, for \
             example after `hearth add`. All its keys are then missed once.",
        ),
        (
            Lack::MetaCommands,
            "Items cannot be migrated from NAMES, because that needs memcached 1.6.10. Each key that moves from there is missed once.",
        ),
        (
            Lack::Claims,
            "Items cannot be migrated to NAMES, because that needs memcached 1.6.10 without -C. Each key that moves there is missed once.",
        ),
    ];
    texts.into_iter().filter_map(|(lack, text)| {
        let lacking = pool.servers.iter().filter(|server| server.lacks == Some(lack));
        let names = Vec::from_iter(lacking.map(|server| server.name.as_str()));
        (!names.is_empty()).then(|| text.replace("NAMES", &names.join(", ")))
    })
}

fn warning(pool: &Pool, server: &Server) -> Option<String> {
    let name = &server.name;
    match (&server.error, server.change) {
        (Some(_), Role::Leaves) if pool.copies <= 1 => Some(format!(
            "{name} at {} is down. Each of its keys is missed once.",
            server.address
        )),
        (Some(why), _) => Some(format!("{name} at {} is down: {why}", server.address)),
        (None, _) if server.is_proxy => Some(format!(
            "{name} is a proxy, so no items are migrated: each moved key is missed once. It must not lead back to these routers."
        )),
        (None, Role::Joins) if server.foreign_items > 0 => Some(format!(
            "{name} holds {} that may be old or another application's. {} will be deleted.",
            match server.foreign_items {
                1 => "1 item".to_owned(),
                items => format!("{} items", count(items)),
            },
            match server.foreign_items {
                _ if server.is_shared => "Items with a prefix of --own-keys",
                1 => "It",
                _ => "They",
            }
        )),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{Preview, empties_a_server, needs_consent, text};

    #[test]
    fn a_preview_names_the_share_the_room_and_the_items_at_risk() {
        let new = json!({"name": "b", "address": "h:2", "change": "joins", "foreign_items": 1200});
        let old = json!({"name": "b", "address": "h:1", "change": "leaves", "error": "refused"});
        let pool =
            json!({"name": "main", "moved_share": 0.25, "excess_bytes": 3 << 20, "servers": [old, new]});
        let preview: Preview = from_value(json!({"pools": [pool]})).unwrap();
        let text = text(&preview).replace('\n', " ");
        for fact in [
            "25.0 % of the keys move",
            "NOT have room",
            "3 MiB",
            "1,200 items",
            "missed once",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
        assert!(empties_a_server(&preview));
    }

    #[test]
    fn a_new_proxy_needs_consent() {
        let pool = json!({"servers": [{"name": "b", "change": "joins", "is_proxy": true}]});
        let preview: Preview = from_value(json!({"pools": [pool]})).unwrap();
        assert!(needs_consent(&preview) && text(&preview).contains("b is a proxy"));
    }
}

//! The dry run of a change of servers, as text.

use serde::Deserialize;

use crate::text::{bytes, count, paragraph, percent, table};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Preview {
    pools: Vec<Pool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Pool {
    name: String,
    copies: usize,
    moved_share: Option<f64>,
    excess_bytes: Option<u64>,
    servers: Vec<Server>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Server {
    pub name: String,
    pub address: String,
    /// `joins`, `leaves` or `stays`.
    change: String,
    pub error: Option<String>,
    pub foreign_items: u64,
    is_proxy: bool,
    bytes: Option<u64>,
    limit_bytes: Option<u64>,
    bytes_after: Option<u64>,
    share_after: Option<f64>,
}

impl Preview {
    fn servers(&self, change: &'static str) -> impl Iterator<Item = &Server> {
        let servers = self.pools.iter().flat_map(|pool| &pool.servers);
        servers.filter(move |server| server.change == change)
    }

    pub(crate) fn joining(&self) -> impl Iterator<Item = &Server> {
        self.servers("joins")
    }

    pub(crate) fn leaving(&self) -> impl Iterator<Item = &Server> {
        self.servers("leaves")
    }

    /// Whether the change deletes items that a new server holds.
    pub(crate) fn empties_a_server(&self) -> bool {
        self.joining().any(|server| server.foreign_items > 0)
    }

    /// Whether the change can lose items, so that the command asks first.
    pub(crate) fn needs_consent(&self) -> bool {
        self.leaving().next().is_some()
            || self.empties_a_server()
            || self.joining().any(|server| server.is_proxy)
    }

    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.pools.iter().map(Pool::text)).join("\n")
    }
}

impl Pool {
    fn text(&self) -> String {
        let size = |number: Option<u64>| number.map_or_else(|| "?".to_owned(), bytes);
        let row = |server: &Server| {
            let stays = |text: String| {
                if server.change == "leaves" {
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
                server.change.replace("stays", ""),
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
            ">USED NOW",
            ">AFTER",
            ">LIMIT",
        ];
        let mut out = table(headings, &Vec::from_iter(self.servers.iter().map(row))) + "\n";
        let moves = match self.moved_share {
            Some(share) if self.copies > 1 => format!("{} of the keys get a new copy.", percent(share)),
            Some(share) => format!("{} of the keys move.", percent(share)),
            None => "the routes do not show which keys move.".to_owned(),
        };
        let room = match self.excess_bytes {
            Some(0) => "The servers have room.".to_owned(),
            Some(excess) => format!(
                "The servers do NOT have room: they will evict about {}.",
                bytes(excess)
            ),
            None => "It is unknown whether the servers have room.".to_owned(),
        };
        out += &paragraph("", &format!("Pool {}: {moves} {room}", self.name));
        for warning in self.servers.iter().filter_map(|server| self.warning(server)) {
            out += &paragraph("Warning: ", &warning);
        }
        out
    }

    fn warning(&self, server: &Server) -> Option<String> {
        let name = &server.name;
        match (&server.error, server.change.as_str()) {
            (Some(_), "leaves") if self.copies <= 1 => Some(format!(
                "{name} at {} does not answer. Each of its keys is missed once.",
                server.address
            )),
            (Some(why), _) => Some(format!("{name} at {} does not answer: {why}", server.address)),
            (None, _) if server.is_proxy => Some(format!(
                "{name} is a proxy, so no items are copied: each moved key is missed once. It must not lead back to these routers."
            )),
            (None, "joins") if server.foreign_items > 0 => Some(format!(
                "{name} holds {} items that this cluster did not store. They will be deleted.",
                count(server.foreign_items)
            )),
            (None, _) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::Preview;

    #[test]
    fn a_preview_names_the_share_the_room_and_the_items_at_risk() {
        let new = json!({"name": "b", "address": "h:2", "change": "joins", "foreign_items": 1200});
        let old = json!({"name": "b", "address": "h:1", "change": "leaves", "error": "refused"});
        let pool =
            json!({"name": "main", "moved_share": 0.25, "excess_bytes": 3 << 20, "servers": [old, new]});
        let preview: Preview = from_value(json!({"pools": [pool]})).unwrap();
        let text = preview.text().replace('\n', " ");
        for fact in [
            "25.0 % of the keys move",
            "NOT have room",
            "3.0 MiB",
            "1,200 items",
            "missed once",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
        assert!(preview.empties_a_server());
    }

    #[test]
    fn a_new_proxy_needs_consent() {
        let pool = json!({"servers": [{"name": "b", "change": "joins", "is_proxy": true}]});
        let preview: Preview = from_value(json!({"pools": [pool]})).unwrap();
        assert!(preview.needs_consent() && preview.text().contains("b is a proxy"));
    }
}

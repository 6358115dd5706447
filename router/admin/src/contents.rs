//! `GET /contents` and `GET /cluster/contents`: what fills the memory of the members' servers, by prefix.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::peers::{ask_all, others};
use super::{Admin, answer};
use proxy::upstream::own_server::OwnServer;

/// What a server holds. Its prefixes are kinds of keys, which show no part of a single key.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Held {
    item_bytes: f64,
    items: f64,
    contents: Contents,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Contents {
    prefixes: Vec<Prefix>,
}

/// The shares of one prefix.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Prefix {
    /// `None` stands for all other keys.
    prefix: Option<String>,
    memory: f64,
    items: f64,
}

/// Asks the member's own server. That can scan thousands of items, so it runs beside the thread that renews the session.
pub(super) async fn ask_server(admin: &Admin, ask: fn(&dyn OwnServer) -> Option<String>) -> Option<String> {
    let server = admin.member.as_ref()?.own_server.clone()?;
    spawn_blocking(move || ask(&*server)).await.ok()?
}

/// The JSON of the server's own `GET /contents`, or null without a server.
async fn own(admin: &Admin) -> Value {
    let text = ask_server(admin, |server| server.contents()).await;
    text.and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default()
}

pub(super) async fn of_machine(State(admin): State<Admin>) -> Response {
    let document = json!({"process": admin.shared.control_settings.id, "server": own(&admin).await});
    answer(StatusCode::OK, &document)
}

pub(super) async fn of_cluster(State(admin): State<Admin>) -> Response {
    let others = others(&admin);
    let (own, answers) = tokio::join!(own(&admin), ask_all(&others, "/contents"));
    let mut processes = BTreeSet::new();
    let answers = answers
        .iter()
        .flatten()
        .filter(|answer| processes.insert(answer["process"].as_str()));
    let servers = answers.map(|answer| &answer["server"]).chain([&own]);
    let servers = Vec::from_iter(servers.filter_map(|server| Held::deserialize(server).ok()));
    answer(
        StatusCode::OK,
        &json!({"servers": servers.len(), "prefixes": sum(&servers)}),
    )
}

/// Weighs each server by what it holds. The largest prefix comes first, and the other keys last.
fn sum(servers: &[Held]) -> Vec<Prefix> {
    let total = |of: fn(&Held) -> f64| servers.iter().map(of).sum::<f64>().max(1.0);
    let bytes = total(|held| held.item_bytes);
    let items = total(|held| held.items);
    let mut sums = BTreeMap::<_, Prefix>::new();
    for held in servers {
        for part in &held.contents.prefixes {
            let sum = sums.entry(&part.prefix).or_default();
            sum.memory += part.memory * held.item_bytes / bytes;
            sum.items += part.items * held.items / items;
        }
    }
    let mut prefixes = Vec::from_iter(sums.into_iter().map(|(prefix, sum)| Prefix {
        prefix: prefix.clone(),

        ..sum
    }));
    prefixes
        .sort_by(|a, b| (a.prefix.is_none().cmp(&b.prefix.is_none())).then(b.memory.total_cmp(&a.memory)));
    prefixes
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::sum;

    #[test]
    fn a_server_counts_by_what_it_holds() {
        let server = |size, prefixes| {
            from_value(json!({"item_bytes": size, "items": size, "contents": {"prefixes": prefixes}}))
                .unwrap()
        };
        let part = |prefix: Option<&str>, share| json!({"prefix": prefix, "memory": share, "items": share});
        let servers = [
            server(300, json!([part(None, 1.0)])),
            server(100, json!([part(Some("a:"), 0.25), part(Some("b:"), 0.75)])),
        ];
        let expected = [
            part(Some("b:"), 0.1875),
            part(Some("a:"), 0.0625),
            part(None, 0.75),
        ];
        assert_eq!(json!(sum(&servers)), json!(expected));
    }
}

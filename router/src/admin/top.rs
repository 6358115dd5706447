//! The admin endpoint `GET /top`: the popular keys and prefixes of all routers, by requests and by bytes.
//!
//! Workers sample only keys. The bytes of a key are its requests times the size of its item, which the servers
//! are asked for. Workers thus need not count the bytes of replies.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use protocol::Key;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use servers::plain::connection;
use servers::server::Server;

use super::{Admin, answer, routers};
use crate::route::tree::explain;
use crate::shared::Shared;
use crate::wire::request::Op;

/// This many of the most requested keys are kept, and as many of the others.
const KEPT: usize = 400;
const ROWS: usize = 20;
const PATIENCE: Duration = Duration::from_secs(1);

/// Requests per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Rate {
    own: f64,
    /// With the requests for the dropped keys that this one stands for.
    represented: f64,
}

type Sample = Vec<(Vec<u8>, Rate)>;

/// Keeps the most requested keys. Of the others, one stands for several that are next to it in sorted order, and
/// so mostly have its prefix.
fn thinned(rates: BTreeMap<Vec<u8>, Rate>) -> Sample {
    let mut kept = Vec::from_iter(rates);
    kept.sort_by(|(_, one), (_, other)| other.represented.total_cmp(&one.represented));
    let mut rest = kept.split_off(kept.len().min(KEPT));
    rest.sort_by(|(one, _), (other, _)| one.cmp(other));
    for group in rest.chunks(rest.len().div_ceil(KEPT).max(1)) {
        let (key, rate) = group[group.len() / 2].clone();
        let represented = group.iter().map(|(_, rate)| rate.represented).sum();
        kept.push((key, Rate { represented, ..rate }));
    }
    kept
}

fn own_sample(shared: &Shared) -> Value {
    let rates = shared.registry.key_rates().into_iter();
    let rates = rates.map(|(key, own)| {
        (
            key,
            Rate {
                own,
                represented: own,
            },
        )
    });
    json!({"id": shared.identity.id, "keys": thinned(rates.collect())})
}

pub(super) async fn of_router(State(admin): State<Admin>) -> axum::Json<Value> {
    axum::Json(own_sample(&admin.shared))
}

pub(super) async fn of_cluster(State(admin): State<Admin>) -> Response {
    let shared = &admin.shared;
    let routers = routers::ask_all(shared, "/top/own", own_sample(shared)).await;
    let mut rates: BTreeMap<Vec<u8>, Rate> = BTreeMap::new();
    let reports = routers.iter().filter_map(|router| router.report.as_ref());
    for (key, rate) in reports.flat_map(|report| Sample::deserialize(&report["keys"]).unwrap_or_default()) {
        let sum = rates.entry(key).or_default();
        (sum.own, sum.represented) = (sum.own + rate.own, sum.represented + rate.represented);
    }
    let sample = thinned(rates);
    let mut document = tables(&sample, &sizes(shared, &sample).await);
    let missing = routers.iter().filter(|router| router.report.is_none());
    document["routers"] = json!(routers.len());
    document["missing_routers"] = json!(Vec::from_iter(missing.map(|router| &router.name)));
    answer(StatusCode::OK, &document)
}

/// The size of each key's item on its first server. It is 0 if there is none, or if the server does not tell.
async fn sizes(shared: &Shared, sample: &Sample) -> Vec<u32> {
    type Wanted = (Arc<Server>, Vec<(usize, Vec<u8>)>);
    let mut by_server: BTreeMap<String, Wanted> = BTreeMap::new();
    {
        let plan = explain::planner(&shared.config.load());
        for (place, (key, _)) in sample.iter().enumerate().filter(|(_, (key, _))| is_text(key)) {
            if let Some((server, key)) = plan(Op::Get, key)
                .places()
                .first()
                .filter(|(_, key)| is_text(key))
            {
                let wanted = by_server.entry(server.address.to_string());
                wanted
                    .or_insert_with(|| (Arc::clone(server), Vec::new()))
                    .1
                    .push((place, key.clone()));
            }
        }
    }
    let asked = by_server
        .values()
        .map(|(server, keys)| ask_sizes(shared, server, keys));
    let mut sizes = vec![0; sample.len()];
    for (place, size) in join_all(Vec::from_iter(asked))
        .await
        .into_iter()
        .flatten()
        .flatten()
    {
        sizes[place] = size;
    }
    sizes
}

fn is_text(key: &[u8]) -> bool {
    Key::new(key).is_ok_and(Key::is_text)
}

/// Asks with `me`, which neither counts as a get nor keeps the item in memory.
async fn ask_sizes(
    shared: &Shared,
    server: &Server,
    keys: &[(usize, Vec<u8>)],
) -> io::Result<Vec<(usize, u32)>> {
    let mut connection = connection(server, &shared.settings.tls, PATIENCE).await?;
    let mut sizes = Vec::new();
    // The replies to one batch fit into the socket's buffer, so the server can always go on reading.
    for batch in keys.chunks(100) {
        let requests = batch
            .iter()
            .flat_map(|(_, key)| [b"me ", key.as_slice(), b"\r\n"]);
        connection
            .ask_for_lines(&Vec::from_iter(requests).concat())
            .await?;
        for (place, _) in batch {
            let line = connection.line().await?;
            let size = line[..]
                .split(|byte| *byte == b' ')
                .skip(2)
                .find_map(|word| word.strip_prefix(b"size="));
            sizes.extend(size.and_then(|size| Some((*place, str::from_utf8(size).ok()?.parse().ok()?))));
        }
    }
    Ok(sizes)
}

/// The start of a key, up to its first colon after a letter. Without one, other separators count.
fn prefix(key: &[u8]) -> &[u8] {
    let first = key.iter().position(u8::is_ascii_alphabetic).unwrap_or(0);
    let end = |separators: &[u8]| key[first..].iter().position(|byte| separators.contains(byte));
    end(b":")
        .or_else(|| end(b"_-./|"))
        .map_or(&[], |end| &key[..=first + end])
}

/// A key as text. Bytes that are no UTF-8 become escapes.
fn shown(key: &[u8]) -> String {
    let parts = key.utf8_chunks();
    parts
        .map(|part| format!("{}{}", part.valid(), part.invalid().escape_ascii()))
        .collect()
}

#[derive(Debug, Clone, Default, Serialize)]
struct Row {
    name: String,
    requests_per_second: f64,
    bytes_per_second: f64,
}

fn tables(sample: &Sample, sizes: &[u32]) -> Value {
    let (mut keys, mut prefixes, mut total) = (Vec::new(), BTreeMap::<&[u8], Row>::new(), Row::default());
    for ((key, rate), size) in sample.iter().zip(sizes) {
        let add = |row: &mut Row, name: &[u8], rate: f64| {
            row.name = shown(name);
            row.requests_per_second += rate;
            row.bytes_per_second += rate * f64::from(*size);
        };
        add(keys.push_mut(Row::default()), key, rate.own);
        add(
            prefixes.entry(prefix(key)).or_default(),
            prefix(key),
            rate.represented,
        );
        add(&mut total, b"", rate.represented);
    }
    let first = |rows: &[Row], by: fn(&Row) -> f64| {
        let mut rows = Vec::from_iter(rows.iter().filter(|row| by(row) > 0.0).cloned());
        rows.sort_by(|one, other| by(other).total_cmp(&by(one)));
        rows.truncate(ROWS);
        rows
    };
    let prefixes = Vec::from_iter(prefixes.into_values());
    json!({
        "requests_per_second": total.requests_per_second,
        "bytes_per_second": total.bytes_per_second,
        "keys_by_requests": first(&keys, |row| row.requests_per_second),
        "keys_by_bytes": first(&keys, |row| row.bytes_per_second),
        "prefixes_by_requests": first(&prefixes, |row| row.requests_per_second),
        "prefixes_by_bytes": first(&prefixes, |row| row.bytes_per_second),
    })
}

#[cfg(test)]
mod tests {
    use super::{KEPT, Rate, prefix, shown, tables, thinned};

    #[test]
    fn a_prefix_ends_with_its_separator() {
        for (key, expected) in [
            ("user:1:name", "user:"),
            ("a_b:c", "a_b:"),
            (":1:page.7", ":1:page."),
            ("abc", ""),
        ] {
            assert_eq!(prefix(key.as_bytes()), expected.as_bytes(), "{key}");
        }
        assert_eq!(shown(b"\xc3\xa9\xff"), r"é\xff");
    }

    #[test]
    fn many_rare_keys_count_for_their_prefix() {
        let rare = (0..5000).map(|number| (format!("rare:{number}"), 1.0));
        let rates = rare.chain([("hot:1".to_owned(), 500.0), ("large:1".to_owned(), 20.0)]);
        let sample = thinned(
            rates
                .map(|(key, own)| {
                    (
                        key.into_bytes(),
                        Rate {
                            own,
                            represented: own,
                        },
                    )
                })
                .collect(),
        );
        assert!(sample.len() <= 2 * KEPT);
        let sizes = Vec::from_iter(
            sample
                .iter()
                .map(|(key, _)| if key[0] == b'l' { 100_000 } else { 100 }),
        );
        let top = tables(&sample, &sizes);
        assert_eq!(top["keys_by_requests"][0]["name"], "hot:1");
        assert_eq!(top["keys_by_bytes"][0]["name"], "large:1");
        assert_eq!(top["prefixes_by_requests"][0]["name"], "rare:");
        assert_eq!(top["prefixes_by_requests"][0]["requests_per_second"], 5000.0);
        assert_eq!(top["prefixes_by_bytes"][0]["name"], "large:");
    }
}

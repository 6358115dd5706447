//! No route handle invents a value, or pairs one value with another's flags or cas unique, while clients write.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use serde_json::{Value, json};
use tests::{
    client::Client,
    process::{Program, run_to_end},
};

use super::{Router, frame, node, read_frame};

const WRITES: u32 = 120;
/// The handles that treat large values in another way do so from this size.
const LARGE_BYTES: usize = 100;
const READS: [&str; 9] = [
    "get k",
    "gets k",
    "gat 900 k",
    "gats 900 k",
    "get k other k",
    "mg k v",
    "mg k v f c s",
    "mg k f s",
    "mg k v f T900",
];

/// The manual's example for each handle in the router's table, which the schema is made from.
fn examples() -> BTreeMap<String, Value> {
    let schema = run_to_end(Program::Router, &["--schema"]).1;
    let is_handle =
        |word: &&str| word.ends_with("Route") && word.starts_with(char::is_uppercase) && word.len() > 5;
    let names = schema
        .split('"')
        .filter(|word| word.chars().all(char::is_alphanumeric))
        .filter(is_handle);
    let manual = include_str!("../../../docs/reference/route-handles.md").replace("\\|", "¦");
    let example = |name: &str| {
        let rows = manual.lines().map(|row| Vec::from_iter(row.split('|')));
        let row = rows
            .into_iter()
            .find(|row| row.len() == 5 && row[1].contains(&format!("`{name}`")));
        let text = row.unwrap_or_else(|| panic!("the manual has no example of {name}"))[3].replace('¦', "|");
        let mut route: Value = serde_json::from_str(text.trim().trim_matches('`')).expect(name);
        for (setting, value) in route.as_object_mut().into_iter().flatten() {
            if setting == "threshold" || setting == "split_threshold" {
                *value = json!(LARGE_BYTES);
            } else if setting.ends_with("latency_ms") {
                *value = json!(1);
            }
        }
        (name.to_owned(), route)
    };
    names.map(example).collect()
}

/// The value of a write, and its client flags. The flags leave out the bits that handles use.
fn item(number: u32) -> (String, u32) {
    let padding = [3, 2 * LARGE_BYTES, 3 * LARGE_BYTES][number as usize % 3] + number as usize % 7;
    (format!("{number}:{}", "x".repeat(padding)), number << 16 | 1)
}

fn write(mut client: Client, first: u32) {
    for number in (first..).step_by(2).take(WRITES as usize) {
        let (value, flags) = item(number);
        let length = value.len();
        client.ask(&match number % 11 {
            0 => "delete k".to_owned(),
            1 | 6 => "append k 0 0 1\r\n+".to_owned(),
            2 => "prepend k 0 0 1\r\n+".to_owned(),
            3 | 4 => format!("ms k {length} F{flags} T900\r\n{value}"),
            _ => format!("set k {flags} 900 {length}\r\n{value}"),
        });
    }
}

/// What a reply has said of an item.
#[derive(Debug, Default)]
struct Hit {
    value: Option<String>,
    flags: Option<u64>,
    size: Option<u64>,
    cas: Option<u64>,
}

fn read(client: &mut Client, request: &str) -> Vec<Hit> {
    let (mut line, mut hits) = (client.ask(request), Vec::new());
    loop {
        let words = Vec::from_iter(line.split(' '));
        let flag = |letter| {
            words[1..]
                .iter()
                .find_map(|word| word.strip_prefix(letter)?.parse().ok())
        };
        match words[0] {
            "VALUE" => hits.push(Hit {
                flags: words[2].parse().ok(),
                cas: words.get(4).and_then(|cas| cas.parse().ok()),
                value: Some(client.read_line()),
                size: None,
            }),
            code @ ("VA" | "HD") => {
                return vec![Hit {
                    value: (code == "VA").then(|| client.read_line()),
                    flags: flag('f'),
                    size: flag('s'),
                    cas: flag('c'),
                }];
            }
            _ => return hits,
        }
        line = client.read_line();
    }
}

fn read_binary(client: &mut Client) -> Option<Hit> {
    client.send(frame(0x00, b"", b"k", b""));
    let (status, cas, body) = read_frame(client);
    let (flags, value) = body.split_first_chunk().filter(|_| status == 0)?;
    Some(Hit {
        value: Some(String::from_utf8_lossy(value).into_owned()),
        flags: Some(u32::from_be_bytes(*flags).into()),
        size: None,
        cas: Some(cas),
    })
}

/// Fails unless all parts of the hit are those of one write. `uniques` has the values that were read so far.
fn check(hit: &Hit, uniques: &mut BTreeMap<u64, String>) -> Result<(), &'static str> {
    let of_value = hit.value.as_ref().map(|value| value.trim_matches('+'));
    let number = match of_value {
        Some(value) => value.split(':').next().and_then(|number| number.parse().ok()),
        None => hit.flags.and_then(|flags| u32::try_from(flags >> 16).ok()),
    };
    let (value, flags) = item(number.ok_or("no client has stored it")?);
    let appended = hit.size.map(|size| size.checked_sub(value.len() as u64));
    if of_value.is_some_and(|found| found != value) {
        return Err("no client has stored it");
    }
    if hit.flags.is_some_and(|found| found != u64::from(flags))
        || appended.is_some_and(|bytes| bytes.is_none())
    {
        return Err("its flags or its size are another value's");
    }
    match (hit.cas, &hit.value) {
        (Some(cas @ 1..), Some(found)) if uniques.entry(cas).or_insert_with(|| found.clone()) != found => {
            Err("another value had its cas unique")
        }
        _ => Ok(()),
    }
}

#[test]
#[ignore = "slow"]
fn every_handle_returns_only_what_a_client_has_stored() {
    let (examples, mut with_hits) = (examples(), 0);
    assert!(examples.len() > 40, "{:?}", examples.keys());
    let servers = [node(), node(), node()];
    for (name, route) in &examples {
        let [a, b, c] = servers.each_ref().map(|server| server.addr().to_string());
        let config = json!({"pools": {"A": {"servers": [a, b]}, "B": {"servers": [c]}}, "route": route});
        for server in &servers {
            Client::connect(server.addr()).exchange("flush_all\r\n", "OK\r\n");
        }
        let router = Router::start(&["--config-str", &config.to_string()]);
        let (writing, mut uniques, mut hits) = (AtomicUsize::new(2), BTreeMap::new(), 0);
        thread::scope(|scope| {
            for first in [1, 2] {
                let (client, writing) = (router.client(), &writing);
                scope.spawn(move || {
                    let written = std::panic::catch_unwind(move || write(client, first));
                    writing.fetch_sub(1, Ordering::Relaxed);
                    written.expect("the writes are answered");
                });
            }
            let (mut text, mut binary, mut is_last) = (router.client(), router.client(), false);
            while !is_last {
                is_last = writing.load(Ordering::Relaxed) == 0;
                let found = READS.iter().flat_map(|request| {
                    read(&mut text, request)
                        .into_iter()
                        .map(move |hit| (*request, hit))
                });
                for (request, hit) in Vec::from_iter(found)
                    .into_iter()
                    .chain(read_binary(&mut binary).map(|hit| ("binary get", hit)))
                {
                    assert_eq!(check(&hit, &mut uniques), Ok(()), "{name}, {request}: {hit:?}");
                    hits += 1;
                }
            }
        });
        with_hits += usize::from(hits > 0);
    }
    // A few handles store nothing, or read where they do not write.
    assert!(with_hits > 30, "only {with_hits} handles had hits");
}

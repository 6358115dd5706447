//! Tests the Rust `memcache` client. It uses the binary protocol unless its URL says otherwise, and sends
//! VERSION before every command.

use std::collections::HashMap;
use std::fmt::Debug;
use std::process::ExitCode;

#[derive(Default)]
struct Checks {
    held: usize,
    failed: usize,
}

impl Checks {
    fn that<T: PartialEq + Debug>(&mut self, claim: &str, seen: T, expected: T) {
        if seen == expected {
            self.held += 1;
        } else {
            self.failed += 1;
            println!("rust-memcache: {claim}: expected {expected:?}, got {seen:?}");
        }
    }
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (host, port) = (&args[0], &args[1]);
    let url = match &args[2..] {
        [user, password] => format!("memcache://{user}:{password}@{host}:{port}?timeout=10"),
        _ => format!("memcache://{host}:{port}?timeout=10"),
    };
    let mut c = Checks::default();
    match run(&url, &mut c) {
        Ok(()) => {}
        Err(error) => c.that("no error", error.to_string(), String::new()),
    }
    println!("rust-memcache: {} held, {} failed", c.held, c.failed);
    if c.failed == 0 && c.held > 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn run(url: &str, c: &mut Checks) -> Result<(), memcache::MemcacheError> {
    let m = memcache::connect(url)?;
    m.flush()?;
    let version = m.version()?.remove(0).1;
    c.that("version", version.starts_with("1.6."), true);
    m.set("a", "one", 60)?;
    c.that("get", m.get("a")?, Some("one".to_owned()));
    c.that("get of a miss", m.get::<String>("none")?, None);
    c.that("add of an existing key", m.add("a", "x", 60).is_err(), true);
    c.that("replace of a missing key", m.replace("none", "x", 60).is_err(), true);
    m.append("a", "2")?;
    m.prepend("a", "0")?;
    c.that("append and prepend", m.get("a")?, Some("0one2".to_owned()));
    let keys: Vec<String> = (0..100).map(|n| format!("k{n}")).collect();
    for key in &keys {
        m.set(key, key.as_str(), 60)?;
    }
    let wanted: Vec<&str> = keys.iter().map(String::as_str).chain(["none"]).collect();
    let all: HashMap<String, String> = keys.iter().map(|key| (key.clone(), key.clone())).collect();
    c.that("gets of many", m.gets(&wanted)?, all);
    let got: HashMap<String, (Vec<u8>, u32, Option<u64>)> = m.gets(&["a"])?;
    let unique = got["a"].2.unwrap_or_default();
    c.that("cas", (m.cas("a", "2", 60, unique)?, m.cas("a", "3", 60, unique)?), (true, false));
    m.set("n", 5, 60)?;
    c.that("increment and decrement", (m.increment("n", 3)?, m.decrement("n", 100)?), (8, 0));
    c.that("touch", (m.touch("a", 100)?, m.touch("none", 100)?), (true, false));
    c.that("delete", (m.delete("a")?, m.delete("a")?), (true, false));
    c.that("stats", m.stats()?[0].1.contains_key("cmd_get"), true);
    Ok(())
}

//! Tests of the server over real sockets, with one process per test.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod fencing;
mod large_values;
mod limits;
mod login;
mod races;
mod tls;
mod watching;

use std::io::{BufRead, BufReader, Read, Write};

/// Reads one line and returns it without trailing whitespace.
fn line(stream: &mut impl BufRead) -> String {
    let mut line = String::new();
    stream.read_line(&mut line).unwrap();
    line.trim_end().to_owned()
}

/// Returns the value of one `stats` field.
fn stat<S: Read + Write>(stream: &mut S, name: &str) -> String {
    stream.write_all(b"stats\r\n").unwrap();
    let mut reader = BufReader::new(stream);
    let mut found = None;
    loop {
        let received = line(&mut reader);
        if received == "END" {
            return found.unwrap_or_else(|| panic!("stats has no {name}"));
        }
        let value = received
            .strip_prefix("STAT ")
            .and_then(|received| received.split_once(' '));
        if let Some((_, value)) = value.filter(|(received, _)| *received == name) {
            found = Some(value.to_owned());
        }
    }
}

/// Polls until the condition holds. Panics after about 30 seconds.
fn eventually(what: &str, mut kept: impl FnMut() -> bool) {
    for _attempt in 0..3000 {
        if kept() {
            return;
        }
        #[expect(clippy::disallowed_methods, reason = "a process is waited for, not a moment")]
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("{what}: not in time");
}

//! All routers take the same machine for a server, whatever DNS, their traffic or their history tells them.

mod contents;
mod names;
mod records;
mod reverts;
mod start;

use std::time::Duration;

use tests::{client::Client, eventually, process::Process, scrape};

use crate::operator::hearth;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: usize = 100;

/// Sets all keys to `value`. Returns how many were stored.
fn store(router: &Process, value: &str) -> usize {
    let mut client = Client::connect(router.addr());
    let replies = (0..KEYS).map(|key| client.try_set(&format!("k{key}"), 0, value.as_bytes()));
    replies
        .filter(|reply| reply.as_ref().is_ok_and(|reply| reply == "STORED"))
        .count()
}

/// Returns how many keys have `value`, and how many have another one.
fn read(router: &Process, value: &str) -> (usize, usize) {
    let mut client = Client::connect(router.addr());
    let found = Vec::from_iter((0..KEYS).filter_map(|key| client.get(&format!("k{key}"))));
    let right = found.iter().filter(|found| **found == value.as_bytes()).count();
    (right, found.len() - right)
}

#[track_caller]
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(TIMEOUT, what, || holds().then_some(()).ok_or_else(String::new));
}

#[track_caller]
fn stores(router: &Process, value: &str) {
    until("all keys are stored", || store(router, value) == KEYS);
}

#[track_caller]
fn status_says(router: &Process, code: i32, words: &str) {
    eventually(TIMEOUT, "hearth status", || match hearth(router, "status") {
        (found, text) if found == code && text.contains(words) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

fn is_steady(router: &Process) -> bool {
    scrape::get(router.admin(), "/change")
        .1
        .contains(r#""phase": "steady""#)
}

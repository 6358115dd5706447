//! Clients that give up on a write while another member is paused.

use std::time::Duration;

use rustix::process::Signal;
use tests::client::Client;
use tests::eventually;

use super::site::{KEYS, Site, TIMEOUT};

/// Far beyond the 0.25 s after which a closed connection shows that its client has given up.
const PAUSE: Duration = Duration::from_secs(2);

#[test]
fn increments_that_wait_long_after_their_client_has_closed_are_dropped_and_a_set_is_not() {
    let site = Site::warm(&[1, 2, 3]);
    // Only a key with a replica on the paused machine makes its client wait.
    let mut third = Client::behind_router(site.server(3));
    let key = (0..KEYS)
        .map(|key| format!("key:{key}"))
        .find(|key| third.get(key).is_some())
        .expect("each machine has two thirds of the keys");
    site.running[&3].freeze();
    let mut client = site.client(1);
    client.send(format!(
        "incr {key} 1\r\nincr {key} 1\r\nset other 0 0 1\r\n1\r\n"
    ));
    client.finish_sending();
    client.stream().set_read_timeout(Some(PAUSE)).unwrap();
    assert!(client.try_read_line().is_err(), "the paused replica is awaited");
    site.running[&3].signal(Signal::CONT);
    client.stream().set_read_timeout(Some(TIMEOUT)).unwrap();
    let replies = [(); 3].map(|()| client.read_line());
    assert!(
        replies[..2].iter().all(|reply| reply.starts_with("SERVER_ERROR")),
        "{replies:?}"
    );
    assert_eq!(replies[2].trim_end(), "STORED");
    let value = eventually(TIMEOUT, "the counter can be read", || {
        site.client(1).get(&key).ok_or_else(|| "it is missing".to_owned())
    });
    assert_eq!(value, b"1");
}

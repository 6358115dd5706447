//! The names of the items that routers keep on the cache servers.
//!
//! | name | content |
//! |---|---|
//! | `hearth.debts`, `hearth.debts.lock` | stale flags |
//! | `hearth.notices.…` | notices of pending deletes, the records in force, the coordinator, receipts, and the counter that shows a revert |
//! | `hearth.routers` | the server lists of routers without a coordinator |
//! | `hearth.turn.…` | the lease to write a key, in a pool with replicas |
//! | `KEY\|#\|hearth.misses` | the marker of `KEY`, against late stores |
//!
//! A router refuses these names to its clients. Another router in front of it needs them, and first gets [`HELLO`].

use std::io;

use placement::selection::Selection;
use servers::plain::Connection;

/// Follows a key in the name of the item in which routers note its open misses. That item holds no value of a client.
pub const MARKER_SUFFIX: &[u8] = b"|#|hearth.misses";

/// A router gets this key to identify itself to a router behind it, which then allows the reserved keys on that
/// connection. No server stores the key.
pub const HELLO: &str = "hearth.routers.hello";

/// A router's reply to a client that writes one of these items.
pub const RESERVED: &str = "SERVER_ERROR the key is reserved for routers\r\n";

const LEASE: &str = "hearth.turn.";

/// Whether the key names an item in which routers keep their own state. Markers are none, because they move with
/// their keys.
#[inline]
pub fn is_routers_item(key: &[u8]) -> bool {
    key.strip_prefix(b"hearth.").is_some_and(|name| {
        matches!(name, b"debts" | b"debts.lock" | b"routers")
            || name.starts_with(b"notices.")
            || is_key_lease(key)
            || key == HELLO.as_bytes()
    })
}

/// The keys that [`is_routers_item`] accepts.
pub(crate) fn routers_items() -> Selection {
    let names = ["hearth.debts", "hearth.debts.lock", "hearth.routers", HELLO];
    let names = names.map(|name| Selection::Matching(vec![name.into()]));
    Selection::Any(
        names
            .into_iter()
            .chain([b"hearth.notices.", LEASE.as_bytes()].map(Selection::beginning_with))
            .collect(),
    )
}

/// Whether a request for this key would reach one of the routers' items.
#[inline]
pub fn is_own_name(key: &[u8]) -> bool {
    is_routers_item(key) || key.ends_with(MARKER_SUFFIX)
}

/// Whether a key on a server is that of one of the routers' items. A route may have added to a marker's name.
pub fn is_own_item(key: &[u8]) -> bool {
    is_routers_item(key) || memchr::memmem::find(key, MARKER_SUFFIX).is_some()
}

/// Opens the routers' items to this connection, in case the server is a router.
pub async fn say_hello(connection: &mut Connection) -> io::Result<()> {
    connection
        .ask_for_lines(format!("get {HELLO}\r\n").as_bytes())
        .await?;
    match connection.line().await? {
        line if line.starts_with(b"VALUE ") => {
            Err(io::Error::other(format!("the server has an item {HELLO}")))
        }
        _miss_or_error => Ok(()),
    }
}

/// The name of the item with the notices of the cluster whose records begin with `prefix`.
pub(crate) fn notices_of(prefix: &str) -> String {
    format!("hearth.notices.{:08x}", crc32fast::hash(prefix.as_bytes()))
}

/// The name of the item with the records in force, which stands beside that of the notices.
pub(crate) fn in_force_of(notices: &str) -> String {
    format!("{notices}.in-force")
}

/// The name of the item that names the coordinator.
pub(crate) fn coordinator_of(notices: &str) -> String {
    format!("{notices}.coordinator")
}

/// The names of the items that the routers of this cluster keep on a server without any client.
pub fn lasting_names(prefix: &str) -> Vec<String> {
    let notices = notices_of(prefix);
    let in_force = in_force_of(&notices);
    let coordinator = coordinator_of(&notices);
    vec![
        "hearth.debts".into(),
        "hearth.routers".into(),
        notices,
        in_force,
        coordinator,
    ]
}

/// The name of the item that a router stores while it writes `key`. All routers must agree on it.
pub fn lease_of(key: &[u8]) -> String {
    // Each replicated write needs it, and `format!` would allocate it twice.
    let hash = placement::spooky64(key);
    let digit = |place: u32| char::from(b"0123456789abcdef"[(hash >> (4 * place) & 15) as usize]);
    let mut name = String::with_capacity(LEASE.len() + 16);
    name.push_str(LEASE);
    name.extend((0..16).rev().map(digit));
    name
}

#[inline]
pub fn is_key_lease(key: &[u8]) -> bool {
    key.starts_with(LEASE.as_bytes())
}

//! `-u USER`: drops root privileges after binding the sockets and before opening the store's files.

use std::io;

use rustix::process::{Gid, Uid, geteuid};

use crate::net::StartError;

/// Switches to `user` if running as root. Otherwise does nothing, like memcached.
pub(super) fn become_user(user: &str) -> Result<(), StartError> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let accounts = std::fs::read_to_string("/etc/passwd");
    let accounts = accounts.map_err(|error| StartError::system("read /etc/passwd", error))?;
    let (uid, gid) = find(&accounts, user).or_else(|| ids(user)).ok_or_else(|| {
        StartError::system(
            format!("run as user {user} (-u)"),
            io::Error::other("this user does not exist; create it, or give a number"),
        )
    })?;
    become_ids(Uid::from_raw(uid), Gid::from_raw(gid))
        .map_err(|error| StartError::system(format!("run as user {user} (-u)"), error))
}

/// Switches the process to this user and group. Must be called before other threads start.
#[cfg(target_os = "linux")]
fn become_ids(uid: Uid, gid: Gid) -> io::Result<()> {
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_gid(gid)?;
    Ok(rustix::thread::set_thread_uid(uid)?)
}

#[cfg(not(target_os = "linux"))]
fn become_ids(_uid: Uid, _gid: Gid) -> io::Result<()> {
    Err(io::Error::other(
        "this works on Linux only; start the node as that user and remove -u",
    ))
}

/// Parses `UID` or `UID:GID`. Containers use this form for users without an account.
fn ids(user: &str) -> Option<(u32, u32)> {
    let (uid, gid) = user.split_once(':').unwrap_or((user, user));
    Some((uid.parse().ok()?, gid.parse().ok()?))
}

/// Finds a user's uid and gid by name or number in the text of `/etc/passwd` (fields: name, password, uid,
/// gid, …).
fn find(accounts: &str, user: &str) -> Option<(u32, u32)> {
    let by = |column| {
        let mut lines = accounts.lines();
        lines.find(|line| line.split(':').nth(column) == Some(user))
    };
    let account = by(0).or_else(|| by(2))?;
    let mut ids = account.split(':').skip(2);
    Some((ids.next()?.parse().ok()?, ids.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn a_user_is_found_by_its_whole_name() {
        let accounts = "root:x:0:0:root:/root:/bin/sh\nmemcache:x:110:115::/nonexistent:/bin/false\n";
        assert_eq!(find(accounts, "memcache"), Some((110, 115)));
        assert_eq!(find(accounts, "mem"), None);
        assert_eq!(find(accounts, "110"), Some((110, 115)));
        assert_eq!(super::ids("11211"), Some((11211, 11211)));
        assert_eq!(super::ids("1:2"), Some((1, 2)));
        assert_eq!(super::ids("nobody"), None);
        assert_eq!(find("broken:x\n", "broken"), None);
    }
}

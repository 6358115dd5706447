//! The user of the service.

use std::thread;

use super::machine::{SYSUSERS, SYSUSERS_TEXT};
use super::tool::run;

pub(super) const USER: &str = "hearth";
/// The id of the user and the group `nobody`.
const NOBODY: u32 = 65534;

/// The ids with which the service runs.
pub(super) struct Account {
    /// `None` until the user is created.
    pub uid: Option<u32>,
    groups: Vec<u32>,
}

impl Account {
    /// `further_groups` are those that the unit adds.
    pub(super) fn find(further_groups: &[String]) -> Self {
        let of_user = run("id", &["-G", USER]).unwrap_or_default();
        let mut groups = Vec::from_iter(of_user.split_whitespace().filter_map(|id| id.parse::<u32>().ok()));
        // `hearth token` creates the group before the user exists.
        let named = further_groups.iter().map(String::as_str).chain([USER]);
        groups.extend(named.filter_map(|group| id("group", group)));
        Self {
            uid: id("passwd", USER),
            groups,
        }
    }

    /// Runs `work` on a thread that has only the service's permissions.
    pub(super) fn acting<T: Send>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send,
    ) -> Result<T, String> {
        let act = || {
            become_user(self.uid.unwrap_or(NOBODY), &self.groups)
                .map_err(|error| format!("cannot act as the user {USER}: {error}"))?;
            work()
        };
        thread::scope(|scope| scope.spawn(act).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

#[cfg(target_os = "linux")]
fn become_user(uid: u32, groups: &[u32]) -> rustix::io::Result<()> {
    use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
    set_thread_groups(&Vec::from_iter(groups.iter().copied().map(Gid::from_raw)))?;
    set_thread_gid(Gid::from_raw(NOBODY))?;
    set_thread_uid(Uid::from_raw(uid))
}

#[cfg(not(target_os = "linux"))]
fn become_user(_uid: u32, _groups: &[u32]) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::NOSYS)
}

fn field(database: &str, name: &str, number: usize) -> Option<String> {
    let entry = run("getent", &[database, name]).ok()?;
    entry.split(':').nth(number).map(str::to_owned)
}

fn id(database: &str, name: &str) -> Option<u32> {
    field(database, name, 2)?.parse().ok()
}

pub(super) fn create() -> Result<(), String> {
    run("systemd-sysusers", &[SYSUSERS]).map(drop)
}

/// Whether the user is the one that [`create`] makes. A person may have the same name.
pub(super) fn is_ours() -> bool {
    field("passwd", USER, 4).is_some_and(|description| SYSUSERS_TEXT.contains(&format!("\"{description}\"")))
}

pub(super) fn remove() -> Result<(), String> {
    run("userdel", &[USER])?;
    // Some systems remove the group with the user.
    if id("group", USER).is_some() {
        run("groupdel", &[USER])?;
    }
    Ok(())
}

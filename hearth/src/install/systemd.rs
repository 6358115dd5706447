//! The service, as systemd describes it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::machine::STATE;
use super::tool::run;
use crate::directories::SHARED_MEMORY;

pub(super) const SERVICE: &str = "hearth.service";
/// systemd creates these for the service, and gives them to its user.
pub(super) const OWN_DIRECTORIES: [&str; 2] = [STATE, "/run/hearth"];

/// The properties of a unit at one moment.
pub(super) struct Unit(BTreeMap<String, String>);

impl Unit {
    pub(super) fn show(name: &str) -> Result<Self, String> {
        systemctl(&["show", name]).map(|text| Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        let properties = text.lines().filter_map(|line| line.split_once('='));
        Self(
            properties
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    pub(super) fn exists(&self) -> bool {
        self.get("LoadState") != "not-found"
    }

    pub(super) fn is_masked(&self) -> bool {
        self.get("LoadState") == "masked"
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.get("UnitFileState") == "enabled"
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(self.get("ActiveState"), "active" | "reloading")
    }

    /// Whether it runs, or systemd tries to start it.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_active() || self.get("ActiveState") == "activating"
    }

    pub(super) fn further_groups(&self) -> Vec<String> {
        let names = self.get("SupplementaryGroups").split_whitespace();
        names.map(str::to_owned).collect()
    }

    fn of_process(&self, file: &str) -> Option<Vec<u8>> {
        if !self.is_active() {
            return None;
        }
        fs::read(format!("/proc/{}/{file}", self.get("MainPID"))).ok()
    }

    /// The arguments of the running `hearth serve`. The environment file may have been edited since its start.
    pub(super) fn running_words(&self) -> Option<Vec<String>> {
        let line = String::from_utf8(self.of_process("cmdline")?).ok()?;
        Some(line.split_terminator('\0').skip(2).map(str::to_owned).collect())
    }

    /// The binary that runs, even if its file has been replaced. Root of a container may not read it.
    pub(super) fn running_binary(&self) -> Option<Vec<u8>> {
        self.of_process("exe")
    }

    /// Whether a protection of the packages' unit applies. A drop-in can turn it off.
    fn has(&self, protection: &str, value: &str) -> bool {
        !self.exists() || self.get(protection) == value
    }

    /// The directory above `path` that the unit hides from the service.
    pub(super) fn hides(&self, path: &Path) -> Option<&'static str> {
        let mut hidden = Vec::new();
        if self.has("ProtectHome", "yes") {
            hidden.extend(["/home", "/root", "/run/user"]);
        }
        if self.has("PrivateTmp", "yes") {
            hidden.extend(["/tmp", "/var/tmp"]);
        }
        hidden.into_iter().find(|directory| path.starts_with(directory))
    }

    pub(super) fn lets_write(&self, path: &Path) -> bool {
        let granted = self.get("ReadWritePaths").split_whitespace();
        let granted = granted.map(|directory| directory.trim_start_matches(['-', '+']));
        let mut writable = granted
            .chain(OWN_DIRECTORIES)
            .chain([SHARED_MEMORY])
            .map(PathBuf::from);
        !self.has("ProtectSystem", "strict") || writable.any(|directory| path.starts_with(directory))
    }
}

pub(super) fn systemctl(args: &[&str]) -> Result<String, String> {
    run("systemctl", args)
}

/// The error with which the service has just ended.
pub(super) fn last_words() -> Option<String> {
    run("journalctl", &["--sync"]).ok()?;
    // The journal may not know the unit of a process that has ended at once.
    let log = run(
        "journalctl",
        &["--identifier=hearth", "--since=-10s", "--output=cat"],
    )
    .ok()?;
    let mut errors = log.lines().filter_map(|line| line.strip_prefix("hearth: "));
    errors.next_back().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::Unit;

    #[test]
    fn drop_ins_widen_what_the_service_can_reach() {
        let (ssd, home) = (Path::new("/mnt/ssd/items"), Path::new("/home/a/users"));
        let new = Unit::parse("LoadState=not-found\nProtectHome=no\nProtectSystem=no\n");
        assert!(!new.lets_write(ssd) && new.lets_write(Path::new("/dev/shm/items")));
        assert_eq!(new.hides(home), Some("/home"));
        let edited =
            "LoadState=loaded\nProtectHome=read-only\nProtectSystem=strict\nReadWritePaths=/a -/mnt/ssd\n";
        let edited = Unit::parse(edited);
        assert!(edited.lets_write(ssd) && !edited.lets_write(Path::new("/mnt/ssd2")));
        assert_eq!(edited.hides(home), None);
    }
}

//! Where the service's files are, and what both commands need of the machine.

use std::fs::{File, TryLockError};
use std::path::Path;

use atomic_file::private;

use crate::error::Error::{self, Failed, Refused};

/// The unit names these three paths.
pub(super) const BINARY: &str = "/usr/bin/hearth";
pub(super) const ENVIRONMENT: &str = "/etc/default/hearth";
pub(super) const STATE: &str = "/var/lib/hearth";
pub(super) const UNIT: &str = "/etc/systemd/system/hearth.service";
pub(super) const SYSUSERS: &str = "/usr/lib/sysusers.d/hearth.conf";

/// `ops/package/postinstall` knows the unit by its first line, and removes it because it would hide the package's.
pub(super) const UNIT_TEXT: &str = concat!(
    "# Written by `hearth install`, which replaces this file. Make changes with `systemctl edit hearth`.\n",
    include_str!("../../../ops/systemd/hearth.service")
);
pub(super) const SYSUSERS_TEXT: &str = include_str!("../../../ops/systemd/hearth.sysusers");

const LOCK: &str = "/run/hearth-install.lock";

/// Whether a package owns the binary, the unit and the user's definition. Only packages put units into these directories.
pub(super) fn has_package() -> bool {
    let directories = ["/usr/lib/systemd/system", "/lib/systemd/system"];
    directories
        .iter()
        .any(|directory| Path::new(directory).join("hearth.service").exists())
}

/// Checks that this process may change the machine, and keeps other such commands out while the result lives.
pub(super) fn lock() -> Result<File, Error> {
    // sd_booted(3)
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Refused(
            "systemd does not run here. Let your own service manager run `hearth serve`".to_owned(),
        ));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Refused("this command needs root: run it with sudo".to_owned()));
    }
    let failed = |error| Failed(format!("{LOCK}: {error}"));
    let file = private::open(Path::new(LOCK), File::options().create(true).append(true)).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Refused(
            "another `hearth install` or `hearth uninstall` runs on this machine".to_owned(),
        )),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::{BINARY, ENVIRONMENT, STATE, UNIT_TEXT};

    #[test]
    fn the_unit_names_these_paths_and_the_package_knows_its_first_line() {
        for line in [
            format!("ExecStart={BINARY} serve $SERVE_FLAGS"),
            format!("EnvironmentFile=-{ENVIRONMENT}"),
            STATE.replace("/var/lib/", "StateDirectory="),
        ] {
            assert!(UNIT_TEXT.lines().any(|found| found == line), "{line}");
        }
        let script = include_str!("../../../ops/package/postinstall").replace("\\`", "`");
        assert!(script.contains(UNIT_TEXT.split_once(',').unwrap().0));
    }
}

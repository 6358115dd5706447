//! Who may read the file of a token.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::{Command, Stdio};

use atomic_file::Survives;
use service::admin::USUAL_TOKEN;

/// The group through which the service reads its token.
const GROUP: &str = "hearth";
const OWNER_AND_GROUP: u32 = 0o640;
const READ_BY_OTHERS: u32 = 0o004;
const SEARCHED_BY_OTHERS: u32 = 0o001;

/// Replaces the file in one step, so that a running member never finds it unreadable. It keeps its owner and its group. A new
/// file at the usual path gets the service's group.
pub(crate) fn save(file: &Path, secret: &str) -> io::Result<()> {
    let is_for_service = file == Path::new(USUAL_TOKEN);
    let file = &fs::canonicalize(file).or_else(|_missing| std::path::absolute(file))?;
    if let Some(directory) = file.parent().filter(|directory| !directory.exists()) {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    let draft = file.with_added_extension("draft");
    atomic_file::replace(&draft, format!("{secret}\n").as_bytes(), Survives::PowerFailure)?;
    if let Ok(former) = fs::metadata(file) {
        chown(&draft, Some(former.uid()), Some(former.gid()))?;
        fs::set_permissions(&draft, former.permissions())?;
    } else if is_for_service {
        let _only_root_reads_it = give_to_service(&draft);
    }
    fs::rename(draft, file)
}

/// Lets the service's group read the file, and creates that group if it is missing. Returns false on a system without the
/// tools for that.
#[must_use]
pub fn give_to_service(file: &Path) -> bool {
    let succeeds = |command: &mut Command| {
        command
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    };
    let change_group = || succeeds(Command::new("chgrp").arg(GROUP).arg(file));
    let has_group =
        change_group() || succeeds(Command::new("groupadd").args(["-f", "-r", GROUP])) && change_group();
    has_group && fs::set_permissions(file, Permissions::from_mode(OWNER_AND_GROUP)).is_ok()
}

/// A note if all users of the machine can read the file, through its directories too. Docker and Kubernetes mount secrets in
/// that way, so it is no error.
pub(crate) fn exposure(file: &Path) -> Option<String> {
    let file = fs::canonicalize(file).ok()?;
    let allows = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|found| found.mode() & bit != 0);
    let mut directories = file.ancestors().skip(1);
    let is_exposed =
        allows(&file, READ_BY_OTHERS) && directories.all(|path| allows(path, SEARCHED_BY_OTHERS));
    is_exposed.then(|| {
        format!(
            "All users of this machine can read the token. Run `chmod o-r {}`.",
            file.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_exposed_only_if_its_mode_and_its_directory_allow_that_and_a_new_one_keeps_the_mode() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let file = directory.path().join("token");
        fs::write(&file, "").unwrap();
        for (of_directory, of_file, is_exposed) in
            [(0o755, 0o644, true), (0o700, 0o644, false), (0o755, 0o640, false)]
        {
            fs::set_permissions(&directory, Permissions::from_mode(of_directory)).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(of_file)).unwrap();
            save(&file, "secret").unwrap();
            assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, of_file);
            assert_eq!(exposure(&file).is_some(), is_exposed);
        }
    }
}

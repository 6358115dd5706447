//! `hearth uninstall`

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use service::admin::{Token, USUAL_TOKEN};

use super::account::{self, Account, USER};
use super::check::state;
use super::environment;
use super::files::{self, Change, PRIVATE};
use super::machine::{self, BINARY, ENVIRONMENT, STATE, SYSUSERS, UNIT};
use super::member::Saved;
use super::systemd::{SERVICE, Unit, systemctl};
use super::tool::say;
use crate::directories::{ITEMS_PREFIX, SHARED_MEMORY};
use crate::error::Error::{self, Failed, Refused};
use crate::options::Options;

/// The services of separate routers and servers, which use the same binary, user and token.
const OTHER_SERVICES: [&str; 2] = ["hearth-router.service", "hearth-cache-node.service"];
/// What `systemctl edit hearth` writes.
const DROP_INS: &str = "/etc/systemd/system/hearth.service.d";

/// Remove the service with its binary, user, token, state and items
#[derive(Debug, clap::Args)]
pub(crate) struct Uninstall {
    /// Also while other members list this machine. Its keys lose a replica until you run `hearth remove` on another member
    #[arg(long)]
    force: bool,
}

pub(crate) fn uninstall(args: &Uninstall) -> Result<(), Error> {
    let _lock = machine::lock()?;
    let unit = Unit::show(SERVICE).map_err(Failed)?;
    if !unit.exists() && !account::is_ours() {
        say("The service hearth is not installed, so nothing was removed.");
        return Ok(());
    }
    let text = files::read_text(Path::new(ENVIRONMENT)).map_err(Refused)?;
    let options = Options::read(&unit.running_words().unwrap_or_else(|| environment::words(&text)));
    // Wrong options must not keep a machine from being cleaned.
    let options = options.or_else(|_wrong| Options::read(&[])).map_err(Failed)?;
    if !args.force
        && let Some(why) = still_needed(&options)
    {
        return Err(Refused(format!("{why}. To uninstall anyway, add --force")));
    }
    if unit.exists() && !unit.is_masked() {
        systemctl(&["disable", "--now", SERVICE]).map_err(Failed)?;
        let _has_not_failed = systemctl(&["reset-failed", SERVICE]);
        say("Stopped and disabled the service hearth.");
    }
    remove_data(&options).map_err(Failed)?;
    remove_program(&text).map_err(Failed)
}

fn still_needed(options: &Options) -> Option<String> {
    let token = Token::new(options.admin_token.as_deref().unwrap_or(Path::new(USUAL_TOKEN))).ok();
    match Saved::in_cluster(state(options)) {
        Ok(member) => member?.still_needed(token.as_ref()),
        Err(why) => Some(format!("other members may still list this machine, and {why}")),
    }
}

fn remove(path: &Path) -> Result<(), String> {
    if files::remove(path)? {
        say(&format!("Removed {}", path.display()));
    }
    Ok(())
}

/// Directories that the options name on a disk stay, because they may hold other files.
fn remove_data(options: &Options) -> Result<(), String> {
    let persist = options.persist.iter().filter(|path| path.is_absolute());
    let named = Vec::from_iter(
        persist
            .chain(&options.state)
            .filter_map(|path| path.canonicalize().ok()),
    );
    let shared_memory = fs::canonicalize(SHARED_MEMORY).unwrap_or_else(|_missing| SHARED_MEMORY.into());
    let mut items = Vec::<PathBuf>::new();
    for entry in fs::read_dir(&shared_memory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(ITEMS_PREFIX) {
            items.push(entry.path());
        }
    }
    items.extend(
        named
            .iter()
            .filter(|path| path.starts_with(&shared_memory))
            .cloned(),
    );
    // Other users may run `hearth serve` too.
    let uid = Account::find(&[]).uid;
    items.retain(|path| {
        path.symlink_metadata()
            .is_ok_and(|found| Some(found.uid()) == uid)
    });
    items.iter().try_for_each(|path| remove(path))?;
    remove(Path::new(STATE))?;
    for path in named.iter().filter(|path| path.exists()) {
        say(&format!(
            "Kept {}, which the options have named. Empty it before any reuse.",
            path.display()
        ));
    }
    Ok(())
}

/// `text` is that of the environment file. The binary goes last, so that a command that has failed can run again.
fn remove_program(text: &str) -> Result<(), String> {
    let mut other = None;
    for name in OTHER_SERVICES {
        let unit = Unit::show(name)?;
        if unit.is_enabled() || unit.is_wanted() {
            other = Some(name);
        }
    }
    let token = Path::new(USUAL_TOKEN);
    if other.is_none() {
        remove(token)?;
    }
    remove(Path::new(DROP_INS))?;
    if machine::has_package() {
        let rest = environment::without_words(text);
        if rest != text
            && let Some(change) = Change::of(Path::new(ENVIRONMENT), rest.as_bytes(), PRIVATE)?
        {
            change.apply()?;
            say(&format!("Removed the options from {ENVIRONMENT}"));
        }
        say("The package's files and its user stay. Remove the package to remove them.");
        return systemctl(&["daemon-reload"]).map(drop);
    }
    remove(Path::new(ENVIRONMENT))?;
    remove(Path::new(UNIT))?;
    systemctl(&["daemon-reload"])?;
    if let Some(other) = other {
        say(&format!(
            "The binary, the user and the token stay, because {other} uses them."
        ));
        return Ok(());
    }
    if let Some(directory) = token.parent().filter(|directory| directory.exists()) {
        match fs::remove_dir(directory) {
            Ok(()) => say(&format!("Removed {}", directory.display())),
            Err(_not_empty) => say(&format!("Kept {}, which has other files.", directory.display())),
        }
    }
    remove(Path::new(SYSUSERS))?;
    if account::is_ours() {
        account::remove()?;
        say(&format!("Removed the user {USER}."));
    }
    remove(Path::new(BINARY))
}

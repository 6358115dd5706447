//! `hearth install`. It changes nothing until the options are checked and the member may stop. If the member then does not
//! start, it puts the former files back.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use clap::CommandFactory as _;
use clap::parser::ValueSource;
use service::admin::USUAL_TOKEN;

use super::account::{self, Account, USER};
use super::check::{check, state};
use super::environment;
use super::files::{self, Change, EXECUTABLE, PRIVATE, PUBLIC};
use super::machine::{self, BINARY, ENVIRONMENT, SYSUSERS, SYSUSERS_TEXT, UNIT, UNIT_TEXT};
use super::member::Saved;
use super::systemd::{self, SERVICE, Unit, systemctl};
use super::tool::say;
use crate::error::Error::{self, Failed, Refused};
use crate::options::Options;

/// It still leads to the running binary after its file has been replaced.
const OWN_BINARY: &str = "/proc/self/exe";
const WITHOUT_WAITING: &str =
    "To restart it anyway, at the risk of losing keys, first run `systemctl stop hearth`.";

/// `args` are options of `hearth serve`. Without any, the service keeps its own.
pub(crate) fn install(args: &[OsString]) -> Result<(), Error> {
    let given = environment::storable(args).map_err(Refused)?;
    Options::read(&given).map_err(Refused)?;
    let _lock = machine::lock()?;
    // Relative paths in `--router-args` and `--server-args` must mean what they mean to the service.
    std::env::set_current_dir("/").map_err(|error| Failed(format!("/: {error}")))?;

    let former_text = files::read_text(Path::new(ENVIRONMENT)).map_err(Refused)?;
    let former_words = environment::words(&former_text);
    let words = if given.is_empty() {
        former_words.clone()
    } else {
        given
    };
    let options = Options::read(&words).map_err(|why| Refused(format!("{ENVIRONMENT}: {why}")))?;
    let unit = Unit::show(SERVICE).map_err(Failed)?;
    if unit.is_masked() {
        return Err(Refused(
            "the service is masked: run `systemctl unmask hearth`".to_owned(),
        ));
    }
    check(&options, &unit, &Account::find(&unit.further_groups())).map_err(Refused)?;

    let (mut changes, binary) = program_changes().map_err(Failed)?;
    let running_words = unit.running_words();
    let is_current = changes.iter().all(|change| change.path == Path::new(SYSUSERS))
        && running_words.as_ref() == Some(&words)
        && unit.running_binary().is_none_or(|running| running == binary);
    if words != former_words {
        let path = fs::canonicalize(ENVIRONMENT).unwrap_or_else(|_missing| PathBuf::from(ENVIRONMENT));
        let text = environment::with_words(&former_text, &words);
        // The file may hold the password of a database.
        changes.extend(Change::of(&path, text.as_bytes(), PRIVATE).map_err(Failed)?);
    }

    let running = Options::read(running_words.as_ref().unwrap_or(&former_words));
    let running = running.as_ref().unwrap_or(&options);
    let member = Saved::in_cluster(state(running)).map_err(Refused)?;
    let step = match &member {
        Some(member) if member.predates_link() => Step::UpgradeTogether,
        _ if is_current => Step::Keep,
        _ if unit.is_wanted() => Step::Restart,
        _ => Step::Start,
    };
    if step == Step::Restart
        && unit.is_active()
        && let Some(member) = member.as_ref().filter(|member| member.has_place())
    {
        let token = running.admin_token.clone();
        operator::await_safe_restart(member.local_admin(), token, WITHOUT_WAITING)
            .map_err(|why| Failed(format!("{why}. Nothing was changed. {WITHOUT_WAITING}")))?;
    }

    carry_out(&changes, step, &options, &unit)?;
    let dropped = Vec::from_iter(
        named(&former_words)
            .into_iter()
            .filter(|name| !named(&words).contains(name)),
    );
    if !dropped.is_empty() {
        say(&format!("These options are no longer set: {}", dropped.join(" ")));
    }
    say(step.result());
    if step != Step::Keep && member.is_none() && !options.join().is_empty() {
        say("For a new cluster, run `hearth init` once all machines are installed.");
    }
    Ok(())
}

/// What happens to the member's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Keep,
    Start,
    Restart,
    UpgradeTogether,
}

impl Step {
    const fn result(self) -> &'static str {
        match self {
            Self::Keep => "The service already runs this binary with these options, so it was not restarted.",
            Self::Start => "Started the service hearth.",
            Self::Restart => "Restarted the service hearth.",
            Self::UpgradeTogether => {
                "The service was not restarted, because members of 0.6.0 must restart together.\n\
                 Once all machines have this release, run on all of them at once: systemctl restart hearth"
            }
        }
    }
}

/// The changes to the files that a package would own, and the binary that the service is to run.
fn program_changes() -> Result<(Vec<Change>, Vec<u8>), String> {
    let read = |path| fs::read(path).map_err(|error| format!("{path}: {error}"));
    let own = read(OWN_BINARY)?;
    if machine::has_package() {
        let packaged = read(BINARY)?;
        say(&format!(
            "A package owns {BINARY} and the unit, so they stay as they are."
        ));
        if packaged != own {
            say("That binary differs from this one. To upgrade it, install a newer package.");
        }
        return Ok((Vec::new(), packaged));
    }
    let changes = [
        Change::of(Path::new(BINARY), &own, EXECUTABLE)?,
        Change::of(Path::new(SYSUSERS), SYSUSERS_TEXT.as_bytes(), PUBLIC)?,
        Change::of(Path::new(UNIT), UNIT_TEXT.as_bytes(), PUBLIC)?,
    ];
    Ok((changes.into_iter().flatten().collect(), own))
}

/// `before` is the service as it was.
fn carry_out(changes: &[Change], step: Step, options: &Options, before: &Unit) -> Result<(), Error> {
    for (done, change) in changes.iter().enumerate() {
        change.apply().map_err(|why| undo(&changes[..done], &why))?;
        say(&format!("Wrote {}", change.path.display()));
    }
    prepare_user(options, before).map_err(|why| undo(changes, &why))?;
    systemctl(&["daemon-reload"]).map_err(|why| undo(changes, &why))?;
    if matches!(step, Step::Start | Step::Restart)
        && let Err(why) = systemctl(&["restart", SERVICE])
    {
        let why = format!(
            "the service does not start: {}",
            systemd::last_words().unwrap_or(why)
        );
        let failure = undo(changes, &why);
        let command = if before.is_wanted() { "restart" } else { "stop" };
        return Err(match systemctl(&[command, SERVICE]) {
            Ok(_) if before.is_wanted() => Failed(format!("{failure}, and the service runs with them")),
            Err(_) if before.is_wanted() => Failed(format!(
                "{failure}, but the service fails with them too: see `journalctl -u hearth`"
            )),
            _ => failure,
        });
    }
    if !before.is_enabled() {
        systemctl(&["enable", SERVICE]).map_err(Failed)?;
        say("Enabled the service at boot.");
    }
    Ok(())
}

/// Creates the user, and lets it read the usual token.
fn prepare_user(options: &Options, unit: &Unit) -> Result<(), String> {
    let find = || Account::find(&unit.further_groups());
    if find().uid.is_none() {
        account::create()?;
        say(&format!("Created the user {USER}."));
    }
    let token = Path::new(USUAL_TOKEN);
    let is_used = options.admin_token.as_ref().is_none_or(|named| named == token) && token.exists();
    if is_used && !find().acting(|| Ok(File::open(token).is_ok()))? {
        if !operator::give_to_service(token) {
            return Err(format!("cannot give {USUAL_TOKEN} to the group {USER}"));
        }
        say(&format!("Let the group {USER} read {USUAL_TOKEN}"));
    }
    Ok(())
}

/// Returns the error to report for the cause `why`.
fn undo(changes: &[Change], why: &str) -> Error {
    let undone = changes.iter().rev().try_for_each(Change::undo);
    match undone.and_then(|()| systemctl(&["daemon-reload"])) {
        Ok(_) => Failed(format!("{why}\nThe files are as they were before")),
        Err(also) => Failed(format!("{why}\nThe former files could not be restored: {also}")),
    }
}

/// The long names of the options in `words`. Their values are left out, because one may be a password.
fn named(words: &[String]) -> Vec<String> {
    let command = Options::command().no_binary_name(true);
    let Ok(matches) = command.clone().try_get_matches_from(words) else {
        return Vec::new();
    };
    let is_given =
        |arg: &&clap::Arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    let names = command
        .get_arguments()
        .filter(is_given)
        .filter_map(clap::Arg::get_long);
    names.map(|name| format!("--{name}")).collect()
}

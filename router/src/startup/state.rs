//! Gives a router without `--state` its default directory, or says why it has none.

use std::path::PathBuf;

use host::disk::Disk;
use tracing::{error, info, warn};

use super::default_state::{self, DefaultState, Places};
use super::error::StartError;
use super::{configuration, takeover};
use crate::args::Options;
use control::Saved;
use proxy::net::inherited::Inherited;
use proxy::route::tree::Config;
use proxy::settings::StateSource;

/// Puts the default directory into `line`, if that asks for one. Its previous router may still be running.
pub(super) fn choose(options: &mut Options, sockets: &Inherited) -> Option<DefaultState> {
    let address = default_state::lasting_address(options, sockets);
    options.is_installed =
        address.is_some() && options.host.is_none() && options.state_source != StateSource::Throwaway;
    if options.state_source != StateSource::Default || options.spool.is_some() {
        return None;
    }
    let Some(address) = address else {
        options.state_source = StateSource::Throwaway;
        return None;
    };
    let inherited = (options.take_over.as_deref())
        .and_then(|predecessor| {
            let token = options.token().ok().flatten();
            takeover::state_of(predecessor, token.as_ref())
        })
        .and_then(|(path, id)| default_state::is_directory_of(&path, &id).then_some(path));
    let chosen = match (Places::of_this_process(&address), inherited) {
        (Ok(places), inherited) => places.choose(inherited),
        (Err(_no_home), Some(inherited)) => {
            options.spool = Some(inherited);
            return None;
        }
        (Err(error), None) => Err(error),
    };
    match chosen {
        Ok(state) => {
            let config = configuration::config_path(options);
            options.has_saved_config = state.was_started_from(config.as_deref());
            options.spool = Some(state.path.clone());
            Some(state)
        }
        Err(error) => {
            options.state_source = StateSource::Unusable(format!("it has no state directory ({error})"));
            None
        }
    }
}

/// The directory that a start with these options would get. Creates nothing.
pub(crate) fn planned(options: &Options) -> Option<PathBuf> {
    if options.spool.is_some() || options.asynclog_disable {
        return options.spool.clone();
    }
    let address = default_state::lasting_address(options, &Inherited::default())?;
    Places::of_this_process(&address).ok()?.if_writable()
}

/// Takes the directory from its previous router. Its state is dropped if it is about other servers, because no operator has
/// asked for a migration from them, and they may belong to another application by now.
pub(super) fn enter(
    state: &DefaultState,
    options: &Options,
    config: &Config,
    disk: &Disk,
) -> Result<(), StartError> {
    takeover::patiently(options.drain_timeout + takeover::GRACE, || {
        Ok(state.expect_free()?)
    })?;
    let directory = state.path.display();
    if Saved::load(disk.files(), Some(&state.path)).has_only_other_servers(config) {
        info!(%directory, "the default state directory has none of these servers: the router starts afresh");
        state.clear().map_err(|source| invalidation::SpoolError::Io {
            path: state.path.clone(),
            source,
        })?;
    }
    if let Err(error) = state.note_start(configuration::config_path(options).as_deref()) {
        warn!(%directory, %error, "the next start may not find this state directory: name it with --state");
    }
    Ok(())
}

/// Gives a directory without state that of the same router before its stop, which is in a default directory. The
/// router would otherwise forget its resizes and pending deletes when it gets another address, or `--state`.
pub(super) fn adopt_former(options: &Options, config: &Config, disk: &Disk) -> Result<(), StartError> {
    let is_new = |directory: &&PathBuf| !directory.join(Saved::FILE).exists();
    let (Some(directory), None, Ok(places)) = (
        options.spool.as_ref().filter(is_new),
        &options.coordinator,
        Places::of_this_process(""),
    ) else {
        return Ok(());
    };
    let mut formers = places.all();
    let address = default_state::lasting_address(options, &Inherited::default());
    formers.retain(|former| {
        let has_same_port = address
            .as_ref()
            .is_some_and(|address| default_state::had_port_of(former, address));
        Saved::load(disk.files(), Some(former)).is_continued_by(config, has_same_port)
    });
    formers.sort_by_key(|former| {
        former
            .join(Saved::FILE)
            .metadata()
            .and_then(|file| file.modified())
            .ok()
    });
    let mut free = formers
        .into_iter()
        .rev()
        .filter_map(|former| places.take(former).ok()?);
    let Some(former) = free.next() else {
        return Ok(());
    };
    info!(from = %former.path.display(), to = %directory.display(), "the router moves its former state");
    Ok(former
        .move_to(directory)
        .map_err(|source| invalidation::SpoolError::Io {
            path: directory.clone(),
            source,
        })?)
}

/// Logs where the state is, unless the command line says so.
pub(super) fn log(source: &StateSource, default: Option<&DefaultState>) {
    if let Some(state) = default {
        info!(directory = %state.path.display(), "the router keeps its state in its default directory");
    }
    if let StateSource::Unusable(why) = source {
        error!(
            why,
            "the router cannot save pending deletes. Unless a coordinator keeps them, writes that miss a replica fail, \
             and resizes by command are refused. Name a writable directory with --state"
        );
    }
}

//! Finds what would keep the service from starting with some options, while the former member still runs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use router::embedded::member::{self as proxy, KeptSockets, RouterStart};
use rustix::fs::Access;
use service::admin::USUAL_TOKEN;
use tokio::sync::mpsc;

use super::account::{Account, USER};
use super::machine::STATE;
use super::systemd::{OWN_DIRECTORIES, Unit};
use crate::options::{Options, SERVER_PORT};
use crate::plan::Plan;
use crate::{parts, ports, token};

/// The state of a listening socket in /proc/net/tcp.
const LISTENS: &str = "0A";

/// The state directory of the service.
pub(super) fn state(options: &Options) -> &Path {
    options.state.as_deref().unwrap_or(Path::new(STATE))
}

pub(super) fn check(options: &Options, unit: &Unit, account: &Account) -> Result<(), String> {
    // `hearth install` itself gives the usual token to the service.
    let named_token = options
        .admin_token
        .as_ref()
        .filter(|file| *file != Path::new(USUAL_TOKEN));
    let files = [
        ("--admin-token", named_token),
        ("--auth-file", options.auth_file.as_ref()),
        ("--tls-cert", options.tls_cert.as_ref()),
        ("--tls-key", options.tls_key.as_ref()),
        ("--tls-ca", options.tls_ca.as_ref()),
    ];
    for (option, file) in files {
        if let Some(file) = file {
            expect_readable(file, unit, account).map_err(about(option, file))?;
        }
    }
    if let Some(state) = &options.state {
        expect_writable(state, unit, account).map_err(about("--state", state))?;
    }
    let mut plan = plan(options)?;
    for (option, directory) in item_directories(&plan) {
        expect_writable(&directory, unit, account).map_err(about(option, &directory))?;
    }

    // The member's own sockets become free when it restarts.
    let held = match account.uid {
        Some(uid) if unit.is_wanted() => listening_ports(uid),
        _ => BTreeSet::new(),
    };
    let clients = proxy::close_unused(&plan.router, &mut KeptSockets::default(), &plan.ports);
    let all = [
        clients,
        plan.admin_addresses(),
        Vec::from_iter(plan.server_address()),
    ];
    let [clients, admins, server] = all.clone().map(|mut addresses| {
        addresses.retain(|address| !held.contains(&address.port()));
        addresses
    });
    ports::expect_free(&clients, &admins, &server)?;

    let admin = plan.identity.admin();
    plan.router.start_as(RouterStart {
        members: (!options.join().is_empty()).then(|| options.join()),
        admin,
        state: state(options).to_owned(),
        replicas: 1,
        // The real servers are not known before the member has found its cluster.
        servers: vec![SocketAddr::new(admin.ip(), SERVER_PORT).to_string()],
    });
    let router = &plan.router;
    account.acting(|| {
        all.iter().flatten().copied().try_for_each(expect_bindable)?;
        // These read the files that `--server-args` and `--router-args` name.
        if !options.no_server {
            parts::server(options, admin.ip())?;
        }
        proxy::check(router)
    })
}

fn plan(options: &Options) -> Result<Plan, String> {
    let token = token::shared(options)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    let (tell, mut told) = mpsc::channel(1);
    let planned = runtime.block_on(async {
        let tell = |awaited: &str| drop(tell.try_send(awaited.to_owned()));
        tokio::select! {
            plan = Plan::new(options, state(options), token, tell) => plan,
            Some(awaited) = told.recv() => Err(format!("the member would be {awaited}")),
        }
    });
    // Do not wait for a name lookup that has timed out.
    runtime.shutdown_background();
    planned
}

/// Where the options tell the server to keep items.
fn item_directories(plan: &Plan) -> Vec<(&'static str, PathBuf)> {
    let mut directories = Vec::new();
    if let Some(server) = &plan.server {
        directories.extend(server.persist.clone().map(|path| ("--persist", path)));
        if !server.flash_optional {
            let drives = server.flash.iter().chain(&server.more_flash);
            directories.extend(drives.map(|flash| ("--flash", flash.path.clone())));
        }
    }
    directories
}

fn about<'a>(option: &'a str, path: &'a Path) -> impl Fn(String) -> String + 'a {
    move |why| format!("{option} {}: {why}", service::secret_file::name(path))
}

fn expect_visible(path: &Path, unit: &Unit) -> Result<(), String> {
    if path.is_relative() {
        return Err("the service needs an absolute path".to_owned());
    }
    let real = fs::canonicalize(path).unwrap_or_else(|_missing| path.to_owned());
    match unit.hides(path).or_else(|| unit.hides(&real)) {
        Some(directory) => Err(format!(
            "the service cannot see {directory}. Put files into /etc/hearth, and directories into {STATE}"
        )),
        None => Ok(()),
    }
}

fn expect_readable(file: &Path, unit: &Unit, account: &Account) -> Result<(), String> {
    expect_visible(file, unit)?;
    account.acting(|| match File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(format!(
            "the user {USER} may not read it. Run `groupadd -fr {USER}`, and then `chgrp {USER}` and `chmod g+r` on it"
        )),
        opened => opened.map(drop).map_err(|error| error.to_string()),
    })
}

fn expect_writable(path: &Path, unit: &Unit, account: &Account) -> Result<(), String> {
    expect_visible(path, unit)?;
    if OWN_DIRECTORIES.iter().any(|own| path.starts_with(own)) {
        return Ok(());
    }
    let real = fs::canonicalize(path).unwrap_or_else(|_missing| path.to_owned());
    if !unit.lets_write(&real) {
        let first = if unit.exists() {
            ""
        } else {
            "Install without this option first. "
        };
        return Err(format!(
            "the service may not write there. {first}Add it to ReadWritePaths= with `systemctl edit hearth`"
        ));
    }
    let existing = path.ancestors().find(|above| above.exists()).unwrap_or(path);
    account.acting(|| {
        rustix::fs::access(existing, Access::WRITE_OK)
            .map_err(|error| format!("the user {USER} cannot write to it: {error}. Create it for that user"))
    })
}

fn expect_bindable(address: SocketAddr) -> Result<(), String> {
    match service::listen::or_ipv4(address, TcpListener::bind) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => Err(format!(
            "the service could not listen on {address}: {error}{}",
            service::listening_advice(&error)
        )),
        _ => Ok(()),
    }
}

/// The ports on which the user `uid` listens.
fn listening_ports(uid: u32) -> BTreeSet<u16> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    let uid = uid.to_string();
    let port = |row: &str| match Vec::from_iter(row.split_whitespace())[..] {
        [_, local, _, LISTENS, _, _, _, owner, ..] if owner == uid => {
            u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()
        }
        _ => None,
    };
    tables.concat().lines().filter_map(port).collect()
}

//! `--check-config`: checks what a start needs, and says which promises the routes keep.

use std::net::TcpListener;
use std::path::Path;

use coordination::etcd::Login;
use service::admin::Token;

use crate::args::Options;
use crate::startup;
use proxy::route::pool::checked::PoolView;
use proxy::route::tree::Config;

/// A configuration with which a router can start.
pub(crate) struct Checked {
    /// For standard output.
    pub text: String,
    /// The names of the promises that it does not keep.
    pub unkept: Vec<&'static str>,
}

/// Prints the promises to standard error.
pub(crate) fn check(options: &Options) -> Result<Checked, String> {
    check_places(options)?;
    let options = Options {
        spool: startup::state::planned(options),
        ..options.clone()
    };
    let config = startup::configuration(&options).map_err(|error| error.to_string())?;
    let promises = config.promises();
    eprint!("{promises}");
    for region in &config.regions {
        eprintln!(
            "router: pool {} has the routers of another region, and gets a queue of deletes",
            region.pool
        );
    }
    let ignored = config.ignored.iter().map(|what| format!("ignored: {what}\n"));
    let advice = config.advice.iter().map(|what| format!("advice: {what}\n"));
    let verdicts = [("fresh", &promises.fresh), ("warm", &promises.warm)].into_iter();
    Ok(Checked {
        text: ignored
            .chain(["config ok\n".to_owned(), cold(&config)])
            .chain(advice)
            .collect(),
        unkept: verdicts
            .filter_map(|(name, reasons)| (!reasons.is_empty()).then_some(name))
            .collect(),
    })
}

/// Checks the files, addresses and directories that startup needs, without disturbing a running router.
fn check_places(options: &Options) -> Result<(), String> {
    for (flag, file) in [
        ("--admin-token", &options.admin_token),
        ("--cluster-key", &options.cluster_key),
    ] {
        if let Some(file) = file {
            Token::new(file).map_err(|error| format!("{flag}: {error}"))?;
        }
    }
    startup::settings::database(options, &Default::default()).map_err(|error| error.to_string())?;
    if let Some(file) = &options.coordinator_login {
        Login::read(file).map_err(|error| {
            format!(
                "--coordinator-login {}: {error}",
                service::secret_file::name(file)
            )
        })?;
    }
    // Bind any free port, because a running router may hold the configured one.
    let listens = |flag: &str, host: &str| {
        let bare = host.trim_matches(['[', ']']);
        let bound = match bare.parse::<std::net::IpAddr>() {
            Ok(ip) => service::listen::or_ipv4((ip, 0).into(), TcpListener::bind),
            Err(_a_name) => TcpListener::bind((bare, 0)),
        };
        let advice = |error: std::io::Error| {
            let more = service::listening_advice(&error);
            format!("{flag}: cannot listen on {host}: {error}{more}")
        };
        bound.map(drop).map_err(advice)
    };
    listens("--listen", &options.listen.to_string())?;
    if let Some((host, _)) = options.admin.as_deref().and_then(|admin| admin.rsplit_once(':')) {
        listens("--admin", host)?;
    }
    let directories = [
        ("--state", options.spool.as_deref()),
        (
            "--unix-socket",
            options.unix_socket.as_deref().and_then(Path::parent),
        ),
    ];
    for (flag, directory) in directories {
        // A missing directory will be created, so check its nearest existing ancestor.
        let there =
            directory.and_then(|directory| directory.ancestors().find(|directory| directory.exists()));
        if let Some(there) = there {
            writable(there).map_err(|error| format!("{flag}: {}: {error}", there.display()))?;
        }
    }
    Ok(())
}

/// Checks that `directory` is writable by creating and removing a file.
fn writable(directory: &Path) -> std::io::Result<()> {
    let probe = directory.join(format!(".check-config-{}", std::process::id()));
    std::fs::File::create(&probe)?;
    std::fs::remove_file(&probe)
}

/// Returns a warning line for each pool in which a change of servers causes misses.
fn cold(config: &Config) -> String {
    let hashed = config
        .pools
        .iter()
        .filter(|view| view.hashed.is_some() || view.is_replicated());
    let cold = hashed.filter(|view| view.ring().is_none() || !config.is_alone(view));
    let line = |view: &PoolView| {
        let why = "its keys are placed in more than one way";
        let also = if view.replicas() > 1 {
            " and its replicas are not refilled"
        } else {
            ""
        };
        format!(
            "pool {}: a resize causes misses{also}, because {why}\n",
            view.pool.name
        )
    };
    cold.map(line).collect()
}

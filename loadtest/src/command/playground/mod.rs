//! `hearth playground`: a small cluster with traffic on this machine, to try the operator's commands.

mod traffic;

use std::fs::DirBuilder;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::{cannot_listen, refuse};
use crate::clock;
use crate::cluster::process::{Process, Program};
use crate::exit::Exit;

/// The names of the servers. The first `IN_POOL` are in the pool, and the others are spare.
const SERVERS: [&str; 5] = ["a", "b", "c", "d", "e"];
const IN_POOL: usize = 3;
/// The admin address that the operator's commands use if no router is named.
const ADMIN: &str = "127.0.0.1:9311";
/// How often the playground checks that its router still runs.
const WATCH_EVERY: Duration = Duration::from_millis(250);

/// A server that has ended is started again after this long, as a supervisor would do.
const RESTART_AFTER: Duration = Duration::from_secs(10);

/// The arguments of `hearth playground`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PlaygroundArgs {
    /// Port of the router for memcached clients. 0 chooses a free one. Example: --port 11411
    #[arg(short, long, value_name = "PORT", default_value_t = 11311)]
    port: u16,
    /// Address or port of the router's dashboard, on this machine. Example: --admin 127.0.0.1:9411
    #[arg(long, value_name = "HOST:PORT", default_value = ADMIN, value_parser = on_this_machine)]
    admin: SocketAddr,
}

fn on_this_machine(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix("localhost:").unwrap_or(text).parse::<u16>();
    let address = port
        .map(|port| (Ipv4Addr::LOCALHOST, port).into())
        .or_else(|_| text.parse());
    let address = address
        .ok()
        .filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or_else(|| "expected a port or an address of the loopback, like 127.0.0.1:9411".to_owned())
}

/// Runs the cluster until the user ends it.
pub(crate) fn main(args: &PlaygroundArgs) -> Exit {
    match in_own_directory(args) {
        Ok(()) => Exit::Pass,
        Err(why) => refuse(&why, Exit::RunError),
    }
}

fn in_own_directory(args: &PlaygroundArgs) -> Result<(), String> {
    let clients = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let listeners = [("--port", clients), ("--admin", args.admin)].map(|(option, address)| {
        TcpListener::bind(address).map_err(|error| cannot_listen(option, address, &error))
    });
    let taken: Vec<String> = listeners.into_iter().filter_map(Result::err).collect();
    if !taken.is_empty() {
        return Err(taken.join(". "));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let name = format!(
        "hearth-playground-{}-{}",
        std::process::id(),
        clock::unix_now().as_micros()
    );
    let directory = std::env::temp_dir().join(name);
    let made = DirBuilder::new().mode(0o700).create(&directory);
    made.map_err(|error| format!("cannot create the directory {}: {error}", directory.display()))?;
    let ended = runtime.block_on(async {
        let mut processes = Vec::new();
        let ended = until_a_signal(play(args, &directory, &mut processes)).await;
        // The router was started last, and ends first.
        while let Some(process) = processes.pop() {
            process.kill().await;
        }
        ended
    });
    // The directory has only logs and the router's state. Nothing depends on its removal.
    let _ = std::fs::remove_dir_all(&directory);
    ended
}

async fn until_a_signal(work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let listen = |kind| signal(kind).map_err(|error| error.to_string());
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    tokio::select! {
        ended = work => ended,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}

/// Starts the cluster and sends traffic to it. Each process is put into `processes`.
async fn play(args: &PlaygroundArgs, directory: &Path, processes: &mut Vec<Process>) -> Result<(), String> {
    let start = async |program, name: &str, options: &[&str]| {
        let words = ["-l", "127.0.0.1", "-t", "1"].iter().chain(options);
        let words: Vec<String> = words.map(|word| (*word).to_owned()).collect();
        let started = Process::start(
            &Program::Own(program),
            &words,
            &directory.join(format!("{name}.log")),
        )
        .await;
        started.map_err(|error| error.to_string())
    };
    let start_server = async |name: &str, port: u16| {
        let options = ["-p", &port.to_string(), "-m", "64", "--admin", "127.0.0.1:0"];
        start("cache-node", name, &options).await
    };
    for name in SERVERS {
        processes.push(start_server(name, 0).await?);
    }
    let servers: Vec<SocketAddr> = processes.iter().map(|process| process.address).collect();
    let port = args.port.to_string();
    let admin = args.admin.to_string();
    let state = directory.join("state");
    let pool = named(&servers)[..IN_POOL].join(",");
    let options = [
        "-p",
        &port,
        "--admin",
        &admin,
        "--sharded",
        &pool,
        "--state",
        &state.to_string_lossy(),
    ];
    processes.push(start("router", "router", &options).await?);
    let (router, nodes) = processes.split_last_mut().expect("just added");
    let clients = router.address;
    let admin = router.admin.unwrap_or(args.admin);
    // The commands must not reach the router that the environment names.
    let is_default = admin.to_string() == ADMIN && std::env::var_os("HEARTH_ROUTER").is_none();
    let option = if is_default {
        String::new()
    } else {
        format!(" --router {admin}")
    };
    let welcome = welcome((clients, admin), &servers, nodes[1].pid, &option);
    service::print(&welcome).map_err(|error| error.to_string())?;
    let watch = async {
        let mut ended_at = [None; SERVERS.len()];
        while router.is_running() {
            tokio::time::sleep(WATCH_EVERY).await;
            for ((name, node), ended_at) in SERVERS.iter().zip(&mut *nodes).zip(&mut ended_at) {
                if node.is_running() || ended_at.get_or_insert_with(Instant::now).elapsed() < RESTART_AFTER {
                    continue;
                }
                *ended_at = None;
                // The user may have started a server of their own at this port. The playground then tries again later.
                if let Ok(started) = start_server(name, node.address.port()).await {
                    *node = started;
                    let _is_unread =
                        service::print(&format!("{name} runs again, as process {}.\n", node.pid));
                }
            }
        }
    };
    tokio::select! {
        () = traffic::send(clients) => {}
        () = watch => {}
    }
    Err("the router has ended".to_owned())
}

fn named(servers: &[SocketAddr]) -> Vec<String> {
    let servers = SERVERS.iter().zip(servers);
    servers
        .map(|(name, address)| format!("{name}={address}"))
        .collect()
}

/// The addresses, and the commands to try. `pid` is that of the server `b`, and `option` names the router.
fn welcome(
    (clients, admin): (SocketAddr, SocketAddr),
    servers: &[SocketAddr],
    pid: u32,
    option: &str,
) -> String {
    let named = named(servers);
    let program = super::typed_name();
    format!(
        "\
A cluster with light traffic runs on this machine. Ctrl-C ends it.

  page     http://{admin}/
  clients  {clients}
  servers  {}
  spare    {}

Open the dashboard, and run these commands in another terminal, about a minute apart.
The chart \"Why reads miss\" shows how many hits each of them costs.

A server joins warm, with the items of its keys:
  {program} add {}{option}
A server joins cold, as with plain consistent hashing:
  {program} add {} --cold --yes{option}
The server b crashes. The playground starts it again after {} seconds:
  kill -9 {pid}

Then try these:
  {program} status{option}
  {program} top --once{option}
  {program} remove a --yes{option}
",
        named[..IN_POOL].join(" "),
        named[IN_POOL..].join(" "),
        named[IN_POOL],
        named[IN_POOL + 1],
        RESTART_AFTER.as_secs(),
    )
}

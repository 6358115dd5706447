//! The command lines of the operator's commands.

use std::path::PathBuf;
use std::time::Duration;

/// A command for a running cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the cluster and its problems. Exit code 0 means that all is well
    Status(Target),
    /// Print the address of the dashboard, with a read-only ticket for a browser on another machine
    Dashboard(Target),
    /// Add servers, and wait until their items have migrated
    #[command(after_help = "Example: hearth add cache4=10.0.0.4:11211")]
    Add(Add),
    /// Remove servers, and wait until they may be switched off
    #[command(after_help = "Example: hearth remove cache4 --dry-run")]
    Remove(Remove),
    /// Move servers to new addresses, and wait until the old ones may be switched off
    #[command(after_help = "Example: hearth replace cache2=10.0.0.9:11211")]
    Replace(Replace),
    /// Wait until resizes and refills have ended, or with --safe until a machine may stop
    #[command(after_help = "Example: hearth wait --safe --within 30m")]
    Wait(Until),
    /// Continue a resize that waits for your confirmation
    Confirm(Confirm),
    /// Cancel a resize, and return to the former servers
    Abort(Abort),
    /// Show the hot keys and prefixes, live
    Top(Top),
    /// Show where a key is, and what each replica holds
    #[command(after_help = "Example: hearth key user:1")]
    Key(Key),
    /// Delete a key, or all keys with a prefix. They are misses at once
    #[command(after_help = "Examples:\n  hearth delete user:1\n  hearth delete --prefix shop:")]
    #[command(
        override_usage = "hearth delete [OPTIONS] <KEY>...\n       hearth delete [OPTIONS] --prefix <TEXT>"
    )]
    Delete(Delete),
}

impl Command {
    pub(crate) const fn target(&self) -> &Target {
        match self {
            Self::Status(target)
            | Self::Dashboard(target)
            | Self::Top(Top { target, .. })
            | Self::Key(Key { target, .. })
            | Self::Delete(Delete { target, .. }) => target,
            Self::Add(Add { change, .. })
            | Self::Remove(Remove { change, .. })
            | Self::Replace(Replace { change, .. }) => &change.wait.target,
            Self::Wait(Until { wait, .. })
            | Self::Confirm(Confirm { wait, .. })
            | Self::Abort(Abort { wait, .. }) => &wait.target,
        }
    }
}

/// The options of every command.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// Admin address of any router of the cluster [default: 127.0.0.1:9311]
    #[arg(long, env = "HEARTH_ROUTER", value_name = "HOST:PORT")]
    pub(crate) router: Option<String>,
    /// File with the admin token of the router [default: /etc/hearth/admin-token, or that of a lone member]
    #[arg(
        long,
        env = "HEARTH_ADMIN_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) admin_token: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Print the cluster's token, and create it if it is missing
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: hearth token | ssh 10.0.0.2 hearth token --set")]
pub struct TokenArgs {
    /// Save the token that comes from the standard input
    #[arg(long)]
    pub(crate) set: bool,
    /// Replace the token by a new one, and print nothing. Then copy it to all machines
    #[arg(long, conflicts_with = "set")]
    pub(crate) new: bool,
    /// File with the token
    #[arg(
        long,
        env = "HEARTH_ADMIN_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        default_value = service::admin::USUAL_TOKEN
    )]
    pub(crate) admin_token: PathBuf,
}

/// The options of the commands that wait for a change.
#[derive(Debug, clap::Args)]
pub(crate) struct Wait {
    /// Longest time to wait. The change goes on afterwards. Example: 10m [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = service::amount::time)]
    pub(crate) within: Option<Duration>,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The arguments of `hearth wait`.
#[derive(Debug, clap::Args)]
pub struct Until {
    /// Succeed only when any one machine can stop, and leave a majority and a replica of each key that is not evicted.
    /// Fail at once if waiting cannot help
    #[arg(long)]
    pub(crate) safe: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// The options of the commands that change servers.
#[derive(Debug, clap::Args)]
pub(crate) struct Change {
    /// Only show which share of the keys would move, and whether the servers have room
    #[arg(long)]
    pub dry_run: bool,
    /// Move the keys without their items. Each of these keys is then missed once
    #[arg(long)]
    pub cold: bool,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: Wait,
}

/// The arguments of `hearth add`.
#[derive(Debug, clap::Args)]
pub struct Add {
    /// The new servers. With a zone: NAME=HOST:PORT@ZONE. For a machine that runs `hearth serve`: NAME
    #[arg(value_name = "NAME=HOST:PORT", required = true)]
    pub(crate) servers: Vec<String>,
    /// The pool that gets them [default: the only pool, or main]
    #[arg(long, value_name = "NAME")]
    pub(crate) pool: Option<String>,
    /// Their weight. A listed server gets it too [default: the mean of the pool]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) weight: Option<f64>,
    #[command(flatten)]
    pub(crate) change: Change,
}

/// The arguments of `hearth remove`.
#[derive(Debug, clap::Args)]
pub struct Remove {
    /// The servers. They leave all their pools
    #[arg(value_name = "NAME", required_unless_present = "lost_router")]
    pub(crate) servers: Vec<String>,
    /// Instead remove a router that is gone for good, so that nothing waits for it
    #[arg(long, value_name = "NAME", conflicts_with = "servers")]
    pub(crate) lost_router: Option<String>,
    #[command(flatten)]
    pub(crate) change: Change,
}

/// The arguments of `hearth replace`.
#[derive(Debug, clap::Args)]
pub struct Replace {
    /// The name of a server, and its new address. For a machine that runs `hearth serve`: NAME
    #[arg(value_name = "NAME=HOST:PORT", required = true)]
    pub(crate) servers: Vec<String>,
    #[command(flatten)]
    pub(crate) change: Change,
}

/// The arguments of `hearth confirm`.
#[derive(Debug, clap::Args)]
pub struct Confirm {
    /// Continue without the items that have not migrated yet. Their keys are missed once
    #[arg(long)]
    pub(crate) cold: bool,
    /// Do not ask
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// The arguments of `hearth abort`.
#[derive(Debug, clap::Args)]
pub struct Abort {
    /// Do not ask
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Make this router the coordinator
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: hearth promote --router 10.0.0.2:9311")]
pub struct Promote {
    /// Only show whether the coordinator would hand over
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask, even if the coordinator is unreachable
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The arguments of `hearth top`.
#[derive(Debug, clap::Args)]
pub struct Top {
    /// Print one screen and end. This is the default if the output is no terminal
    #[arg(long)]
    pub(crate) once: bool,
    /// Rows in each table [default: as many as fit the terminal, or 4 with --once]
    #[arg(short = 'n', long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=20))]
    pub(crate) rows: Option<u8>,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The arguments of `hearth key`.
#[derive(Debug, clap::Args)]
pub struct Key {
    /// The key, as clients send it or as `hearth top` shows it. \xNN is one byte
    #[arg(value_name = "KEY")]
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The arguments of `hearth delete`.
#[derive(Debug, clap::Args)]
pub struct Delete {
    /// The keys, as clients send them or as `hearth top` shows them. \xNN is one byte
    #[arg(value_name = "KEY", required_unless_present = "prefix")]
    pub(crate) keys: Vec<String>,
    /// Instead delete all keys with this beginning. Example: shop:
    #[arg(long, value_name = "TEXT", conflicts_with = "keys")]
    pub(crate) prefix: Option<String>,
    /// Only show what would be deleted
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Create the cluster from the machines that run `hearth serve`. Do this once
#[derive(Debug, clap::Parser)]
#[command(name = "init")]
pub struct Init {
    /// Also if a machine of --join is missing or has a problem. If that machine has a cluster, there will be two, and
    /// clients read stale values
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

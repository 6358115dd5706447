//! `loadtest forecast`: sizes a running fleet, or predicts the cost of changing it. It asks a cluster for
//! the estimate of its dashboard. With `--servers`, it reads their statistics and records their traffic with `watch`,
//! unless a recording is given. It changes nothing on the servers.

mod change;
mod evidence;
mod layouts;
mod sizing;
mod words;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::ArgPredicate;
use placement::HashKind;

use self::change::Planned;
use self::layouts::Layouts;
use super::observe;
use super::refuse;
use super::running::RunningArgs;
use crate::access::AccessArgs;
use crate::exit::Exit;
use crate::quantity;
use crate::record::file::Recorded;
use crate::scenario::name_of;

/// The arguments of `loadtest forecast`.
#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("change"))]
pub(crate) struct ForecastArgs {
    /// Watch these servers instead of asking a cluster: all of them, in the order of your clients. Write NAME=HOST:PORT if they have names there. Example: --servers 10.0.0.1:11211,10.0.0.2:11211
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    pub servers: Vec<String>,
    /// Client library or hash that places the keys, such as pymemcache, dalli or ketama [default: detected]
    #[arg(long, value_name = "NAME")]
    pub client: Option<HashKind>,
    /// Forecast the removal of this server. Example: --remove 10.0.0.2:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub remove: Option<String>,
    /// Forecast the addition of this server. It does not have to run. Example: --add 10.0.0.5:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub add: Option<String>,
    /// Forecast a restart of this server without its items. Example: --restart 10.0.0.2:11211
    #[arg(long, value_name = "SERVER", group = "change")]
    pub restart: Option<String>,
    /// Forecast another memory size for all servers. Example: --memory 2x
    #[arg(long, value_name = "2x", group = "change", value_parser = times)]
    pub memory: Option<f64>,
    /// Requests to observe. More requests give a better forecast. Example: --requests 1000000
    #[arg(long, value_name = "N", default_value_t = 400_000, value_parser = quantity::any_count::<usize>)]
    pub requests: usize,
    /// Longest time to observe. Example: --for 10m [default: 1m, and 4m for a change]
    #[arg(long = "for", value_name = "TIME", default_value = "1m", hide_default_value = true, value_parser = quantity::time)]
    #[arg(default_value_ifs = ["remove", "add", "restart", "memory"].map(|change| (change, ArgPredicate::IsPresent, "4m")))]
    pub length: Duration,
    /// Use this recording of `loadtest record` instead of observing the servers. Example: --recording recording.csv
    #[arg(long, value_name = "FILE")]
    pub recording: Option<PathBuf>,
    #[command(flatten)]
    pub access: AccessArgs,
}

/// The command line of `loadtest forecast`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("router", |router| router.conflicts_with_all(["servers", "recording"])))]
pub(crate) struct ForecastCommand {
    #[command(flatten)]
    args: ForecastArgs,
    /// Reads per second that your database can take. The answer then says if it gets too many. Example: --database 4000
    #[arg(long, value_name = "N", value_parser = quantity::positive_rate, help_heading = None)]
    database: Option<f64>,
    /// Print the table of a running cluster as JSON
    #[arg(long, conflicts_with_all = ["servers", "recording"], help_heading = None)]
    json: bool,
    #[command(flatten)]
    running: RunningArgs,
}

impl ForecastCommand {
    pub(crate) fn main(&self) -> Exit {
        let answer = match self.args.servers.is_empty() && self.args.recording.is_none() {
            true => self.of_cluster(),
            false => answer(&self.args, &self.running, self.database),
        };
        answer.map_or_else(|exit| exit, |answer| super::print(&answer))
    }

    fn of_cluster(&self) -> Result<String, Exit> {
        let wrong = |problem: String| refuse(&problem, Exit::BadInput);
        let failed = |problem: String| refuse(&format!("no forecast: {problem}"), Exit::RunError);
        let pool = self
            .running
            .ask("For servers without a router, list them with --servers");
        let pool = pool.map_err(failed)?;
        if let Some(why) = &pool.no_rows {
            let name = crate::program::name();
            let servers = pool.servers.join(",");
            return Err(failed(format!(
                "{why}. To watch the servers instead: {name} forecast --servers {servers}"
            )));
        }
        let names = Vec::from_iter(pool.servers.iter().map(|server| name_of(server)));
        let planned = Planned::read(&self.args, &names).map_err(wrong)?;
        let layouts = Layouts::of_cluster(&pool, planned.as_ref()).map_err(wrong)?;
        Ok(if self.json {
            layouts.json()
        } else {
            layouts.text(self.database)
        })
    }
}

fn times(text: &str) -> Result<f64, String> {
    let factor = quantity::share(text.trim_end_matches(['x', '×']));
    factor
        .filter(|factor| (0.1..=10.0).contains(factor))
        .ok_or_else(|| "expected 0.1x to 10x, like 2x".to_owned())
}

fn answer(args: &ForecastArgs, running: &RunningArgs, database: Option<f64>) -> Result<String, Exit> {
    let wrong = |problem: String| refuse(&problem, Exit::BadInput);
    let failed = |problem: String| refuse(&format!("no forecast: {problem}"), Exit::RunError);
    let access = (args.access.load().map_err(wrong)?).with_token(running.token().map_err(wrong)?);
    let servers = observe::resolve(&args.servers, &access).map_err(wrong)?;
    let recording = args
        .recording
        .as_deref()
        .map(|file| Recorded::open(file, None))
        .transpose()
        .map_err(|error| wrong(error.to_string()))?;
    let names: Vec<&str> = match (&servers[..], &recording) {
        (
            [],
            Some(Recorded {
                about: Some(about), ..
            }),
        ) => about.servers.iter().map(|server| &*server.name).collect(),
        ([], _) => {
            return Err(wrong(
                "the recording does not name its servers. Add --servers".to_owned(),
            ));
        }
        (servers, _) => servers.iter().map(|server| &*server.name).collect(),
    };
    let planned = Planned::read(args, &names).map_err(wrong)?;
    let observed = observe::block_on(async {
        let evidence = match recording {
            Some(recording) => evidence::recorded(args, &servers, recording).await?,
            None => evidence::live(args, &servers).await?,
        };
        let contents = match servers.first() {
            Some(first) if evidence.replicas == 1 && planned.is_none() && args.recording.is_none() => {
                first.contents().await
            }
            _ => Err("a recording has no names of keys".to_owned()),
        };
        Ok((evidence, contents))
    });
    let (mut evidence, contents) = observed.map_err(failed)?;
    let fleet = evidence.fleet().map_err(failed)?;
    let answer = match &planned {
        _ if evidence.replicas > 1 => {
            Layouts::of_recording(&evidence, &fleet, planned.as_ref()).map(|layouts| layouts.text(database))
        }
        Some(planned) => change::answer(&evidence, &fleet, planned, database),
        None => sizing::answer(&evidence, &fleet, &contents, database),
    };
    answer.map_err(|error| failed(error.to_string()))
}

#[cfg(test)]
mod tests;

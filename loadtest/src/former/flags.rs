//! Supports renamed commands and flags, and old flags that are still accepted but hidden from the help.

use std::ffi::OsString;
use std::path::PathBuf;

/// Flags of every command that takes a scenario. Each is short for a `--set`.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ScenarioFlags {
    /// Short for `--set load.rate=N`
    #[arg(long, value_name = "REQ/S", value_parser = crate::quantity::rate, hide = true)]
    pub rate: Option<f64>,
    /// The length of every timed measuring phase
    #[arg(long, value_name = "TIME", hide = true)]
    pub duration: Option<String>,
    /// Short for `--set cluster.mode=embedded`
    #[arg(long, hide = true)]
    pub embedded: bool,
}

/// Flags of `run`: copies of the files that are in the run's folder anyway, and an earlier run to compare with.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct RunFlags {
    #[arg(long, value_name = "FILE", hide = true)]
    pub junit: Option<PathBuf>,
    #[arg(long, value_name = "FILE", hide = true)]
    pub html: Option<PathBuf>,
    #[arg(long, value_name = "FILE", hide = true)]
    pub json: Option<PathBuf>,
    #[arg(long, value_name = "DIR", hide = true)]
    pub csv: Option<PathBuf>,
    #[arg(long, value_name = "DIR", hide = true)]
    pub hdr: Option<PathBuf>,
    #[arg(long, value_name = "RUN", hide = true)]
    pub baseline: Option<PathBuf>,
    #[arg(long, value_name = "METRIC", hide = true)]
    pub fail_on: Vec<String>,
    #[arg(long, value_name = "NAME=VALUE", hide = true)]
    pub label: Vec<String>,
    #[arg(long, value_name = "N", hide = true)]
    pub threads: Option<u8>,
}

impl RunFlags {
    /// Pairs of a file in the run's directory and the requested path of its copy.
    #[must_use]
    pub fn copies(&self) -> Vec<(&'static str, PathBuf)> {
        let files = [
            ("junit.xml", self.junit.clone()),
            ("report.html", self.html.clone()),
            ("run.json", self.json.clone()),
            (
                "series.csv",
                self.csv.as_ref().map(|directory| directory.join("series.csv")),
            ),
        ];
        files
            .into_iter()
            .filter_map(|(name, copy)| Some((name, copy?)))
            .collect()
    }

    /// Returns the obsolete flags that were given and are now ignored.
    #[must_use]
    pub fn without_effect(&self) -> Vec<&'static str> {
        let given = [
            ("--hdr", self.hdr.is_some()),
            ("--threads", self.threads.is_some_and(|threads| threads != 1)),
        ];
        given
            .into_iter()
            .filter_map(|(flag, is_given)| is_given.then_some(flag))
            .collect()
    }
}

/// Translates old commands and flags to their current names. Returns the arguments, starting with the program
/// name, and notices to print.
#[must_use]
pub fn arguments(args: Vec<OsString>) -> (Vec<OsString>, Vec<String>) {
    let mut notes = Vec::new();
    let command = args
        .get(1)
        .and_then(|command| command.to_str())
        .unwrap_or_default()
        .to_owned();
    let mut out: Vec<OsString> = Vec::with_capacity(args.len() + 2);
    let mut args = args.into_iter();
    out.extend(args.next());
    match command.as_str() {
        "predict" => {
            out.extend(["run", "--dry-run"].map(OsString::from));
            notes.push("`predict` is called `run --dry-run`".to_owned());
            args.next();
        }
        "matrix" => {
            out.push("run".into());
            notes.push("`matrix --axis` is called `run --vary`".to_owned());
            args.next();
        }
        "new" => {
            args.next();
            let name = args
                .next()
                .map_or_else(|| "resize".to_owned(), |name| name.to_string_lossy().into_owned());
            let name = name.strip_prefix("builtin:").unwrap_or(&name).to_owned();
            out.extend(["check".into(), format!("builtin:{name}").into(), "--toml".into()]);
            notes.push("`new` is called `check --toml`".to_owned());
        }
        "run" => out.extend(args.next()),
        _ => {
            out.extend(args);
            return (out, notes);
        }
    }
    let mut args = args.peekable();
    while let Some(arg) = args.next() {
        let Some(text) = arg.to_str() else {
            out.push(arg);
            continue;
        };
        let (flag, value) = match text.split_once('=') {
            Some((flag, value)) if flag.starts_with("--") => (flag, Some(value.to_owned())),
            _ => (text, None),
        };
        let takes_value = matches!(
            flag,
            "--live" | "--dashboard" | "--prom" | "--metrics-addr" | "--view" | "--axis"
        );
        if !takes_value {
            out.push(arg);
            continue;
        }
        // The value of `--live` is optional, so take the next argument only if it is an address, `auto` or
        // `off`.
        let is_value = |next: &OsString| {
            let next = next.to_string_lossy();
            flag != "--live"
                || matches!(&*next, "auto" | "off")
                || next.parse::<std::net::SocketAddr>().is_ok()
        };
        let value = value.or_else(|| Some(args.next_if(is_value)?.to_string_lossy().into_owned()));
        let today = match (flag, value.as_deref()) {
            ("--live" | "--dashboard" | "--prom" | "--metrics-addr", Some("off")) => continue,
            ("--live" | "--dashboard", Some("auto")) => "--live=127.0.0.1:0".to_owned(),
            ("--live" | "--dashboard", Some(address)) => format!("--live={address}"),
            ("--prom" | "--metrics-addr", Some(address)) => format!("--prom={address}"),
            ("--view", Some("tui")) => "--view=auto".to_owned(),
            ("--view", Some("json")) => {
                notes.push("`--view json` prints lines of text".to_owned());
                "--view=plain".to_owned()
            }
            ("--axis", Some(axis)) => format!("--vary={}", whole_path(axis)),
            (flag, Some(value)) => format!("{flag}={value}"),
            (flag, None) => flag.to_owned(),
        };
        out.push(today.into());
    }
    (out, notes)
}

/// Expands an old `--axis` shorthand to a full path, such as `hash=a,b` to `cluster.hash=a,b`.
fn whole_path(axis: &str) -> String {
    let section = match axis.split('=').next().unwrap_or_default().trim() {
        "hash" | "nodes" => "cluster.",
        "rate" => "load.",
        "fill" => "workload.",
        _ => "",
    };
    format!("{section}{}", axis.trim())
}

#[cfg(test)]
mod tests {
    use super::arguments;

    #[test]
    fn old_commands_and_flags_are_todays() {
        for (old, now) in [
            (
                "predict builtin:add-node --seed 7",
                "run --dry-run builtin:add-node --seed 7",
            ),
            (
                "matrix a.toml --axis hash=modulo,ketama --axis=workload.keys=1,2",
                "run a.toml --vary=cluster.hash=modulo,ketama --vary=workload.keys=1,2",
            ),
            ("new", "check builtin:resize --toml"),
            ("new smoke", "check builtin:smoke --toml"),
            ("run a.toml --live off --prom off", "run a.toml"),
            (
                "run --dashboard 127.0.0.1:5666 a.toml",
                "run --live=127.0.0.1:5666 a.toml",
            ),
            ("run --live a.toml", "run --live a.toml"),
            (
                "run --live auto --view tui a.toml",
                "run --live=127.0.0.1:0 --view=auto a.toml",
            ),
            (
                "run --metrics-addr=127.0.0.1:9151 a.toml",
                "run --prom=127.0.0.1:9151 a.toml",
            ),
            ("compare a b --live off", "compare a b --live off"),
        ] {
            let args = std::iter::once("loadtest")
                .chain(old.split(' '))
                .map(Into::into)
                .collect();
            let (args, _) = arguments(args);
            let args: Vec<_> = args[1..].iter().map(|arg| arg.to_str().unwrap()).collect();
            assert_eq!(args.join(" "), now, "{old}");
        }
    }
}

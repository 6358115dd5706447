//! The command line of `hearth serve`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use cache_node::config::jitter_share;
use cache_node::embedded::member::{item_size, memory_limit};
use router::ClientPort;

/// The port of the dashboard and the admin API, at which members ask each other.
pub(crate) const ADMIN_PORT: u16 = 9311;
/// Not memcached's port, so that a client with its former list of servers cannot bypass the routers.
pub(crate) const SERVER_PORT: u16 = 11212;
const CLIENT_PORT: u16 = 11211;
/// A name is also a zone, which has this limit.
const NAME_MAX_BYTES: usize = 63;

/// Run this machine as a member of a cluster: a router and a server
#[derive(Debug, Clone, clap::Parser)]
#[command(
    name = "serve",
    args_override_self = true,
    help_template = "{usage-heading} {usage}\n{options}{after-help}",
    override_usage = "hearth serve [--join A,B,C] [OPTIONS]",
    after_help = "Also --zone NAME, --dial-own-server, memcached's -t THREADS, -c CLIENTS, -I SIZE\nThen `hearth init` once. Dashboard: port 9311. Manual: docs/operate/serve.md"
)]
pub(crate) struct Options {
    /// Some or all machines [default: only this one]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', num_args = 1.., value_parser = machines)]
    join: Vec<String>,
    /// Shared secret [default: /etc/hearth/admin-token]
    #[arg(long, value_name = "FILE")]
    pub admin_token: Option<PathBuf>,
    /// Memory for items [default: 64]
    #[arg(short, long, value_name = "MIB", value_parser = memory_limit)]
    pub memory_limit: Option<u64>,
    /// Addresses for clients [default: 127.0.0.1,::1]
    #[arg(short, long, value_name = "ADDR,...", value_delimiter = ',')]
    pub listen: Vec<String>,
    /// Port for clients [default: 11211]
    #[arg(short, long, value_name = "PORT")]
    pub port: Option<ClientPort>,
    /// Name of this machine [default: its host name]
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub name: Option<String>,
    /// Address for other members [default: detected]
    #[arg(long, value_name = "IP[:PORT]", value_parser = advertised)]
    pub advertise: Option<SocketAddr>,
    /// Run only a router, as autoscaled machines do
    #[arg(long, conflicts_with_all = ["persist", "server_args"])]
    pub no_server: bool,
    /// Replicas of each key
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub copies: u8,
    /// State directory [default: ~/.local/state/hearth]
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
    /// Items across restarts [default: in /dev/shm]
    #[arg(long, value_name = "DIR|off")]
    pub persist: Option<PathBuf>,
    /// Expire items up to this early [default: 10%]
    #[arg(long, value_name = "SHARE", value_parser = jitter_share)]
    pub ttl_jitter: Option<u32>,
    /// Require a user:password from this file
    #[arg(short = 'Y', long, value_name = "FILE")]
    pub auth_file: Option<PathBuf>,
    /// Certificate chain of this machine, in PEM
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Its private key, in PEM
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Machines also need a certificate of this CA
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
    /// Additional port for TLS clients
    #[arg(long, value_name = "PORT", requires = "tls_cert")]
    pub tls_port: Option<u16>,
    // The help names these five in one line.
    #[arg(long, hide = true)]
    pub dial_own_server: bool,
    #[arg(long, hide = true, value_parser = name)]
    pub zone: Option<String>,
    #[arg(short, long, hide = true, value_parser = clap::value_parser!(u16).range(..=256))]
    pub threads: Option<u16>,
    #[arg(short, long, hide = true)]
    pub conn_limit: Option<usize>,
    #[arg(short = 'I', long, hide = true, value_parser = item_size)]
    pub max_item_size: Option<u64>,
    /// More options of `hearth router`, in quotes
    #[arg(long, value_name = "ARGS", allow_hyphen_values = true)]
    pub router_args: Vec<String>,
    /// More options of `hearth cache-node`, in quotes
    #[arg(long, value_name = "ARGS", allow_hyphen_values = true)]
    pub server_args: Vec<String>,
}

impl Options {
    /// Reads and checks the arguments that follow `hearth serve`.
    pub(crate) fn read(words: &[String]) -> Result<Self, String> {
        let line = ["serve"].into_iter().chain(words.iter().map(String::as_str));
        let options = <Self as clap::Parser>::try_parse_from(line).map_err(|error| {
            let text = error.to_string();
            let (cause, _usage) = text.split_once("\n\n").unwrap_or((&text, ""));
            cause.trim_start_matches("error: ").to_owned()
        })?;
        options.check().map(|()| options)
    }

    /// The admin addresses that `--join` names, each once.
    pub(crate) fn join(&self) -> Vec<String> {
        let mut named = Vec::new();
        for address in self
            .join
            .iter()
            .flat_map(|words| words.split_whitespace())
            .map(str::to_owned)
        {
            if !named.contains(&address) {
                named.push(address);
            }
        }
        named
    }

    /// Checks the rules between the options that clap cannot explain.
    pub(crate) fn check(&self) -> Result<(), String> {
        /// Each is asked every second until the member has a cluster.
        const JOIN_MAX: usize = 64;
        let machines = self.join().len();
        let is_alone = machines == 0;
        let mistakes = [
            (
                is_alone && !self.join.is_empty(),
                "--join names no machine. Is its variable unset?".to_owned(),
            ),
            (
                machines > JOIN_MAX,
                format!("--join names more than {JOIN_MAX} machines. A few are enough: members find the others"),
            ),
            (
                is_alone && self.no_server,
                "--no-server needs --join with machines that have servers".to_owned(),
            ),
            (
                is_alone && self.advertise.is_some_and(|address| !address.ip().is_loopback()),
                "--advertise needs --join, because a machine that is alone listens only on loopback. For clients on other machines, use -l".to_owned(),
            ),
            (
                self.tls_cert.is_some() && self.tls_ca.is_none() && self.tls_port.is_none(),
                "--tls-cert alone has no effect: add --tls-ca FILE for certificates between machines, or --tls-port PORT for clients".to_owned(),
            ),
        ];
        let mistake = mistakes.into_iter().find(|(is_made, _)| *is_made);
        mistake.map_or(Ok(()), |(_, why)| Err(why))
    }
}

/// Reads machines that blanks separate, and returns their admin addresses in the same form.
fn machines(text: &str) -> Result<String, String> {
    Ok(text
        .split_whitespace()
        .map(machine)
        .collect::<Result<Vec<_>, _>>()?
        .join(" "))
}

/// Reads `HOST` or `HOST:PORT`, and returns the admin address.
fn machine(text: &str) -> Result<String, String> {
    let text = text.trim().trim_start_matches("http://").trim_end_matches('/');
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, ADMIN_PORT).to_string());
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().unwrap_or(0)),
        None => (text, ADMIN_PORT),
    };
    let is_host = text.parse::<SocketAddr>().is_ok() || !host.is_empty() && host.bytes().all(is_in_name);
    match port {
        _ if !is_host || port == 0 => {
            Err("expected a host name or an IP address, such as 10.0.0.1".to_owned())
        }
        CLIENT_PORT | SERVER_PORT => Err(format!(
            "leave out :{port}, because members find each other at their admin port, {ADMIN_PORT}"
        )),
        _ => Ok(format!("{host}:{port}")),
    }
}

fn advertised(text: &str) -> Result<SocketAddr, String> {
    let address = machine(text)?.parse::<SocketAddr>().ok();
    let address = address.filter(|address| !address.ip().is_unspecified());
    address.ok_or_else(|| "expected one IP address of this machine, such as 10.0.0.1".to_owned())
}

const fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_')
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    match (1..=NAME_MAX_BYTES).contains(&text.len()) && text.bytes().all(is_in_name) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a name has 1 to {NAME_MAX_BYTES} letters, digits, dots, dashes or underscores"
        )),
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::Options;

    fn read(line: &str) -> Result<Options, String> {
        let options = Options::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
        options.check().map(|()| options)
    }

    #[test]
    fn the_help_fits_one_screen() {
        let help = Options::command()
            .term_width(80)
            .try_get_matches_from(["serve", "--help"]);
        let help = help.unwrap_err().to_string();
        assert!(help.lines().count() <= 24, "{help}");
        assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn machines_get_the_admin_port_and_count_once() {
        for (list, addresses) in [
            ("10.0.0.1,web2.example.com", "10.0.0.1:9311 web2.example.com:9311"),
            ("a, b --join a:9311,c:1", "a:9311 b:9311 c:1"),
            (
                "fd00::1,[fd00::2],[fd00::3]:7",
                "[fd00::1]:9311 [fd00::2]:9311 [fd00::3]:7",
            ),
            ("a\tb,\tc", "a:9311 b:9311 c:9311"),
            ("http://a:9311/", "a:9311"),
        ] {
            let options = read(&format!("serve --admin-token t --join {list}")).unwrap();
            assert_eq!(options.join().join(" "), addresses);
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_fix() {
        for (options, fix) in [
            ("--join , --admin-token t", "names no machine"),
            ("--join a:11211 --admin-token t", "leave out :11211"),
            ("--join web1=a --admin-token t", "a host name or an IP address"),
            ("--no-server", "needs --join"),
            ("--advertise 10.0.0.1", "use -l"),
            ("--advertise 0.0.0.0", "one IP address"),
            ("--name a@b", "letters, digits"),
            ("--tls-cert c --tls-key k", "--tls-ca"),
            ("--copies 0", "1..=16"),
            ("-m lots", "--memory-limit"),
            ("-I 100", "expected 1024 to"),
            ("-p 1,2", "one port"),
            ("-t 999", "--threads"),
            ("--ttl-jitter 90%", "0% to 50%"),
        ] {
            let refusal = read(&format!("serve {options}")).unwrap_err();
            assert!(refusal.contains(fix), "{options}: {refusal}");
        }
    }
}

//! The settings that `hearth serve` gives its router. `--router-args` override them.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::{FlushPolicy, Options, OwnZone, values};

/// The value of `-p`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientPort {
    Number(u16),
    /// Clients must use TLS or a Unix socket.
    Off,
}

impl std::str::FromStr for ClientPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if values::is_off(text) {
            return Ok(Self::Off);
        }
        values::port(text).map(Self::Number)
    }
}

/// The settings of a member's router. `None` leaves the router's default.
#[derive(Debug, Clone)]
pub struct RouterSettings {
    pub port: Option<ClientPort>,
    pub tls_port: Option<u16>,
    pub threads: usize,
    pub conn_limit: Option<usize>,
    pub max_item_size: Option<usize>,
    pub zone: OwnZone,
    pub drain_timeout: Duration,
    pub flush_all_policy: FlushPolicy,
    pub admin_token: Option<PathBuf>,
    /// The users of the router's clients, and the router's own credentials at the servers.
    pub auth_file: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub tls_ca: Option<PathBuf>,
}

impl RouterSettings {
    /// Sets each of these settings in `options`, unless the command line has `given` it.
    pub(super) fn fill(self, options: &mut Options, given: &ArgMatches) {
        let is_left_out = |option: &str| given.value_source(option) != Some(ValueSource::CommandLine);
        if is_left_out("port") {
            match self.port {
                Some(ClientPort::Number(port)) => options.port = port,
                Some(ClientPort::Off) => {
                    options.port = 0;
                    options.is_port_off = true;
                }
                None => {}
            }
        }
        if is_left_out("threads") {
            options.threads = self.threads;
        }
        if is_left_out("conn_limit") {
            options.conn_limit = self.conn_limit.unwrap_or(options.conn_limit);
        }
        if is_left_out("max_item_size") {
            options.max_item_size = self.max_item_size.unwrap_or(options.max_item_size);
        }
        if is_left_out("drain_timeout") {
            options.drain_timeout = self.drain_timeout;
        }
        options.zone.get_or_insert(self.zone);
        options.flush_all_policy.get_or_insert(self.flush_all_policy);
        options.tls_port = options.tls_port.or(self.tls_port);
        for (file, of_member) in [
            (&mut options.admin_token, self.admin_token),
            (&mut options.auth_file, self.auth_file.clone()),
            (&mut options.server_login, self.auth_file),
            (&mut options.tls_cert, self.tls_cert),
            (&mut options.tls_key, self.tls_key),
            (&mut options.tls_ca, self.tls_ca),
        ] {
            if file.is_none() {
                *file = of_member;
            }
        }
    }
}

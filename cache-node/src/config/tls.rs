//! Settings of TLS (`-Z`, `-o ssl_*`): files, versions and client certificates. This module opens no file.

use std::net::SocketAddr;
use std::path::PathBuf;

use certificates::KeyFormat;

use super::ConfigError;

/// An address to listen on, with or without TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listen {
    /// The IP address and port to listen on. Port 0 selects any free port.
    pub address: SocketAddr,
    /// Whether this listener uses plain TCP or TLS.
    pub transport: Transport,
}

impl From<SocketAddr> for Listen {
    /// Creates a listener without TLS on this address.
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            transport: Transport::Plain,
        }
    }
}

/// Whether a connection uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Transport {
    /// The connection uses plain TCP.
    Plain,
    /// The connection uses TLS, with this policy for client certificates.
    Tls(ClientCerts),
}

/// Whether clients need a certificate (`ssl_verify_mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ClientCerts {
    /// Client certificates are ignored (`ssl_verify_mode=0`).
    #[default]
    Ignore,
    /// A client certificate is optional, and verified if sent (`ssl_verify_mode=1`).
    Request,
    /// A valid client certificate is required (`ssl_verify_mode=2`). Mode 3 means the same, because the node
    /// never renegotiates.
    Require,
}

/// The lowest accepted version of TLS (`ssl_min_version`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TlsVersion {
    /// TLS 1.2, which is also memcached's default minimum.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// The node's validated TLS settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    /// Certificate chain of the node, PEM (`ssl_chain_cert`).
    pub chain: PathBuf,
    /// The file with the TLS private key (`ssl_key`). By default the key is read from the certificate chain's
    /// file.
    pub key: Option<PathBuf>,
    /// Format of the private key (`ssl_keyformat`). Default PEM.
    pub key_format: KeyFormat,
    /// CA certificates that verify clients, PEM (`ssl_ca_cert`). Default: the last certificate of the chain.
    pub client_ca: Option<PathBuf>,
    /// Whether clients need a certificate, unless their listener has its own rule (`ssl_verify_mode`). Default no.
    pub client_certs: ClientCerts,
    /// The number given as `ssl_verify_mode`.
    pub verify_mode: u8,
    /// The lowest accepted TLS version (`ssl_min_version`). Default 1.2.
    pub min_version: TlsVersion,
    /// Cipher suites of TLS 1.2 by their OpenSSL or IANA names, separated by colons (`ssl_ciphers`). Default all.
    pub ciphers: Option<String>,
    /// Whether clients can resume TLS sessions (`ssl_session_cache`). Default false.
    pub session_cache: bool,
    /// Largest buffer of encrypted replies for one client (`ssl_wbuf_size`, in KiB). Default 16 KiB.
    pub write_buffer_bytes: usize,
}

/// The `ssl_*` options from the configuration file or the command line, before validation.
#[derive(Debug, Default, Clone)]
pub(super) struct RawTls {
    pub(super) enable: Option<bool>,
    pub(super) chain_cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) keyformat: Option<String>,
    pub(super) ca_cert: Option<PathBuf>,
    pub(super) verify_mode: Option<u8>,
    pub(super) min_version: Option<u8>,
    pub(super) ciphers: Option<String>,
    pub(super) session_cache: Option<bool>,
    pub(super) wbuf_size: Option<usize>,
}

/// The maximum of the option `ssl_wbuf_size`, in KiB.
const WRITE_BUFFER_KIB_MAX: usize = 64 << 10;

impl RawTls {
    /// Sets one of memcached's `-o ssl_…` options. `name` has no prefix. Returns `None` for an unknown name.
    pub(super) fn set(&mut self, name: &str, value: Option<&str>) -> Option<Result<(), ConfigError>> {
        let text = || {
            let why = || bad(name, "a value is missing");
            value.map(str::to_owned).ok_or_else(why)
        };
        let number = |largest: usize| {
            let number = value.and_then(|value| value.parse::<usize>().ok());
            let why = || bad(name, format!("expected a number up to {largest}"));
            number.filter(|number| *number <= largest).ok_or_else(why)
        };
        let small = |largest| number(largest).map(|number| u8::try_from(number).ok());
        let done = match name {
            "chain_cert" => text().map(|text| self.chain_cert = Some(text.into())),
            "key" => text().map(|text| self.key = Some(text.into())),
            "keyformat" => text().map(|text| self.keyformat = Some(text)),
            "ca_cert" => text().map(|text| self.ca_cert = Some(text.into())),
            "ciphers" => text().map(|text| self.ciphers = Some(text)),
            "verify_mode" => small(3).map(|mode| self.verify_mode = mode),
            "min_version" => small(3).map(|version| self.min_version = version),
            "session_cache" => {
                self.session_cache = Some(true);
                Ok(())
            }
            "wbuf_size" => number(WRITE_BUFFER_KIB_MAX).map(|kib| self.wbuf_size = Some(kib)),
            _unknown => return None,
        };
        Some(done)
    }

    /// Validates the TLS options. Returns `None` if TLS is off.
    pub(super) fn check(self) -> Result<Option<TlsConfig>, ConfigError> {
        if !self.enable.unwrap_or(false) {
            return Ok(None);
        }
        let chain = self.chain_cert.ok_or_else(|| {
            bad(
                "chain_cert",
                "TLS (-Z) needs a certificate; add -o ssl_chain_cert=FILE",
            )
        })?;
        let key_format = match self.keyformat.as_deref() {
            None => KeyFormat::Pem,
            Some(word) if word.eq_ignore_ascii_case("pem") => KeyFormat::Pem,
            Some(word) if word.eq_ignore_ascii_case("der") => KeyFormat::Der,
            Some(other) => return Err(bad("keyformat", format!("expected PEM or DER, not `{other}`"))),
        };
        if key_format == KeyFormat::Der && self.key.is_none() {
            return Err(bad(
                "keyformat",
                "a DER key needs its own file; add -o ssl_key=FILE",
            ));
        }
        let verify_mode = self.verify_mode.unwrap_or(0);
        let client_certs = match verify_mode {
            0 => ClientCerts::Ignore,
            1 => ClientCerts::Request,
            2 | 3 => ClientCerts::Require,
            _more => return Err(bad("verify_mode", "expected 0 to 3")),
        };
        let min_version = match self.min_version {
            None | Some(2) => TlsVersion::V1_2,
            Some(3) => TlsVersion::V1_3,
            Some(0 | 1) => {
                return Err(bad(
                    "min_version",
                    "TLS 1.0 and 1.1 are insecure and not supported; expected 2 (TLS 1.2) or 3 (TLS 1.3)",
                ));
            }
            Some(_more) => return Err(bad("min_version", "expected 2 (TLS 1.2) or 3 (TLS 1.3)")),
        };
        Ok(Some(TlsConfig {
            chain,
            key: self.key,
            key_format,
            client_ca: self.ca_cert,
            client_certs,
            verify_mode,
            min_version,
            ciphers: self.ciphers,
            session_cache: self.session_cache.unwrap_or(false),
            write_buffer_bytes: self.wbuf_size.unwrap_or(16).clamp(1, WRITE_BUFFER_KIB_MAX) << 10,
        }))
    }
}

/// The transport of a listen address that has no TLS prefix.
pub(super) fn usual(tls: Option<&TlsConfig>) -> Transport {
    tls.map_or(Transport::Plain, |tls| Transport::Tls(tls.client_certs))
}

/// Strips memcached's `notls:`, `btls:` or `mtls:` prefix from a listen address and returns the transport
/// that it selects. Without a prefix, the node's TLS settings apply.
pub(super) fn transport<'e>(
    entry: &'e str,
    tls: Option<&TlsConfig>,
) -> Result<(&'e str, Transport), ConfigError> {
    let prefixed = ["notls", "btls", "mtls"]
        .into_iter()
        .find_map(|word| Some((word, entry.strip_prefix(word)?.strip_prefix(':')?)));
    let Some((word, rest)) = prefixed else {
        return Ok((entry, usual(tls)));
    };
    let transport = match (word, tls) {
        ("notls", _) => Transport::Plain,
        (_, None) => {
            let why = format!("`{entry}` needs TLS, which is off; add -Z");
            return Err(super::bad("listen (-l)", why));
        }
        ("mtls", Some(_)) => Transport::Tls(ClientCerts::Require),
        (_, Some(_)) => Transport::Tls(ClientCerts::Ignore),
    };
    Ok((rest, transport))
}

fn bad(name: &str, why: impl Into<String>) -> ConfigError {
    super::bad(&format!("-o ssl_{name}"), why)
}

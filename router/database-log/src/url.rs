//! Parses `--database`, a URL in the format of PostgreSQL and MySQL clients.
//!
//! The crate `url` cannot parse these URLs. It refuses `postgres://user@/db`, and ends a password at a `#`.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use servers::tls::{ServerFiles, Tls, Verification};

/// The URL schemes, each with its database kind and default port.
const SCHEMES: [(&str, Kind, u16); 4] = [
    ("postgres://", Kind::Postgres, 5432),
    ("postgresql://", Kind::Postgres, 5432),
    ("mysql://", Kind::MySql, 3306),
    ("mariadb://", Kind::MySql, 3306),
];

/// The paths at which operating systems keep the certificates of public CAs.
const PUBLIC_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Which protocol the database speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Postgres,
    MySql,
}

/// Whether the database connection uses TLS. This is `sslmode`, as in libpq.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encryption {
    Never,
    /// Use TLS if the server offers it. An attacker on the network can force plain text.
    Preferred,
    Required(Verification),
}

/// Which of a URL's servers the router reads. This is `target_session_attrs`, as in libpq.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

impl Target {
    const ALL: [Self; 6] = [
        Self::Any,
        Self::ReadWrite,
        Self::ReadOnly,
        Self::Primary,
        Self::Standby,
        Self::PreferStandby,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::ReadWrite => "read-write",
            Self::ReadOnly => "read-only",
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::PreferStandby => "prefer-standby",
        }
    }
}

/// One of the servers that a URL lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    /// A host name, or the location of a Unix socket if it begins with a slash.
    pub name: String,
    pub port: u16,
    /// One of the addresses of the name, once it is resolved.
    pub address: Option<SocketAddr>,
}

impl Host {
    fn parse(text: &str, port: u16) -> Result<Self, String> {
        let (name, port) = match text.rsplit_once(':') {
            Some((name, "")) => (name, Ok(port)),
            Some((name, given)) if !given.contains(']') => (name, given.parse()),
            _ => (text, Ok(port)),
        };
        let port = port.map_err(|_number| format!("the port is not a number from 0 to 65535. {ENCODE}"))?;
        Ok(Self::new(&decoded(name.trim_matches(['[', ']'])), port))
    }

    fn new(name: &str, port: u16) -> Self {
        Self {
            name: if name.is_empty() { "localhost" } else { name }.to_owned(),
            port,
            address: None,
        }
    }

    fn is_valid(&self) -> bool {
        let address = self.name.split('%').next().unwrap_or_default();
        !address.contains(':') || self.is_socket() || address.parse::<Ipv6Addr>().is_ok()
    }

    pub(crate) fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }
}

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.name, self.port)
    }
}

/// The parsed URL of `--database`.
#[derive(Clone, PartialEq, Eq)]
pub struct DatabaseUrl {
    pub kind: Kind,
    pub(crate) user: String,
    pub(crate) password: String,
    /// At least one.
    pub(crate) hosts: Vec<Host>,
    target: Option<Target>,
    pub(crate) database: String,
    pub(crate) encryption: Encryption,
    pub(crate) files: ServerFiles,
    /// The name of the PostgreSQL replication slot, if the URL gives one.
    pub(crate) slot: Option<String>,
}

impl std::fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.shown())
    }
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text)
        .decode_utf8_lossy()
        .into_owned()
}

/// The advice for a database URL whose password may have been parsed as another part. To protect the password,
/// such errors do not quote the URL.
const ENCODE: &str = "Write / @ : and ? in a password as %2F %40 %3A and %3F";

/// Rejects a database URL in which part of the password could be parsed as the host, the database or a setting,
/// because messages show those.
fn check_password_is_apart(authority: &str, database: &str, settings: &str) -> Result<(), String> {
    const MAY_CONTAIN_AT: [&str; 9] = [
        "sslrootcert",
        "sslcert",
        "sslkey",
        "ssl-ca",
        "ssl-cert",
        "ssl-key",
        "host",
        "socket",
        "application_name",
    ];
    let has_stray_at = |setting: &str| {
        let name = setting.split('=').next().unwrap_or_default();
        setting.contains('@') && !(authority.contains('@') && MAY_CONTAIN_AT.contains(&name))
    };
    let address = authority.rsplit('@').next().unwrap_or_default();
    if service::logins::password_setting(&decoded(&format!("{address}/{database}?{settings}"))).is_some() {
        return Err(
            "the password cannot be a setting of the URL; write USER:PASSWORD@HOST, or set PGPASSWORD or MYSQL_PWD"
                .to_owned(),
        );
    }
    if authority.contains(':') && database.contains('@') || settings.split('&').any(has_stray_at) {
        return Err(format!("the URL has an @ after its host. {ENCODE}"));
    }
    Ok(())
}

impl DatabaseUrl {
    /// Formats the database URL without its password.
    pub fn shown(&self) -> String {
        let scheme = match self.kind {
            Kind::Postgres => "postgres",
            Kind::MySql => "mysql",
        };
        let hosts: Vec<String> = self.hosts.iter().map(Host::to_string).collect();
        format!("{scheme}://{}@{}/{}", self.user, hosts.join(","), self.database)
    }

    /// Without the setting, a list of servers stands for its primary.
    pub(crate) fn target(&self) -> Target {
        let default = if self.hosts.len() > 1 {
            Target::Primary
        } else {
            Target::Any
        };
        self.target.unwrap_or(default)
    }

    /// Parses a URL. `variable` reads environment variables, which may supply the user and password.
    pub fn parse(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let text = text.trim();
        let known = SCHEMES.iter().find(|(scheme, ..)| text.starts_with(scheme));
        let Some(&(scheme, kind, port)) = known else {
            return Err(
                "expected a URL such as postgres://USER:PASSWORD@HOST/DATABASE or mysql://…".to_owned(),
            );
        };
        let rest = &text[scheme.len()..];
        let (rest, settings) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        check_password_is_apart(authority, database, settings)?;
        // A password may contain an unencoded `@`.
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let hosts = address.split(',').map(|host| Host::parse(host, port));
        let (user_variable, password_variable) = match kind {
            Kind::Postgres => ("PGUSER", "PGPASSWORD"),
            Kind::MySql => ("MYSQL_USER", "MYSQL_PWD"),
        };
        let or = |text: &str, name: &str| match text {
            "" => variable(name).unwrap_or_default(),
            text => decoded(text),
        };
        let mut url = Self {
            kind,
            user: or(user, user_variable),
            password: or(password, password_variable),
            hosts: hosts.collect::<Result<_, _>>()?,
            target: None,
            database: decoded(database.trim_end_matches('/')),
            encryption: Encryption::Preferred,
            files: ServerFiles::default(),
            slot: None,
        };
        if !url.hosts.iter().all(Host::is_valid) || url.user.contains([':', ';']) {
            return Err(format!(
                "expected {scheme}USER:PASSWORD@HOST:PORT/DATABASE. {ENCODE}"
            ));
        }
        for setting in settings.split('&').filter(|setting| !setting.is_empty()) {
            let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
            url.set(name, decoded(value))?;
        }
        // A CA file implies certificate verification. libpq does the same for `require`.
        if url.files.ca.is_some() {
            let has_mode = settings.contains("sslmode=") || settings.contains("ssl-mode=");
            url.encryption = match url.encryption {
                Encryption::Required(Verification::Nothing) => Encryption::Required(Verification::Signature),
                _ if !has_mode => Encryption::Required(Verification::Identity),
                other => other,
            };
        }
        if url.user.is_empty() {
            return Err(format!(
                "the URL names no user; write {scheme}USER@HOST/DATABASE or set {user_variable}"
            ));
        }
        if url.database.is_empty() && kind == Kind::Postgres {
            url.database.clone_from(&url.user);
        }
        Ok(url)
    }

    /// Uses the router's `--tls-ca` file if the database URL names no CA file, and checks that the TLS files
    /// are valid.
    pub fn with_authorities(mut self, of_servers: Option<&PathBuf>) -> Result<Self, String> {
        let Encryption::Required(verify) = self.encryption else {
            return Ok(self);
        };
        if verify != Verification::Nothing {
            self.files.ca = self.files.ca.or_else(|| of_servers.cloned());
            if self.files.ca.is_none() {
                return Err(
                    "sslmode verifies the database, so add &sslrootcert=FILE with its CA certificates, or &sslrootcert=system"
                        .to_owned(),
                );
            }
        }
        Tls::check(&self.files).map_err(|error| error.to_string())?;
        Ok(self)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        const NAMES: [&str; 9] = [
            "sslmode",
            "sslrootcert",
            "sslcert",
            "sslkey",
            "host",
            "socket",
            "slot",
            "target_session_attrs",
            "application_name",
        ];
        match name {
            "sslmode" | "ssl-mode" => {
                let mode = value.to_lowercase().replace('_', "-");
                self.encryption = match mode.as_str() {
                    "disable" | "disabled" => Encryption::Never,
                    "allow" | "prefer" | "preferred" => Encryption::Preferred,
                    "require" | "required" => Encryption::Required(Verification::Nothing),
                    "verify-ca" => Encryption::Required(Verification::Signature),
                    "verify-full" | "verify-identity" => Encryption::Required(Verification::Identity),
                    _ => {
                        return Err(format!(
                            "sslmode {value:?}: expected disable, prefer, require, verify-ca or verify-full"
                        ));
                    }
                };
            }
            "sslrootcert" | "ssl-ca" if value == "system" => {
                let found = PUBLIC_AUTHORITIES
                    .iter()
                    .map(PathBuf::from)
                    .find(|path| path.is_file());
                self.files.ca = Some(
                    found
                        .ok_or("sslrootcert=system: no certificates of public authorities on this machine")?,
                );
            }
            "sslrootcert" | "ssl-ca" => self.files.ca = Some(PathBuf::from(value)),
            "sslcert" | "ssl-cert" => self.files.cert = Some(PathBuf::from(value)),
            "sslkey" | "ssl-key" => self.files.key = Some(PathBuf::from(value)),
            "host" | "socket" => {
                let port = self.hosts[0].port;
                let names = value.split(|letter| letter == ',' && name == "host");
                self.hosts = names.map(|name| Host::new(name, port)).collect();
            }
            "target_session_attrs" => {
                let found = Target::ALL.into_iter().find(|target| target.name() == value);
                let names = Target::ALL.map(Target::name).join(", ");
                self.target =
                    Some(found.ok_or_else(|| format!("{name} {value:?}: expected one of {names}"))?);
            }
            "slot" => {
                let is_part =
                    |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
                if value.is_empty() || value.len() > 63 || !value.chars().all(is_part) {
                    return Err(format!(
                        "slot {value:?}: expected lower-case letters, digits and _"
                    ));
                }
                self.slot = Some(value);
            }
            "application_name" | "connect_timeout" => {}
            other => {
                return Err(format!(
                    "setting {other:?}: {}",
                    service::did_you_mean(other, &NAMES)
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use servers::tls::Verification;

    use super::{DatabaseUrl, Encryption, Kind};

    fn parse(text: &str) -> Result<DatabaseUrl, String> {
        DatabaseUrl::parse(text, |name| (name == "PGPASSWORD").then(|| "secret".to_owned()))
    }

    #[test]
    fn urls_are_read_as_other_clients_read_them() {
        for (text, shown, password) in [
            (
                "postgres://cache@db/shop",
                "postgres://cache@db:5432/shop",
                "secret",
            ),
            (
                "postgresql://cache:p%40ss@db:6432/shop",
                "postgres://cache@db:6432/shop",
                "p@ss",
            ),
            (
                "postgres://cache:p@ss:w@db:6432",
                "postgres://cache@db:6432/cache",
                "p@ss:w",
            ),
            (
                "postgres://cache@[::1]:6432/shop",
                "postgres://cache@::1:6432/shop",
                "secret",
            ),
            (
                "postgres://cache@[::1]/shop",
                "postgres://cache@::1:5432/shop",
                "secret",
            ),
            (
                "postgres://cache@/shop?host=/run/postgresql",
                "postgres://cache@/run/postgresql:5432/shop",
                "secret",
            ),
            (
                "postgres://cache@%2Frun%2Fpg/shop",
                "postgres://cache@/run/pg:5432/shop",
                "secret",
            ),
            (
                "postgres://cache@a:1,[::1],b/shop",
                "postgres://cache@a:1,::1:5432,b:5432/shop",
                "secret",
            ),
            ("mysql://cache:hidden@db", "mysql://cache@db:3306/", "hidden"),
        ] {
            let url = parse(text).expect(text);
            assert_eq!(
                (url.shown().as_str(), url.password.as_str()),
                (shown, password),
                "{text}"
            );
            assert!(!format!("{url:?}").contains(password), "a log shows no password");
        }
        let url =
            parse("mariadb://a@b/c?sslmode=verify-full&sslrootcert=/ca.pem&slot=shop_1").expect("valid");
        assert_eq!(url.kind, Kind::MySql);
        assert_eq!(url.encryption, Encryption::Required(Verification::Identity));
        assert_eq!(url.slot.as_deref(), Some("shop_1"));
    }

    #[test]
    fn a_named_ca_file_is_always_used_and_a_missing_one_is_an_error() {
        for (settings, expected) in [
            ("sslmode=require", Verification::Nothing),
            ("sslmode=require&sslrootcert=/ca.pem", Verification::Signature),
            ("ssl-ca=/ca.pem&ssl-mode=VERIFY_CA", Verification::Signature),
            ("sslrootcert=/ca.pem&sslmode=verify-full", Verification::Identity),
            ("sslrootcert=/ca.pem", Verification::Identity),
        ] {
            let url = parse(&format!("postgres://a@b/c?{settings}")).expect(settings);
            assert_eq!(url.encryption, Encryption::Required(expected), "{settings}");
        }
        let checked = |settings: &str| {
            let url = parse(&format!("postgres://a@b/c?{settings}")).expect(settings);
            url.with_authorities(None).map(drop)
        };
        assert!(checked("sslmode=require").is_ok());
        for (settings, part) in [
            ("sslmode=verify-full", "sslrootcert"),
            ("sslmode=verify-ca&sslrootcert=/missing.pem", "/missing.pem"),
        ] {
            let error = checked(settings).expect_err(settings);
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn no_error_and_no_shown_url_contains_the_password() {
        let mut texts = vec![
            "postgres://u@h/d?password=Xk9".to_owned(),
            "postgres://u@h/d&Password=Xk9".to_owned(),
            "postgres://u@h;pwd=Xk9".to_owned(),
            "postgres://u:Xk9".to_owned(),
            "postgres://u;Xk9@h/d".to_owned(),
            "postgres://u:Xk9:h:1/d".to_owned(),
            "postgres://u%3AXk9@h/d".to_owned(),
            "postgre://u:Xk9@h/d".to_owned(),
        ];
        let signs = ["", "/", "@", "#", "?", ":", "&", "=", " "];
        for (start, first) in ["Xk9", "12", ""]
            .into_iter()
            .flat_map(|start| signs.map(|sign| (start, sign)))
        {
            texts.extend(signs.map(|second| format!("postgres://u:{start}{first}Xk9{second}Xk9@h/d")));
        }
        for text in texts {
            let shown = format!("{:?}", DatabaseUrl::parse(&text, |_| Some("u".to_owned())));
            assert!(!shown.contains("Xk9"), "{text}: {shown}");
        }
    }

    #[test]
    fn a_wrong_url_is_refused_with_the_reason() {
        for (text, why) in [
            ("db/shop", "postgres://"),
            ("postgres://db/shop", "names no user"),
            ("postgres://a@b:x/c", "port"),
            ("postgres://a@b/c?sslmod=require", "`sslmode`"),
            ("postgres://a@b/c?sslmode=on", "verify-full"),
            ("postgres://a@b/c?target_session_attrs=master", "read-write"),
            ("postgres://a@b/c?slot=My-Slot", "lower-case"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }
}

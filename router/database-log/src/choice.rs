//! Chooses the server whose log the router reads, and notices when the URL leads to another one.
//!
//! After a planned switchover the former primary keeps running, and so do its connections. Only a new connection
//! shows where the name leads.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use servers::host_name;
use tokio::time::{sleep, timeout};

use super::log::LogStatus;
use super::url::{DatabaseUrl, Host, Target};

/// The pause between two checks where the URL leads.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
/// The longest time to resolve a name, or to ask a server who it is.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new choice waits for a lookup before it uses the last addresses of the name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// What a server says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Differs between any two servers that run at the same time, also between copies of one disk.
    pub name: String,
    pub is_standby: bool,
    pub is_read_only: bool,
}

#[async_trait]
pub(crate) trait Identify: Sync {
    /// Asks a server over a new connection.
    async fn identify(&self, host: &Host) -> io::Result<Identity>;
}

/// The server that the router reads.
#[derive(Debug, Clone)]
pub(crate) struct Chosen {
    pub host: Host,
    pub identity: Identity,
}

impl Chosen {
    /// Fails unless a connection has reached this server.
    pub(crate) fn verify(&self, reached: &Identity) -> io::Result<()> {
        match reached.name == self.identity.name {
            true => Ok(()),
            false => Err(io::Error::other("the URL now leads to another server")),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fit {
    Best,
    /// The server is read if no better one answers.
    Tolerated,
    Refused,
}

const fn fit(target: Target, server: &Identity) -> Fit {
    let (is_best, otherwise) = match target {
        Target::Any => (!server.is_standby, Fit::Tolerated),
        Target::PreferStandby => (server.is_standby, Fit::Tolerated),
        Target::ReadWrite => (!server.is_read_only, Fit::Refused),
        Target::ReadOnly => (server.is_read_only, Fit::Refused),
        Target::Primary => (!server.is_standby, Fit::Refused),
        Target::Standby => (server.is_standby, Fit::Refused),
    };
    if is_best { Fit::Best } else { otherwise }
}

/// The answers of a URL's servers, up to the first one that fits best.
#[derive(Default)]
struct Answers {
    servers: Vec<(Fit, Chosen)>,
    /// The first error that a server has sent, or else the first of any kind.
    error: Option<io::Error>,
}

impl Answers {
    /// Asks the server at `first` before the others. That is the one in use, so this is a check of where the names lead
    /// now, and their last addresses do not count.
    async fn collect(url: &DatabaseUrl, asker: &dyn Identify, first: Option<&Host>) -> Self {
        let mut answers = Self::default();
        let mut hosts = Vec::new();
        for host in &url.hosts {
            match addresses(host, first.is_none().then_some(LOOKUP_TIMEOUT)).await {
                Ok(found) => hosts.extend(found),
                Err(error) => answers.fail(error),
            }
        }
        hosts.sort_by_key(|host| Some(host) != first);
        for host in hosts {
            let asked = timeout(ANSWER_TIMEOUT, asker.identify(&host)).await;
            match asked.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(identity) => {
                    let fit = fit(url.target(), &identity);
                    answers.servers.push((fit, Chosen { host, identity }));
                    if fit == Fit::Best {
                        break;
                    }
                }
                Err(error) => answers.fail(error),
            }
        }
        answers
    }

    fn fail(&mut self, error: io::Error) {
        let is_of_network = |error: &io::Error| error.get_ref().is_none();
        if self
            .error
            .as_ref()
            .is_none_or(|first| is_of_network(first) && !is_of_network(&error))
        {
            self.error = Some(error);
        }
    }

    fn first(&self, wanted: Fit) -> Option<&Chosen> {
        let found = self.servers.iter().find(|(fit, _)| *fit == wanted);
        found.map(|(_, server)| server)
    }

    fn choose(self, target: Target) -> io::Result<Chosen> {
        if let Some(server) = self.first(Fit::Best).or_else(|| self.first(Fit::Tolerated)) {
            return Ok(server.clone());
        }
        let why = format!("no server of the URL fits target_session_attrs={}", target.name());
        Err(match self.error {
            Some(error) if self.servers.is_empty() => error,
            Some(error) => io::Error::other(format!("{why}, and one cannot be asked: {error}")),
            None => io::Error::other(why),
        })
    }
}

/// With `last_after`, a lookup that fails or takes so long gives the last addresses.
async fn addresses(host: &Host, last_after: Option<Duration>) -> io::Result<Vec<Host>> {
    if host.is_socket() {
        return Ok(vec![host.clone()]);
    }
    let lookup = async {
        match last_after {
            Some(time_limit) => host_name::addresses(&host.name, host.port, time_limit).await,
            None => host_name::current_addresses(&host.name, host.port).await,
        }
    };
    let found = timeout(ANSWER_TIMEOUT, lookup).await??;
    let at = |address| Host {
        address: Some(address),
        ..host.clone()
    };
    Ok(found.into_iter().map(at).collect())
}

pub(crate) async fn choose(url: &DatabaseUrl, asker: &dyn Identify) -> io::Result<Chosen> {
    Answers::collect(url, asker, None).await.choose(url.target())
}

/// Returns an error when the router must leave `current`. While no new connection succeeds, the router reads on,
/// and reports that it cannot check.
pub(crate) async fn keep_checking(
    url: &DatabaseUrl,
    asker: &dyn Identify,
    current: &Chosen,
    status: &LogStatus,
) -> io::Result<()> {
    loop {
        sleep(CHECK_PAUSE).await;
        let answers = Answers::collect(url, asker, Some(&current.host)).await;
        status.set_unchecked(verdict(answers, url.target(), current)?);
    }
}

/// Returns why the check was not possible, if so.
fn verdict(answers: Answers, target: Target, current: &Chosen) -> io::Result<Option<String>> {
    let has_answered = answers
        .servers
        .iter()
        .any(|(_, server)| server.host == current.host);
    match &answers.error {
        Some(error) if !has_answered && answers.first(Fit::Best).is_none() => Ok(Some(format!(
            "a new connection fails, so the URL may lead to another server than the one that is read: {error}"
        ))),
        _ => current.verify(&answers.choose(target)?.identity).map(|()| None),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use async_trait::async_trait;

    use super::{Answers, DatabaseUrl, Host, Identify, Identity, choose, verdict};

    /// The servers `/0` and `/1`: `p` is a primary, `s` a standby, `n` a new primary, and `-` does not answer.
    struct Servers(&'static str);

    #[async_trait]
    impl Identify for Servers {
        async fn identify(&self, host: &Host) -> io::Result<Identity> {
            match self.0.as_bytes()[usize::from(host.name == "/1")] {
                b'-' => Err(io::ErrorKind::ConnectionRefused.into()),
                role => Ok(Identity {
                    name: format!("{} {}", host.name, role == b'n'),
                    is_standby: role == b's',
                    is_read_only: role == b's',
                }),
            }
        }
    }

    fn url(hosts: &str, target: &str) -> DatabaseUrl {
        let target = (!target.is_empty()).then(|| format!("&target_session_attrs={target}"));
        let text = format!("postgres://a@/b?host={hosts}{}", target.unwrap_or_default());
        DatabaseUrl::parse(&text, |_| None).expect("valid")
    }

    #[tokio::test]
    async fn the_first_server_that_fits_the_target_is_chosen() {
        for (servers, target, expected) in [
            ("sp", "", Some("/1")),
            ("s-", "", None),
            ("s-", "any", Some("/0")),
            ("sp", "read-write", Some("/1")),
            ("ss", "primary", None),
            ("ps", "standby", Some("/1")),
            ("pp", "read-only", None),
            ("ps", "prefer-standby", Some("/1")),
            ("p-", "prefer-standby", Some("/0")),
        ] {
            let chosen = choose(&url("/0,/1", target), &Servers(servers)).await;
            let name = chosen.ok().map(|chosen| chosen.host.name);
            assert_eq!(name.as_deref(), expected, "{servers} {target}");
        }
    }

    #[tokio::test]
    async fn the_router_leaves_a_server_only_for_an_answer() {
        for (hosts, target, before, after, expected) in [
            ("/0", "", "p", "p", "stays"),
            ("/0", "", "p", "n", "leaves"),
            ("/0", "", "p", "s", "stays"),
            ("/0", "read-write", "p", "s", "leaves"),
            ("/0", "", "p", "-", "reports"),
            ("/0,/1", "", "ps", "sp", "leaves"),
            ("/0,/1", "", "ps", "-p", "leaves"),
            ("/0,/1", "any", "ps", "-s", "reports"),
            ("/0,/1", "", "-p", "pp", "stays"),
        ] {
            let url = url(hosts, target);
            let current = choose(&url, &Servers(before)).await.expect("a server");
            let answers = Answers::collect(&url, &Servers(after), Some(&current.host)).await;
            let found = match verdict(answers, url.target(), &current) {
                Ok(None) => "stays",
                Ok(Some(_)) => "reports",
                Err(_) => "leaves",
            };
            assert_eq!(found, expected, "{hosts} {target}: {before} to {after}");
        }
    }
}

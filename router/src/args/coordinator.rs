//! The options of the coordinator, where several routers agree on changes of servers.

/// Where the routers of a cluster agree on their servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coordinator {
    /// This router is the coordinator. Other routers may use it as theirs.
    Own,
    /// The coordinator is the router with this admin address.
    Router(String),
    /// The coordinator is an etcd cluster with these members.
    Etcd { members: Vec<String>, over_tls: bool },
}

impl std::fmt::Display for Coordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Own => f.write_str("this router"),
            Self::Router(address) => write!(f, "the router at {address}"),
            Self::Etcd { members, .. } => write!(f, "etcd at {}", members.join(", ")),
        }
    }
}

/// Parses `--coordinator`: `own`, `http://HOST:PORT`, `etcd://HOST:PORT,…`, or `etcds://…` for etcd over TLS.
pub(super) fn coordinator(text: &str) -> Result<Coordinator, String> {
    let addresses = |listed: &str| -> Result<Vec<String>, String> {
        let addresses = listed.trim_end_matches('/').split(',');
        let has_port = |address: &str| {
            address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        let read = |address: &str| match has_port(address) {
            true => Ok(address.to_owned()),
            false => Err(format!("{address:?} is not HOST:PORT, such as 10.0.0.5:2379")),
        };
        addresses.map(read).collect()
    };
    if service::logins::without_login(text) != text {
        return Err("the URL cannot contain a login; for etcd, use --coordinator-login FILE".to_owned());
    }
    if text == "own" {
        return Ok(Coordinator::Own);
    }
    match text.split_once("://") {
        Some(("http", address)) => match addresses(address)?.as_slice() {
            [address] => Ok(Coordinator::Router(address.clone())),
            _ => Err("name only one router: http://HOST:PORT".to_owned()),
        },
        Some((scheme @ ("etcd" | "etcds"), members)) => Ok(Coordinator::Etcd {
            members: addresses(members)?,
            over_tls: scheme == "etcds",
        }),
        _ => Err(
            "expected own, http://HOST:PORT (a router's admin address), etcd://HOST:PORT,… or etcds://HOST:PORT,…"
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Coordinator, coordinator};

    #[test]
    fn a_coordinator_is_this_router_another_one_or_etcd() {
        let etcd = |over_tls| Coordinator::Etcd {
            members: vec!["h1:2379".to_owned(), "h2:2379".to_owned()],
            over_tls,
        };
        assert_eq!(coordinator("own"), Ok(Coordinator::Own));
        assert_eq!(
            coordinator("http://router-a:9311/"),
            Ok(Coordinator::Router("router-a:9311".to_owned()))
        );
        assert_eq!(coordinator("etcd://h1:2379,h2:2379"), Ok(etcd(false)));
        assert_eq!(coordinator("etcds://h1:2379,h2:2379"), Ok(etcd(true)));
        for wrong in ["", "etcd", "etcd://", "etcd://h1", "http://a:1,b:2", "zk://h:1"] {
            assert!(coordinator(wrong).is_err(), "{wrong}");
        }
    }
}

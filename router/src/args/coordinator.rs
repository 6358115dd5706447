//! The options of the coordinator, where several routers agree on changes of servers.

use servers::server::{Listed, Source};

/// Where the routers of a cluster agree on their servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coordinator {
    /// The coordinator is one of the routers. This one founds the cluster if there is none.
    Own,
    /// The coordinator is one of the routers. This is the admin address of any of them, or several with commas between.
    Router(String),
    /// The coordinator is an etcd cluster with these members.
    Etcd { members: Vec<String>, over_tls: bool },
    /// The records are in the Kubernetes API, in `ConfigMap` objects whose names begin with `name`. The default
    /// namespace is that of the router's pod.
    Kubernetes { namespace: Option<String>, name: String },
}

impl std::fmt::Display for Coordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Own => f.write_str("this router"),
            Self::Router(address) => write!(f, "the router at {address}"),
            Self::Etcd { members, .. } => write!(f, "etcd at {}", members.join(", ")),
            Self::Kubernetes { name, .. } => write!(f, "the ConfigMap {name}-records in Kubernetes"),
        }
    }
}

/// Parses `--coordinator`: `own`, `http://HOST:PORT`, `etcd://HOST:PORT,…`, `etcds://…` for etcd over TLS,
/// `kubernetes`, or `kubernetes://NAMESPACE/NAME`.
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
        return Err("the URL cannot contain credentials; for etcd, use --coordinator-login FILE".to_owned());
    }
    if text == "own" {
        return Ok(Coordinator::Own);
    }
    if text == "kubernetes" {
        let namespace = None;
        let name = "hearth".to_owned();
        return Ok(Coordinator::Kubernetes { namespace, name });
    }
    match text.split_once("://") {
        Some(("kubernetes", place)) => kubernetes(place),
        Some(("http", listed)) => Ok(Coordinator::Router(addresses(listed)?.join(","))),
        Some((scheme @ ("etcd" | "etcds"), members)) => Ok(Coordinator::Etcd {
            members: addresses(members)?,
            over_tls: scheme == "etcds",
        }),
        _ => Err(
            "expected own, kubernetes, http://HOST:PORT (a router's admin address), etcd://HOST:PORT,… or etcds://HOST:PORT,…"
                .to_owned(),
        ),
    }
}

fn kubernetes(place: &str) -> Result<Coordinator, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    let is_name = |name: &str| name.starts_with(char::is_alphanumeric) && name.bytes().all(is_allowed);
    match place.split_once('/') {
        Some((namespace, name)) if is_name(namespace) && is_name(name) => Ok(Coordinator::Kubernetes {
            namespace: Some(namespace.to_owned()),
            name: name.to_owned(),
        }),
        _ => Err("expected kubernetes://NAMESPACE/NAME, with small letters, digits and dashes".to_owned()),
    }
}

/// Parses `--expect-routers`.
pub(super) fn routers(text: &str) -> Result<Source, String> {
    match Listed::read(text) {
        Ok(Listed::Several {
            source: source @ Source::Endpoints { .. },
            ..
        }) => Ok(source),
        _ => Err("expected k8s+NAMESPACE/SERVICE:PORT".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Coordinator, coordinator};

    #[test]
    fn a_coordinator_is_this_router_another_one_etcd_or_kubernetes() {
        let etcd = |over_tls| Coordinator::Etcd {
            members: vec!["h1:2379".to_owned(), "h2:2379".to_owned()],
            over_tls,
        };
        assert_eq!(coordinator("own"), Ok(Coordinator::Own));
        assert_eq!(
            coordinator("http://router-a:9311/"),
            Ok(Coordinator::Router("router-a:9311".to_owned()))
        );
        let several = Coordinator::Router("a:1,b:2".to_owned());
        assert_eq!(coordinator("http://a:1,b:2"), Ok(several));
        assert_eq!(coordinator("etcd://h1:2379,h2:2379"), Ok(etcd(false)));
        assert_eq!(coordinator("etcds://h1:2379,h2:2379"), Ok(etcd(true)));
        let namespace = Some("shop".to_owned());
        let name = "cache".to_owned();
        let named = coordinator("kubernetes://shop/cache");
        assert_eq!(named, Ok(Coordinator::Kubernetes { namespace, name }));
        for wrong in [
            "kubernetes://shop",
            "kubernetes://shop/a/b",
            "kubernetes://../a",
            "",
            "etcd",
            "etcd://",
            "etcd://h1",
            "http://a:1,b",
            "zk://h:1",
        ] {
            assert!(coordinator(wrong).is_err(), "{wrong}");
        }
    }
}

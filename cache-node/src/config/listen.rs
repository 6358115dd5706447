//! Derives the TCP listen addresses from `-l`, `-p` and `-s`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{ConfigError, DEFAULT_PORT, Listen, TlsConfig, bad, tls};

/// The TCP addresses of a node. Ports work as in memcached, except that 0 picks a free port if there is no
/// Unix socket.
pub(super) fn listen_addresses(
    listen: Option<&[String]>,
    port: Option<i64>,
    has_unix: bool,
    tls: Option<&TlsConfig>,
) -> Result<Vec<Listen>, ConfigError> {
    // As in memcached, a Unix socket turns TCP off even if a port is given. An explicit address turns it back
    // on.
    if has_unix && (listen.is_none() || port == Some(0)) {
        return Ok(Vec::new());
    }
    let port = match port {
        None => DEFAULT_PORT,
        // memcached uses port -1 for "any free port". Hearth accepts both -1 and 0.
        Some(-1) => 0,
        Some(port) => u16::try_from(port)
            .map_err(|_out_of_range| bad("port (-p)", format!("expected 0 to 65535, not {port}")))?,
    };
    let everywhere = ["*".to_owned()];
    let listen = listen.unwrap_or(&everywhere);
    let mut addresses: Vec<Listen> = Vec::new();
    for entry in listen.iter().flat_map(|list| list.split([',', ';'])) {
        let (entry, transport) = tls::transport(entry.trim(), tls)?;
        let entry = without_tag(without_protocol(entry)?);
        for address in addresses_of(entry, port)? {
            // Skip duplicate addresses, except with port 0, which picks a new port each time.
            if address.port() == 0 || addresses.iter().all(|listen| listen.address != address) {
                addresses.push(Listen { address, transport });
            }
        }
    }
    Ok(addresses)
}

/// Strips `proto[NAME]:` from an address. In memcached it forces a protocol, but here every listener serves
/// both.
fn without_protocol(entry: &str) -> Result<&str, ConfigError> {
    let Some((name, rest)) = entry
        .strip_prefix("proto[")
        .and_then(|entry| entry.split_once("]:"))
    else {
        return Ok(entry);
    };
    match name {
        "ascii" | "binary" | "negotiating" => Ok(rest),
        _other => Err(ConfigError::Unsupported {
            flag: format!("-l proto[{name}]"),
            instead: "expected ascii, binary or negotiating",
        }),
    }
}

/// Strips `tag[NAME]:` or `tag_NAME_:` from a listen address. Only memcached's proxy uses these tags.
fn without_tag(entry: &str) -> &str {
    let end = |open: &str, close: &str| Some(entry.strip_prefix(open)?.split_once(close)?.1);
    end("tag[", "]:").or_else(|| end("tag_", "_:")).unwrap_or(entry)
}

/// The IPv4 and IPv6 wildcard addresses. With port 0, only IPv4, because each would get a different port.
fn everywhere(port: u16) -> Vec<SocketAddr> {
    let v4 = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
    let v6 = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
    if port == 0 { vec![v4] } else { vec![v4, v6] }
}

/// Resolves one listen entry: `HOST`, `HOST:PORT`, `IPV6`, `[IPV6]` or `[IPV6]:PORT`. A host is a name, an IP
/// address or `*`.
fn addresses_of(entry: &str, port: u16) -> Result<Vec<SocketAddr>, ConfigError> {
    if let Ok(ip) = entry.trim_matches(['[', ']']).parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    if let Ok(address) = entry.parse() {
        return Ok(vec![address]);
    }
    let (host, port) = match entry.rsplit_once(':') {
        None => (entry, port),
        Some((host, port)) => {
            let why = || format!("expected HOST, HOST:PORT or [IPV6]:PORT, not `{entry}`");
            (
                host,
                port.parse().map_err(|_not_a_port| bad("listen (-l)", why()))?,
            )
        }
    };
    if host == "*" {
        return Ok(everywhere(port));
    }
    resolve("listen (-l)", host, port)
}

/// Resolves a host name to its socket addresses. Fails if there are none.
pub(super) fn resolve(what: &str, host: &str, port: u16) -> Result<Vec<SocketAddr>, ConfigError> {
    if host.is_empty() {
        return Err(bad(what, "the host is missing; expected HOST:PORT"));
    }
    let host = host.trim_matches(['[', ']']);
    let mut found = service::ask_system(host).unwrap_or_default();
    found.iter_mut().for_each(|address| address.set_port(port));
    if found.is_empty() {
        return Err(bad(
            what,
            format!("cannot resolve the host `{host}`; check its name, or give an IP address"),
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::listen_addresses;

    fn listeners(listen: &[&str], port: Option<i64>) -> String {
        let listen: Vec<String> = listen.iter().map(ToString::to_string).collect();
        let listen = (!listen.is_empty()).then_some(&listen[..]);
        match listen_addresses(listen, port, false, None) {
            Ok(addresses) => {
                let addresses: Vec<_> = addresses
                    .iter()
                    .map(|listen| listen.address.to_string())
                    .collect();
                addresses.join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn listen_addresses_follow_memcacheds_syntax() {
        for (listen, port, expected) in [
            (&[][..], None, "0.0.0.0:11211 [::]:11211"),
            (&[], Some(11212), "0.0.0.0:11212 [::]:11212"),
            (&[], Some(-1), "0.0.0.0:0"),
            (&["*"], None, "0.0.0.0:11211 [::]:11211"),
            (&["*:11213"], None, "0.0.0.0:11213 [::]:11213"),
            (&["127.0.0.1", "::1"], None, "127.0.0.1:11211 [::1]:11211"),
            (
                &["127.0.0.1:1,127.0.0.2;[::1]:3"],
                Some(2),
                "127.0.0.1:1 127.0.0.2:2 [::1]:3",
            ),
            (&["127.0.0.1,127.0.0.1"], None, "127.0.0.1:11211"),
            (
                &["proto[ascii]:127.0.0.1", "proto[negotiating]:tag[a]:127.0.0.2:5"],
                None,
                "127.0.0.1:11211 127.0.0.2:5",
            ),
            (&["tag_abc_:[::1]:6"], None, "[::1]:6"),
        ] {
            assert_eq!(listeners(listen, port), expected, "{listen:?} {port:?}");
        }
        for (listen, word) in [
            (&["proto[proxy]:127.0.0.1"][..], "proto[proxy]"),
            (&["127.0.0.1:x"], "127.0.0.1:x"),
            (&[":11211"], "missing"),
        ] {
            assert!(listeners(listen, None).contains(word), "{listen:?}");
        }
    }

    #[test]
    fn a_unix_socket_turns_tcp_off_unless_an_address_is_named() {
        let named = ["127.0.0.1".to_owned()];
        for (listen, port, expected) in [
            (None, None, 0),
            (None, Some(11211), 0),
            (Some(&named[..]), Some(0), 0),
            (Some(&named), None, 1),
        ] {
            let addresses = listen_addresses(listen, port, true, None).unwrap();
            assert_eq!(addresses.len(), expected, "{listen:?} {port:?}");
        }
    }
}

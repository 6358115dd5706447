//! Parsers for the values of command-line options. Each value has a unit, and each error message shows a
//! valid value.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use service::amount;

use super::DNS_PORT;
use proxy::route::config::pool_settings::{CONNECTIONS_MAX, REPLICAS_MAX};

/// Maximum number of worker threads. A larger number was probably meant for mcrouter's `-t`, which is a
/// timeout.
const THREADS_MAX: usize = 1024;

/// The range that size options accept, in bytes.
const SIZES: RangeInclusive<usize> = 1 << 10..=1 << 30;

/// Maximum value of the options that delay requests, such as `--batch-delay`.
const MOMENT_MAX: Duration = Duration::from_millis(10);

pub(super) fn replicas(text: &str) -> Result<usize, String> {
    let replicas = text
        .trim()
        .parse()
        .ok()
        .filter(|replicas| (1..=REPLICAS_MAX).contains(replicas));
    replicas.ok_or_else(|| format!("expected a whole number from 1 to {REPLICAS_MAX}"))
}

/// Parses a timeout, which needs a unit and must not be 0.
pub(super) fn timeout(text: &str) -> Result<Duration, String> {
    if text.trim().bytes().all(|byte| byte.is_ascii_digit()) && !text.trim().is_empty() {
        let text = text.trim();
        return Err(format!("`{text}` has no unit; write `{text}ms` or `{text}s`"));
    }
    match amount::time(text)? {
        Duration::ZERO => Err("a timeout of 0 would fail every request".to_owned()),
        timeout => Ok(timeout),
    }
}

/// Parses a short delay that is added to requests. It may be at most 10 ms.
pub(super) fn moment(text: &str) -> Result<Duration, String> {
    let moment = amount::time(text)?;
    if moment > MOMENT_MAX {
        return Err("expected at most 10ms, because requests wait for this time".to_owned());
    }
    Ok(moment)
}

/// Parses the admin address, `HOST:PORT`.
pub(super) fn admin(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.parse::<u16>().is_ok() {
        return Err(format!(
            "{text:?} has no host; write 127.0.0.1:{text} for access from this machine only"
        ));
    }
    match text.rsplit_once(':') {
        Some(("*", port)) if port.parse::<u16>().is_ok() => Ok(format!("[::]:{port}")),
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not HOST:PORT, such as 127.0.0.1:9090")),
    }
}

/// Parses the listen address for clients, in the formats that `cache-node` accepts. A list must be equivalent
/// to one address, such as `0.0.0.0,::`.
pub(super) fn listen(text: &str) -> Result<std::net::IpAddr, String> {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
    const ALL: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    let one = |entry: &str| match entry.trim().trim_matches(['[', ']']) {
        "*" => Ok(ALL),
        "localhost" => Ok(Ipv4Addr::LOCALHOST.into()),
        other if let Ok(address) = entry.trim().parse::<SocketAddr>() => Err(format!(
            "{other:?} has a port: write -l {} -p {}",
            address.ip(),
            address.port()
        )),
        other => other
            .parse()
            .map_err(|_no_address| format!("{other:?} is not an IP address, such as 127.0.0.1 or ::")),
    };
    let addresses: Vec<IpAddr> = text.split(',').map(one).collect::<Result<_, _>>()?;
    match addresses.split_first() {
        _ if addresses.contains(&ALL) => Ok(ALL),
        Some((first, rest)) if rest.iter().all(|other| other == first) => Ok(*first),
        _ => Err("a router listens on one address; use 0.0.0.0 or :: for all addresses".to_owned()),
    }
}

pub(super) fn is_off(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("off")
}

/// Parses a time limit. `off` is the longest duration.
pub(super) fn limit(text: &str) -> Result<Duration, String> {
    match is_off(text) {
        true => Ok(Duration::MAX),
        false => amount::time(text).map_err(|why| why.to_string()),
    }
}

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
        if is_off(text) {
            return Ok(Self::Off);
        }
        port(text).map(Self::Number)
    }
}

/// Parses one port number. A list of ports, which mcrouter accepts, gets its own error message.
pub(super) fn port(text: &str) -> Result<u16, String> {
    if is_off(text) {
        return Ok(0);
    }
    text.parse().ok().ok_or_else(|| {
        if text.contains(',') {
            format!("{text:?}: a router listens on one port; start one router for each port")
        } else {
            format!("{text:?} is not a port from 0 to 65535")
        }
    })
}

/// Parses the number of worker threads. In mcrouter, `-t` is a timeout instead.
pub(super) fn threads(text: &str) -> Result<usize, String> {
    let count: usize = text
        .parse()
        .ok()
        .ok_or_else(|| format!("{text:?} is not a number of threads"))?;
    if count <= THREADS_MAX {
        return Ok(count);
    }
    Err(format!(
        "expected at most {THREADS_MAX} threads, not {count}. For mcrouter's -t, use --server-timeout {count}ms"
    ))
}

/// Parses octal file permissions such as `700` or `0660`.
pub(super) fn octal(text: &str) -> Result<u32, String> {
    if text.starts_with('/') {
        return Err(format!(
            "{text:?} is not a permission such as 700. For mcrouter's -a, use --state"
        ));
    }
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o777)
        .ok_or_else(|| format!("{text:?} is not a permission such as 700"))
}

/// Parses one `NAME:VALUE` pair of `--config-params`.
pub(super) fn param(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once(':')
        .ok_or_else(|| format!("{text:?} is not NAME:VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Parses a routing prefix, `/region/cluster/`. As in mcrouter, the outer slashes are optional.
pub(super) fn route_prefix(text: &str) -> Result<String, String> {
    match text.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
        [region, cluster] if ![region, cluster].iter().any(|part| ["", "*"].contains(part)) => {
            Ok(format!("/{region}/{cluster}/"))
        }
        _ => Err(format!(
            "{text:?} is not a routing prefix of the form /region/cluster/"
        )),
    }
}

/// Parses the address of a DNS server. The port is optional.
pub(super) fn resolver(text: &str) -> Result<SocketAddr, String> {
    let whole = text.parse().ok();
    let address = text.trim_start_matches('[').trim_end_matches(']').parse().ok();
    whole
        .or_else(|| address.map(|ip| SocketAddr::new(ip, DNS_PORT)))
        .ok_or_else(|| format!("{text:?} is not an address such as 10.96.0.10 or 127.0.0.1:5353"))
}

/// Parses the number of connections from each worker to each server.
pub(super) fn connections(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|count| (1..=CONNECTIONS_MAX).contains(count))
        .ok_or_else(|| format!("{text:?} is not a number from 1 to {CONNECTIONS_MAX}"))
}

/// Parses the size of a buffer or a value, from 1 KiB to 1 GiB.
pub(super) fn bytes(text: &str) -> Result<usize, String> {
    usize::try_from(amount::bytes(text)?)
        .ok()
        .filter(|size| SIZES.contains(size))
        .ok_or_else(|| format!("{text:?} is not from 1KiB to 1GiB"))
}

#[cfg(test)]
mod tests {
    use super::{admin, bytes, moment, route_prefix, timeout};
    use std::time::Duration;

    #[test]
    fn times_and_sizes_have_their_bounds() {
        assert_eq!(bytes("1m"), Ok(1024 * 1024));
        assert_eq!(moment("0us"), Ok(Duration::ZERO));
        assert!(moment("11ms").is_err());
        for wrong in ["5", "2GiB", "1B"] {
            assert!(bytes(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn the_error_for_a_bare_number_names_a_valid_value() {
        assert!(timeout("250").is_err_and(|why| why.contains("`250ms` or `250s`")));
        assert!(admin("9090").is_err_and(|why| why.contains("127.0.0.1:9090")));
        assert_eq!(admin("[::1]:9090"), Ok("[::1]:9090".to_owned()));
        assert!(admin("localhost").is_err());
    }

    #[test]
    fn a_default_prefix_names_one_region_and_one_cluster() {
        for written in ["/a/b/", "/a/b", "a/b"] {
            assert_eq!(route_prefix(written), Ok("/a/b/".to_owned()));
        }
        for wrong in ["/a/", "/a/b/c/", "/*/b/", "//b/"] {
            assert!(route_prefix(wrong).is_err(), "{wrong:?}");
        }
    }
}

//! Asks the system for the addresses of a host name.
//!
//! A static program has glibc's sources `files` and `dns` inside. For any other source in `/etc/nsswitch.conf`, such as
//! `myhostname`, glibc would load a library of the machine that was built for another glibc. So the static build leaves
//! these lookups to the machine's `getent`.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::process::{Command, Stdio};

/// The exit code of `getent` for a name that it does not find.
const NOT_FOUND: i32 = 2;

/// Returns the addresses of `name` in the system's order, with the port 0. Blocks until the system answers, which takes
/// seconds for each name server that is down.
pub fn ask_system(name: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = name.parse() {
        return Ok(vec![SocketAddr::new(ip, 0)]);
    }
    let needs_getent = cfg!(all(target_env = "gnu", target_feature = "crt-static"))
        && std::fs::read_to_string("/etc/nsswitch.conf").is_ok_and(|text| needs_libraries(&text));
    let mut found = match needs_getent.then(|| ask_getent(name)).flatten() {
        Some(found) => found,
        None => (name, 0).to_socket_addrs()?.collect(),
    };
    let mut seen = std::collections::HashSet::new();
    found.retain(|address| seen.insert(*address));
    match found.is_empty() {
        true => Err(io::Error::other("the system finds no address for this name")),
        false => Ok(found),
    }
}

/// Returns the addresses of `HOST:PORT`, and blocks like [`ask_system`] if the host is a name.
pub fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;
    let mut found = ask_system(host)?;
    found.iter_mut().for_each(|address| address.set_port(port));
    Ok(found)
}

/// Like [`look_up`], for async code.
pub async fn look_up_in_thread(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let address = address.to_owned();
    tokio::task::spawn_blocking(move || look_up(&address)).await?
}

/// Whether this `nsswitch.conf` has a source of host names that is not part of glibc.
fn needs_libraries(nsswitch: &str) -> bool {
    let lines = nsswitch
        .lines()
        .filter_map(|line| line.split('#').next()?.split_once(':'));
    let hosts = lines.filter(|(database, _)| database.trim() == "hosts");
    // Brackets hold actions, as in `[NOTFOUND=return]`.
    let parts = hosts.flat_map(|(_, sources)| sources.split(['[', ']']).step_by(2));
    parts
        .flat_map(str::split_whitespace)
        .any(|source| !matches!(source, "files" | "dns"))
}

/// Returns `None` if the machine has no working `getent`.
fn ask_getent(name: &str) -> Option<Vec<SocketAddr>> {
    let mut getent = Command::new("getent");
    let output = getent.args(["ahosts", "--", name]).stdin(Stdio::null()).output();
    let output = output
        .ok()
        .filter(|output| matches!(output.status.code(), Some(0 | NOT_FOUND)))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let ips = text
        .lines()
        .filter_map(|line| line.split_whitespace().next()?.parse::<IpAddr>().ok());
    Some(ips.map(|ip| SocketAddr::new(ip, 0)).collect())
}

#[cfg(test)]
mod tests {
    use super::{ask_getent, ask_system, needs_libraries};

    #[test]
    fn only_files_and_dns_need_no_library() {
        for (text, expected) in [
            ("passwd: files systemd\nhosts:  files dns # myhostname\n", false),
            ("hosts: dns [ !UNAVAIL=return ] files", false),
            ("#hosts: resolve\n", false),
            ("hosts: files dns myhostname", true),
            ("hosts:\tfiles mdns4_minimal [NOTFOUND=return] dns", true),
            ("hosts : files [SUCCESS=return]resolve", true),
        ] {
            assert_eq!(needs_libraries(text), expected, "{text}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "needs getent"]
    fn getent_finds_what_the_library_finds() {
        let (of_getent, of_library) = (ask_getent("localhost").unwrap(), ask_system("localhost").unwrap());
        assert!(!of_getent.is_empty() && of_getent.iter().all(|address| of_library.contains(address)));
    }
}

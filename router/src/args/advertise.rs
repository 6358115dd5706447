//! The value of `--advertise`.

use proxy::settings::Advertise;

pub(super) fn advertise(text: &str) -> Result<Advertise, String> {
    let address = |address: &str| {
        let parts = address.rsplit_once(':');
        let is_host = |host: &str| {
            !host.is_empty() && !host.contains(|letter: char| letter.is_whitespace() || letter == '|')
        };
        match parts.is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok()) {
            true => Ok(address.to_owned()),
            false => Err(format!(
                "expected routers, servers or HOST:PORT,…, not {address:?}"
            )),
        }
    };
    match text.trim().to_ascii_lowercase().as_str() {
        "routers" => Ok(Advertise::Routers),
        "servers" => Ok(Advertise::Servers),
        listed => listed
            .split(',')
            .map(str::trim)
            .map(address)
            .collect::<Result<_, _>>()
            .map(Advertise::Addresses),
    }
}

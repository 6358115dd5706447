//! Checks that the other members will accept a member's certificate. Members use mutual TLS and know each other's names,
//! so more is certain here than a separate router or server can check.

use certificates::{Authorities, Error, Identity, KeyFormat, Purpose};

use crate::options::Options;

/// `server` is the IP address of the member's server, if it has one.
pub(crate) fn check(
    options: &Options,
    router: &router::Options,
    server: Option<std::net::IpAddr>,
) -> Result<(), Error> {
    let (Some(chain), Some(key), Some(ca)) = (&options.tls_cert, &options.tls_key, &options.tls_ca) else {
        return Ok(());
    };
    let authorities = Authorities::load(ca)?;
    let own = Identity::load(chain, key, KeyFormat::Pem)?;
    if router.tls_upstream_cert.is_none() {
        own.check(Some(&authorities), Purpose::Client)?;
    }
    let Some(ip) = server else {
        return Ok(());
    };
    own.check(Some(&authorities), Purpose::Server)?;
    if router.tls_insecure_skip_verify || options.join().is_empty() {
        return Ok(());
    }
    own.check_name(&router.tls_server_name.clone().unwrap_or_else(|| ip.to_string()))
}

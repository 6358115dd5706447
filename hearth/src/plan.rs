//! What a member's options mean on this machine. `serve` starts from it, and `install` checks options with it.

use std::net::SocketAddr;
use std::path::Path;

use admin_api::member::Server;
use cache_node::config::Config;
use router::OwnZone;
use router::embedded::member::{Identity, MemberSecrets, Ports, Security, Wishes};
use service::admin::Token;

use crate::options::{self, ADMIN_PORT, Options};
use crate::{own_certificate, parts, ports, token};

/// A member that has neither written a file nor opened a port.
pub(crate) struct Plan {
    pub identity: Identity,
    pub router: router::Options,
    pub server: Option<Config>,
    /// The options of memcached that have no effect.
    pub ignored: Vec<String>,
    pub ports: Ports,
}

impl Plan {
    /// It waits without a limit for the network, and first calls `tell` with what it waits for.
    pub(crate) async fn new(
        options: &Options,
        state: &Path,
        token: Option<Token>,
        tell: impl FnMut(&str),
    ) -> Result<Self, String> {
        let name = name(options)?;
        let mut router = parts::router(options, &name)?;
        if let Some(token) = &token {
            router.admin_token = Some(token.file().to_owned());
            router.secrets = Some(MemberSecrets {
                token: token.clone(),
                uses_certificates: options.tls_ca.is_some(),
                audience: token::audience()?,
            });
        }
        let zone = match &router.zone {
            Some(OwnZone::Named(zone)) => zone.clone(),
            _ => name.to_ascii_lowercase(),
        };
        let wishes = Wishes {
            name,
            join: options.join(),
            advertise: options.advertise,
            admin_port: ADMIN_PORT,
            state: state.to_owned(),
            replicas: options.copies.into(),
            security: Security {
                authentication: options.auth_file.is_some(),
                tls: options.tls_ca.is_some(),
            },
        };
        let identity = Identity::find(wishes, token, tell).await?;
        let admin = identity.admin();

        let server = (!options.no_server).then(|| parts::server(options, admin.ip()));
        let (server, ignored) = server.transpose()?.unzip();
        if let Some(server) = &server {
            parts::limit_item_size(&mut router, server);
        }
        let ports = ports::of(&options.listen, &router, admin)?;
        let plan = Self {
            identity,
            router,
            server,
            ignored: ignored.unwrap_or_default(),
            ports,
        };
        let address = plan.server_address();
        own_certificate::check(options, &plan.router, address.map(|address| address.ip()))
            .map_err(|error| error.to_string())?;
        plan.identity.describe(address.map(|address| Server {
            address: address.to_string(),
            zone,
            ..Default::default()
        }));
        Ok(plan)
    }

    pub(crate) fn server_address(&self) -> Option<SocketAddr> {
        Some(self.server.as_ref()?.listen.first()?.address)
    }

    pub(crate) fn admin_addresses(&self) -> Vec<SocketAddr> {
        Vec::from_iter([self.identity.admin()].into_iter().chain(self.ports.local_admin))
    }
}

/// That of `--name`, or the host name.
fn name(options: &Options) -> Result<String, String> {
    if let Some(name) = &options.name {
        return Ok(name.clone());
    }
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    options::name(&name)
        .map_err(|why| format!("the host name {name:?} cannot name a member, because {why}: add --name"))
}

//! The TLS configuration with which the node and the router accept clients.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ServerConfig, SupportedProtocolVersion};

use crate::authorities::Authorities;
use crate::identity::Identity;
use crate::verifier::Presence;

impl Identity {
    /// Returns a configuration that presents this certificate to clients. With `clients`, it asks them for a
    /// certificate of these CAs.
    ///
    /// # Errors
    /// Fails if `provider` has no cipher suite for any of `versions`.
    pub fn server_config(
        &self,
        clients: Option<&(Authorities, Presence)>,
        provider: Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
        let builder = match clients {
            None => builder.with_no_client_auth(),
            Some((authorities, presence)) => {
                let verifier = authorities.of_clients(*presence);
                builder.with_client_cert_verifier(
                    verifier.map_err(|error| rustls::Error::General(error.to_string()))?,
                )
            }
        };
        Ok(builder.with_cert_resolver(Arc::clone(&self.shown) as _))
    }
}

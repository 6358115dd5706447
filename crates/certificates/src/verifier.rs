//! Verifies peer certificates with webpki, and also accepts the extra cases that OpenSSL accepts.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;

use crate::authorities::{Authorities, read};
use crate::ecdsa_p521::ALGORITHMS;
use crate::provider;

/// Whether a client must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// A client may connect without a certificate.
    Optional,
    /// A client without a certificate is rejected.
    Required,
}

impl Authorities {
    /// Returns a verifier that checks a server's certificate chain and host name.
    #[must_use]
    pub fn of_servers(&self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers::Named(self.clone()))
    }

    /// Returns a verifier that checks a server's certificate chain, but not its host name.
    #[must_use]
    pub fn of_servers_with_any_name(&self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers::Signed(self.clone()))
    }

    /// Returns a verifier for client certificates.
    ///
    /// # Errors
    /// Does not fail if the CA certificates were loaded successfully.
    pub fn of_clients(
        &self,
        presence: Presence,
    ) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let webpki =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), Arc::new(provider()));
        let webpki = match presence {
            Presence::Optional => webpki.allow_unauthenticated(),
            Presence::Required => webpki,
        };
        Ok(Arc::new(Clients {
            authorities: self.clone(),
            webpki: webpki.build()?,
        }))
    }
}

/// Returns a verifier that accepts any server certificate. The server must still prove that it has the
/// certificate's private key. The connection is encrypted, but the server is not authenticated.
#[must_use]
pub fn anybody() -> Arc<dyn ServerCertVerifier> {
    Arc::new(Servers::Unverified)
}

/// Which server certificates are accepted.
#[derive(Debug)]
enum Servers {
    /// The certificate must be signed by these CAs and contain the server's name.
    Named(Authorities),
    /// The certificate must be signed by these CAs. The name is not checked.
    Signed(Authorities),
    Unverified,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (Self::Named(authorities) | Self::Signed(authorities)) = self else {
            return Ok(ServerCertVerified::assertion());
        };
        if !authorities.know(shown, now)? {
            let shown = ParsedCertificate::try_from(shown)?;
            let roots = &authorities.roots;
            let algorithms = ALGORITHMS.all;
            verify_server_cert_signed_by_trust_anchor(&shown, roots, intermediates, now, algorithms)?;
        }
        if let Self::Named(_) = self {
            is_named(shown, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        is_signed_in_tls12(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        is_signed_in_tls13(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Verifies client certificates.
#[derive(Debug)]
struct Clients {
    authorities: Authorities,
    webpki: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.authorities.know(shown, now)? {
            return Ok(ClientCertVerified::assertion());
        }
        self.webpki.verify_client_cert(shown, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        is_signed_in_tls12(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        is_signed_in_tls13(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

fn is_signed_in_tls13(
    message: &[u8],
    shown: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &read(shown)?.public_key.into(), signed, &ALGORITHMS)
}

/// Verifies a TLS 1.2 handshake signature with the raw public key. webpki cannot parse version 1
/// certificates, even when the certificate itself need not be verified.
fn is_signed_in_tls12(
    message: &[u8],
    shown: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let offered = ALGORITHMS
        .mapping
        .iter()
        .find(|(scheme, _)| *scheme == signed.scheme);
    let key = read(shown)?.public_key.into();
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_position| CertificateError::BadEncoding)?;
    let mut algorithms = offered.into_iter().flat_map(|(_, algorithms)| *algorithms);
    if algorithms.any(|algorithm| {
        key.verify_signature(*algorithm, message, signed.signature())
            .is_ok()
    }) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Checks that a certificate is valid for `name`. Uses the subject alternative names, or the common name if
/// there are none.
pub(crate) fn is_named(shown: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let certificate = read(shown)?;
    if certificate.has_alternative_names {
        return verify_server_name(&ParsedCertificate::try_from(shown)?, name);
    }
    let common = certificate.common_name().unwrap_or_default();
    match name {
        ServerName::DnsName(name) if is_covered(&common, name.as_ref()) => Ok(()),
        _other => Err(CertificateError::NotValidForNameContext {
            expected: name.to_owned(),
            presented: vec![common],
        }
        .into()),
    }
}

/// Matches a host name against a certificate name. The wildcard in `*.example` matches exactly one label.
fn is_covered(pattern: &str, name: &str) -> bool {
    let rest = name.split_once('.').map(|(_, rest)| rest);
    match pattern.strip_prefix("*.") {
        Some(parent) => rest.is_some_and(|rest| rest.eq_ignore_ascii_case(parent)),
        None => pattern.eq_ignore_ascii_case(name),
    }
}

//! This process's own TLS certificate and private key.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use service::secret_file;
use tracing::warn;

use crate::authorities::Authorities;
use crate::certificate::Certificate;
use crate::own_check::{Flaw, Purpose, Verdict, judge};
use crate::verifier::is_named;
use crate::{Error, certificates, provider};

/// A certificate with its chain of intermediates and its private key.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The certificate presented to clients, and to servers that request a client certificate.
    pub shown: Arc<SingleCertAndKey>,
    /// The earliest expiry of any certificate in the chain, in seconds of Unix time. `None` if unknown.
    pub ends: Option<u64>,
    chain: Vec<CertificateDer<'static>>,
    chain_file: PathBuf,
}

/// The encoding of a private key file.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum KeyFormat {
    /// PEM text. The file may also contain certificates.
    #[default]
    Pem,
    /// Binary DER.
    Der,
}

impl Identity {
    /// Loads the certificate chain and the private key.
    ///
    /// # Errors
    /// Fails if a file cannot be used, or if the key does not match the certificate.
    pub fn load(chain_file: &Path, key_file: &Path, format: KeyFormat) -> Result<Self, Error> {
        let chain = certificates(chain_file)?;
        let unreadable =
            |why: &dyn Display| Error::file(key_file, format!("cannot read a private key: {why}"));
        let key = match format {
            KeyFormat::Pem => {
                let text = secret_file::text(key_file).map_err(|error| unreadable(&error))?;
                let key = PrivateKeyDer::from_pem_slice(&text).map_err(|error| unreadable(&error))?;
                key.secret_der().to_vec()
            }
            KeyFormat::Der => secret_file::bytes(key_file).map_err(|error| unreadable(&error))?,
        };
        // Detect the key type from the content, because OpenSSL accepts keys with the wrong PEM label.
        let key = PrivateKeyDer::try_from(key)
            .map_err(|why| Error::file(key_file, format!("cannot use the private key: {why}")))?;
        let key = provider().key_provider.load_private_key(key).map_err(|error| {
            let advice = "use a key of P-256, P-384, P-521, Ed25519, or RSA with 2048 to 4096 bits";
            Error::file(key_file, format!("{error}; {advice}"))
        })?;
        let read: Vec<Certificate<'_>> = chain
            .iter()
            .map(|certificate| Certificate::read(certificate))
            .collect::<Result<_, _>>()
            .map_err(|error| Error::file(chain_file, format!("cannot read a certificate: {error}")))?;
        let certified = read.first().map(|own| own.public_key);
        if key.public_key().as_deref() != certified {
            return Err(Error::Mismatch {
                chain: chain_file.to_owned(),
                key: key_file.to_owned(),
            });
        }
        let ends = read.iter().map(|certificate| certificate.not_after).min();
        Ok(Self {
            ends,
            shown: Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key))),
            chain,
            chain_file: chain_file.to_owned(),
        })
    }

    /// Checks that peers that run Hearth accept the certificate. `authorities` are those with which this program verifies
    /// its peers. If none of them is the issuer, a flaw is only logged, because the peers may use OpenSSL.
    ///
    /// # Errors
    /// One of `authorities` has issued the certificate, and this program would refuse it from a peer.
    pub fn check(&self, authorities: Option<&Authorities>, purpose: Purpose) -> Result<(), Error> {
        match judge(&self.chain, authorities, purpose) {
            Verdict::Works => Ok(()),
            Verdict::Doubtful(flaw) => {
                let file = secret_file::name(&self.chain_file);
                warn!(%file, "peers that run Hearth may refuse this certificate, because {flaw}");
                Ok(())
            }
            Verdict::Fails(flaw) => Err(self.refused(flaw)),
        }
    }

    /// Checks that peers which connect to the host name or IP address `name` accept the certificate.
    ///
    /// # Errors
    /// The certificate is not valid for `name`.
    pub fn check_name(&self, name: &str) -> Result<(), Error> {
        let (Some(shown), Ok(wanted)) = (self.chain.first(), ServerName::try_from(name)) else {
            return Ok(());
        };
        let kind = match wanted {
            ServerName::IpAddress(_) => "IP",
            _ => "DNS",
        };
        is_named(shown, &wanted).map_err(|_other_names| self.refused(Flaw::Name(format!("{kind}:{name}"))))
    }

    fn refused(&self, flaw: Flaw) -> Error {
        Error::Refused {
            chain: self.chain_file.clone(),
            flaw,
        }
    }
}

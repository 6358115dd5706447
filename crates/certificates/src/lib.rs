//! Loads certificates, private keys and CA certificates. The crate accepts what OpenSSL accepts, because memcached, its
//! clients and their scripts use OpenSSL: certificates of version 1, keys on P-521, and host names in the subject only.

mod certificate;
mod ecdsa_p521;

mod authorities;

mod own_check;
mod verifier;

mod identity;

mod accepting;

use std::path::{Path, PathBuf};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use service::secret_file;

pub use authorities::Authorities;
pub use identity::{Identity, KeyFormat};
pub use own_check::{Flaw, Purpose};
pub use verifier::{Presence, anybody};

/// Why certificates cannot be used. The text is one line that names the file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read, or has no certificate or key.
    #[error("{}: {why}", secret_file::name(path))]
    File {
        /// The path of the certificate or key file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// The private key does not match the certificate.
    #[error(
        "the private key in {key} does not match the certificate in {chain}; use the key that the certificate was made for"
    )]
    Mismatch {
        /// The path of the certificate file.
        chain: PathBuf,
        /// The path of the private key file.
        key: PathBuf,
    },
    /// Peers with the program's own CAs would refuse its certificate.
    #[error(
        "{}: peers would refuse this certificate, because {flaw}",
        secret_file::name(chain)
    )]
    Refused {
        /// The path of the certificate file.
        chain: PathBuf,
        /// What is wrong with the certificate.
        flaw: Flaw,
    },
}

impl Error {
    fn file(path: &Path, why: impl ToString) -> Self {
        Self::File {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}

/// The crypto provider of all TLS sessions: ring's algorithms plus ECDSA on P-521.
#[must_use]
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: *ecdsa_p521::ALGORITHMS,
        key_provider: &ecdsa_p521::Keys,
        ..cluster_link::ring_provider()
    }
}

/// Reads all certificates in a PEM file. Fails if there are none.
fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = secret_file::text(file).map_err(|error| Error::file(file, error))?;
    let certificates = CertificateDer::pem_slice_iter(&text)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Error::file(file, error))?;
    if certificates.is_empty() {
        return Err(Error::file(file, "holds no certificate"));
    }
    Ok(certificates)
}

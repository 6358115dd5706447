//! CA certificates that are used to verify peers.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, RootCertStore};
use webpki::RawPublicKeyEntity;

use crate::certificate::Certificate;
use crate::ecdsa_p521::ALGORITHMS;
use crate::{Error, certificates};

/// The CA certificates from one file. They are trusted, and so is every certificate that they signed.
#[derive(Debug, Clone)]
pub struct Authorities {
    listed: Arc<[CertificateDer<'static>]>,
    pub(crate) roots: Arc<RootCertStore>,
}

impl Authorities {
    /// Loads CA certificates from a PEM file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has no usable CA certificate.
    pub fn load(file: &Path) -> Result<Self, Error> {
        Self::of(file, certificates(file)?)
    }

    /// Uses the last certificate of our own chain as the CA. This is for setups that configure no CA file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has no usable CA certificate.
    pub fn behind(chain_file: &Path) -> Result<Self, Error> {
        let last = certificates(chain_file)?.pop();
        Self::of(chain_file, last.into_iter().collect())
    }

    fn of(file: &Path, listed: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in &listed {
            roots
                .add(certificate.clone())
                .map_err(|error| Error::file(file, format!("cannot use the certificate as a CA: {error}")))?;
        }
        Ok(Self {
            listed: listed.into(),
            roots: Arc::new(roots),
        })
    }

    /// Whether a certificate is trusted although webpki may reject it. This applies to a certificate that is
    /// itself in the CA file, such as a self-signed one from `openssl req -x509`, and to a version 1
    /// certificate signed by one of the CAs.
    pub(crate) fn know(&self, shown: &CertificateDer<'_>, now: UnixTime) -> Result<bool, CertificateError> {
        let certificate = read(shown)?;
        let is_known = self.listed.contains(shown) || (certificate.is_version_1 && self.signed(&certificate));
        if !is_known {
            return Ok(false);
        }
        let now = now.as_secs();
        if now < certificate.not_before {
            Err(CertificateError::NotValidYet)
        } else if now > certificate.not_after {
            Err(CertificateError::Expired)
        } else {
            Ok(true)
        }
    }

    /// Whether one of the CAs has this subject.
    pub(crate) fn has_name(&self, name: &[u8]) -> bool {
        let mut listed = self.listed.iter().filter_map(|listed| read(listed).ok());
        listed.any(|listed| listed.subject == name)
    }

    fn signed(&self, certificate: &Certificate<'_>) -> bool {
        let listed = self.listed.iter().filter_map(|listed| read(listed).ok());
        let mut issuers = listed.filter(|listed| listed.subject == certificate.issuer);
        issuers.any(|issuer| {
            is_signed(
                &issuer.public_key.into(),
                certificate.signed,
                certificate.signature,
            )
        })
    }
}

pub(crate) fn read<'c>(certificate: &'c CertificateDer<'_>) -> Result<Certificate<'c>, CertificateError> {
    Certificate::read(certificate).map_err(|_position| CertificateError::BadEncoding)
}

/// Whether `signature` is a valid signature of `text` by `key`, with any supported algorithm.
fn is_signed(key: &SubjectPublicKeyInfoDer<'_>, text: &[u8], signature: &[u8]) -> bool {
    let Ok(key) = RawPublicKeyEntity::try_from(key) else {
        return false;
    };
    let mut algorithms = ALGORITHMS.all.iter();
    algorithms.any(|algorithm| key.verify_signature(*algorithm, text, signature).is_ok())
}

//! Checks a program's own certificate as a peer that runs Hearth will. OpenSSL accepts more than webpki does, and such a
//! certificate would otherwise fail each handshake after a start without a message.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};

use crate::authorities::{Authorities, read};
use crate::ecdsa_p521::ALGORITHMS;

/// The side of a connection on which a certificate must work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It is shown to clients.
    Server,
    /// It is shown to servers, which ask for it.
    Client,
    /// One of the two is enough, because the peers may never ask for it.
    Either,
}

/// Why Hearth refuses a certificate. The text says how to issue one that works.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// The default of `openssl req -x509`, also with `-CA`.
    #[error(
        "it is marked as a CA (CA:TRUE); issue it again with `-addext basicConstraints=critical,CA:FALSE`"
    )]
    MarkedAsCa,
    /// Its extended key usage lacks the [`Purpose`].
    #[error(
        "its extended key usage does not allow this use; issue it again with `-addext extendedKeyUsage=serverAuth,clientAuth`"
    )]
    Usage,
    /// The CA's kind of key and the digest are no supported pair.
    #[error(
        "its chain has a signature that is not supported; issue it again with `-sha256`, from a CA with a key of P-256, P-384 or RSA"
    )]
    Algorithm,
    /// A weak key of the CA gives the same error as a wrong one.
    #[error(
        "the CA of its issuer's name does not verify its signature; issue it again from that CA, whose RSA key needs at least 2048 bits"
    )]
    Signature,
    /// It has no extensions, and no listed CA has signed it in a supported way.
    #[error("it has version 1; issue it again with `-sha256 -addext basicConstraints=critical,CA:FALSE`")]
    Version1,
    /// It has a critical extension that webpki does not know.
    #[error(
        "its chain has an unknown critical extension; issue it again without `critical` on that extension"
    )]
    CriticalExtension,
    /// It lacks this subject alternative name, in OpenSSL's notation.
    #[error("it does not name this machine; issue it again with `-addext subjectAltName={0}`")]
    Name(String),
    /// Any other reason of webpki.
    #[error(
        "its chain is not valid ({0}); issue it again with `openssl req -x509 -CA CA_FILE -CAkey CA_KEY -sha256 -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:ADDRESS`"
    )]
    Other(String),
}

/// The result of the check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Works,
    /// The peers may have other CAs, or use OpenSSL.
    Doubtful(Flaw),
    /// One of the program's own CAs has issued it, so the program itself would refuse it from a peer.
    Fails(Flaw),
}

/// Dates are left out, because a metric reports the expiry, and the clock may be wrong at a boot.
pub(crate) fn judge(
    chain: &[CertificateDer<'_>],
    authorities: Option<&Authorities>,
    purpose: Purpose,
) -> Verdict {
    let parsed = Vec::from_iter(chain.iter().filter_map(|certificate| read(certificate).ok()));
    let (Some((shown, intermediates)), Some(own)) = (chain.split_first(), parsed.first()) else {
        return Verdict::Works;
    };
    let start = parsed.iter().map(|certificate| certificate.not_before).max();
    let start = UnixTime::since_unix_epoch(Duration::from_secs(start.unwrap_or_default()));
    // Peers accept a self-signed certificate by listing it.
    if own.issuer == own.subject || authorities.is_some_and(|known| known.know(shown, start) != Ok(false)) {
        return Verdict::Works;
    }
    let is_ours = authorities.is_some_and(|known| {
        parsed
            .iter()
            .any(|certificate| known.has_name(certificate.issuer))
    });
    let roots = authorities.map_or(&[][..], |known| &known.roots.roots);
    let verify = |usage: KeyUsage| {
        let certificate = EndEntityCert::try_from(shown)?;
        let path =
            certificate.verify_for_usage(ALGORITHMS.all, roots, intermediates, start, usage, None, None);
        path.map(drop)
    };
    let verified = match purpose {
        Purpose::Server => verify(KeyUsage::server_auth()),
        Purpose::Client => verify(KeyUsage::client_auth()),
        Purpose::Either => match verify(KeyUsage::client_auth()) {
            Err(Error::RequiredEkuNotFoundContext(_)) => verify(KeyUsage::server_auth()),
            other => other,
        },
    };
    let flaw = match verified {
        Ok(()) | Err(Error::UnknownIssuer | Error::CertExpired { .. }) => return Verdict::Works,
        Err(Error::UnsupportedCertVersion) if !is_ours => return Verdict::Works,
        // While a CA is replaced, the peers may know another one of the same name.
        Err(Error::InvalidSignatureForPublicKey) => return Verdict::Doubtful(Flaw::Signature),
        Err(Error::UnsupportedCertVersion) => Flaw::Version1,
        Err(Error::CaUsedAsEndEntity) => Flaw::MarkedAsCa,
        Err(Error::RequiredEkuNotFoundContext(_)) => Flaw::Usage,
        Err(Error::UnsupportedCriticalExtension) => Flaw::CriticalExtension,
        Err(
            Error::UnsupportedSignatureAlgorithmContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
        ) => Flaw::Algorithm,
        Err(other) => Flaw::Other(other.to_string()),
    };
    match is_ours {
        true => Verdict::Fails(flaw),
        false => Verdict::Doubtful(flaw),
    }
}

//! ECDSA on P-521 (FIPS 186-5), which ring lacks. `openssl ecparam` offers the curve, and some security
//! policies require it.

use std::sync::{Arc, LazyLock};

use p521::SecretKey;
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::ecdsa::{DerSignature, VerifyingKey};
use p521::pkcs8::DecodePrivateKey as _;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

/// The algorithms that verify signatures: ring's, plus P-521.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = cluster_link::ring_provider().signature_verification_algorithms;
    // In TLS 1.2 a signature scheme specifies only the digest. The key determines the curve.
    let mut mapping: Vec<_> = ring
        .mapping
        .iter()
        .map(|&(scheme, algorithms)| {
            let ours = OURS.iter().filter(|(ours, _)| *ours == scheme);
            let all = algorithms.iter().copied().chain(ours.map(|(_, ours)| *ours));
            (scheme, &*all.collect::<Vec<_>>().leak())
        })
        .collect();
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, ALONE));
    let all = ring.all.iter().copied().chain(OURS.map(|(_, ours)| ours));
    WebPkiSupportedAlgorithms {
        all: all.collect::<Vec<_>>().leak(),
        mapping: mapping.leak(),
    }
});

static ALONE: &[&dyn SignatureVerificationAlgorithm] = &[&WITH_SHA512];

static OURS: [(SignatureScheme, &dyn SignatureVerificationAlgorithm); 3] = [
    (SignatureScheme::ECDSA_NISTP521_SHA512, &WITH_SHA512),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &WITH_SHA384),
    (SignatureScheme::ECDSA_NISTP256_SHA256, &WITH_SHA256),
];

static WITH_SHA512: Verification = Verification {
    id: alg_id::ECDSA_SHA512,
    digest: |message| Sha512::digest(message).to_vec(),
};
static WITH_SHA384: Verification = Verification {
    id: alg_id::ECDSA_SHA384,
    digest: |message| Sha384::digest(message).to_vec(),
};
static WITH_SHA256: Verification = Verification {
    id: alg_id::ECDSA_SHA256,
    digest: |message| Sha256::digest(message).to_vec(),
};

#[derive(Debug)]
struct Verification {
    id: AlgorithmIdentifier,
    digest: fn(&[u8]) -> Vec<u8>,
}

impl SignatureVerificationAlgorithm for Verification {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verified = VerifyingKey::from_sec1_bytes(public_key).and_then(|key| {
            let signature = DerSignature::try_from(signature)?;
            key.verify_prehash(&(self.digest)(message), &signature)
        });
        verified.map_err(|_opaque| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// Loads private keys of the types that ring supports, and P-521 keys.
#[derive(Debug)]
pub(crate) struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        any_supported_type(&key).or_else(|unknown| {
            let ours = match &key {
                PrivateKeyDer::Pkcs8(key) => SecretKey::from_pkcs8_der(key.secret_pkcs8_der()).ok(),
                PrivateKeyDer::Sec1(key) => SecretKey::from_sec1_der(key.secret_sec1_der()).ok(),
                _other => None,
            };
            let ours = ours.ok_or(unknown)?;
            Ok(Arc::new(Key(Arc::new(ours.into()))))
        })
    }
}

#[derive(Debug, Clone)]
struct Key(Arc<p521::ecdsa::SigningKey>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&Signer::scheme(self));
        is_offered.then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: DerSignature = self
            .0
            .try_sign(message)
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

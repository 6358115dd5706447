//! What is derived from a token.

use std::sync::Arc;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::{hkdf, hmac};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::sign::CertifiedKey;

/// A PKCS #8 document of an Ed25519 key, up to its 32 secret bytes (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const ID_BYTES: usize = 9;

/// The key of one token.
pub struct Key {
    seed: [u8; 32],
    id: String,
    signer: hmac::Key,
    pub(crate) shown: Arc<CertifiedKey>,
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Key({})", self.id)
    }
}

/// HKDF with SHA-256 (RFC 5869).
fn derived(secret: &[u8], purpose: &str) -> [u8; 32] {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"hearth link").extract(secret);
    let mut bytes = [0; 32];
    (extracted.expand(&[purpose.as_bytes()], hkdf::HKDF_SHA256))
        .and_then(|expanded| expanded.fill(&mut bytes))
        .expect("the length is that of the hash");
    bytes
}

/// A random token of 256 bits, in hexadecimal.
///
/// # Errors
/// The system has no source of random numbers.
pub fn new_token() -> io::Result<String> {
    let random = ring::rand::generate::<[u8; 32]>(&SystemRandom::new());
    let random = random.map_err(|_unspecified| io::Error::other("the system gives no random numbers"))?;
    Ok(random.expose().map(|byte| format!("{byte:02x}")).concat())
}

impl Key {
    #[must_use]
    pub fn of_token(token: &str) -> Self {
        Self::of_seed(derived(token.as_bytes(), "seed"))
    }

    /// Reads the result of [`Self::to_saved`].
    #[must_use]
    pub fn of_saved(saved: &str) -> Option<Self> {
        Some(Self::of_seed(
            URL_SAFE_NO_PAD.decode(saved).ok()?.try_into().ok()?,
        ))
    }

    fn of_seed(seed: [u8; 32]) -> Self {
        let document = [PKCS8_PREFIX, &derived(&seed, "ed25519")].concat();
        let private = any_eddsa_type(&document.into()).expect("any 32 bytes are a key");
        let public = private.public_key().expect("Ed25519 has one").to_vec();
        Self {
            seed,
            id: URL_SAFE_NO_PAD.encode(&derived(&seed, "id")[..ID_BYTES]),
            signer: hmac::Key::new(hmac::HMAC_SHA256, &derived(&seed, "hmac")),
            shown: Arc::new(CertifiedKey::new(vec![public.into()], private)),
        }
    }

    /// The key as text for a private file. It opens the link as the token does.
    #[must_use]
    pub fn to_saved(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.seed)
    }

    /// Names the key, and is no secret.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The HMAC of `message`, as text that fits into a URL. It is valid only for the same `purpose`.
    #[must_use]
    pub fn sign(&self, purpose: &str, message: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.signer, &signed(purpose, message)))
    }

    /// Whether `signature` is what [`Self::sign`] returns. The time does not depend on how much of it matches.
    #[must_use]
    pub fn has_signed(&self, purpose: &str, message: &[u8], signature: &[u8]) -> bool {
        (URL_SAFE_NO_PAD.decode(signature))
            .is_ok_and(|tag| hmac::verify(&self.signer, &signed(purpose, message), &tag).is_ok())
    }
}

fn signed(purpose: &str, message: &[u8]) -> Vec<u8> {
    [purpose.as_bytes(), b"\0", message].concat()
}

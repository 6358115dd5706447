//! Signs what routers say about the role with the admin token.
//!
//! A router sends the token to its coordinator. Whoever can write to a cache server, or has got a retired router's
//! address, must therefore be unable to name one.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use service::admin::Token;
use sha2::Sha256;

/// Without a token, the admin port takes changes only from its own machine, and the key is empty.
#[derive(Debug, Clone, Default)]
pub struct Seal(pub Option<Token>);

impl Seal {
    /// `None` while the token file is unreadable.
    fn of(&self, body: &str) -> Option<Hmac<Sha256>> {
        let secret = self.0.as_ref().map(Token::secret).transpose().ok()?;
        let mut mac = Hmac::new_from_slice(secret.unwrap_or_default().as_bytes()).ok()?;
        mac.update(b"hearth coordinator ");
        mac.update(body.as_bytes());
        Some(mac)
    }

    /// `JSON.SIGNATURE`, both in base64, so that it fits into a URL.
    pub(super) fn close(&self, message: &impl Serialize) -> Option<String> {
        let body = URL_SAFE_NO_PAD.encode(serde_json::to_vec(message).ok()?);
        let signature = URL_SAFE_NO_PAD.encode(self.of(&body)?.finalize().into_bytes());
        Some(format!("{body}.{signature}"))
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, sealed: &str) -> Option<T> {
        let (body, signature) = sealed.split_once('.')?;
        self.of(body)?
            .verify_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?)
            .ok()?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use decisions::role::Post;

    use super::{Seal, Token};

    #[test]
    fn the_stored_item_opens_and_one_of_a_later_format_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("token");
        std::fs::write(&token, "0123456789abcdef\n").unwrap();
        let seal = Seal(Some(Token::new(&token).unwrap()));
        let stored = include_str!("../../../../tests/stored/coordinator-item-1/item");
        let post: Post = seal.open(stored).unwrap();
        assert_eq!(post.claim.address.as_deref(), Some("127.0.0.2:9311"));
        assert_eq!((post.claim.term.number, post.routers.len()), (2, 3));

        let mut later = serde_json::to_value(&post).unwrap();
        assert_eq!(later["format"], "1");
        later["format"] = "2".into();
        assert_eq!(seal.open::<Post>(&seal.close(&later).unwrap()), None);
    }

    #[test]
    fn only_the_same_token_opens_an_unchanged_message() {
        let directory = tempfile::tempdir().unwrap();
        let [ours, theirs] = ["0123456789abcdef", "fedcba9876543210"].map(|secret| {
            std::fs::write(directory.path().join(secret), secret).unwrap();
            Seal(Some(Token::new(&directory.path().join(secret)).unwrap()))
        });
        let sealed = ours.close(&"10.0.0.1:9311").unwrap();
        assert_eq!(ours.open::<String>(&sealed).as_deref(), Some("10.0.0.1:9311"));
        let forged = theirs.close(&"10.6.6.6:9311").unwrap();
        let spliced = format!(
            "{}.{}",
            forged.split('.').next().unwrap(),
            sealed.split('.').nth(1).unwrap()
        );
        for wrong in [&forged, &spliced, &Seal(None).close(&"x").unwrap(), "", "."] {
            assert_eq!(ours.open::<String>(wrong), None, "{wrong}");
        }
    }
}

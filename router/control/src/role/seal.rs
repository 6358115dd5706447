//! Signs what routers say about the role with the admin token.
//!
//! A separate router sends the token to a coordinator of 0.6.0. Whoever can write to a cache server, or has got a retired
//! router's address, must therefore be unable to name one.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_link::Key;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use service::admin::{Holder, Token};
use sha2::Sha256;

const PURPOSE: &str = "coordinator";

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

    /// A member signs with each of its keys instead, so that the others understand it while the token is rotated.
    fn keys(&self) -> Vec<Arc<Key>> {
        let of_member = self.0.iter().filter(|token| token.holder() == Holder::Member);
        of_member.flat_map(|token| token.keyring().keys()).collect()
    }

    /// `JSON.SIGNATURE…`, all in base64, so that it fits into a URL.
    pub(super) fn close(&self, message: &impl Serialize) -> Option<String> {
        let body = URL_SAFE_NO_PAD.encode(serde_json::to_vec(message).ok()?);
        let mut signatures = Vec::from_iter(self.keys().iter().map(|key| key.sign(PURPOSE, body.as_bytes())));
        if signatures.is_empty() {
            signatures.push(URL_SAFE_NO_PAD.encode(self.of(&body)?.finalize().into_bytes()));
        }
        Some(format!("{body}.{}", signatures.join(".")))
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, sealed: &str) -> Option<T> {
        let (body, signatures) = sealed.split_once('.')?;
        let keys = self.keys();
        let is_valid = |signature: &str| {
            let by_token = || {
                self.of(body)?
                    .verify_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?)
                    .ok()
            };
            (keys.iter()).any(|key| key.has_signed(PURPOSE, body.as_bytes(), signature.as_bytes()))
                || by_token().is_some()
        };
        if !signatures.split('.').any(is_valid) {
            return None;
        }
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use decisions::role::Post;

    use super::{Holder, Seal, Token};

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
    fn members_understand_each_other_in_each_stage_of_a_rotation() {
        let member = |letter: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, letter.repeat(32)).unwrap();
            (Seal(Some(Token::of(Holder::Member, file.path()).unwrap())), file)
        };
        let [(before, _a), (during, file), (after, _b)] = ["a", "a", "b"].map(member);
        during.0.as_ref().unwrap().keyring().keep_former([]);
        std::fs::write(&file, "b".repeat(32)).unwrap();
        let understands = |reader: &Seal, writer: &Seal| reader.open(&writer.close(&7).unwrap()) == Some(7);
        for other in [&before, &after] {
            assert!(understands(&during, other) && understands(other, &during));
        }
        assert!(!understands(&before, &after) && !understands(&after, &before));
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

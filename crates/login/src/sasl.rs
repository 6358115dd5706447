//! SASL authentication (RFC 4422) for the binary protocol. It supports PLAIN (RFC 4616), and CRAM-MD5 (RFC
//! 2195) for clients that request it explicitly.

use md5::{Digest, Md5};
use protocol::binary::{Command, Session, Status};

use crate::Users;

/// The advertised SASL mechanisms. CRAM-MD5 is omitted, because clients that pick the strongest mechanism
/// would need an extra library for it. memcached also advertises only PLAIN.
const MECHANISMS: &[u8] = b"PLAIN";

/// The state of a SASL login in progress.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Exchange {
    /// The client has not started a login, or its last attempt failed.
    #[default]
    NotBegun,
    /// Waiting for the client's user name and password.
    Plain,
    /// Waiting for the client's response to this CRAM-MD5 challenge.
    CramMd5 { challenge: String },
}

/// The result of one SASL step, which determines the reply to the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The login succeeded.
    Allowed,
    /// The login failed. The client may try again.
    Refused,
    /// The login needs another step. The string is the challenge to send.
    Continue(String),
    /// Reply with the list of supported mechanisms.
    Offered,
}

impl Verdict {
    /// The status and value of the reply to the client.
    #[must_use]
    pub fn reply(&self) -> (Status, &[u8]) {
        match self {
            Self::Allowed => (Status::Ok, b"Authenticated"),
            Self::Refused => (Status::AuthFailure, Status::AuthFailure.message()),
            Self::Continue(challenge) => (Status::AuthContinue, challenge.as_bytes()),
            Self::Offered => (Status::Ok, MECHANISMS),
        }
    }
}

impl Exchange {
    /// Handles one SASL request of a session, and finishes its login if the client is allowed. An
    /// authenticated client stays authenticated, even if a later attempt fails.
    pub fn step_in(session: &mut Session<Self>, command: &Command<'_>, users: Option<&Users>) -> Verdict {
        let mut another = Self::default();
        let verdict = session.login_mut().unwrap_or(&mut another).step(command, users);
        if matches!(verdict, Verdict::Allowed) {
            session.finish_login();
        }
        verdict
    }

    /// Handles one SASL command. Any command other than AUTH or STEP is answered like SASL LIST. If `users`
    /// is `None`, all credentials are accepted.
    pub fn step(&mut self, command: &Command<'_>, users: Option<&Users>) -> Verdict {
        match *command {
            Command::SaslAuth { mechanism, data } => self.begin(mechanism, data, users),
            Command::SaslStep { data, .. } => self.go_on(data, users),
            _ => Verdict::Offered,
        }
    }

    /// Handles SASL AUTH, in which the client names a mechanism and may send its credentials.
    fn begin(&mut self, mechanism: &[u8], data: &[u8], users: Option<&Users>) -> Verdict {
        *self = if mechanism.eq_ignore_ascii_case(b"PLAIN") {
            Self::Plain
        } else if mechanism.eq_ignore_ascii_case(b"CRAM-MD5") && data.is_empty() {
            let challenge = format!("<{:x}.{:x}@hearth>", rand::random::<u64>(), rand::random::<u64>());
            Self::CramMd5 { challenge }
        } else {
            // The mechanism is unknown, or the client sent data before the server's CRAM-MD5 challenge.
            Self::NotBegun
        };
        match self {
            Self::NotBegun => Verdict::Refused,
            Self::Plain if data.is_empty() => Verdict::Continue(String::new()),
            Self::Plain => self.go_on(data, users),
            Self::CramMd5 { challenge } => Verdict::Continue(challenge.clone()),
        }
    }

    /// Verifies the client's credentials, or its response to the challenge.
    fn go_on(&mut self, data: &[u8], users: Option<&Users>) -> Verdict {
        let is_allowed = match (std::mem::take(self), users) {
            (Self::NotBegun, _) => false,
            (_, None) => true,
            (Self::Plain, Some(users)) => {
                plain(data).is_some_and(|(user, password)| users.allow(user, password))
            }
            (Self::CramMd5 { challenge }, Some(users)) => {
                let blank = data.iter().rposition(|byte| *byte == b' ');
                blank.is_some_and(|blank| {
                    let user = &data[..blank];
                    let digest = &data[blank + 1..];
                    users.allow_proof(user, digest, |password| hmac_md5(password, challenge.as_bytes()))
                })
            }
        };
        if is_allowed {
            Verdict::Allowed
        } else {
            Verdict::Refused
        }
    }
}

/// Parses `authzid NUL user NUL password`. Acting as another user is not allowed, so `authzid` must be empty
/// or equal to `user`.
fn plain(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = data.split(|byte| *byte == 0);
    let acts_as = parts.next()?;
    let user = parts.next()?;
    let password = parts.next()?;
    let is_whole = parts.next().is_none() && (acts_as.is_empty() || acts_as == user);
    is_whole.then_some((user, password))
}

/// HMAC (RFC 2104) with MD5, in hexadecimal.
fn hmac_md5(key: &[u8], message: &[u8]) -> Vec<u8> {
    const BLOCK: usize = 64;
    let mut padded = [0; BLOCK];
    if key.len() > BLOCK {
        padded[..16].copy_from_slice(&Md5::digest(key));
    } else {
        padded[..key.len()].copy_from_slice(key);
    }
    let inner = Md5::new()
        .chain_update(padded.map(|byte| byte ^ 0x36))
        .chain_update(message)
        .finalize();
    let outer = Md5::new()
        .chain_update(padded.map(|byte| byte ^ 0x5c))
        .chain_update(inner)
        .finalize();
    outer
        .iter()
        .flat_map(|byte| format!("{byte:02x}").into_bytes())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Exchange, Verdict, hmac_md5, plain};
    use crate::Users;

    fn users(text: &str) -> Users {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Users::load(file.path()).unwrap()
    }

    #[test]
    fn a_digest_is_that_of_rfc_2195() {
        let challenge = b"<1896.697170952@postoffice.reston.mci.net>";
        assert_eq!(
            hmac_md5(b"tanstaaftanstaaf", challenge),
            b"b913a602c7eda7a495b4e6e7334d3890"
        );
        // RFC 2202, case 6: a key longer than a block.
        let long = hmac_md5(
            &[0xaa; 80],
            b"Test Using Larger Than Block-Size Key - Hash Key First",
        );
        assert_eq!(long, b"6b1ab7fe4bd7bf8f0b62e6ce61b9d0cd");
    }

    #[test]
    fn a_plain_message_has_three_parts_and_cannot_impersonate_a_user() {
        assert_eq!(plain(b"\0me\0secret"), Some((&b"me"[..], &b"secret"[..])));
        assert_eq!(plain(b"me\0me\0secret"), Some((&b"me"[..], &b"secret"[..])));
        for bad in [
            &b""[..],
            b"me",
            b"me\0secret",
            b"you\0me\0secret",
            b"\0me\0secret\0",
        ] {
            assert_eq!(plain(bad), None, "{}", bad.escape_ascii());
        }
    }

    #[test]
    fn a_challenge_is_answered_with_the_digest_and_is_good_once() {
        let users = users("me@web1:secret\n");
        let mut exchange = Exchange::default();
        let Verdict::Continue(challenge) = exchange.begin(b"cram-md5", b"", Some(&users)) else {
            panic!("no challenge");
        };
        let answer = [b"me ", hmac_md5(b"secret", challenge.as_bytes()).as_slice()].concat();
        assert_eq!(exchange.go_on(&answer, Some(&users)), Verdict::Allowed);
        assert_eq!(exchange.go_on(&answer, Some(&users)), Verdict::Refused);
        exchange.begin(b"CRAM-MD5", b"", Some(&users));
        assert_eq!(
            exchange.go_on(&answer, Some(&users)),
            Verdict::Refused,
            "an old answer"
        );
    }

    #[test]
    fn without_a_user_list_only_the_mechanism_is_checked() {
        let mut exchange = Exchange::default();
        assert_eq!(exchange.begin(b"PLAIN", b"\0who\0ever", None), Verdict::Allowed);
        assert_eq!(exchange.begin(b"GSSAPI", b"", None), Verdict::Refused);
        assert_eq!(exchange.go_on(b"", None), Verdict::Refused);
    }
}

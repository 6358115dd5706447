//! Tickets, with which a browser on another machine may read a member's dashboard. A ticket is its end in Unix seconds, and
//! a signature of that. So it is valid at all members, and ends with the token. This module does no I/O.

use std::time::Duration;

use axum::http::{HeaderMap, Uri, header};
use cluster_link::Keyring;

pub const LIFETIME: Duration = Duration::from_hours(7 * 24);
const PURPOSE: &str = "dashboard ticket";
const COOKIE: &str = "hearth_ticket";

/// `now` is the Unix time.
#[must_use]
pub fn issue(keyring: &Keyring, now: Duration) -> String {
    let end = (now + LIFETIME).as_secs().to_string();
    format!("{end}.{}", keyring.current().sign(PURPOSE, end.as_bytes()))
}

pub(super) fn is_valid(ticket: &str, keyring: &Keyring, now: Duration) -> bool {
    let Some((end, signature)) = ticket.split_once('.') else {
        return false;
    };
    end.parse().is_ok_and(|end: u64| now.as_secs() < end)
        && (keyring.keys().iter()).any(|key| key.has_signed(PURPOSE, end.as_bytes(), signature.as_bytes()))
}

/// The ticket in an address that `hearth dashboard` has printed.
pub(super) fn in_address(address: &Uri) -> Option<&str> {
    address.path_and_query()?.as_str().strip_prefix("/?ticket=")
}

/// The tickets that a browser has kept.
pub(super) fn in_cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let cookies = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    cookies.filter_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// The value of `Set-Cookie` for a valid ticket. `Lax` lets a link in a chat or a wiki open the dashboard.
pub(super) fn cookie(ticket: &str) -> String {
    let seconds = LIFETIME.as_secs();
    format!("{COOKIE}={ticket}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Lax")
}

#[cfg(test)]
mod tests {
    use cluster_link::Key;

    use super::{Duration, Keyring, LIFETIME, is_valid, issue};

    #[test]
    fn a_ticket_ends_with_its_time_or_its_token_and_cannot_be_extended() {
        let [ours, theirs] = ["ours", "theirs"].map(|token| Keyring::new(Key::of_token(token)));
        let now = Duration::from_secs(1_000_000);
        let ticket = issue(&ours, now);
        assert!(is_valid(&ticket, &ours, now + LIFETIME / 2));
        assert!(!is_valid(&ticket, &ours, now + LIFETIME) && !is_valid(&ticket, &theirs, now));
        for wrong in [&format!("9{ticket}"), "", ".", "9999999999."] {
            assert!(!is_valid(wrong, &ours, now), "{wrong}");
        }
    }
}

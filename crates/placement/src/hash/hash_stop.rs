//! mcrouter's hash stop: for `user:1|#|photo` only `user:1` is hashed, so related keys go to the same server.

use memchr::memchr_iter;

const HASH_STOP: &[u8] = b"|#|";
/// The router adds these to a key to name its marker, which must lie on the servers of that key. The second one
/// stands before the first in the marker of a lease.
const MARKER: &[u8] = b"|#|hearth.misses";
const LEASE: &[u8] = b"|#|lease";

/// The part of a key that is hashed: the text before the first `|#|`, or the whole key.
///
/// As in mcrouter, a key that begins with the hash stop is hashed as the empty string.
#[inline(always)]
pub fn hashed_part(key: &[u8]) -> &[u8] {
    if has_bar(key) { before_stop(key) } else { key }
}

/// The part of a key that is hashed where clients or twemproxy have placed the keys. They know no hash stop, so only
/// the router's own additions are left out.
#[inline]
pub(crate) fn whole_key(key: &[u8]) -> &[u8] {
    if !has_bar(key) {
        return key;
    }
    let mut key = memchr::memmem::find(key, MARKER).map_or(key, |at| &key[..at]);
    while let Some(rest) = key.strip_suffix(LEASE) {
        key = rest;
    }
    key
}

/// Whether the key contains `|`, which is rare. This runs for every request, so it is inlined and checks 8 or
/// 16 bytes at a time. The last chunk may overlap the previous one.
#[inline(always)]
fn has_bar(key: &[u8]) -> bool {
    const fn is_in<const N: usize>(step: &[u8; N]) -> bool {
        let mut found = false;
        let mut at = 0;
        while at < N {
            found |= step[at] == HASH_STOP[0];
            at += 1;
        }
        found
    }
    if let Some(last) = key.last_chunk::<16>() {
        return is_in(last) || key.as_chunks::<16>().0.iter().any(is_in);
    }
    match (key.first_chunk::<8>(), key.last_chunk::<8>()) {
        (Some(first), Some(last)) => is_in(first) | is_in(last),
        _ => key.contains(&HASH_STOP[0]),
    }
}

#[cold]
fn before_stop(key: &[u8]) -> &[u8] {
    memchr_iter(HASH_STOP[0], key)
        .find(|&at| key[at..].starts_with(HASH_STOP))
        .map_or(key, |at| &key[..at])
}

#[cfg(test)]
mod tests {
    use super::{hashed_part, whole_key};

    #[test]
    fn a_whole_key_and_its_markers_are_hashed_alike() {
        for key in ["plain", "row:1|#|v", "|#|", "a|#|lease|#|b"] {
            for added in [
                "",
                "|#|hearth.misses",
                "|#|lease|#|hearth.misses",
                "|#|hearth.misses:v2",
            ] {
                assert_eq!(whole_key(format!("{key}{added}").as_bytes()), key.as_bytes());
            }
        }
    }

    #[test]
    fn only_what_stands_before_the_first_hash_stop_is_hashed() {
        for (key, part) in [
            ("plain", "plain"),
            ("user:1|#|photo", "user:1"),
            ("user:1|#|a|#|b", "user:1"),
            ("a||#|b", "a|"),
            ("a|#b|#|c", "a|#b"),
            ("half|#", "half|#"),
            ("|", "|"),
            ("|#|rest", ""),
            ("whole|#|", "whole"),
            ("", ""),
            ("eight byt|#|es", "eight byt"),
            ("sixteen bytes and more|#|", "sixteen bytes and more"),
            (
                "twice sixteen bytes and some more|#|rest",
                "twice sixteen bytes and some more",
            ),
        ] {
            assert_eq!(hashed_part(key.as_bytes()), part.as_bytes(), "{key:?}");
        }
    }
}

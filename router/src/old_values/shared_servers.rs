//! Servers that another program uses, too: how that shows in their keys.

use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::tls::Tls;

use super::stale_servers::Cleaning;

/// So many keys of a server are looked at, at most.
const SAMPLE: u64 = 20_000;
/// Fewer keys than this are an accident: a failover left them, or a test.
const STRAYS_MIN: u64 = 16;
/// A server is shared if more than one key in so many was not put there by this router.
const STRAYS_SHARE: u64 = 4;

/// What a look at a server's keys found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    /// Keys that no ring of this router has ever placed there.
    pub strays: u64,
    pub keys: u64,
}

impl Sample {
    /// Whether another program uses the server, too.
    pub(crate) const fn is_shared(self) -> bool {
        self.strays >= STRAYS_MIN && self.strays * STRAYS_SHARE > self.keys
    }
}

/// Looks at some keys of the server that `cleaning` is about.
pub(crate) async fn sample(cleaning: &Cleaning, tls: &Tls) -> Result<Sample, InspectError> {
    let mut connection = open(&cleaning.server, tls).await?;
    let mut list = KeyList::begin(&mut connection).await?;
    let mut found = Sample { strays: 0, keys: 0 };
    while let Some(line) = list.next().await? {
        let Some(key) = listed_key(&line) else { continue };
        found.keys += 1;
        found.strays += u64::from(cleaning.is_stray(&key));
        if found.keys >= SAMPLE {
            // The rest of the list ends with the connection.
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::Sample;
    use crate::old_values::OwnKeys;

    #[test]
    fn a_few_odd_keys_are_nobody_elses() {
        for (strays, keys, is_shared) in [
            (0, 0, false),
            (5, 10, false),
            (200, 300, true),
            (16, 63, true),
            (5000, 20_000, false),
        ] {
            assert_eq!(
                Sample { strays, keys }.is_shared(),
                is_shared,
                "{strays} of {keys}"
            );
        }
    }

    #[test]
    fn own_keys_are_known_by_how_they_begin() {
        let all = OwnKeys::default();
        let some = OwnKeys::beginning_with(["shop:".to_owned(), "cart:".to_owned()]);
        assert!(all.are_all() && all.have(b"other:1"));
        assert!(some.have(b"shop:1") && some.have(b"cart:") && !some.have(b"other:1") && !some.have(b"shop"));
    }
}

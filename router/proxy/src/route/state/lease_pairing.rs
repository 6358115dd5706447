//! `enable_lease_pairing`: a client that won a lease from a failover child stores its value on that child.
//! The first child does not know the lease.
//!
//! mcrouter does this for Facebook's lease-get and lease-set. memcached's leases use meta commands:
//! `mg K c N30` returns `W` and a cas unique to the winner, which stores with `ms K S C<cas unique>`. The
//! router replaces the cas unique with its own token in the reply, and restores it in the store.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use parking_lot::Mutex;
use servers::clock;

use crate::wire::reply::Reply;
use crate::wire::request::{KeyRequest, RequestRef};

/// How long a lease token stays valid, as in mcrouter.
const KEPT: Duration = Duration::from_secs(10);
/// Maximum number of lease tokens that the router remembers, at about 100 bytes each. The oldest are evicted
/// first.
const TOKENS_MAX: usize = 100_000;
/// The high bits of the router's tokens, as in mcrouter. Servers' cas uniques count from 1 and do not reach
/// this range.
const MARK: u64 = 0x7ace_b00c_0000_0000;
const MARK_BITS: u64 = 0xffff_ffff_0000_0000;

/// The lease tokens of this process. They survive a configuration change.
#[derive(Debug, Default)]
pub struct Leases {
    next: AtomicU64,
    kept: Mutex<TokenTable>,
    redirected: AtomicU64,
}

#[derive(Debug, Default)]
struct TokenTable {
    tokens: AHashMap<u64, Lease>,
    /// The lease tokens in order of creation, oldest first.
    ages: VecDeque<(Instant, u64)>,
}

#[derive(Debug)]
struct Lease {
    route: Arc<str>,
    child: usize,
    /// The server's cas unique for the lease.
    token: u64,
}

impl Leases {
    /// Whether a cas unique could be mistaken for one of the router's tokens.
    pub(crate) const fn looks_like_ours(token: u64) -> bool {
        token & MARK_BITS == MARK
    }

    /// Returns the number of outstanding lease tokens, and the number that clients have used so far.
    pub fn counts(&self) -> (usize, u64) {
        (
            self.kept.lock().tokens.len(),
            self.redirected.load(Ordering::Relaxed),
        )
    }

    fn keep(&self, lease: Lease, now: Instant) -> u64 {
        let token = MARK | (self.next.fetch_add(1, Ordering::Relaxed) & !MARK_BITS);
        let mut kept = self.kept.lock();
        while let Some(&(at, oldest)) = kept.ages.front()
            && (now.saturating_duration_since(at) >= KEPT || kept.ages.len() >= TOKENS_MAX)
        {
            kept.ages.pop_front();
            kept.tokens.remove(&oldest);
        }
        kept.ages.push_back((now, token));
        kept.tokens.insert(token, lease);
        token
    }

    fn redeem(&self, route: &str, token: u64) -> Option<(usize, u64)> {
        if !Self::looks_like_ours(token) {
            return None;
        }
        let mut kept = self.kept.lock();
        if *kept.tokens.get(&token)?.route != *route {
            return None;
        }
        let lease = kept.tokens.remove(&token)?;
        self.redirected.fetch_add(1, Ordering::Relaxed);
        Some((lease.child, lease.token))
    }
}

/// The lease pairing state of one FailoverRoute.
#[derive(Debug, Clone)]
pub(crate) struct LeasePairing {
    leases: Arc<Leases>,
    /// The FailoverRoute's name and number of children. A lease token's child index is valid only while both
    /// are unchanged.
    route: Arc<str>,
}

impl LeasePairing {
    /// Creates the pairing for the FailoverRoute called `name`.
    pub(crate) fn new(name: &str, children: usize, leases: &Arc<Leases>) -> Self {
        Self {
            leases: Arc::clone(leases),
            route: format!("{name}:failover_targets={children}").into(),
        }
    }

    /// Issues the token that the client gets in place of the cas unique of a lease that `child` granted.
    pub(crate) fn keep(&self, child: usize, token: u64) -> u64 {
        let lease = Lease {
            route: Arc::clone(&self.route),
            child,
            token,
        };
        self.leases.keep(lease, clock::now())
    }

    /// Returns the child that granted the lease and the server's cas unique. A token can be redeemed only
    /// once.
    pub(crate) fn redeem(&self, token: u64) -> Option<(usize, u64)> {
        self.leases.redeem(&self.route, token)
    }
}

/// How a request uses a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseUse {
    /// A get that requests a lease.
    Asks,
    /// The request is a store or delete that ends the lease with this token.
    Spends(u64),
}

impl LeaseUse {
    pub(crate) fn of(request: &RequestRef<'_>) -> Option<Self> {
        let used = request.read(|single| match single {
            KeyRequest::MetaGet(get) => (get.vivify.is_some() || get.recache.is_some()).then_some(Self::Asks),
            KeyRequest::MetaSet(set) => set.cas_compare.map(Self::Spends),
            KeyRequest::MetaDelete(delete) => delete.cas_compare.map(Self::Spends),
            _ => None,
        });
        used.flatten()
    }
}

impl Reply {
    /// Returns the cas unique if this reply grants a lease.
    pub(crate) fn lease_won(&self) -> Option<u64> {
        self.meta_flag_is_there(b'W').then(|| self.meta_flag(b'c'))?
    }
}

#[cfg(test)]
mod tests {
    use servers::clock;

    use super::{KEPT, Lease, Leases, MARK, TOKENS_MAX};
    use crate::route::tree::testing::tree;

    const ROUTE: &str = r#"{"type": "FailoverRoute", "name": "f", "children": ["PoolRoute|A", "PoolRoute|B"],
                            "enable_lease_pairing": true}"#;

    #[test]
    fn who_won_a_lease_from_the_second_child_stores_there() {
        let tree = tree(ROUTE);
        let story = tree.play(
            "mg k v c N30~",
            &[("a", &["timeout"]), ("b", &["EN~", "VA 0 c7 W~~"])],
        );
        let token = format!("c{MARK}");
        assert_eq!(
            story,
            format!("a: mg k v c N30~\nb: mg k v c~\nb: mg k v c N30~\n=> VA 0 {token} W~~")
        );
        let store = format!("ms k 1 C{MARK} T60~x~");
        assert_eq!(
            tree.play(&store, &[("a", &["NOT_FOUND~"]), ("b", &["HD~"])]),
            "b: ms k 1 C7 T60~x~\na: delete k~\n=> HD~",
            "where it was won, by the number it has there"
        );
        assert_eq!(
            tree.play(&store, &[("a", &["NF~"]), ("b", &["DELETED~"])]),
            format!("a: {store}\nb: delete k~\n=> NF~"),
            "once"
        );
    }

    #[test]
    fn what_the_first_child_gave_needs_no_token_and_stays_with_it() {
        let tree = tree(ROUTE);
        assert_eq!(
            tree.play("mg k v c N30~", &[("a", &["VA 0 c7 W~~"])]),
            "a: mg k v c N30~\n=> VA 0 c7 W~~"
        );
        assert_eq!(
            tree.play("ms k 1 C7~x~", &[("a", &["timeout"])]),
            "a: ms k 1 C7~x~\n=> timeout",
            "no other child has this lease"
        );
        assert_eq!(
            tree.play("ms k 1~x~", &[("a", &["timeout"]), ("b", &["HD~"])]),
            "a: ms k 1~x~\nb: ms k 1~x~\n=> HD~",
            "plain stores fail over as ever"
        );
        assert_eq!(
            tree.play("mg k v c~", &[("a", &["timeout"]), ("b", &["VA 1 c9~x~"])]),
            "a: mg k v c~\nb: mg k v c~\n=> VA 1 c9~x~",
            "nobody asked for a lease"
        );
    }

    #[test]
    fn tokens_expire_and_their_number_is_limited() {
        let leases = Leases::default();
        let lease = || Lease {
            route: "f".into(),
            child: 1,
            token: 5,
        };
        let start = clock::now();
        let first = leases.keep(lease(), start);
        assert_eq!(leases.redeem("g", first), None, "it is another route's");
        let later = leases.keep(lease(), start + KEPT);
        assert_eq!(leases.redeem("f", first), None, "too late");
        assert_eq!(leases.redeem("f", later), Some((1, 5)));
        for _ in 0..TOKENS_MAX + 10 {
            leases.keep(lease(), start + KEPT);
        }
        assert!(leases.counts().0 <= TOKENS_MAX);
        assert_eq!(leases.counts().1, 1);
    }
}

//! Failover policies: the order in which children are tried after the first, and how many.

use std::cell::Cell;
use std::num::NonZeroUsize;

use placement::{HashKind, Placement, hashed_part};

use super::errors::{FailoverError, are};
use crate::route::config::check::ConfigError;
use crate::route::pool::hash::settings::HashSettings;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, ReplyRef};

/// Order in which the children are tried, and how many. Example: `{"type": "LeastFailuresPolicy", "max_tries": 2}`
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(tag = "type", deny_unknown_fields)]
pub(super) enum PolicySettings {
    /// The order of the list.
    #[serde(rename = "InOrderPolicy", alias = "FailoverInOrderPolicy")]
    InOrder {
        /// Number of errors after which the client gets an error.
        max_tries: Option<NonZeroUsize>,
        /// Errors that do not count.
        #[serde(default)]
        exclude_errors: Vec<FailoverError>,
    },
    /// Children with the fewest errors in a row come first.
    #[serde(rename = "LeastFailuresPolicy")]
    LeastFailures { max_tries: NonZeroUsize },
    /// Each key has its own order, which is the same in all routers. It comes from hashes of the key with different
    /// salts.
    #[serde(rename = "DeterministicOrderPolicy")]
    DeterministicOrder {
        max_tries: NonZeroUsize,
        max_error_tries: NonZeroUsize,
        #[serde(default)]
        exclude_errors: Vec<FailoverError>,
        /// Allows a second request to the child that the first hash chose.
        #[serde(default)]
        ignore_normal_reply_index: bool,
        /// Prefers children of another failure domain.
        #[serde(default)]
        enable_failure_domains: bool,
        hash: Option<HashSettings>,
    },
    /// The order of rendezvous hashing with these tags.
    #[serde(rename = "RendezvousPolicy")]
    Rendezvous { tags: Option<Vec<String>> },
}

/// Settings of the policy that the handle may also have.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(super) struct OrderSettings {
    pub hash: Option<HashSettings>,
    tags: Option<Vec<String>>,
}

/// A validated `failover_policy`. Every policy tries the first child first.
#[derive(Debug, Clone)]
pub(super) struct Policy {
    order: Order,
    /// Maximum number of children to try.
    max_tries: usize,
    /// Number of errors after which the failover stops. TKO and excluded errors do not count.
    max_error_tries: usize,
    excluded: Vec<FailoverError>,
    /// Whether to avoid children in the same failure domain as an unreachable one.
    pub failure_domains: bool,
    /// Whether the server that the first child's hash chose may be tried again.
    again: bool,
}

#[derive(Debug, Clone)]
enum Order {
    /// The children are tried in the order in which the configuration lists them.
    ErrorList,
    /// The children with the fewest consecutive failures are tried first.
    LeastFailures,
    /// The order of the children is found by hashing the key with successive salts. Each key has its own
    /// order, which is the same in every router.
    Deterministic(Box<Placement>),
    /// The children are tried in the order of their rendezvous hash scores with these tags, highest first.
    Rendezvous(Vec<String>),
}

impl Policy {
    pub(super) const fn in_order() -> Self {
        Self {
            order: Order::ErrorList,
            max_tries: usize::MAX,
            max_error_tries: usize::MAX,
            excluded: Vec::new(),
            failure_domains: false,
            again: false,
        }
    }

    /// Whether the policy tries all children in list order, with no limit on tries or errors.
    pub(super) const fn is_in_order(&self) -> bool {
        matches!(self.order, Order::ErrorList)
            && self.max_tries == usize::MAX
            && self.max_error_tries == usize::MAX
    }

    /// Validates a policy for a handle with `children` children.
    pub(super) fn new(
        given: PolicySettings,
        order: OrderSettings,
        children: usize,
    ) -> Result<Self, ConfigError> {
        let policy = Self::in_order();
        Ok(match given {
            PolicySettings::InOrder {
                max_tries,
                exclude_errors,
            } => Self {
                max_error_tries: max_tries.map_or(usize::MAX, NonZeroUsize::get),
                excluded: exclude_errors,
                ..policy
            },
            PolicySettings::LeastFailures { max_tries } => Self {
                order: Order::LeastFailures,
                max_tries: max_tries.get(),
                ..policy
            },
            PolicySettings::DeterministicOrder {
                max_tries,
                max_error_tries,
                exclude_errors,
                ignore_normal_reply_index,
                enable_failure_domains,
                hash,
            } => {
                let hash = order
                    .hash
                    .or(hash)
                    .unwrap_or_else(|| HashSettings::of(HashKind::Ch3));
                if !matches!(hash.kind, HashKind::Ch3 | HashKind::WeightedCh3) {
                    let why = "DeterministicOrderPolicy only supports the hashes Ch3 and WeightedCh3";
                    return Err(ConfigError::here(why));
                }
                let names = (0..children.max(1)).map(|index| index.to_string()).collect();
                let placement = Placement::new(&hash.topology(names, None)).map_err(ConfigError::here)?;
                Self {
                    order: Order::Deterministic(Box::new(placement)),
                    max_tries: max_tries.get(),
                    max_error_tries: max_error_tries.get(),
                    excluded: exclude_errors,
                    failure_domains: enable_failure_domains,
                    again: ignore_normal_reply_index,
                }
            }
            PolicySettings::Rendezvous { tags } => {
                let tags = order.tags.or(tags).unwrap_or_default();
                if tags.len() + 1 != children {
                    let count = tags.len();
                    let of = children.saturating_sub(1);
                    let why = format!("{count} \"tags\" for the {of} children behind the first");
                    return Err(ConfigError::here(why));
                }
                Self {
                    order: Order::Rendezvous(tags),
                    ..policy
                }
            }
        })
    }

    /// Returns the order in which to try the children for `key`. `failures` holds each child's consecutive
    /// failures. `chosen` is the server index that the first child's hash picked, when the other children are
    /// those servers.
    pub(super) fn candidates<'t>(
        &'t self,
        key: &'t [u8],
        failures: &[Cell<u32>],
        chosen: Option<usize>,
    ) -> Candidates<'t> {
        let count = failures.len();
        let mut order: Vec<usize> = (0..count).collect();
        match &self.order {
            Order::ErrorList => {}
            Order::LeastFailures => order[1..].sort_by_key(|index| failures[*index].get()),
            Order::Deterministic(placement) => {
                let chosen = match chosen {
                    Some(place) if !self.again => Some(place + 1),
                    _ => None,
                };
                return Candidates {
                    left: self.max_tries.min(count),
                    order: Rest::Salted(Salted {
                        placement,
                        key,
                        salt: FIRST_SALT,
                        asked: Vec::new(),
                        passed_by: chosen.filter(|child| *child < count),
                    }),
                };
            }
            Order::Rendezvous(tags) => {
                let score = |index: &usize| {
                    let tag = tags.get(index - 1).map_or("", String::as_str);
                    placement::spooky64(&[hashed_part(key), tag.as_bytes()].concat())
                };
                order[1..].sort_by_key(|index| std::cmp::Reverse(score(index)));
            }
        }
        Candidates {
            left: self.max_tries,
            order: Rest::ErrorList(order.into_iter()),
        }
    }

    /// Whether a reply is an error that counts against `max_error_tries`.
    pub(super) fn counts(&self, reply: ReplyRef<'_>) -> bool {
        let tko = matches!(
            reply,
            ReplyRef::Failed {
                error: UpstreamError::Tko,
                ..
            }
        );
        !tko && !are(&self.excluded, reply)
    }

    pub(super) const fn max_error_tries(&self) -> usize {
        self.max_error_tries
    }
}

/// An iterator over a failover route's children, in the order in which they are tried.
pub(super) struct Candidates<'t> {
    left: usize,
    order: Rest<'t>,
}

enum Rest<'t> {
    ErrorList(std::vec::IntoIter<usize>),
    Salted(Salted<'t>),
}

/// Yields the first child, then the children that the key hashes to with the salts 2, 3 and so on, each once.
struct Salted<'t> {
    placement: &'t Placement,
    key: &'t [u8],
    salt: u32,
    asked: Vec<usize>,
    /// The index of a child to skip, because the first child has already tried the same server.
    passed_by: Option<usize>,
}

/// The salt with which the key is hashed to choose the first failover child, as in mcrouter. The normal child
/// uses the unsalted key.
const FIRST_SALT: u32 = 2;
/// Maximum number of salts to try when searching for the next child.
const SALTS_MAX: u32 = 100;
/// For this many salted hashes, the search for the next failover child accepts only a child in another
/// failure domain. After that, it accepts any untried child.
const SALTS_FOR_A_DOMAIN: u32 = 75;

impl Candidates<'_> {
    /// Returns the next child to try. A child for which `shunned` is true is used only if no other is found.
    pub(super) fn next(&mut self, mut shunned: impl FnMut(usize) -> bool) -> Option<usize> {
        self.left = self.left.checked_sub(1)?;
        match &mut self.order {
            Rest::ErrorList(order) => order.next(),
            Rest::Salted(salted) => salted.next(&mut shunned),
        }
    }
}

impl Salted<'_> {
    fn next(&mut self, shunned: &mut dyn FnMut(usize) -> bool) -> Option<usize> {
        if self.asked.is_empty() {
            self.asked.push(0);
            return Some(0);
        }
        for attempt in 0..SALTS_MAX {
            let salted = [hashed_part(self.key), self.salt.to_string().as_bytes()].concat();
            self.salt += 1;
            let child = self.placement.owner_of_part(&salted);
            let known = self.asked.contains(&child) || self.passed_by == Some(child);
            if !known && (attempt >= SALTS_FOR_A_DOMAIN || !shunned(child)) {
                self.asked.push(child);
                return Some(child);
            }
        }
        None
    }
}

/// Whether a reply counts towards a child's consecutive failures.
pub(super) const fn is_error(reply: ReplyRef<'_>) -> bool {
    reply.failed() || matches!(reply.kind(), Kind::UnknownCommand)
}

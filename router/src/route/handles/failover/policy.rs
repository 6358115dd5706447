//! In which order a failover asks its children after the first, and how many of them.

use std::cell::Cell;
use std::num::NonZeroUsize;

use cluster::{HashKind, Placement, hashed_part};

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

/// `failover_policy`. The first child is always the first.
#[derive(Debug, Clone)]
pub(super) struct Policy {
    order: Order,
    /// Children that are asked at most.
    max_tries: usize,
    /// Failures after which it gives up; TKO, and those excluded, do not count.
    max_error_tries: usize,
    excluded: Vec<FailoverError>,
    /// What is not asked fails together with one that could not be asked.
    pub failure_domains: bool,
    /// The child that a hash below the first one chose may be asked again.
    again: bool,
}

#[derive(Debug, Clone)]
enum Order {
    /// As they are listed.
    ErrorList,
    /// Those with the fewest failures in a row first.
    LeastFailures,
    /// By the key's hash with one salt after another: each key its own order, the same in every router.
    Deterministic(Box<Placement>),
    /// By rendezvous with these tags, highest first.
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

    /// Whether it asks one child after the other, however many fail.
    pub(super) const fn is_in_order(&self) -> bool {
        matches!(self.order, Order::ErrorList)
            && self.max_tries == usize::MAX
            && self.max_error_tries == usize::MAX
    }

    /// For a handle with so many children.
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
                    let (count, of) = (tags.len(), children.saturating_sub(1));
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

    /// Whom to ask for this key, in turn; `failures` are those in a row, per child, and `chosen` is what a hash under the
    /// first child chose among the servers that are the others.
    pub(super) fn turns<'t>(
        &'t self,
        key: &'t [u8],
        failures: &[Cell<u32>],
        chosen: Option<usize>,
    ) -> Turns<'t> {
        let count = failures.len();
        let mut order: Vec<usize> = (0..count).collect();
        match &self.order {
            Order::ErrorList => {}
            Order::LeastFailures => order[1..].sort_by_key(|index| failures[*index].get()),
            Order::Deterministic(placement) => {
                let chosen = chosen.filter(|_| !self.again).map(|place| place + 1);
                return Turns {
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
                    cluster::spooky64(&[hashed_part(key), tag.as_bytes()].concat())
                };
                order[1..].sort_by_key(|index| std::cmp::Reverse(score(index)));
            }
        }
        Turns {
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

/// The children in the order in which they are asked.
pub(super) struct Turns<'t> {
    left: usize,
    order: Rest<'t>,
}

enum Rest<'t> {
    ErrorList(std::vec::IntoIter<usize>),
    Salted(Salted<'t>),
}

/// The first child, then those that the key's hash names with the salts 2, 3, …, each once.
struct Salted<'t> {
    placement: &'t Placement,
    key: &'t [u8],
    salt: u32,
    asked: Vec<usize>,
    /// What has been asked by way of the first child.
    passed_by: Option<usize>,
}

/// mcrouter's: the key itself is for the first child.
const FIRST_SALT: u32 = 2;
/// Salts that are tried to find one more child.
const SALTS_MAX: u32 = 100;
/// Of these so many that look for a child of another failure domain: when all have failed, any child will do.
const SALTS_FOR_A_DOMAIN: u32 = 75;

impl Turns<'_> {
    /// The next child; one that `shunned` says is taken only if no other is found.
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

/// Whether a child failed, for the count of failures in a row.
pub(super) const fn is_error(reply: ReplyRef<'_>) -> bool {
    reply.failed() || matches!(reply.kind(), Kind::UnknownCommand)
}

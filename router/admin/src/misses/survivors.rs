//! Estimates the reasons for misses of keys whose notes were lost with their items. This module does no I/O.
//!
//! If a router restarts together with all replicas of a key, it cannot tell whether a miss is a lost item or a new key.
//! Keys with a surviving replica serve as a control group: hashing spreads keys evenly, so both groups have the same
//! rate of ordinary misses. Only the misses above that rate count as lost items.

use std::collections::BTreeMap;

use miss_reason::{ByReason, Reason};

use super::judge::Loss;
use super::places::{Place, Rings, owners};

/// The share of the lost keys is found by placing this many.
const PROBES: u32 = 2048;
/// If a larger share is lost, the rest is too small for a control group.
const LOST_SHARE_MAX: f64 = 0.8;

/// The sampled misses of one pool in one round.
#[derive(Debug, Default)]
struct Round {
    /// Those of keys that have kept a server.
    kept: ByReason,
    /// Those of lost keys, with and without a usual reason of their own.
    explained: f64,
    unexplained: f64,
}

#[derive(Debug, Default)]
struct Pool {
    lost_share: f64,
    round: Round,
    /// The misses of the control group so far.
    usual: ByReason,
    /// The usual misses that the lost keys have yet to show. Chance spreads them unevenly over the rounds.
    expected: f64,
}

impl Pool {
    /// Returns the shares of the reasons among the round's unexplained misses.
    fn end_round(&mut self) -> Option<ByReason> {
        let round = std::mem::take(&mut self.round);
        if self.lost_share > LOST_SHARE_MAX {
            return None;
        }
        self.usual += round.kept;
        self.expected += round.kept.total() * self.lost_share / (1.0 - self.lost_share) - round.explained;
        if round.unexplained <= 0.0 {
            return None;
        }
        let usual = self.expected.clamp(0.0, round.unexplained);
        self.expected -= usual;
        let usual_share = usual / round.unexplained;
        let mut shares = self.usual.times(usual_share / self.usual.total().max(1.0));
        shares[Reason::NodeCold] += 1.0 - usual_share;
        Some(shares)
    }
}

/// The control groups for the restarts from before the router's start.
#[derive(Default)]
pub(super) struct Survivors {
    restarts: Vec<Loss>,
    pools: BTreeMap<String, Pool>,
}

impl Survivors {
    /// Begins anew if these restarts are other ones than in the round before.
    pub(super) fn begin_round(&mut self, losses: &[Loss], rings: &Rings) {
        let restarts = losses.iter().filter(|loss| loss.is_inherited && loss.is_certain);
        let known = self.restarts.iter().map(|loss| loss.mark);
        if restarts.clone().map(|loss| loss.mark).eq(known) {
            return;
        }
        self.restarts = restarts.cloned().collect();
        self.pools.clear();
        if self.restarts.is_empty() {
            return;
        }
        for (name, ring) in rings.iter() {
            let places = (0..PROBES).map(|number| {
                let key = format!("probe:{number}").into_bytes();
                Place {
                    pool: name.clone(),
                    servers: owners(ring, &key).cloned().collect(),
                    key,
                }
            });
            let lost: u32 = places.map(|place| u32::from(self.is_lost(&place))).sum();
            let pool = Pool {
                lost_share: f64::from(lost) / f64::from(PROBES),
                ..Pool::default()
            };
            self.pools.insert(name.clone(), pool);
        }
    }

    fn is_lost(&self, place: &Place) -> bool {
        self.restarts.iter().any(|loss| loss.keys.have(place))
    }

    /// Counts a miss. Its `reason` is `None` if it is unknown because of these restarts.
    pub(super) fn count(&mut self, place: &Place, reason: Option<Reason>, weight: f64) {
        let is_lost = self.is_lost(place);
        let Some(Pool { round, .. }) = self.pools.get_mut(&place.pool) else {
            return;
        };
        match reason {
            None => round.unexplained += weight,
            // These depend on the key's servers.
            Some(Reason::Unavailable | Reason::NodeCold | Reason::Remapped) => {}
            Some(_) if is_lost => round.explained += weight,
            Some(reason) => round.kept[reason] += weight,
        }
    }

    /// For each pool with a control group, the shares of the reasons among the misses that were counted without one.
    pub(super) fn end_round(&mut self) -> BTreeMap<String, ByReason> {
        let pools = self.pools.iter_mut();
        pools
            .filter_map(|(name, pool)| Some((name.clone(), pool.end_round()?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Pool, Reason};

    /// The lost items and the new keys among the unexplained misses, after rounds with these new keys in the control group.
    fn estimate(lost_share: f64, rounds: &[(f64, f64)]) -> [f64; 2] {
        let mut pool = Pool {
            lost_share,
            ..Pool::default()
        };
        let mut sum = super::ByReason::default();
        for (new_keys, unexplained) in rounds {
            pool.round.kept[Reason::Compulsory] = *new_keys;
            pool.round.unexplained = *unexplained;
            sum += pool.end_round().unwrap_or_default().times(*unexplained);
        }
        [Reason::NodeCold, Reason::Compulsory].map(|reason| sum[reason].round())
    }

    #[test]
    fn only_the_misses_beyond_those_of_the_surviving_keys_are_lost_items() {
        assert_eq!(estimate(1.0 / 3.0, &[(20.0, 110.0)]), [100.0, 10.0]);
        assert_eq!(estimate(1.0 / 3.0, &[(2000.0, 1000.0)]), [0.0, 1000.0]);
        assert_eq!(estimate(0.5, &[(1.0, 0.0), (0.0, 1.0)].repeat(50)), [0.0, 50.0]);
    }

    #[test]
    fn without_surviving_keys_the_reason_stays_unknown() {
        assert_eq!(estimate(1.0, &[(0.0, 100.0)]), [0.0, 0.0]);
    }
}

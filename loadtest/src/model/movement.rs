//! The keys that a resize moves with a given hash, and the memory that their migration needs.
//!
//! The user's server names are not known, so the figures are those of the worst servers: the worst places in the list
//! for a hash by position, and the largest shares for a ring.

use placement::{HashKind, Placement, Server, Topology, predict};

/// A larger fleet gets the worst case of its kind of hash, because its placement would take too long.
const PLACED_MAX: u64 = 128;
/// The servers of the ring whose shares are measured.
const RING_SERVERS: u64 = 48;
/// One in so many fleets has names that make its ring less even than the figures assume.
const RING_ODDS: f64 = 100.0;
/// Smaller differences of shares are rounding errors.
const EXACT: f64 = 1e-9;

/// The share of the items that have all their replicas on `lost` of these servers.
pub(crate) fn lost_share(lost: u64, servers: u64, replicas: u64) -> f64 {
    (0..replicas)
        .map(|copy| lost.saturating_sub(copy) as f64 / (servers - copy) as f64)
        .product()
}

/// The share of the keys that move if `hash % from` becomes `hash % to`.
pub(crate) fn moved_by_modulo(from: u64, to: u64) -> f64 {
    let mut divisor = from;
    let mut rest = to;
    while rest > 0 {
        (divisor, rest) = (rest, divisor % rest);
    }
    1.0 - divisor as f64 / from.max(to) as f64
}

/// The names sort as their numbers do, which matters to hashes that sort their servers.
fn topology(hash: HashKind, numbers: impl Iterator<Item = u64>) -> Topology {
    Topology::new(
        hash,
        numbers.map(|number| Server::new(format!("cache{number:03}:11211"))),
    )
}

/// Whether a ninth server moves most keys. It gets a ninth of them from a consistent hash.
pub(crate) fn is_modulo(hash: HashKind) -> bool {
    predict::remapped(&topology(hash, 0..8), &topology(hash, 0..9)) > 0.5
}

/// How a hash spreads keys over its servers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) hash: HashKind,
    is_modulo: bool,
    /// The coefficient of variation of the servers' shares. 0 unless the hash is a ring.
    variation: f64,
}

/// What a resize does to the keys, at worst.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Movement {
    /// The share of the keys that move.
    pub(crate) moved: f64,
    /// The same if only the end of the server list changes.
    pub(crate) moved_at_end: f64,
    /// The most that a server which stays holds during the migration, as a multiple of the mean before it. A moved
    /// item stays on its former server until the end. `None` if these servers take no keys.
    pub(crate) peak: Option<f64>,
    /// Whether servers both give and take keys.
    pub(crate) is_exchange: bool,
    /// The share of the servers that stay.
    staying: f64,
}

impl Spread {
    pub(crate) fn of(hash: HashKind) -> Self {
        let ring = Placement::new(&topology(hash, 0..RING_SERVERS)).ok();
        let shares = ring.and_then(|ring| ring.ring_shares()).unwrap_or_default();
        let squares = shares
            .iter()
            .map(|share| (share * RING_SERVERS as f64 - 1.0).powi(2));
        Self {
            hash,
            is_modulo: is_modulo(hash),
            variation: (squares.sum::<f64>() / (RING_SERVERS - 1) as f64).sqrt(),
        }
    }

    /// The factor by which the `some` largest of `all` servers exceed their even share. A share of a ring is a sum of
    /// arcs, so this is the tail of a gamma distribution, over all choices of these servers.
    fn excess(&self, some: u64, all: u64) -> f64 {
        let some = some.max(1) as f64;
        let all = all as f64;
        // PHP's rings have only 1,024 slots, so their shares become less even with more servers.
        let coarseness = match self.hash {
            HashKind::Php(_) => (all / RING_SERVERS as f64).sqrt().max(1.0),
            _ => 1.0,
        };
        let deviations = (2.0 * ((all / some).ln() + RING_ODDS.ln() / some)).sqrt();
        let above = deviations * self.variation * coarseness;
        (1.0 + above + above * above / 3.0).min(all / some)
    }

    /// The share of the keys that the `some` largest of `all` servers have.
    pub(crate) fn largest_share(&self, some: u64, all: u64) -> f64 {
        lost_share(some, all, 1) * self.excess(some, all)
    }

    /// The mean share of the keys that move: if the end of the list changes, and if the worst servers leave.
    fn moved(&self, from: u64, to: u64) -> [f64; 2] {
        let even = lost_share(from.abs_diff(to), from.max(to), 1);
        // For PHP's rings, the prediction is that of particular names.
        let is_placed =
            from.max(to) <= PLACED_MAX && !(matches!(self.hash, HashKind::Php(_)) && self.hash.is_by_name());
        let without_first = |first: u64| {
            let after = topology(self.hash, first..first + to);
            predict::remapped(&topology(self.hash, 0..from), &after)
        };
        let at_end = match () {
            () if is_placed => without_first(0),
            () if self.is_modulo => moved_by_modulo(from, to),
            () => even,
        };
        let worst = match () {
            () if to >= from || self.hash.is_by_name() => at_end,
            () if is_placed => without_first(1).max(without_first(from - to)).max(at_end),
            () => 1.0,
        };
        [at_end, worst].map(|moved| if moved > even + EXACT { moved } else { even })
    }

    pub(crate) fn movement(&self, from: u64, to: u64) -> Movement {
        let changed = from.abs_diff(to);
        let most = from.max(to);
        let [at_end, worst] = self.moved(from, to);
        let exchanged = worst - lost_share(changed, most, 1);
        let uneven = self.largest_share(changed, most) - lost_share(changed, most, 1);
        let shrinkage = from as f64 / to as f64;
        let peak = match (to < from, exchanged > 0.0) {
            (false, false) => None,
            (false, true) => Some(1.0 + exchanged),
            // A server whose place in the list changes can get none but new keys.
            (true, true) if !self.hash.is_by_name() => Some(1.0 + shrinkage),
            (true, _) => Some(shrinkage * (1.0 + exchanged)),
        };
        Movement {
            moved: (worst + uneven).min(1.0),
            moved_at_end: (at_end + uneven).min(1.0),
            peak: peak.map(|peak| peak * self.excess(1, from.min(to))),
            is_exchange: exchanged > 0.0,
            staying: from.min(to) as f64 / from as f64,
        }
    }
}

impl Movement {
    /// The most that the migration evicts, as a share of the items, if they take the share `filled` of the memory.
    pub(crate) fn evicted(&self, filled: f64) -> f64 {
        let excess = self.peak.map_or(0.0, |peak| peak - 1.0 / filled);
        (self.staying * excess).clamp(0.0, self.moved)
    }
}

#[cfg(test)]
mod tests {
    use placement::{HashKind, Placement, Server, Topology};
    use rand::RngExt as _;
    use rand::seq::SliceRandom as _;

    use super::{Spread, lost_share, moved_by_modulo};
    use crate::model::limits::Dashboard;
    use crate::workload::seed::stream;

    const KEYS: usize = 12_000;
    const SEED: u64 = 1;

    #[test]
    fn copies_and_hashes_decide_what_is_lost() {
        assert_eq!(
            [1, 2, 3].map(|replicas| lost_share(2, 5, replicas)),
            [0.4, 0.1, 0.0]
        );
        assert_eq!([10, 16, 4].map(|to| moved_by_modulo(8, to)), [0.8, 0.5, 0.5]);
    }

    /// The number of each key's server.
    fn owners(hash: HashKind, fleet: u32, servers: &[usize], keys: &[String]) -> Vec<usize> {
        let names = servers
            .iter()
            .map(|number| Server::new(format!("10.0.{fleet}.{}:11211", 100 + number)));
        let placement = Placement::new(&Topology::new(hash, names)).unwrap();
        Vec::from_iter(keys.iter().map(|key| servers[placement.owner(key.as_bytes())]))
    }

    /// The sum of the weights of each server's keys.
    fn by_server(owners: &[usize], weights: &[f64]) -> [f64; 50] {
        let mut sums = [0.0; 50];
        owners
            .iter()
            .zip(weights)
            .for_each(|(server, weight)| sums[*server] += weight);
        sums
    }

    /// Four standard deviations of a share of the keys.
    fn chance(share: f64) -> f64 {
        4.0 * (share / KEYS as f64).sqrt()
    }

    #[test]
    fn with_the_busiest_server_the_limit_holds_for_hot_keys_that_move_to_new_servers() {
        let mut random = stream(SEED, "placements", 0);
        for (alpha, from, to) in [
            (0.99, 3, 4),
            (0.99, 8, 10),
            (0.99, 4, 8),
            (0.7, 3, 4),
            (1.2, 3, 4),
        ] {
            let weights = Vec::from_iter((1..=2_000).map(|rank| f64::from(rank).powf(-alpha)));
            let sum: f64 = weights.iter().sum();
            for placement in 0..60 {
                let mut shares = vec![0.0; from];
                let mut moved = 0.0;
                for weight in &weights {
                    shares[random.random_range(0..from)] += weight / sum;
                    moved += f64::from(random.random_range(0..to) >= from) * weight / sum;
                }
                let site = Dashboard {
                    items: 2e3,
                    reads: 1.0,
                    hit_rate: 1.0,
                    ttl_seconds: None,
                    sets: None,
                    evictions: None,
                    busiest: shares.into_iter().reduce(f64::max),
                };
                let new = (to - from) as u64;
                let from = from as u64;
                let to = to as u64;
                let limit = site.lost_to_new_servers(lost_share(new, to, 1), new, from);
                assert!(
                    moved <= limit,
                    "{alpha}, {from} to {to}, placement {placement}: {moved}, limit {limit}"
                );
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn each_limit_holds_against_a_count_for_all_hashes_skews_and_fleet_sizes() {
        let mut random = stream(SEED, "fleets", 0);
        let keys = Vec::from_iter((0..KEYS).map(|_| format!("user:{:x}", random.random::<u64>())));
        let skews = [0.0, 0.7, 0.99, 1.3].map(|alpha: f64| {
            let weights = Vec::from_iter((1..=KEYS).map(|rank| (rank as f64).powf(-alpha)));
            let sum: f64 = weights.iter().sum();
            Vec::from_iter(weights.iter().map(|weight| weight / sum))
        });
        let mut wrong = Vec::new();
        for name in HashKind::names() {
            let spread = Spread::of(name.parse().unwrap());
            for (from, to) in [
                (1, 2),
                (2, 1),
                (3, 2),
                (4, 5),
                (4, 8),
                (8, 4),
                (8, 6),
                (8, 7),
                (8, 10),
                (25, 24),
                (40, 50),
            ] {
                let mut check = |what: &str, count: f64, limit: f64| {
                    if count > limit {
                        wrong.push(format!("{name}, {from} to {to}, {what}: {count}, limit {limit}"));
                    }
                };
                let mut after = Vec::from_iter(0..from.max(to));
                after.shuffle(&mut random);
                after.truncate(to);
                after.sort_unstable();
                let fleet = random.random_range(0..256);
                let old = owners(spread.hash, fleet, &Vec::from_iter(0..from), &keys);
                let new = owners(spread.hash, fleet, &after, &keys);
                let sum = |weights: &[f64], counts: &dyn Fn(usize) -> bool| -> f64 {
                    (0..KEYS).filter(|key| counts(*key)).map(|key| weights[key]).sum()
                };
                let even = &skews[0];
                let movement = spread.movement(from as u64, to as u64);
                let moved = sum(even, &|key| old[key] != new[key]);
                check("moved", moved, movement.moved + chance(moved));
                // A ring's limit is that of its worst names, which a fleet can be far from.
                if spread.variation <= 0.0 && to > from {
                    check("a useless limit", movement.moved, 2.0 * moved);
                }

                let mut evicted = 0.0;
                let room = 1.0 / from as f64;
                let [before, at_end] = [&old, &new].map(|owners| by_server(owners, even));
                let stays = Vec::from_iter(
                    old.iter()
                        .zip(&new)
                        .map(|(old, new)| f64::from(old == new) / KEYS as f64),
                );
                let kept = by_server(&old, &stays);
                for server in after.iter().copied().filter(|server| *server < from) {
                    let held = before[server];
                    let peak = held + (at_end[server] - kept[server]).max(0.0);
                    let limit = movement.peak.map_or(held, |peak| peak * room);
                    check("peak", peak, limit + chance(peak));
                    evicted += (peak - held.max(room)).max(0.0);
                }
                check("evicted", evicted, movement.evicted(1.0) + chance(1.0));

                for weights in &skews {
                    let busiest = by_server(&old, weights).into_iter().fold(0.0, f64::max);
                    let site = Dashboard {
                        items: KEYS as f64,
                        reads: 1.0,
                        hit_rate: 1.0,
                        ttl_seconds: None,
                        sets: None,
                        evictions: None,
                        busiest: Some(busiest),
                    };
                    let share = spread.largest_share(1, from as u64);
                    check("a restart", busiest, site.lost_hits(room, 1, from as u64) + 1e-9);
                    if std::ptr::eq(weights, even) {
                        check("the largest server", busiest, share + chance(busiest));
                    }
                    if to < from && !movement.is_exchange {
                        let lost = sum(weights, &|key| old[key] != new[key]);
                        let limit = site.lost_hits(movement.moved, (from - to) as u64, from as u64);
                        check("lost hits", lost, limit + 1e-9);
                    }
                }
            }
        }
        assert!(wrong.is_empty(), "seed {SEED}: {wrong:#?}");
    }
}

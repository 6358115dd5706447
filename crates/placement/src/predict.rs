//! Which share of the keys changes owner, and how even the shares are.

use std::collections::HashMap;

use crate::hash::clients::{Client, in_natural_order};
use crate::hash::kind::HashKind;
use crate::hash::topology::Topology;
use crate::hash::{point_counts, slot_owners};
use crate::server::Server;

/// The expected share of keys that move to a differently named server when `new` replaces `old`. It is exact
/// for rendezvous and for schemes that use list positions. For rings it is an average over server names, and
/// a particular ring deviates by [`ring_share_cv`].
///
/// For adding or removing one server in a pool of `n` servers of weight 1, it gives the well-known values:
///
/// | scheme | add one | remove the last | remove the `m`-th (from 0) of a list that closes up |
/// |---|---|---|---|
/// | modulo | n/(n+1) | (n-1)/n | (n-1)/n |
/// | ring, ketama, rendezvous | 1/(n+1) | 1/n | 1/n |
/// | jump, Ch3 | 1/(n+1) | 1/n | (n-1-m)/n + (1/n)(1 - 1/(n-1)) |
///
/// If a server is down but stays in the list, only its own keys are lost (see [`shares`]).
pub fn remapped(old: &Topology, new: &Topology) -> f64 {
    if old.hash != new.hash {
        return 1.0 - kept_by_chance(old, new);
    }
    let kept = match old.hash {
        HashKind::Rendezvous | HashKind::McrouterWeightedRendezvous => {
            kept_by_rendezvous(old, new, |server| server.weight.get())
        }
        HashKind::McrouterRendezvous => kept_by_rendezvous(old, new, |_| 1.0),
        HashKind::Ring { .. }
        | HashKind::Ketama { .. }
        | HashKind::KetamaLibmemcached(_)
        | HashKind::KetamaSpy(_)
        | HashKind::KetamaTwemproxy(_) => kept_by_ring(old, new),
        HashKind::Modulo(_) | HashKind::ModuloTwemproxy(_) | HashKind::Crc32 => kept_by_modulo(old, new),
        HashKind::Jump | HashKind::Ch3 | HashKind::ConstShard => kept_by_jump(old, new, |_| 1.0),
        HashKind::WeightedCh3 => kept_by_jump(old, new, |server| server.weight.get()),
        HashKind::Client(Client::Pymemcache) => kept_by_rendezvous(old, new, |_| 1.0),
        HashKind::Client(Client::Loki) => {
            let sorted = |topology: &Topology| Topology {
                servers: in_natural_order(&topology.servers),
                ..topology.clone()
            };
            kept_by_jump(&sorted(old), &sorted(new), |_| 1.0)
        }
        HashKind::Client(Client::Swift) => kept_by_second_point(old, new),
        HashKind::Client(client) if client.is_by_name() => kept_by_ring(old, new),
        HashKind::Client(_) | HashKind::Php(_) => kept_by_modulo(old, new),
    };
    1.0 - kept
}

/// The expected share of the keyspace of each server, in list order.
pub fn shares(topology: &Topology) -> Vec<f64> {
    let parts: Vec<f64> = match topology.hash {
        HashKind::Rendezvous | HashKind::McrouterWeightedRendezvous | HashKind::WeightedCh3 => topology
            .servers
            .iter()
            .map(|server| server.weight.get())
            .collect(),
        _ => point_counts(topology),
    };
    let total: f64 = parts.iter().sum();
    parts.into_iter().map(|part| part / total).collect()
}

/// Coefficient of variation (standard deviation over mean) of a server's share of a ring on which each of `servers`
/// has `points`: `sqrt((n - 1) / (n V + 1))`, about `1 / sqrt(V)`.
///
/// The share is Beta(V, (n-1)V) distributed: a sum of V of the nV spacings of uniform points. It is also how far the
/// share moved by adding or removing a server strays from its mean.
pub fn ring_share_cv(servers: u32, points: u32) -> f64 {
    let servers = f64::from(servers);
    let points = f64::from(points);
    ((servers - 1.0) / (servers * points + 1.0)).sqrt()
}

/// For every server name in either topology, its position in the old list and in the new list.
fn by_name<'a>(old: &'a Topology, new: &'a Topology) -> Vec<(Option<usize>, Option<usize>)> {
    let positions: HashMap<&str, usize> = new
        .servers
        .iter()
        .enumerate()
        .map(|(position, server)| (server.name.as_str(), position))
        .collect();
    let mut stayed = vec![false; new.servers.len()];
    let mut names = Vec::with_capacity(old.servers.len());
    for (position, server) in old.servers.iter().enumerate() {
        let after = positions.get(server.name.as_str()).copied();
        if let Some(after) = after {
            stayed[after] = true;
        }
        names.push((Some(position), after));
    }
    let came = stayed
        .iter()
        .enumerate()
        .filter(|(_, stayed)| !**stayed)
        .map(|(position, _)| (None, Some(position)));
    names.extend(came);
    names
}

/// The share of keys that keep their server when the hash scheme changes. Unrelated schemes agree only by
/// chance.
fn kept_by_chance(old: &Topology, new: &Topology) -> f64 {
    let before = shares(old);
    let after = shares(new);
    by_name(old, new)
        .into_iter()
        .map(|places| match places {
            (Some(old), Some(new)) => before[old] * after[new],
            _ => 0.0,
        })
        .sum()
}

/// The share of keys that keep their server under rendezvous hashing. Server `i` wins a key both before and
/// after with probability `1 / sum_j max(w_j / w_i, w'_j / w'_i)`. If no weight changes, the total is the
/// weight of the servers that stayed divided by the weight of all old and new servers.
fn kept_by_rendezvous(old: &Topology, new: &Topology, weight: impl Fn(&Server) -> f64) -> f64 {
    let names = by_name(old, new);
    let weights: Vec<(f64, f64)> = names
        .iter()
        .map(|&(before, after)| {
            let of = |topology: &Topology, place: Option<usize>| {
                place.map_or(0.0, |at| weight(&topology.servers[at]))
            };
            (of(old, before), of(new, after))
        })
        .collect();
    weights
        .iter()
        .filter(|(before, after)| *before > 0.0 && *after > 0.0)
        .map(|&(before, after)| {
            weights
                .iter()
                .map(|&(b, a)| (b / before).max(a / after))
                .sum::<f64>()
                .recip()
        })
        .sum()
}

/// The share of keys that keep their server on a ring. Merge the old and new points, and take the first point
/// at or after the key. If that point is on both rings, the key stays. Otherwise it stays only if the other
/// ring's next point belongs to the same server.
fn kept_by_ring(old: &Topology, new: &Topology) -> f64 {
    let before = point_counts(old);
    let after = point_counts(new);
    let total_before: f64 = before.iter().sum();
    let total_after: f64 = after.iter().sum();
    let of = |counts: &[f64], place: Option<usize>| place.map_or(0.0, |at| counts[at]);
    let mut all = 0.0;
    let mut kept = 0.0;
    for (place_before, place_after) in by_name(old, new) {
        let b = of(&before, place_before);
        let a = of(&after, place_after);
        all += b.max(a);
        kept += b.min(a) + (b - a).max(0.0) * a / total_after + (a - b).max(0.0) * b / total_before;
    }
    kept / all
}

/// Like [`kept_by_ring`], for rings where the second point after the key decides and all servers have equally
/// many points. Each point belongs to a server that stayed, left or joined, and exists only on the rings that
/// have this server.
fn kept_by_second_point(old: &Topology, new: &Topology) -> f64 {
    let mut stayed = 0.0;
    let mut left = 0.0;
    let mut came = 0.0;
    for place in by_name(old, new) {
        match place {
            (Some(_), Some(_)) => stayed += 1.0,
            (Some(_), None) => left += 1.0,
            (None, _) => came += 1.0,
        }
    }
    let all: f64 = stayed + left + came;
    // The probability that the next point is on both the old and the new ring.
    let both = stayed / all;
    // If the next point is on only one ring, the other ring must reach the same server by chance.
    let old_first = (stayed / (stayed + came) + came * both) / all;
    let new_first = (stayed / (stayed + left) + left * both) / all;
    (stayed * both + left * old_first + came * new_first) / all
}

/// The share of keys that keep their server under modulo hashing. If `i` and `j` are congruent modulo
/// `gcd(n, m)`, then `h mod n = i` and `h mod m = j` both hold for one in `lcm(n, m)` hashes.
fn kept_by_modulo(old: &Topology, new: &Topology) -> f64 {
    let before = slots(old);
    let after = slots(new);
    let divisor = gcd(before.len(), after.len());
    let mut by_residue: HashMap<(&str, usize), u32> = HashMap::new();
    for (slot, name) in before.iter().enumerate() {
        *by_residue.entry((name, slot % divisor)).or_default() += 1;
    }
    let matches: f64 = after
        .iter()
        .enumerate()
        .filter_map(|(slot, name)| by_residue.get(&(*name, slot % divisor)))
        .map(|&count| f64::from(count))
        .sum();
    matches / (count(before.len()) / count(divisor) * count(after.len()))
}

/// The name of the server that owns each modulo slot.
fn slots(topology: &Topology) -> Vec<&str> {
    slot_owners(topology)
        .into_iter()
        .map(|index| topology.servers[index].name.as_str())
        .collect()
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// The share of keys that keep their server under jump hash or Ch3. Going from `n` to `m > n` buckets, a key
/// keeps its bucket with probability n/m, and otherwise gets one of the new buckets. In WeightedCh3, the same
/// hash decides acceptance in both topologies, and a rejected key is rehashed.
fn kept_by_jump(old: &Topology, new: &Topology, weight: impl Fn(&Server) -> f64) -> f64 {
    let (short, long) = if old.servers.len() <= new.servers.len() {
        (old, new)
    } else {
        (new, old)
    };
    let n = short.servers.len();
    let m = long.servers.len();
    let share_short = shares_by(short, &weight);
    let share_long = shares_by(long, &weight);
    let place_in_long: HashMap<&str, usize> = long
        .servers
        .iter()
        .enumerate()
        .map(|(place, server)| (server.name.as_str(), place))
        .collect();
    let place_in_short: HashMap<&str, usize> = short
        .servers
        .iter()
        .enumerate()
        .map(|(place, server)| (server.name.as_str(), place))
        .collect();

    // Each attempt has three outcomes: both topologies accept the same server; one accepts and the other
    // reaches that server in a later attempt; or both reject.
    let mut kept = 0.0;
    let mut refused = 0.0;
    let mut pair = |a: &Server, b: &Server, probability: f64| {
        let x = weight(a);
        let y = weight(b);
        if a.name == b.name {
            kept += probability * x.min(y);
        }
        let later_in_long = place_in_long
            .get(a.name.as_str())
            .map_or(0.0, |&place| share_long[place]);
        let later_in_short = place_in_short
            .get(b.name.as_str())
            .map_or(0.0, |&place| share_short[place]);
        kept += probability * ((x - y).max(0.0) * later_in_long + (y - x).max(0.0) * later_in_short);
        refused += probability * (1.0 - x.max(y));
    };
    for (a, b) in short.servers.iter().zip(&long.servers) {
        pair(a, b, count(m).recip());
    }
    for a in &short.servers {
        for b in &long.servers[n..] {
            pair(a, b, (count(n) * count(m)).recip());
        }
    }
    kept / (1.0 - refused)
}

fn shares_by(topology: &Topology, weight: impl Fn(&Server) -> f64) -> Vec<f64> {
    let total: f64 = topology.servers.iter().map(&weight).sum();
    topology
        .servers
        .iter()
        .map(|server| weight(server) / total)
        .collect()
}

#[expect(clippy::cast_precision_loss, reason = "a number of servers or slots")]
fn count(servers: usize) -> f64 {
    servers as f64
}

#[cfg(test)]
mod tests {
    use super::ring_share_cv;
    use crate::{Placement, Server, Topology};

    /// Builds `rings` rings with different server names. Returns the coefficient of variation of the shares,
    /// the mean of the largest share, and the sorted largest shares. Shares are relative to an even share.
    fn imbalance(hash: &str, servers: u32, rings: u32) -> (f64, f64, Vec<f64>) {
        let (n, rings_f) = (f64::from(servers), f64::from(rings));
        let mut squares = 0.0;
        let mut largest = Vec::new();
        for ring in 0..rings {
            let names = (0..servers).map(|server| Server::new(format!("10.{ring}.0.{server}:11211")));
            let placement = Placement::new(&Topology::new(hash.parse().unwrap(), names)).unwrap();
            let shares = placement.ring_shares().unwrap();
            assert!((shares.iter().sum::<f64>() - 1.0).abs() < 1e-9);
            squares += shares.iter().map(|share| (share * n - 1.0).powi(2)).sum::<f64>() / n;
            largest.push(shares.iter().copied().fold(0.0, f64::max) * n);
        }
        largest.sort_by(f64::total_cmp);
        (
            (squares / rings_f).sqrt(),
            largest.iter().sum::<f64>() / rings_f,
            largest,
        )
    }

    /// Shares are Beta(V, (n-1)V) distributed, so their spread has a formula. With 160 points and up to 16
    /// servers, the largest share is at most 25 % above even in 95 % of the rings.
    #[test]
    fn rings_are_as_uneven_as_the_formula_says() {
        for (servers, points, mean_of_largest) in [
            (4, 40, 1.17),
            (4, 100, 1.11),
            (4, 160, 1.08),
            (8, 160, 1.11),
            (10, 160, 1.13),
            (32, 160, 1.16),
            (10, 640, 1.06),
        ] {
            for scheme in ["ketama", "ring"] {
                let hash = format!("{scheme}:{points}");
                let (cv, mean, largest) = imbalance(&hash, servers, 200);
                let expected = ring_share_cv(servers, points);
                assert!(
                    (cv / expected - 1.0).abs() < 0.15,
                    "{hash}, {servers} servers: {cv} against {expected}"
                );
                assert!(
                    (mean - mean_of_largest).abs() < 0.02,
                    "{hash}, {servers} servers: largest {mean}"
                );
                if points == 160 && servers <= 16 {
                    assert!(cv <= if servers <= 5 { 0.12 } else { 0.11 }, "{hash}: {cv}");
                    assert!(
                        largest[190] <= 1.25,
                        "{hash}, {servers} servers: {}",
                        largest[190]
                    );
                }
            }
        }
    }

    /// The expected imbalance of a ring for each number of points comes from Lamping and Veach's jump hash
    /// paper.
    #[test]
    fn the_formula_is_the_papers_table() {
        for (points, cv) in [(1, 0.998), (10, 0.315), (100, 0.0997), (1000, 0.03157)] {
            assert!((ring_share_cv(1000, points) - cv).abs() < 0.002, "{points}");
        }
    }
}

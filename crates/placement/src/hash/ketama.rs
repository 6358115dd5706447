//! Computes the ring points for the ketama variants of libmemcached and twemproxy.
//!
//! All variants name their points `SERVER-0`, `SERVER-1` and so on, and omit port 11211 from the server name.
//! In the weighted variants, each MD5 digest of a point name yields four points. A server's point count is
//! proportional to its weight and is computed in single precision.

use super::key_hash::{KeyHash, md5_words};
use super::twemproxy::{self, without_default_port};
use crate::server::Server;

/// libmemcached's and twemproxy's points for a server of average weight.
pub(super) const KETAMA_POINTS: u32 = 160;

/// How a ketama variant generates its ring points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Points {
    /// libmemcached's `KETAMA_WEIGHTED`: MD5, `average` points for a server of average weight.
    Weighted { average: u32 },
    /// libmemcached's `KETAMA`: 100 points per server, each hashed from its own name. If any weight is above
    /// 1, the library switches to weighted points.
    PerServer { hash: KeyHash, name: PointName },
    /// twemproxy's ring: a server of average weight gets 160 points, and the servers are sorted as twemproxy
    /// sorts them.
    Twemproxy,
}

/// The format of the server prefix in a ring point's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PointName {
    /// A ring point's name starts with `HOST:PORT`, or with only `HOST` if the port is 11211.
    Libmemcached,
    /// `/HOST:PORT`: an unresolved Java socket address.
    Spymemcached,
}

impl PointName {
    fn of(self, server: &Server, point: u32) -> String {
        match self {
            Self::Libmemcached => format!("{}-{point}", without_default_port(&server.name)),
            Self::Spymemcached => format!("/{}-{point}", server.name),
        }
    }
}

/// libmemcached's number of points per server in unweighted mode.
const PER_SERVER: u32 = 100;

/// The continuum of these servers: (position, index). A server of weight 0 has no points, as if it were not listed.
pub(super) fn points(servers: &[Server], flavour: Points) -> Vec<(u32, u32)> {
    let listed = (0..).zip(servers);
    match flavour {
        Points::Weighted { average } => weighted(listed, average, PointName::Libmemcached),
        Points::Twemproxy => weighted(
            twemproxy::in_order(servers),
            KETAMA_POINTS,
            PointName::Libmemcached,
        ),
        Points::PerServer { name, .. } if servers.iter().any(|server| server.weight.get() > 1.0) => {
            weighted(listed, KETAMA_POINTS, name)
        }
        Points::PerServer { hash, name } => listed
            .filter(|(_, server)| server.weight.get() > 0.0)
            .flat_map(|(index, server)| {
                (0..PER_SERVER).map(move |point| (hash.hash(name.of(server, point).as_bytes()), index))
            })
            .collect(),
    }
}

fn weighted<'a>(
    servers: impl Iterator<Item = (u32, &'a Server)>,
    average: u32,
    name: PointName,
) -> Vec<(u32, u32)> {
    let live: Vec<_> = servers.filter(|(_, server)| server.weight.get() > 0.0).collect();
    let total: f64 = live.iter().map(|(_, server)| server.weight.get()).sum();
    let mut points = Vec::with_capacity(live.len() * average as usize);
    for &(index, server) in &live {
        for digest in 0..digests(server.weight.get(), total, live.len(), average) {
            points.extend(md5_words(name.of(server, digest).as_bytes()).map(|point| (point, index)));
        }
    }
    points
}

/// The number of MD5 digests for a server: `floor(weight / total * average / 4 * live + 1e-10)`. It uses
/// `f32` and the same order of operations as the original C code.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "the originals' own float arithmetic; a result is at most servers * average / 4"
)]
pub(super) fn digests(weight: f64, total: f64, live: usize, average: u32) -> u32 {
    let share = weight as f32 / total as f32;
    (share * average as f32 / 4.0 * live as f32 + 0.000_000_000_1).floor() as u32
}

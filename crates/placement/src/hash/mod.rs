//! Maps a key to its owner in a topology. Each hash scheme has its own file, and [`placement::Placement`] is
//! the entry point.

use kind::HashKind;
use topology::Topology;

pub(crate) mod ch3;
pub(crate) mod clients;
mod const_shard;
pub(crate) mod error;
pub(crate) mod hash_stop;
pub(crate) mod hashing;
mod jump;
mod ketama;
pub(crate) mod key_hash;
pub(crate) mod kind;
mod mcrouter_rendezvous;
mod modulo;
mod murmur64a;
mod natural;
pub(crate) mod owners;
pub(crate) mod php;
pub(crate) mod placement;
pub(crate) mod preference;
mod rendezvous;
mod ring;
pub(crate) mod spooky;
pub(crate) mod topology;
mod twemproxy;
#[cfg(test)]
mod vectors;

/// How many points or slots each server has, in list order; 1 each where a scheme has neither.
pub(crate) fn point_counts(topology: &Topology) -> Vec<f64> {
    let servers = &topology.servers;
    let counted = |points: Vec<(u32, u32)>| {
        let mut counts = vec![0.0; servers.len()];
        for (_, index) in points {
            counts[index as usize] += 1.0;
        }
        counts
    };
    match topology.hash {
        HashKind::Ring { points } => servers
            .iter()
            .map(|server| ring::own_point_count(server, points))
            .collect(),
        HashKind::ModuloTwemproxy(_) => servers.iter().map(|server| server.weight.get()).collect(),
        HashKind::Client(clients::Client::PythonMemcached) => {
            servers.iter().map(|server| server.weight.get()).collect()
        }
        HashKind::Php(client) => counted(
            client
                .slots(servers)
                .into_iter()
                .map(|index| (0, index))
                .collect(),
        ),
        HashKind::Client(client) => match clients::points(client, servers) {
            points if points.is_empty() => vec![1.0; servers.len()],
            points => counted(points),
        },
        _ => match topology.hash.ketama_points() {
            Some(flavour) => counted(ketama::points(servers, flavour)),
            None => vec![1.0; servers.len()],
        },
    }
}

/// For a modulo scheme, the list position of the server that owns each slot.
pub(crate) fn slot_owners(topology: &Topology) -> Vec<usize> {
    match topology.hash {
        HashKind::ModuloTwemproxy(_) => twemproxy::slots(&topology.servers)
            .flat_map(|(index, slots)| (0..slots).map(move |_| index as usize))
            .collect(),
        HashKind::Client(client) => {
            let slots = clients::slots(client, &topology.servers);
            slots.into_iter().map(|index| index as usize).collect()
        }
        HashKind::Php(client) => {
            let slots = client.slots(&topology.servers);
            slots.into_iter().map(|index| index as usize).collect()
        }
        _ => (0..topology.servers.len()).collect(),
    }
}

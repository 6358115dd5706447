//! Logs the beginning and the end of each resize, with its servers and its effect.

use coordination::records::PoolRecord;
use placement::transition::{Phase, Server};
use tracing::info;

use crate::progress_log::progress;

/// A server as `--sharded` and `hearth add` take it.
pub(super) fn entry(server: &Server) -> String {
    match server.name == server.address {
        true => server.address.clone(),
        false => format!("{}={}", server.name, server.address),
    }
}

/// The servers of `list` that `other` lacks. `None` if there are none.
fn only_in(list: &[Server], other: &[Server]) -> Option<String> {
    let is_missing = |server: &&Server| other.iter().all(|one| one.address != server.address);
    let entries = Vec::from_iter(list.iter().filter(is_missing).map(entry));
    (!entries.is_empty()).then(|| entries.join(","))
}

/// Logs what has happened between two versions of a pool's record. A router can miss phases, even all of them.
pub(super) fn step(pool: &str, before: &PoolRecord, now: &PoolRecord, is_founding: bool) {
    let was_steady = before.phase == Phase::Steady;
    let is_steady = now.phase == Phase::Steady;
    let has_other_servers = before.new != now.new;
    let is_taken_back = !was_steady && has_other_servers && now.new == before.old;
    let joining = only_in(&now.new, &before.new);
    let leaving = only_in(&before.new, &now.new);
    if is_taken_back {
        let effect = "the pool returns to its former servers";
        info!(
            event = "resize_aborted",
            pool, joining, leaving, effect, "resize aborted"
        );
    } else if has_other_servers || was_steady && !is_steady {
        let effect = match now.cold {
            true => "no items are migrated, so each key that moves misses once",
            false => "the items of the keys that move are migrated",
        };
        progress!(
            is_founding; event = "resize_began",
            pool, joining, leaving, effect, "resize began"
        );
    }
    if before.phase != now.phase {
        progress!(is_founding; pool, phase = now.phase.name(), "phase of a resize");
    }
    if is_steady && (!was_steady || has_other_servers) {
        let former = if was_steady { &before.new } else { &before.old };
        let joined = only_in(&now.new, former);
        let left = only_in(former, &now.new);
        let servers = now.new.len();
        progress!(
            is_founding; event = "resize_ended",
            pool, joined, left, servers, "resize ended"
        );
    }
}

//! Decides which keys may be stale when a router exchanges its records for those of another line.

use coordination::records::PoolRecord;
use placement::transition::Phase;

/// A change raises the epoch by 4. A takeover and each lost router add 1. With a larger difference between two lines,
/// one of them may have made two changes.
const WINNER_AHEAD_MAX: u64 = 8;
const LOSER_AHEAD_MAX: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stale {
    /// The keys that the former record placed on other servers.
    Moved,
    /// Any key may have moved away and back.
    All,
}

/// How this process has used its former records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Served {
    Never,
    InThisCluster,
    /// It has served in a cluster that was founded at this time, in Unix milliseconds.
    InClusterOf(u64),
}

/// Each side has missed the other's writes, unless both have sent each key to the same servers all the time.
pub fn stale_keys(was: &PoolRecord, now: &PoolRecord, served: Served) -> Option<Stale> {
    // A founder's list stands for the last request before its time.
    let is_first_list = matches!(served, Served::InClusterOf(founded) if was.wanted_unix_ms == 0 && now.wanted_unix_ms < founded);
    let is_same_request = was.wanted_unix_ms == now.wanted_unix_ms || is_first_list;
    let places_alike =
        (&was.hash, &was.new, &was.old, &was.spread) == (&now.hash, &now.new, &now.old, &now.spread);
    let begins_from = |fence: &PoolRecord, steady: &PoolRecord| {
        (fence.phase, steady.phase) == (Phase::Fence, Phase::Steady) && fence.old == steady.new
    };
    let is_next_phase = (was.epoch..=was.epoch + 2).contains(&now.epoch)
        && (is_same_request && was.new == now.new || begins_from(now, was) || begins_from(was, now));
    let is_only_behind = (was.wanted_unix_ms, was.epoch) <= (now.wanted_unix_ms, now.epoch);
    if places_alike && is_same_request || is_next_phase || served == Served::Never && is_only_behind {
        return None;
    }
    let is_near = now.epoch <= was.epoch + WINNER_AHEAD_MAX && was.epoch <= now.epoch + LOSER_AHEAD_MAX;
    match was.phase == Phase::Steady && (is_same_request || is_near) {
        true => Some(Stale::Moved),
        false => Some(Stale::All),
    }
}

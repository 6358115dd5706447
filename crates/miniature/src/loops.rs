//! Finds the keys that clients read round and round. A server that cannot hold them all has several stable states, and a
//! tiny difference chooses among them, so no replay predicts its hit rate.

use crate::trace::Trace;

/// Two gaps between the gets of a key are alike if they differ by at most one part in this many. Of the gaps of a key that
/// is read at random, about one pair in nine is alike, and one in five of those that fit into a short trace.
const ALIKE_PARTS: u32 = 5;

#[derive(Debug, Clone, Copy, Default)]
struct Gaps {
    /// The number of the key's last get, counted from 1, and the gets since the one before.
    last_get: u32,
    last_gap: u32,
    /// The pairs of gaps that are alike, less those that are not. `None` without a gap.
    regularity: Option<i32>,
}

/// Whether each key is read at regular distances. Some random keys pass by chance.
///
/// A key's first gap is compared with the latest first gap of another key, so the second round of a loop is enough.
pub(crate) fn regular_keys(trace: &Trace) -> Vec<Option<bool>> {
    let mut keys = vec![Gaps::default(); trace.keys];
    let mut last_first_gap = 0;
    for (get, step) in (1..).zip(trace.steps.iter().filter(|step| step.kind.is_get())) {
        let key = &mut keys[step.key as usize];
        let last_get = std::mem::replace(&mut key.last_get, get);
        if last_get == 0 {
            continue;
        }
        let gap = get - last_get;
        let other = match std::mem::replace(&mut key.last_gap, gap) {
            0 => std::mem::replace(&mut last_first_gap, gap),
            own => own,
        };
        let is_alike = gap.abs_diff(other) * ALIKE_PARTS <= gap.max(other);
        *key.regularity.get_or_insert(0) += if is_alike { 1 } else { -1 };
    }
    let is_regular = |key: &Gaps| key.regularity.map(|regularity| regularity > 0);
    keys.iter().map(is_regular).collect()
}

/// How many of the `misses` of each key belong to loops: those of regular keys, less what chance explains.
pub(crate) fn misses_of_loops(regular: &[Option<bool>], misses: impl Iterator<Item = f64>) -> f64 {
    let share_of = |is_regular: &Option<bool>| match is_regular {
        Some(true) => 1.0,
        Some(false) => -1.0 / f64::from(ALIKE_PARTS - 1),
        None => 0.0,
    };
    let by_key = regular.iter().map(share_of).zip(misses);
    by_key.map(|(share, misses)| share * misses).sum()
}

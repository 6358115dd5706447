//! Loops a trace without inflating its hit rate.
//!
//! Real traffic keeps bringing keys that were never asked for. In a plain repetition they all come again,
//! and every read hits. So the keys that the trace uses for the shortest time get new names in each round.

use super::{Row, Trace};
use crate::workload::keyspace::KeySpace;

/// To estimate how often new keys appear, the trace is split into this many parts, and the last one is
/// counted.
const PARTS: usize = 4;
/// The longest suffix of a renamed key.
const SUFFIX_LEN: usize = 12;

impl Trace {
    /// Returns the trace repeated `rounds` times. Each round brings new keys at the rate seen at the end of
    /// the original trace.
    #[must_use]
    pub(crate) fn repeated(self, rounds: u32) -> Self {
        let renewed = self.short_lived_keys();
        self.repeated_with(rounds, &renewed)
    }

    /// Returns the trace repeated `rounds` times. The `renewed` keys get new names in each round.
    pub(crate) fn repeated_with(self, rounds: u32, renewed: &[u32]) -> Self {
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        let mut value_lens = Vec::new();
        let mut scratch = Vec::new();
        let mut numbers: Vec<u32> = (0..self.keys.len()).collect();
        let length_ms = self.rows.last().map_or(0, |row| row.at_ms);
        let mut rows = Vec::new();
        for round in 0..rounds.max(1) {
            let named = if round == 0 {
                numbers.clone()
            } else {
                renewed.to_vec()
            };
            for key in named {
                let text = self.keys.text(key, &mut scratch);
                let suffix = if round == 0 {
                    String::new()
                } else {
                    format!("~{round}")
                };
                // Do not rename a key if the suffix would make it too long or overflow the key buffer.
                let end = u32::try_from(bytes.len() + text.len() + suffix.len()).ok();
                let Some(end) = end else {
                    continue;
                };
                if round != 0 && text.len() + SUFFIX_LEN > 250 {
                    continue;
                }
                bytes.extend(text.iter().chain(suffix.as_bytes()));
                numbers[key as usize] = u32::try_from(ends.len()).expect("fewer keys than bytes");
                ends.push(end);
                value_lens.push(self.keys.value_len(key));
            }
            rows.extend(self.rows.iter().map(|row| Row {
                at_ms: row.at_ms.saturating_add(length_ms.saturating_mul(round)),
                key: numbers[row.key as usize],
                ..*row
            }));
        }
        Self {
            name: self.name,
            rows,
            keys: KeySpace::listed(bytes, ends, value_lens),
        }
    }

    /// Picks the keys to rename in each repetition of the trace: those with the shortest span from first to
    /// last request, enough to match the trace's rate of new keys.
    fn short_lived_keys(&self) -> Vec<u32> {
        let mut spans = vec![(usize::MAX, 0); self.keys.len() as usize];
        for (at, row) in self.rows.iter().enumerate() {
            let span = &mut spans[row.key as usize];
            *span = (span.0.min(at), at);
        }
        let last_part = self.rows.len() - self.rows.len() / PARTS;
        let new = spans.iter().filter(|(first, _)| *first >= last_part).count() * PARTS;
        let mut keys: Vec<u32> = (0..self.keys.len()).collect();
        keys.sort_by_key(|key| spans[*key as usize].1.saturating_sub(spans[*key as usize].0));
        keys.truncate(new);
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::Trace;

    #[test]
    fn each_round_brings_new_keys_as_the_trace_does() {
        for (new_every, new_keys) in [(4, 1_000), (usize::MAX, 0)] {
            let row = |at: usize| match (at + 1) % new_every {
                0 => format!("{at},once{at},200\n"),
                _ => format!("{at},key{},200\n", at % 49),
            };
            let text = format!("time_s,key,size\n{}", (0..4_000).map(row).collect::<String>());
            let trace = Trace::of("trace", text.as_bytes()).unwrap().repeated(3);
            assert_eq!((trace.rows.len(), trace.keys.len()), (12_000, 49 + 3 * new_keys));
            assert!(trace.rows.is_sorted_by_key(|row| row.at_ms));
        }
    }
}

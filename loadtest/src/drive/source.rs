//! Request sources: either random draws from a key popularity and an operation mix, or the rows of a trace in
//! order.

use std::sync::Arc;

use rand::RngExt;

use crate::scenario::Mix;
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::{Popularity, Shift};
use crate::workload::seed::Random;
use crate::workload::trace::{self, Row};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Get,
    Set,
    Delete,
}

/// A get, set or delete for the load generator to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    pub op: Op,
    pub key: u32,
    pub value_len: u32,
    /// The request's time in its trace, in milliseconds. `ttl` is the trace's TTL in seconds, if it has one.
    pub at_ms: u32,
    pub ttl: Option<u32>,
}

/// Generates gets for keys that are requested only once. They reuse a range of key numbers, and a new version
/// suffix makes each use a distinct key.
#[derive(Debug, Clone)]
pub(crate) struct Lone {
    /// The fraction of gets for keys that are requested only once.
    pub share: f64,
    pub places: std::ops::Range<u32>,
    pub next: u32,
}

impl Lone {
    fn take(&mut self) -> u32 {
        let key = self.places.start + self.next;
        self.next = (self.next + 1) % (self.places.end - self.places.start).max(1);
        key
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Source {
    Drawn {
        popularity: Popularity,
        mix: Mix,
        random: Random,
        keys: Arc<KeySpace>,
        lone: Option<Lone>,
    },
    Replay {
        rows: Arc<[Row]>,
        position: usize,
        repeat: bool,
    },
}

impl Source {
    /// Returns the next request, or `None` when the trace has ended.
    pub(crate) fn next(&mut self) -> Option<Request> {
        match self {
            Self::Drawn {
                popularity,
                mix,
                random,
                keys,
                lone,
            } => {
                let op = match random.random::<f64>() {
                    x if x < mix.get => Op::Get,
                    x if x < mix.get + mix.set => Op::Set,
                    // The shares may sum to slightly less than 1 through rounding, so delete only if the mix
                    // has deletes.
                    _ if mix.delete > 0.0 => Op::Delete,
                    _ => Op::Get,
                };
                let key = match lone {
                    Some(lone) if op == Op::Get && random.random_bool(lone.share) => lone.take(),
                    _ => {
                        let drawn = match op {
                            Op::Set => popularity.draw_written(random),
                            Op::Get | Op::Delete => popularity.draw(random),
                        };
                        u32::try_from(drawn).expect("keys are counted in 32 bits")
                    }
                };
                Some(Request {
                    op,
                    key,
                    value_len: keys.value_len(key),
                    at_ms: 0,
                    ttl: None,
                })
            }
            Self::Replay {
                rows,
                position,
                repeat,
            } => {
                if *position >= rows.len() && *repeat {
                    *position = 0;
                }
                let row = rows.get(*position)?;
                *position += 1;
                Some(Self::request(row))
            }
        }
    }

    /// Returns the next trace row only if it satisfies `wanted`. A random source always returns a get.
    pub(crate) fn next_if(&mut self, wanted: impl Fn(&Request) -> bool) -> Option<Request> {
        match self {
            Self::Drawn { .. } => {
                let mut request = self.next()?;
                request.op = Op::Get;
                Some(request)
            }
            Self::Replay { rows, position, .. } => {
                let request = Self::request(rows.get(*position)?);
                wanted(&request).then(|| {
                    *position += 1;
                    request
                })
            }
        }
    }

    /// Changes which keys are popular. Has no effect on a trace.
    pub(crate) fn shift(&mut self, shift: Shift) {
        if let Self::Drawn { popularity, .. } = self {
            popularity.shift(shift);
        }
    }

    /// Returns the key with this popularity rank (0 is the most popular), or `None` for a trace.
    #[must_use]
    pub(crate) fn key_of_rank(&self, rank: u64) -> Option<u32> {
        match self {
            Self::Drawn { popularity, .. } => {
                u32::try_from(popularity.key_of_rank(rank.min(popularity.keys() - 1))).ok()
            }
            Self::Replay { .. } => None,
        }
    }

    fn request(row: &Row) -> Request {
        let op = match row.op {
            trace::Op::Get => Op::Get,
            trace::Op::Set => Op::Set,
            trace::Op::Delete => Op::Delete,
        };
        Request {
            op,
            key: row.key,
            value_len: row.value_len,
            at_ms: row.at_ms,
            ttl: row.ttl_seconds,
        }
    }

    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Drawn { .. } => false,
            Self::Replay {
                rows,
                position,
                repeat,
            } => *position >= rows.len() && !*repeat,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Lone, Op, Source};
    use crate::scenario::Mix;
    use crate::workload::keyspace::KeySpace;
    use crate::workload::popularity::Popularity;
    use crate::workload::seed::stream;
    use crate::workload::sizes::Distribution;
    use crate::workload::trace::{self, Row};

    #[test]
    fn the_mix_is_as_asked_within_four_standard_deviations() {
        let keys = KeySpace::numbered(100, &Distribution::Fixed(8.0), &Distribution::Fixed(10.0), 1);
        let mix = Mix {
            get: 0.7,
            set: 0.05,
            delete: 0.25,
        };
        let mut source = Source::Drawn {
            popularity: Popularity::uniform(100, 1),
            mix,
            random: stream(1, "requests", 0),
            keys: Arc::new(keys),
            lone: None,
        };
        let mut counts = [0_u32; 3];
        for _ in 0..100_000 {
            counts[match source.next().unwrap().op {
                Op::Get => 0,
                Op::Set => 1,
                Op::Delete => 2,
            }] += 1;
        }
        for (count, share) in counts.into_iter().zip([mix.get, mix.set, mix.delete]) {
            let sd = (share * (1.0 - share) / 100_000.0_f64).sqrt();
            assert!(
                (f64::from(count) / 100_000.0 - share).abs() < 4.0 * sd,
                "{counts:?}"
            );
        }
    }

    #[test]
    fn lone_keys_are_their_share_of_the_gets_and_never_the_same_within_all_places() {
        let keys = KeySpace::numbered(110, &Distribution::Fixed(8.0), &Distribution::Fixed(10.0), 1);
        let mut source = Source::Drawn {
            popularity: Popularity::uniform(100, 1),
            mix: Mix {
                get: 0.8,
                set: 0.2,
                delete: 0.0,
            },
            random: stream(1, "requests", 0),
            keys: Arc::new(keys),
            lone: Some(Lone {
                share: 0.1347,
                places: 100..110,
                next: 0,
            }),
        };
        let mut gets = 0_u32;
        let mut lone = Vec::new();
        for _ in 0..50_000 {
            let request = source.next().unwrap();
            gets += u32::from(request.op == Op::Get);
            if request.key >= 100 {
                assert_eq!(request.op, Op::Get);
                lone.push(request.key);
            }
        }
        let share = lone.len() as f64 / f64::from(gets);
        assert!(
            (share - 0.1347).abs() < 4.0 * (0.1347 * 0.8653 / 40_000.0_f64).sqrt(),
            "{share}"
        );
        assert!(lone.windows(2).all(|pair| pair[1] == 100 + (pair[0] - 99) % 10));
    }

    #[test]
    fn a_trace_is_replayed_in_order_and_again_if_asked() {
        let row = |key, op| Row {
            at_ms: 0,
            key,
            value_len: key * 10,
            op,
            ttl_seconds: None,
        };
        let rows: Arc<[Row]> = [
            row(1, trace::Op::Get),
            row(2, trace::Op::Set),
            row(1, trace::Op::Get),
        ]
        .into();
        let mut source = Source::Replay {
            rows: Arc::clone(&rows),
            position: 0,
            repeat: false,
        };
        let keys: Vec<u32> = std::iter::from_fn(|| source.next())
            .map(|request| request.key)
            .collect();
        assert_eq!(keys, [1, 2, 1]);
        assert!(source.is_empty() && source.next().is_none());
        let mut source = Source::Replay {
            rows,
            position: 3,
            repeat: true,
        };
        assert!(!source.is_empty());
        assert_eq!(source.next().unwrap().key, 1);
        assert_eq!(source.next_if(|request| request.op == Op::Get), None);
        assert_eq!(source.next().unwrap().op, Op::Set);
    }
}

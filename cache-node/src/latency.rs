//! Sampled request latency, from parsing the first byte to buffering the reply. Each thread times one request
//! every few hundred batches, so other requests have no overhead.

use std::time::Duration;

use service::exposition::Exposition;

use protocol::binary::{MAGIC, Operation};

use crate::counters::Counter;

/// Maximum number of batches between two latency samples.
const SAMPLE_BATCHES_MAX: u16 = 512;
/// A lightly loaded thread samples about this often, so that the latency chart has no gaps.
const SAMPLE_GAP: Duration = Duration::from_millis(100);

/// Returns how many request batches to wait until the next latency sample, given that the last `batches`
/// batches lasted `took`.
pub(crate) fn batches_until_sample(batches: u16, took: Duration) -> u16 {
    let in_a_gap = u128::from(batches) * SAMPLE_GAP.as_micros() / took.as_micros().max(1);
    u16::try_from(in_a_gap)
        .unwrap_or(u16::MAX)
        .clamp(1, SAMPLE_BATCHES_MAX)
}

/// Bucket bounds double from [`FIRST_NANOS`]. The last bounded bucket ends at 0.5 s.
const BUCKETS: usize = 22;
const FIRST_NANOS: u64 = 250;

/// The command type of a request, judged by its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(usize)]
pub(crate) enum Kind {
    Get = 0,
    Set = 1,
    Delete = 2,
    Touch = 3,
    Arithmetic = 4,
    Other = 5,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Get, "get"),
    (Kind::Set, "set"),
    (Kind::Delete, "delete"),
    (Kind::Touch, "touch"),
    (Kind::Arithmetic, "arithmetic"),
    (Kind::Other, "other"),
];

impl Kind {
    /// Returns the command type of the request at the start of `input`.
    pub(crate) fn of(input: &[u8]) -> Self {
        if let [MAGIC, opcode, ..] = input {
            return match Operation::from_opcode(*opcode) {
                Some(Operation::Get) => Self::Get,
                Some(Operation::Store(_)) => Self::Set,
                Some(Operation::Delete) => Self::Delete,
                Some(Operation::Touch | Operation::GetAndTouch) => Self::Touch,
                Some(Operation::Arith(_)) => Self::Arithmetic,
                _other => Self::Other,
            };
        }
        let end = input.iter().position(|byte| matches!(byte, b' ' | b'\r' | b'\n'));
        match &input[..end.unwrap_or(input.len())] {
            b"get" | b"gets" | b"mg" => Self::Get,
            b"set" | b"add" | b"replace" | b"append" | b"prepend" | b"cas" | b"ms" => Self::Set,
            b"delete" | b"md" => Self::Delete,
            b"touch" | b"gat" | b"gats" => Self::Touch,
            b"incr" | b"decr" | b"ma" => Self::Arithmetic,
            _other => Self::Other,
        }
    }
}

/// The latency histograms of one worker thread. Only that thread writes them, and any thread may read them.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    kinds: [Histogram; KINDS.len()],
}

#[derive(Debug, Default)]
struct Histogram {
    /// Bucket `index` counts the samples above the previous bound and up to `FIRST_NANOS << index`
    /// nanoseconds. The last bucket is unbounded.
    buckets: [Counter; BUCKETS + 1],
    nanos: Counter,
}

impl Latency {
    pub(crate) fn note(&self, kind: Kind, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let histogram = &self.kinds[kind as usize];
        histogram.buckets[bucket(nanos)].add(1);
        histogram.nanos.add(nanos);
    }
}

fn bucket(nanos: u64) -> usize {
    (0..BUCKETS)
        .find(|index| nanos <= FIRST_NANOS << index)
        .unwrap_or(BUCKETS)
}

/// Latency sample counts per bucket, summed over all threads and command types.
pub(crate) type Sampled = [u64; BUCKETS + 1];

pub(crate) fn sampled<'l>(threads: impl Iterator<Item = &'l Latency>) -> Sampled {
    let mut sum = [0; BUCKETS + 1];
    for histogram in threads.flat_map(|thread| &thread.kinds) {
        let counted = sum.iter_mut().zip(&histogram.buckets);
        counted.for_each(|(sum, bucket)| *sum += bucket.get());
    }
    sum
}

/// The `share` quantile, in seconds, of the samples between two snapshots. Interpolates linearly within a
/// bucket.
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
pub(crate) fn quantile(now: &Sampled, before: &Sampled, share: f64) -> Option<f64> {
    let new = now
        .iter()
        .zip(before)
        .map(|(now, before)| now.saturating_sub(*before));
    let new: Vec<f64> = new.map(|count| count as f64).collect();
    let total: f64 = new.iter().sum();
    let mut left = share * total;
    for (index, count) in new.into_iter().enumerate() {
        if count > 0.0 && left <= count {
            let end = (FIRST_NANOS << index) as f64;
            let start = if index == 0 { 0.0 } else { end / 2.0 };
            return Some((start + (end - start) * left / count) / 1e9);
        }
        left -= count;
    }
    None
}

/// Writes the latency histogram of each command type to the metrics page, summed over all threads.
pub(crate) fn write<'l>(threads: impl Iterator<Item = &'l Latency> + Clone, page: &mut Exposition) {
    let name = "cache_node_command_seconds";
    let help = "Time from parsing a request to writing its reply into the send buffer, in seconds. Measured for a sample of the requests.";
    page.metric(name, "histogram", help);
    for (kind, command) in KINDS {
        let of_kind = || threads.clone().map(|thread| &thread.kinds[kind as usize]);
        let mut total = 0;
        let up_to: [u64; BUCKETS + 1] = std::array::from_fn(|index| {
            total += of_kind()
                .map(|histogram| histogram.buckets[index].get())
                .sum::<u64>();
            total
        });
        let ends = (0..BUCKETS).map(|index| Duration::from_nanos(FIRST_NANOS << index).as_secs_f64());
        let nanos = of_kind().map(|histogram| histogram.nanos.get()).sum();
        let sum = Duration::from_nanos(nanos).as_secs_f64();
        page.histogram(name, &[("command", command)], ends.zip(up_to), (sum, total));
    }
}

#[cfg(test)]
mod tests {
    use super::{Exposition, Kind, Latency, batches_until_sample, quantile, sampled, write};

    #[test]
    fn a_quiet_thread_times_every_batch_and_a_busy_one_few() {
        let ms = Duration::from_millis;
        for (batches, took, next) in [
            (1, ms(1000), 1),
            (512, ms(60_000), 1),
            (512, ms(1000), 51),
            (1, ms(0), 512),
            (512, ms(5), 512),
        ] {
            assert_eq!(batches_until_sample(batches, took), next, "{batches} in {took:?}");
        }
    }
    use std::time::Duration;

    #[test]
    fn samples_of_all_threads_fall_into_cumulative_buckets() {
        let threads = [Latency::default(), Latency::default()];
        threads[0].note(Kind::Get, Duration::from_nanos(250));
        threads[1].note(Kind::Get, Duration::from_nanos(251));
        threads[1].note(Kind::Get, Duration::from_secs(9));
        let mut page = Exposition::default();
        write(threads.iter(), &mut page);
        let text = page.text();
        for line in [
            "cache_node_command_seconds_bucket{command=\"get\",le=\"0.00000025\"} 1",
            "cache_node_command_seconds_bucket{command=\"get\",le=\"0.0000005\"} 2",
            "cache_node_command_seconds_bucket{command=\"get\",le=\"+Inf\"} 3",
            "cache_node_command_seconds_count{command=\"get\"} 3",
            "cache_node_command_seconds_count{command=\"set\"} 0",
        ] {
            assert!(
                text.lines().any(|told| told == line),
                "{line} is missing in\n{text}"
            );
        }
    }

    #[test]
    fn a_quantile_is_that_of_the_samples_between_two_moments() {
        let threads = [Latency::default(), Latency::default()];
        threads[0].note(Kind::Get, Duration::from_secs(1));
        let before = sampled(threads.iter());
        assert_eq!(quantile(&before, &before, 0.5), None);
        for _ in 0..98 {
            threads[0].note(Kind::Get, Duration::from_micros(3));
        }
        (0..2).for_each(|_| threads[1].note(Kind::Set, Duration::from_micros(900)));
        let now = sampled(threads.iter());
        let at = |share| quantile(&now, &before, share).unwrap();
        assert!((2e-6..4e-6).contains(&at(0.5)), "{}", at(0.5));
        assert!((5e-4..11e-4).contains(&at(0.99)), "{}", at(0.99));
    }

    #[test]
    fn a_request_is_known_by_its_first_word() {
        for (input, kind) in [
            (&b"get k\r\n"[..], Kind::Get),
            (b"mg k v\r\n", Kind::Get),
            (b"mn\r\n", Kind::Other),
            (b"cas k", Kind::Set),
            (b"gat 0 k\r\n", Kind::Touch),
            (b"", Kind::Other),
            (b"\x80\x0d\0\x01", Kind::Get),
            (b"\x80", Kind::Other),
        ] {
            assert_eq!(Kind::of(input), kind, "{}", input.escape_ascii());
        }
    }
}

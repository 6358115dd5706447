//! Sampled request latency, from parsing the first byte to buffering the reply. Each thread times one request
//! every few hundred batches, so other requests have no overhead.

use std::time::Duration;

use service::exposition::Exposition;
use service::histogram::{Histogram, Totals};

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

/// The resolution of the latency histograms, in nanoseconds.
const STEP_NANOS: u64 = 250;
/// The number of latency histogram buckets in `/metrics`. Their upper bounds double from 250 ns to about 0.5 s.
const BUCKETS: u32 = 22;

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
    kinds: [Samples; KINDS.len()],
}

#[derive(Debug, Default)]
struct Samples {
    /// The latency histogram, in units of `STEP_NANOS`. A latency above `n` units and up to `n + 1` is recorded
    /// as `n`.
    steps: Histogram,
    nanos: Counter,
}

impl Latency {
    pub(crate) fn note(&self, kind: Kind, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let samples = &self.kinds[kind as usize];
        samples.steps.record(nanos.saturating_sub(1) / STEP_NANOS);
        samples.nanos.add(nanos);
    }
}

fn totals<'l>(samples: impl Iterator<Item = &'l Samples>) -> Totals {
    let mut totals = Totals::default();
    samples.for_each(|samples| samples.steps.add_to(&mut totals));
    totals
}

fn seconds(steps: u64) -> f64 {
    Duration::from_nanos(steps * STEP_NANOS).as_secs_f64()
}

/// Latency samples of all threads and command types.
pub(crate) type Sampled = Totals;

pub(crate) fn sampled<'l>(threads: impl Iterator<Item = &'l Latency>) -> Sampled {
    totals(threads.flat_map(|thread| &thread.kinds))
}

/// Returns the latency quantile `share`, in seconds, of the samples between two snapshots. It is rounded up to
/// a histogram bucket's upper bound.
pub(crate) fn quantile(now: &Sampled, before: &Sampled, share: f64) -> Option<f64> {
    let new = now.since(before);
    (new.count() > 0).then(|| seconds(new.quantile(share) + 1))
}

/// Writes the latency histogram of each command type to the metrics page, summed over all threads.
pub(crate) fn write<'l>(threads: impl Iterator<Item = &'l Latency> + Clone, page: &mut Exposition) {
    let name = "cache_node_command_seconds";
    let help = "Time from parsing a request to writing its reply into the send buffer, in seconds. Measured for a sample of the requests.";
    page.metric(name, "histogram", help);
    for (kind, command) in KINDS {
        let of_kind = || threads.clone().map(|thread| &thread.kinds[kind as usize]);
        let totals = totals(of_kind());
        let buckets = (0..BUCKETS).map(|index| (seconds(1 << index), totals.up_to((1 << index) - 1)));
        let nanos = of_kind().map(|samples| samples.nanos.get()).sum();
        let sum = Duration::from_nanos(nanos).as_secs_f64();
        page.histogram(name, &[("command", command)], buckets, (sum, totals.count()));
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
                text.lines().any(|written| written == line),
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

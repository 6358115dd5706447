//! Hidden `bench` flags for compatibility with memtier_benchmark and mutilate.
//!
//! The two tools use `-t` and `-d` differently. If `-V`, `-r`, `-u` or `-N` is given, they have mutilate's
//! meaning (seconds, pipeline depth). Otherwise they have memtier's (threads, value length).

use crate::workload::seed::stream;
use crate::workload::sizes::{Distribution, draw_len};

/// Number of samples used to estimate a length distribution's mean.
const DRAWN: u32 = 10_000;

#[derive(Debug, Clone, Default, clap::Args)]
pub struct BenchFlags {
    #[arg(short, long, value_name = "HOST[:PORT]", hide = true)]
    pub server: Option<String>,
    #[arg(short, long, value_name = "PORT", hide = true)]
    pub port: Option<u16>,
    #[arg(long, value_name = "PID", value_delimiter = ',', hide = true)]
    pub server_pid: Vec<u32>,
    /// memtier's threads, or mutilate's seconds
    #[arg(short = 't', value_name = "N", hide = true)]
    pub t: Option<f64>,
    #[arg(short = 'N', long, value_name = "N", hide = true)]
    pub queries: Option<u64>,
    #[arg(short = 'w', long, value_name = "SECONDS", hide = true)]
    pub warmup: Option<f64>,
    #[arg(short = 'u', long, value_name = "SHARE", hide = true)]
    pub update: Option<f64>,
    #[arg(long, value_name = "N", hide = true)]
    pub depth: Option<u16>,
    #[arg(long, hide = true)]
    pub stream: bool,
    #[arg(long, value_name = "MIN-MAX", hide = true)]
    pub data_size_range: Option<String>,
    #[arg(long, value_name = "SIZE:WEIGHT,…", hide = true)]
    pub data_size_list: Option<String>,
    #[arg(short = 'V', long = "valuesize", value_name = "DISTRIBUTION", hide = true)]
    pub value_size: Option<String>,
    #[arg(long, value_name = "N", hide = true)]
    pub key_minimum: Option<u64>,
    #[arg(short = 'r', long, value_name = "N", hide = true)]
    pub records: Option<u64>,
    #[arg(long, value_name = "SET:GET", hide = true)]
    pub key_pattern: Option<String>,
    #[arg(long, value_name = "ALPHA", hide = true)]
    pub key_zipf_exp: Option<f64>,
    #[arg(long, value_name = "MIN-MAX", hide = true)]
    pub expiry_range: Option<String>,
    #[arg(long, value_name = "REQ/S", hide = true)]
    pub rate_limiting: Option<f64>,
    #[arg(short = 'i', long, alias = "iadist", value_name = "NAME", hide = true)]
    pub arrival: Option<String>,
    #[arg(long, value_name = "N", hide = true)]
    pub max_in_flight: Option<u64>,
    /// The rate at which the Nth percentile of the response time is still below X µs
    #[arg(long, value_name = "N:X", hide = true)]
    pub search: Option<String>,
    /// Every rate from MIN to MAX, STEP apart
    #[arg(long, value_name = "MIN:MAX:STEP", hide = true)]
    pub scan: Option<String>,
    #[arg(long, hide = true)]
    pub noload: bool,
    #[arg(long, hide = true)]
    pub loadonly: bool,
    #[arg(short = 'P', long, value_name = "NAME", hide = true)]
    pub protocol: Option<String>,
    #[arg(long, hide = true)]
    pub data_verify: bool,
    #[arg(short = 'R', long, hide = true)]
    pub random_data: bool,
    #[arg(long, hide = true)]
    pub hide_histogram: bool,
    #[arg(long, hide = true)]
    pub distinct_client_seed: bool,
    #[arg(long, hide = true)]
    pub reconnect_on_error: bool,
    #[arg(short = 'B', long, hide = true)]
    pub blocking: bool,
    #[arg(short = 'v', long, hide = true)]
    pub verbose: bool,
}

/// A benchmark over several request rates: a scan of a range, or a search for the highest rate within a
/// latency limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Sweep {
    Scan {
        from: f64,
        to: f64,
        step: f64,
    },
    /// Searches for the highest rate at which this quantile of the response time stays below `below_us`
    /// microseconds.
    Search {
        quantile: f64,
        below_us: f64,
    },
}

impl BenchFlags {
    /// Whether `-t` and `-d` have mutilate's meaning rather than memtier's.
    #[must_use]
    pub fn is_mutilate(&self) -> bool {
        let theirs = self.value_size.is_some()
            || self.records.is_some()
            || self.update.is_some()
            || self.queries.is_some();
        let memtiers = self.port.is_some()
            || self.key_pattern.is_some()
            || self.rate_limiting.is_some()
            || self.expiry_range.is_some();
        theirs && !memtiers
    }

    /// Converts `-s` and `-p` to a `--target` value. If neither is given, returns the default server when
    /// `is_needed`, and otherwise `None`.
    #[must_use]
    pub fn target(&self, is_needed: bool) -> Option<String> {
        if !is_needed && self.server.is_none() && self.port.is_none() {
            return None;
        }
        let host = self.server.as_deref().unwrap_or("127.0.0.1");
        let address = match self.port {
            None if host.contains(':') => host.to_owned(),
            port => format!("{host}:{}", port.unwrap_or(11211)),
        };
        let pids: String = self.server_pid.iter().map(|pid| format!(",{pid}")).collect();
        Some(format!("server={address}{pids}"))
    }

    /// Returns the value length that the compatibility flags ask for, if any. For a range or distribution,
    /// returns the mean.
    ///
    /// # Errors
    /// A flag's value is malformed.
    pub fn value_len(&self) -> Result<Option<u32>, String> {
        if let Some(text) = &self.value_size {
            return length("--valuesize", text, 1 << 27).map(Some);
        }
        if let Some(text) = &self.data_size_range {
            let [min, max] = numbers("--data-size-range", text, '-', "MIN-MAX")?;
            return Ok(Some(rounded(f64::midpoint(min, max))));
        }
        let Some(text) = &self.data_size_list else {
            return Ok(None);
        };
        let mut sum = 0.0;
        let mut weights = 0.0;
        for item in text.split(',') {
            let [size, weight] = numbers("--data-size-list", item, ':', "SIZE:WEIGHT,…")?;
            sum += size * weight;
            weights += weight;
        }
        Ok(Some(rounded(sum / f64::max(weights, 1.0))))
    }

    /// Parses `--scan` or `--search` into a rate sweep.
    ///
    /// # Errors
    /// The flag's value is malformed.
    pub fn sweep(&self) -> Result<Option<Sweep>, String> {
        if let Some(text) = &self.scan {
            let [from, to, step] = numbers("--scan", text, ':', "MIN:MAX:STEP")?;
            if !(from > 0.0 && step > 0.0 && to >= from && (to - from) / step <= 1_000.0) {
                return Err(format!("--scan {text}: expected at most 1,000 steps, upwards"));
            }
            return Ok(Some(Sweep::Scan { from, to, step }));
        }
        let Some(text) = &self.search else { return Ok(None) };
        let [percentile, below_us] = numbers("--search", text, ':', "N:X")?;
        if !(0.0..100.0).contains(&percentile) {
            return Err(format!("--search {text}: expected a percentile below 100"));
        }
        let quantile = percentile / 100.0;
        Ok(Some(Sweep::Search { quantile, below_us }))
    }

    /// Short descriptions of the given flags that are ignored or approximated.
    #[must_use]
    pub fn without_effect(&self) -> Vec<&'static str> {
        let uniform = self.key_pattern.as_deref().is_none_or(|pattern| pattern == "R:R");
        let poisson = matches!(self.arrival.as_deref(), None | Some("poisson" | "exponential"));
        let fixed = self
            .value_size
            .as_deref()
            .is_none_or(|size| crate::quantity::bytes(size.trim_start_matches("fixed:")).is_some());
        let given = [
            ("--key-pattern (keys are drawn uniformly)", !uniform),
            ("--arrival (arrivals are Poisson)", !poisson),
            (
                "value lengths that differ (all have the mean)",
                !fixed || self.data_size_range.is_some() || self.data_size_list.is_some(),
            ),
            (
                "--expiry-range (values do not expire)",
                self.expiry_range.is_some(),
            ),
            ("--warmup", self.warmup.is_some_and(|seconds| seconds > 0.0)),
            ("--max-in-flight", self.max_in_flight.is_some()),
            (
                "--key-minimum (keys count from 0)",
                self.key_minimum.is_some_and(|minimum| minimum > 0),
            ),
            ("--stream (a batch follows when all are answered)", self.stream),
        ];
        given
            .into_iter()
            .filter_map(|(what, is_given)| is_given.then_some(what))
            .collect()
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "floats saturate"
)]
fn rounded(number: f64) -> u32 {
    number.round() as u32
}

fn numbers<const N: usize>(flag: &str, text: &str, between: char, form: &str) -> Result<[f64; N], String> {
    let read: Option<Vec<f64>> = text
        .split(between)
        .map(|number| number.trim().parse().ok())
        .collect();
    read.and_then(|numbers| numbers.try_into().ok())
        .ok_or_else(|| format!("{flag} {text}: expected {form}"))
}

/// Parses a length given as a number or as a distribution. For a distribution, returns its mean.
///
/// # Errors
/// The text is neither a number nor a distribution.
pub fn length(flag: &str, text: &str, max: u32) -> Result<u32, String> {
    let distribution =
        Distribution::parse(text, crate::quantity::bytes).map_err(|why| format!("{flag} {text}: {why}"))?;
    if let Distribution::Fixed(length) = distribution {
        return Ok(rounded(length).min(max));
    }
    let mut random = stream(1, "bench lengths", 0);
    let sum: u64 = (0..DRAWN)
        .map(|_| u64::from(draw_len(&distribution, &mut random, 0, max)))
        .sum();
    Ok(rounded(sum as f64 / f64::from(DRAWN)))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{BenchFlags, Sweep};

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        flags: BenchFlags,
    }

    fn flags(line: &str) -> BenchFlags {
        Line::try_parse_from(format!("bench {line}").split_whitespace())
            .unwrap()
            .flags
    }

    #[test]
    fn lines_of_memtier_and_mutilate_are_told_apart() {
        let memtier = flags("-s 127.0.0.1 -p 11311 -t 1 --key-pattern Z:Z");
        assert!(!memtier.is_mutilate());
        assert_eq!(memtier.target(false).unwrap(), "server=127.0.0.1:11311");
        let mutilate = flags("-s 127.0.0.1:11311 -t 10 -V fb_value -r 100000 -u 0.03 -i fb_ia");
        assert!(mutilate.is_mutilate());
        assert!((100..1_000).contains(&mutilate.value_len().unwrap().unwrap()));
        assert_eq!(mutilate.without_effect().len(), 2);
        assert_eq!(flags("").target(false), None);
        assert_eq!(flags("").target(true).unwrap(), "server=127.0.0.1:11211");
        let search = Sweep::Search {
            quantile: 0.95,
            below_us: 1_000.0,
        };
        assert_eq!(flags("--search 95:1000").sweep(), Ok(Some(search)));
        assert!(flags("--scan 5:1:1").sweep().unwrap_err().contains("upwards"));
    }
}

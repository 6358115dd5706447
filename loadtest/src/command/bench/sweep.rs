//! Benchmarks one server at several rates: scans a range, or searches for the highest rate within a latency
//! limit.

use std::time::Duration;

use super::drive::{LoadThreads, Work};
use super::result::{BenchResult, Slice};
use super::{Bench, BenchError, slice};
use crate::former::bench::Sweep;

/// The search for the highest rate within the latency limit ends when its interval is at most this fraction of
/// the peak rate.
const PRECISION: f64 = 0.02;
/// Maximum number of bisection steps after measuring the peak rate.
const TRIES_MAX: usize = 7;

/// Benchmarks the first server at a series of request rates.
pub(super) fn drive(
    bench: &Bench,
    load_threads: &LoadThreads,
    sweep: Sweep,
) -> Result<BenchResult, BenchError> {
    let lasting = match bench.work {
        Work::Closed { lasting } | Work::Open { lasting, .. } => lasting,
        Work::Connect | Work::Fill | Work::Requests { .. } => Duration::from_secs(10),
    };
    let at = |rate: f64| slice(bench, load_threads, 0, Work::Open { lasting, rate });
    let mut result = BenchResult::of_rates(bench);
    match sweep {
        Sweep::Scan { from, to, step } => {
            let mut rate = from;
            while rate <= to {
                result.add_rate(format!("{rate:.0}/s"), at(rate)?);
                rate += step;
            }
        }
        Sweep::Search { quantile, below_us } => {
            let found = search(below_us, |rate| {
                let slice = match rate {
                    None => slice(bench, load_threads, 0, Work::Closed { lasting })?,
                    Some(rate) => at(rate)?,
                };
                let reached = slice.tally.requests as f64 / slice.elapsed.as_secs_f64();
                let response = response_us(&slice, quantile);
                let name = rate.map_or_else(|| "peak".to_owned(), |rate| format!("{rate:.0}/s"));
                result.add_rate(name, slice);
                Ok::<_, BenchError>((rate.unwrap_or(reached), response))
            })?;
            let told = format!("p{} below {below_us} µs", quantile * 100.0);
            result.found(match found {
                Some(rate) => format!("search: {told} up to {rate:.0} req/s"),
                None => format!("search: {told} at no rate that was tried"),
            });
        }
    }
    Ok(result)
}

/// A quantile of the response time. Dropped and failed requests count as infinitely slow.
fn response_us(slice: &Slice, quantile: f64) -> f64 {
    let tally = &slice.tally;
    let lost = (tally.dropped + tally.errors) as f64;
    let all = tally.requests as f64 + lost;
    if all == 0.0 || lost / all > 1.0 - quantile {
        return f64::INFINITY;
    }
    let mut response = tally.get_latency.response.clone();
    response.add(&tally.set_latency.response);
    response.quantile((quantile * all / (all - lost)).min(1.0)) as f64
}

/// Finds the highest rate whose response time is below the limit. `drive(None)` runs unthrottled and returns
/// the rate reached.
fn search<E>(
    below: f64,
    mut drive: impl FnMut(Option<f64>) -> Result<(f64, f64), E>,
) -> Result<Option<f64>, E> {
    let (peak, reached) = drive(None)?;
    if reached < below {
        return Ok(Some(peak));
    }
    let mut low = 0.0;
    let mut high = peak;
    let mut found = None;
    for _ in 0..TRIES_MAX {
        if high - low <= PRECISION * peak {
            break;
        }
        let rate = f64::midpoint(low, high);
        if drive(Some(rate))?.1 < below {
            low = rate;
            found = Some(rate);
        } else {
            high = rate;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::search;

    #[test]
    fn a_search_finds_the_knee() {
        // A mock server that replies in 1 ms up to `knee` requests per second, and in 1 s above that. Its
        // peak rate is 10,000.
        let server = |knee: f64| {
            move |rate: Option<f64>| {
                let rate = rate.unwrap_or(10_000.0);
                Ok::<_, ()>((rate, if rate > knee { 1e6 } else { 1e3 }))
            }
        };
        for knee in [300.0, 4_321.0, 9_900.0] {
            let found = search(5e3, server(knee)).unwrap().unwrap();
            assert!(found <= knee && knee - found <= 200.0, "{knee}: {found}");
        }
        assert_eq!(search(5e3, server(20_000.0)), Ok(Some(10_000.0)));
        assert_eq!(search(5e3, server(0.0)), Ok(None));
    }
}

//! `loadtest trace`: prints a trace's statistics or first rows, or converts it to our CSV format.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use service::number::{bytes, count, percent, seconds};

use super::output::{self, Content};
use crate::exit::Exit;
use crate::program;
use crate::quantity;
use crate::workload::keyspace::KEY_LEN_MAX;
use crate::workload::trace::{HEADER, Line, Op, Row, Trace, write_row};

/// Cache sizes for which the hit rate is printed, as fractions of the distinct keys.
const SIZES: [f64; 6] = [0.01, 0.05, 0.1, 0.25, 0.5, 1.0];
/// Keys with fewer requests than this are too noisy for the skew estimate.
const SKEW_GETS_MIN: u32 = 10;

/// The arguments of `loadtest trace`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct TraceArgs {
    #[command(subcommand)]
    pub what: What,
}

/// What to do with the trace.
#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum What {
    /// Print the number of requests and keys, their sizes and popularity, and the hit rate for each cache size
    Stat(Source),
    /// Print the first rows as CSV
    Head {
        #[command(flatten)]
        source: Source,
        /// How many
        #[arg(short = 'n', long, value_name = "N", default_value_t = 10, value_parser = quantity::any_count::<u64>)]
        rows: u64,
    },
    /// Convert a trace to CSV with the columns time_s, key, size, op and ttl
    Convert {
        #[command(flatten)]
        source: Source,
        /// Where to write; without it: stdout
        #[arg(short, long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
}

/// The trace.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Source {
    /// A trace in any form that a scenario takes, or `builtin:twitter-c52`
    #[arg(value_name = "FILE")]
    pub file: String,
    /// Read so many rows at most
    #[arg(long, value_name = "N", value_parser = quantity::any_count::<u64>)]
    pub limit: Option<u64>,
}

/// Reads the trace and runs the subcommand.
#[must_use]
pub(crate) fn main(args: &TraceArgs) -> Exit {
    let (source, limit) = match &args.what {
        What::Stat(source) | What::Convert { source, .. } => (source, source.limit),
        What::Head { source, rows } => (source, Some(source.limit.unwrap_or(*rows).min(*rows))),
    };
    if let What::Convert { out: Some(path), .. } = &args.what
        && let Err(exit) = output::check("--out", path, Content::Trace, &[Path::new(&source.file)])
    {
        return exit;
    }
    let mut observe = |line: Line<'_>| {
        if let Line::Columns(columns) = line {
            eprintln!("{}: {columns}", source.file);
        }
    };
    let (trace, missed) = match Trace::open_observed(Path::new(&source.file), limit, &mut observe) {
        Ok(read) => read,
        Err(error) => {
            eprintln!("{}: {error}", program::name());
            return Exit::BadInput;
        }
    };
    match &args.what {
        What::Stat(_) => super::print(&stat(&trace, &missed)),
        What::Head { .. } | What::Convert { out: None, .. } => super::print(&csv(&trace, &missed)),
        What::Convert { out: Some(path), .. } => match crate::report::write(path, &csv(&trace, &missed)) {
            Ok(()) => super::print(&format!(
                "{} rows: {}\n",
                count(trace.rows.len() as u64),
                path.display()
            )),
            Err(error) => {
                eprintln!("{}: {error}", program::name());
                Exit::RunError
            }
        },
    }
}

/// Formats a trace as CSV with the columns `time_s,key,size,op,ttl`. A trace that marks its misses gets the column
/// `value_size` instead of `size`, which is 0 for a miss.
fn csv(trace: &Trace, missed: &[bool]) -> String {
    let mut out = match missed {
        [] => HEADER.to_owned(),
        _ => HEADER.replace("size", "value_size"),
    };
    let mut scratch = Vec::new();
    for (at, row) in trace.rows.iter().enumerate() {
        let key = trace.keys.text(row.key, &mut scratch);
        let size = match missed.get(at) {
            None => key.len() as u64 + u64::from(row.value_len),
            Some(false) => row.value_len.into(),
            Some(true) => 0,
        };
        write_row(
            &mut out,
            row.at_ms.into(),
            &cell(key),
            size,
            row.op,
            row.ttl_seconds,
        );
    }
    out
}

/// A key as text that neither a spreadsheet nor a terminal executes. A byte that would begin a formula or control the
/// terminal becomes `\xNN`, as do those that are not UTF-8. Keys often contain user input, such as a user name.
fn cell(key: &[u8]) -> String {
    let escaped = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
    let is_number = key.iter().skip(1).all(u8::is_ascii_digit);
    let mut out = String::new();
    for chunk in key.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let begins_formula =
                out.is_empty() && (matches!(letter, '=' | '@') || matches!(letter, '+' | '-') && !is_number);
            match begins_formula || admin_api::key_text::is_unsafe(letter) {
                true => out += &escaped(letter.to_string().as_bytes()),
                false => out.push(letter),
            }
        }
        out += &escaped(chunk.invalid());
    }
    // The escapes must not make it too long for a key. A hash keeps such keys apart.
    if out.len() > KEY_LEN_MAX as usize {
        let hash = format!("~{:016x}", xxhash_rust::xxh3::xxh3_64(key));
        out.truncate(out.floor_char_boundary(KEY_LEN_MAX as usize - hash.len()));
        out += &hash;
    }
    out
}

fn stat(trace: &Trace, missed: &[bool]) -> String {
    let rows = &trace.rows;
    let n = rows.len() as f64;
    let share = |op: Op| rows.iter().filter(|row| row.op == op).count() as f64 / n;
    let gets = rows.iter().filter(|row| row.op == Op::Get).count();
    let lasted = f64::from(rows.last().map_or(0, |row| row.at_ms)) / 1e3;
    let mut sizes: Vec<u32> = rows.iter().map(|row| row.value_len).collect();
    sizes.sort_unstable();
    let quantile = |q: f64| {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "an index of the list"
        )]
        let at = ((sizes.len() - 1) as f64 * q) as usize;
        bytes(u64::from(sizes[at]))
    };
    let frequencies = frequencies(rows, trace.keys.len());
    let once =
        frequencies.iter().filter(|count| **count == 1).count() as f64 / frequencies.len().max(1) as f64;
    let top = |keys: usize| {
        frequencies
            .iter()
            .take(keys)
            .map(|count| f64::from(*count))
            .sum::<f64>()
            / gets as f64
    };
    let ttls = rows
        .iter()
        .filter(|row| row.ttl_seconds.is_some_and(|ttl| ttl > 0))
        .count() as f64
        / n;
    let mut out = String::new();
    let mut line = |name: &str, told: String| {
        let _ = writeln!(out, "{name:<22} {told}");
    };
    line("trace", trace.name.clone());
    line("rows", count(rows.len() as u64));
    line("distinct keys", count(u64::from(trace.keys.len())));
    line("length", seconds(lasted));
    line(
        "mix",
        format!(
            "get {}, set {}, delete {}",
            percent(Some(share(Op::Get))),
            percent(Some(share(Op::Set))),
            percent(Some(share(Op::Delete)))
        ),
    );
    if !missed.is_empty() {
        let misses = missed.iter().filter(|is_miss| **is_miss).count() as f64;
        let misses = percent(Some(misses / n / share(Op::Get)));
        line("misses (size 0)", format!("{misses} of the gets"));
    }
    line(
        "values",
        format!(
            "p50 {}, p90 {}, p99 {}, max {}",
            quantile(0.5),
            quantile(0.9),
            quantile(0.99),
            quantile(1.0)
        ),
    );
    line("working set", bytes(trace.keys.footprint_bytes()));
    line("rows with a TTL", percent(Some(ttls)));
    line("keys asked for once", percent(Some(once)));
    line(
        "hottest key, top 10",
        format!(
            "{}, {} of the gets",
            percent(Some(top(1))),
            percent(Some(top(10)))
        ),
    );
    line(
        "Zipf exponent",
        skew(&frequencies).map_or("too few rows to say".to_owned(), |alpha| {
            format!("{alpha:.2} (least squares over ranks seen {SKEW_GETS_MIN} times or more)")
        }),
    );
    out.push_str("\nLRU cache of            hit rate\n");
    let hits = hits_by_depth(rows, missed, trace.keys.len());
    for size in SIZES {
        let (items, rate) = lru(&hits, gets, trace.keys.len(), size);
        let _ = writeln!(
            out,
            "{:>5.0} % of the keys     {}   ({} items)",
            size * 100.0,
            percent(Some(rate)),
            count(items)
        );
    }
    out
}

/// The gets of each key, in descending order, without zeros.
fn frequencies(rows: &[Row], keys: u32) -> Vec<u32> {
    let mut counts = vec![0_u32; keys as usize];
    for row in rows.iter().filter(|row| row.op == Op::Get) {
        counts[row.key as usize] = counts[row.key as usize].saturating_add(1);
    }
    counts.retain(|count| *count > 0);
    counts.sort_unstable_by(|a, b| b.cmp(a));
    counts
}

/// Estimates the Zipf exponent from the slope of log frequency over log rank.
fn skew(frequencies: &[u32]) -> Option<f64> {
    let points: Vec<(f64, f64)> = frequencies
        .iter()
        .take_while(|count| **count >= SKEW_GETS_MIN)
        .zip(1_u32..)
        .map(|(count, rank)| (f64::from(rank).ln(), f64::from(*count).ln()))
        .collect();
    if points.len() < 10 {
        return None;
    }
    let n = points.len() as f64;
    let (mx, my) = points
        .iter()
        .fold((0.0, 0.0), |(x, y), point| (x + point.0 / n, y + point.1 / n));
    let (over, under) = points.iter().fold((0.0, 0.0), |(over, under), (x, y)| {
        (over + (x - mx) * (y - my), under + (x - mx).powi(2))
    });
    Some(-over / under)
}

/// Builds a histogram of LRU stack distances (Mattson 1970), using a Fenwick tree over the rows. `hits[d]`
/// counts the gets with `d` other keys requested since their key's previous request. The `missed` rows stay misses.
fn hits_by_depth(rows: &[Row], missed: &[bool], keys: u32) -> Vec<u64> {
    let mut tree = vec![0_u32; rows.len() + 1];
    let mut last: Vec<Option<usize>> = vec![None; keys as usize];
    let mut hits = vec![0; keys as usize];
    let add = |tree: &mut Vec<u32>, mut at: usize, up: bool| {
        while at < tree.len() {
            tree[at] = if up { tree[at] + 1 } else { tree[at] - 1 };
            at += at.isolate_lowest_one();
        }
    };
    let sum = |tree: &[u32], mut at: usize| {
        let mut sum = 0_usize;
        while at > 0 {
            sum += tree[at] as usize;
            at &= at - 1;
        }
        sum
    };
    let mut distinct = 0;
    for (row, at) in rows
        .iter()
        .zip(1..)
        .filter(|(_, at)| missed.get(at - 1) != Some(&true))
    {
        let key = row.key as usize;
        if let Some(before) = last[key].take() {
            // The stack distance is the number of keys requested since this key's previous request.
            let depth = distinct - sum(&tree, before);
            hits[depth] += u64::from(row.op == Op::Get);
            add(&mut tree, before, false);
            distinct -= 1;
        }
        if row.op != Op::Delete {
            add(&mut tree, at, true);
            last[key] = Some(at);
            distinct += 1;
        }
    }
    hits
}

/// Returns the item count and hit rate of an LRU cache that holds `share` of the keys. The hit rate covers
/// the whole trace, including the cold start.
fn lru(hits: &[u64], gets: usize, keys: u32, share: f64) -> (u64, f64) {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a share of a u32"
    )]
    let items = ((f64::from(keys) * share).ceil() as usize).max(1);
    let found: u64 = hits.iter().take(items).sum();
    (items as u64, found as f64 / gets.max(1) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(keys: &[u32]) -> Vec<Row> {
        keys.iter()
            .map(|key| Row {
                at_ms: 0,
                key: *key,
                value_len: 1,
                op: Op::Get,
                ttl_seconds: None,
            })
            .collect()
    }

    /// Counts the hits of a naive LRU list, as a reference for the test.
    fn simulated(rows: &[Row], items: usize) -> u64 {
        let mut list: Vec<u32> = Vec::new();
        let mut hits = 0;
        for row in rows {
            if let Some(at) = list.iter().position(|key| *key == row.key) {
                hits += 1;
                list.remove(at);
            }
            list.insert(0, row.key);
            list.truncate(items);
        }
        hits
    }

    #[test]
    fn a_converted_trace_can_be_read_although_escapes_make_its_keys_longer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("trace.csv");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Trace::open_observed(&path, None, &mut |_| {}).unwrap()
        };
        let long = format!("={}", "é".repeat(124));
        let (trace, missed) = read(&format!(
            "time_s,key,size\n0,{long}a,900\n1,{long}b,900\n2,{long}a,900\n"
        ));
        let (again, _) = read(&csv(&trace, &missed));
        assert_eq!(Vec::from_iter(again.rows.iter().map(|row| row.key)), [0, 1, 0]);
    }

    #[test]
    fn only_gets_hit_and_count_as_requests_for_a_key() {
        let mut trace = rows(&[0, 0, 0, 0, 0, 1, 1]);
        trace[1].op = Op::Set;
        trace[3].op = Op::Delete;
        trace[6].op = Op::Set;
        assert_eq!(hits_by_depth(&trace, &[], 2), [1, 0]);
        assert_eq!(frequencies(&trace, 2), [3, 1]);
    }

    #[test]
    fn stack_distances_agree_with_a_simulated_list_at_every_size() {
        let mut state = 7_u32;
        let keys: Vec<u32> = (0..2_000)
            .map(|_| {
                state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (state >> 20) % 50 * ((state >> 10) % 3) / 2
            })
            .collect();
        let rows = rows(&keys);
        let hits = hits_by_depth(&rows, &[], 64);
        for items in [1, 2, 5, 20, 49] {
            assert_eq!(
                hits.iter().take(items).sum::<u64>(),
                simulated(&rows, items),
                "{items} items"
            );
        }
    }

    #[test]
    fn the_packaged_trace_is_what_its_publishers_say() {
        let trace = Trace::twitter_c52(Some(200_000)).unwrap();
        let told = stat(&trace, &[]);
        assert!(told.contains("rows                   200,000"), "{told}");
        let alpha = skew(&frequencies(&trace.rows, trace.keys.len())).unwrap();
        assert!((0.6..1.4).contains(&alpha), "{alpha}");
    }

    #[test]
    fn what_is_converted_reads_back_the_same() {
        let trace = Trace::twitter_c52(Some(500)).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("again.csv");
        std::fs::write(&path, csv(&trace, &[])).unwrap();
        assert_eq!(Trace::open(&path, None).unwrap().rows, trace.rows);
    }

    #[test]
    fn misses_and_keys_with_commas_survive_a_conversion() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            Trace::open_observed(file.path(), None, &mut |_| {}).unwrap()
        };
        let (trace, missed) = read("0,a,1,3,0,1,get,0\n0,a,1,3,0,1,get,0\n1,\"b,2,90,1,get,0\n");
        assert_eq!(missed, [true, true, false]);
        let text = csv(&trace, &missed);
        let (again, missed_again) = read(&text);
        assert_eq!((&again.rows, csv(&again, &missed_again)), (&trace.rows, text));
        assert_eq!(hits_by_depth(&trace.rows, &missed, 2), [0, 0]);
    }
}

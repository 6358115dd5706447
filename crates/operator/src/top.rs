//! The hot keys and prefixes, as text.

use admin_api::keys::{Cluster, Share as Row, Traffic};
use service::number::{bytes, count};

use crate::text::{WIDTH, percent, printable, rate_period, several, table_within};

/// The columns for the figures of a row. The rest is for its key, in all tables alike, so that their numbers line up.
const FIGURE_COLUMNS: usize = 36;
/// The further columns that a reason for misses can need.
const REASON_COLUMNS: usize = 8;
/// The router lists fewer keys and prefixes than this.
const ROWS_MAX: usize = 64;

/// The figure by which a table is sorted.
type Figure = fn(&Row) -> f64;

#[expect(clippy::cast_possible_truncation, reason = "an estimate")]
fn whole(rate: f64) -> u64 {
    rate.round() as u64
}

fn name(row: &Row) -> String {
    match row.name.as_str() {
        "" => "(other keys)".to_owned(),
        name => printable(name),
    }
}

fn fits(row: &Row, width: usize) -> bool {
    name(row).chars().count() <= width - FIGURE_COLUMNS - 2
}

/// The tables below `alarm`, with as many rows as fit a terminal of this size, unless `rows` says otherwise. The last
/// line of the terminal stays free.
pub(crate) fn screen(
    cluster: &Cluster,
    alarm: &str,
    rows: Option<usize>,
    (width, height): (usize, usize),
) -> String {
    let screen = |rows| alarm.to_owned() + &text(cluster, rows, width.max(WIDTH));
    if let Some(rows) = rows {
        return screen(rows);
    }
    let lines_of = |line: &str| line.chars().count().div_ceil(width).max(1);
    let counts = Vec::from_iter(1..=ROWS_MAX);
    let fitting = counts.partition_point(|rows| screen(*rows).lines().map(lines_of).sum::<usize>() < height);
    // A terminal that is too small even for one row shows the beginning.
    let mut used = 0;
    let screen = screen(fitting.max(1));
    let lines = screen.split_inclusive('\n').take_while(|line| {
        used += lines_of(line.trim_end());
        used < height
    });
    lines.collect()
}

/// `width` is at least [`WIDTH`].
pub(crate) fn text(cluster: &Cluster, rows: usize, width: usize) -> String {
    let name_columns = width - FIGURE_COLUMNS;
    let Traffic {
        requests_per_second,
        keys,
        prefixes,
        ..
    } = &cluster.traffic;
    let counted = cluster
        .routers
        .iter()
        .filter(|router| router.missing.is_none())
        .count();
    let routers = match cluster.routers.len() + cluster.unlisted_routers {
        all if all == counted => several(all, "router"),
        all => format!("only {counted} of {all} routers"),
    };
    let requests = count(whole(*requests_per_second));
    let uptimes = cluster.routers.iter().filter(|router| router.missing.is_none());
    let period = rate_period(uptimes.filter_map(|router| router.more.get("uptime_seconds")?.as_u64()));
    let mut out = format!("{requests} requests/s at {routers} in {period}\n");
    if keys.is_empty() {
        out += "No key is requested often.\n";
    } else if cluster.are_keys_masked {
        out += "Keys are masked. To see them, add --admin-token FILE.\n";
    }
    let by_requests: Figure = |row| row.requests_per_second;
    let by_bytes: Figure = |row| row.bytes_per_second;
    let tables = [
        ("KEYS BY REQUESTS", keys, by_requests),
        ("KEYS BY BYTES", keys, by_bytes),
        ("PREFIXES BY REQUESTS", prefixes, by_requests),
        ("PREFIXES BY BYTES", prefixes, by_bytes),
    ];
    for (title, all, figure) in tables {
        // The prefixes cover all keys. Both are estimates, so the keys can add up to more.
        let [listed, of_prefixes] = [all, prefixes].map(|rows| rows.iter().map(figure).sum::<f64>());
        let total = listed.max(of_prefixes);
        let line = |row: &&Row| {
            [
                first_cell(row, width),
                percent(figure(row) / total),
                count(whole(row.requests_per_second)),
                bytes(whole(row.bytes_per_second)),
            ]
        };
        let mut sorted = Vec::from_iter(all.iter().filter(|row| figure(row) > 0.0));
        sorted.sort_by(|one, other| figure(other).total_cmp(&figure(one)));
        if !sorted.is_empty() {
            let headings = [
                &format!("{title:name_columns$}"),
                ">  SHARE",
                "> REQUESTS/S",
                ">   BYTES/S",
            ];
            sorted.truncate(rows);
            let table = table_within(width, headings, &Vec::from_iter(sorted.iter().map(line)));
            out += &with_long_names(&table, sorted.into_iter(), width);
        }
    }
    out + &misses(prefixes, rows, width)
}

/// The table of the prefixes that miss most, each with its main reason.
fn misses(prefixes: &[Row], rows: usize, width: usize) -> String {
    // A wide terminal has room for the longest reason.
    let width_for_names = width.saturating_sub(REASON_COLUMNS).max(WIDTH);
    let name_columns = width_for_names - FIGURE_COLUMNS;
    let missing = prefixes.iter().filter_map(|row| {
        let misses = row.miss_reasons?;
        Some((row, misses.total(), misses.main()?))
    });
    let mut missing = Vec::from_iter(missing);
    missing.sort_by(|one, other| other.1.total_cmp(&one.1));
    missing.truncate(rows);
    let lines = missing.iter().map(|(row, misses, (reason, share))| {
        let misses = if *misses < 1.0 {
            "<1".to_owned()
        } else {
            count(whole(*misses))
        };
        [
            first_cell(row, width_for_names),
            misses,
            format!("{}, {:.0} %", reason.words(), 100.0 * share),
        ]
    });
    let headings = [
        &format!("{:name_columns$}", "PREFIXES BY MISSES"),
        ">MISSES/S",
        "MAIN REASON",
    ];
    match missing.is_empty() {
        true => String::new(),
        false => with_long_names(
            &table_within(width, headings, &Vec::from_iter(lines)),
            missing.iter().map(|(row, ..)| *row),
            width_for_names,
        ),
    }
}

fn first_cell(row: &Row, width: usize) -> String {
    format!(
        "  {}",
        if fits(row, width) {
            name(row)
        } else {
            String::new()
        }
    )
}

/// Gives each long name a line of its own above its row. A shortened one could not be pasted.
fn with_long_names<'r>(table: &str, rows: impl Iterator<Item = &'r Row>, width: usize) -> String {
    let mut out = String::new();
    for (line, row) in table.lines().zip([None].into_iter().chain(rows.map(Some))) {
        out.extend(
            row.filter(|row| !fits(row, width))
                .map(|row| format!("  {}\n", name(row))),
        );
        out += line;
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{screen, text};

    #[test]
    fn the_tables_are_sorted_fit_on_one_screen_and_show_keys_as_text() {
        let name = format!("\x1b[2J{}", "k".repeat(30));
        let mut rows = vec![json!({"name": name, "requests_per_second": 5e6, "bytes_per_second": 1e8}); 19];
        rows.push(json!({"name": "large", "requests_per_second": 5e6, "bytes_per_second": 1.9e9}));
        let traffic = json!({"requests_per_second": 1e8, "keys": rows, "prefixes": rows});
        let answer = json!({"routers": [{}, {}, {"missing": "refused"}], "traffic": traffic});
        let text = text(&from_value(answer).unwrap(), 4, 80);
        let fits = text.lines().count() < 24 && text.lines().all(|line| line.chars().count() <= 80);
        assert!(fits, "{text}");
        for fact in [
            "2 of 3 routers",
            r"\x1b[2J",
            " 5.0 %",
            "BYTES/S\n  large ",
            "50.0 %",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
    }

    #[test]
    fn each_prefix_that_misses_has_its_main_reason() {
        let prefixes = json!([
            {"name": "user:", "requests_per_second": 9.0, "miss_reasons": {"invalidated": 0.2}},
            {"name": "page:", "requests_per_second": 5.0, "miss_reasons": {"evicted": 3e6, "expired": 1e6}},
            {"name": "cart:", "requests_per_second": 5.0},
        ]);
        let text = text(
            &from_value(json!({"traffic": {"prefixes": prefixes}})).unwrap(),
            4,
            80,
        );
        let table = text.split_once("MAIN REASON\n").unwrap().1;
        let words = Vec::from_iter(table.split_whitespace()).join(" ");
        assert_eq!(
            words,
            "page: 4,000,000 evicted for memory, 75 % user: <1 deleted or flushed, 100 %"
        );
    }

    #[test]
    fn the_screen_fills_a_terminal_of_any_size() {
        let row = |number| json!({"name": format!("{number:k>60}"), "requests_per_second": 5, "bytes_per_second": 9});
        let rows = Vec::from_iter((0..20).map(row));
        let cluster = from_value(json!({"traffic": {"keys": rows, "prefixes": rows}})).unwrap();
        for (width, height, least) in [(80, 6, 5), (80, 24, 16), (160, 24, 20), (160, 60, 56)] {
            let screen = screen(&cluster, "", None, (width, height));
            let widest = screen.lines().map(str::len).max().unwrap();
            assert!((least..height).contains(&screen.lines().count()), "{screen}");
            assert!((width - 4..=width).contains(&widest), "{screen}");
        }
    }

    #[test]
    fn a_long_key_is_shown_whole() {
        let name = "k".repeat(250);
        let answer = json!({"traffic": {"keys": [{"name": name, "requests_per_second": 5.0}]}});
        let text = text(&from_value(answer).unwrap(), 4, 80);
        assert!(
            text.contains(&format!("\n  {name}\n")) && text.contains("100.0 %"),
            "{text}"
        );
    }
}

//! The popular keys and prefixes, as text.

use admin_api::keys::{Cluster, Share as Row, Traffic};

use crate::text::{bytes, count, percent, printable, several, table};

/// The columns for a key. All tables use the same, so that their numbers line up.
const NAME_COLUMNS: usize = 44;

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

fn fits(row: &Row) -> bool {
    name(row).chars().count() <= NAME_COLUMNS - 2
}

pub(crate) fn text(cluster: &Cluster, rows: usize) -> String {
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
    let mut out = format!("{requests} requests/s at {routers} in the last minute\n");
    if keys.is_empty() {
        out += "No key is requested often.\n";
    } else if cluster.are_keys_masked {
        out += "Keys are masked. To see them, add --admin-token FILE.\n";
    }
    let (by_requests, by_bytes): (Figure, Figure) =
        (|row| row.requests_per_second, |row| row.bytes_per_second);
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
                first_cell(row),
                percent(figure(row) / total),
                count(whole(row.requests_per_second)),
                bytes(whole(row.bytes_per_second)),
            ]
        };
        let mut sorted = Vec::from_iter(all.iter().filter(|row| figure(row) > 0.0));
        sorted.sort_by(|one, other| figure(other).total_cmp(&figure(one)));
        if !sorted.is_empty() {
            let headings = [
                &format!("{title:NAME_COLUMNS$}"),
                ">  SHARE",
                "> REQUESTS/S",
                ">   BYTES/S",
            ];
            sorted.truncate(rows);
            let table = table(headings, &Vec::from_iter(sorted.iter().map(line)));
            out += &with_long_names(&table, sorted.into_iter());
        }
    }
    out + &misses(prefixes, rows)
}

/// The table of the prefixes that miss most, each with its main reason.
fn misses(prefixes: &[Row], rows: usize) -> String {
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
            first_cell(row),
            misses,
            format!("{}, {:.0} %", reason.words(), 100.0 * share),
        ]
    });
    let headings = [
        &format!("{:NAME_COLUMNS$}", "PREFIXES BY MISSES"),
        ">MISSES/S",
        "MAIN REASON",
    ];
    match missing.is_empty() {
        true => String::new(),
        false => with_long_names(
            &table(headings, &Vec::from_iter(lines)),
            missing.iter().map(|(row, ..)| *row),
        ),
    }
}

fn first_cell(row: &Row) -> String {
    format!("  {}", if fits(row) { name(row) } else { String::new() })
}

/// Gives each long name a line of its own above its row. A shortened one could not be pasted.
fn with_long_names<'r>(table: &str, rows: impl Iterator<Item = &'r Row>) -> String {
    let mut out = String::new();
    for (line, row) in table.lines().zip([None].into_iter().chain(rows.map(Some))) {
        out.extend(
            row.filter(|row| !fits(row))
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

    use super::text;

    #[test]
    fn the_tables_are_sorted_fit_on_one_screen_and_show_keys_as_text() {
        let name = format!("\x1b[2J{}", "k".repeat(30));
        let mut rows = vec![json!({"name": name, "requests_per_second": 5e6, "bytes_per_second": 1e8}); 19];
        rows.push(json!({"name": "large", "requests_per_second": 5e6, "bytes_per_second": 1.9e9}));
        let traffic = json!({"requests_per_second": 1e8, "keys": rows, "prefixes": rows});
        let answer = json!({"routers": [{}, {}, {"missing": "refused"}], "traffic": traffic});
        let text = text(&from_value(answer).unwrap(), 4);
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
        );
        let table = text.split_once("MAIN REASON\n").unwrap().1;
        let words = Vec::from_iter(table.split_whitespace()).join(" ");
        assert_eq!(
            words,
            "page: 4,000,000 evicted for memory, 75 % user: <1 deleted or flushed, 100 %"
        );
    }

    #[test]
    fn a_long_key_is_shown_whole() {
        let name = "k".repeat(250);
        let answer = json!({"traffic": {"keys": [{"name": name, "requests_per_second": 5.0}]}});
        let text = text(&from_value(answer).unwrap(), 4);
        assert!(
            text.contains(&format!("\n  {name}\n")) && text.contains("100.0 %"),
            "{text}"
        );
    }
}

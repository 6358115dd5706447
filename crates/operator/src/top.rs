//! The popular keys and prefixes, as text.

use serde::Deserialize;

use crate::text::{bytes, count, percent, printable, several, shortened, table};

/// The columns for a key. All tables use the same, so that their numbers line up.
const NAME_COLUMNS: usize = 44;

/// `GET /cluster`
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Top {
    routers: Vec<Router>,
    /// The routers that use the same servers without a coordinator.
    unlisted_routers: usize,
    traffic: Traffic,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Router {
    /// Why its figures are missing.
    missing: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Traffic {
    requests_per_second: f64,
    keys: Vec<Row>,
    prefixes: Vec<Row>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Row {
    name: String,
    requests_per_second: f64,
    bytes_per_second: f64,
}

/// The figure by which a table is sorted.
type Figure = fn(&Row) -> f64;

#[expect(clippy::cast_possible_truncation, reason = "an estimate")]
fn whole(rate: f64) -> u64 {
    rate.round() as u64
}

impl Top {
    pub(crate) fn text(&self, rows: usize) -> String {
        let Traffic {
            requests_per_second,
            keys,
            prefixes,
        } = &self.traffic;
        let counted = self
            .routers
            .iter()
            .filter(|router| router.missing.is_none())
            .count();
        let routers = match self.routers.len() + self.unlisted_routers {
            all if all == counted => several(all, "router"),
            all => format!("only {counted} of {all} routers"),
        };
        let requests = count(whole(*requests_per_second));
        let mut out = format!("{requests} requests/s at {routers} in the last minute\n");
        if keys.is_empty() {
            out += "No key is requested often.\n";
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
                let name = if row.name.is_empty() {
                    "(other keys)"
                } else {
                    &row.name
                };
                [
                    format!("  {}", shortened(&printable(name), NAME_COLUMNS - 2)),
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
                out += &table(headings, &Vec::from_iter(sorted.iter().take(rows).map(line)));
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::Top;

    #[test]
    fn the_tables_are_sorted_fit_on_one_screen_and_show_keys_as_text() {
        let name = format!("\x1b[2J{}", "k".repeat(240));
        let mut rows = vec![json!({"name": name, "requests_per_second": 5e6, "bytes_per_second": 1e8}); 19];
        rows.push(json!({"name": "large", "requests_per_second": 5e6, "bytes_per_second": 1.9e9}));
        let traffic = json!({"requests_per_second": 1e8, "keys": rows, "prefixes": rows});
        let answer = json!({"routers": [{}, {}, {"missing": "refused"}], "traffic": traffic});
        let text = from_value::<Top>(answer).unwrap().text(4);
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
}

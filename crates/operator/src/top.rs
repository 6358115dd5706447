//! The popular keys and prefixes, as text.

use serde::Deserialize;

use crate::text::{bytes, count, paragraph, percent, printable, several, shortened, table};

/// The columns for a key. All tables use the same, so that their numbers line up.
const NAME_COLUMNS: usize = 44;

/// `GET /top`
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Top {
    routers: usize,
    missing_routers: Vec<String>,
    requests_per_second: f64,
    bytes_per_second: f64,
    keys_by_requests: Vec<Row>,
    keys_by_bytes: Vec<Row>,
    prefixes_by_requests: Vec<Row>,
    prefixes_by_bytes: Vec<Row>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Row {
    name: String,
    requests_per_second: f64,
    bytes_per_second: f64,
}

/// A row's share of the total by which its table is sorted.
type Share = fn(&Top, &Row) -> f64;

#[expect(clippy::cast_possible_truncation, reason = "an estimate")]
fn whole(rate: f64) -> u64 {
    rate.round() as u64
}

impl Top {
    pub(crate) fn text(&self, rows: usize) -> String {
        let routers = several(self.routers.saturating_sub(self.missing_routers.len()), "router");
        let (requests, traffic) = (
            count(whole(self.requests_per_second)),
            bytes(whole(self.bytes_per_second)),
        );
        let mut out = match self.keys_by_requests.is_empty() {
            true => format!("Too few requests at {routers} in the last 30 s.\n"),
            false => format!("About {requests} requests/s and {traffic}/s at {routers}, from a sample.\n"),
        };
        if !self.missing_routers.is_empty() {
            out += &paragraph("Not counted: ", &self.missing_routers.join(", "));
        }
        let by_requests: Share = |top, row| row.requests_per_second / top.requests_per_second;
        let by_bytes: Share = |top, row| row.bytes_per_second / top.bytes_per_second;
        let tables = [
            ("KEYS BY REQUESTS", &self.keys_by_requests, by_requests),
            ("KEYS BY BYTES", &self.keys_by_bytes, by_bytes),
            ("PREFIXES BY REQUESTS", &self.prefixes_by_requests, by_requests),
            ("PREFIXES BY BYTES", &self.prefixes_by_bytes, by_bytes),
        ];
        for (title, all, share) in tables.into_iter().filter(|(_, all, _)| !all.is_empty()) {
            let line = |row: &Row| {
                let name = if row.name.is_empty() {
                    "(no prefix)"
                } else {
                    &row.name
                };
                [
                    format!("  {}", shortened(&printable(name), NAME_COLUMNS - 2)),
                    percent(share(self, row)),
                    count(whole(row.requests_per_second)),
                    bytes(whole(row.bytes_per_second)),
                ]
            };
            let title = format!("{title:NAME_COLUMNS$}");
            let lines = Vec::from_iter(all.iter().take(rows).map(line));
            out += &table([&title, ">  SHARE", "> REQUESTS/S", ">   BYTES/S"], &lines);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::Top;

    #[test]
    fn the_tables_fit_on_one_screen_and_show_keys_as_text() {
        let row = json!({"name": format!("\x1b[2J{}", "k".repeat(240)), "requests_per_second": 5e6, "bytes_per_second": 5e9});
        let rows = vec![row; 20];
        let answer = json!({
            "routers": 3, "missing_routers": ["c:9311"], "requests_per_second": 1e7, "bytes_per_second": 5e9,
            "keys_by_requests": rows, "keys_by_bytes": rows, "prefixes_by_requests": rows, "prefixes_by_bytes": rows,
        });
        let text = from_value::<Top>(answer).unwrap().text(4);
        assert!(
            text.lines().count() < 24 && text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
        for fact in ["2 routers", "c:9311", r"\x1b[2J", "50.0 %", "100.0 %"] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
    }
}

//! The table that answers "will my database survive?". `resize` fills it with limits, and `forecast` with figures.

use serde::Serialize;
use service::number::{three_digits, whole};

use super::change::Usual;
use super::table::wrapped;

const WIDTH: usize = 80;

/// When the hit rate is back.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "back", content = "back_seconds")]
pub(crate) enum Back {
    /// The misses stay within a tenth of the usual ones.
    AtOnce,
    Within(f64),
    /// It was not back in the seconds that were simulated.
    Later(f64),
    /// The cause stays: servers lack memory, or one is down.
    Never,
    MaybeNever,
    /// The row is the first moment of another one, and was not simulated.
    Calculated,
    /// Reads that time out fill nothing, so an overloaded database gets no time.
    Overloaded,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Row {
    change: String,
    hit_rate: f64,
    database_reads: f64,
    #[serde(flatten)]
    back: Back,
}

#[derive(Debug, Clone)]
pub(crate) struct Survival {
    usual: Usual,
    /// The reads that the database can take in a second.
    capacity: Option<f64>,
    pub(crate) rows: Vec<Row>,
    /// Whether rows are means over some time, which the worst moment exceeds.
    pub(crate) has_means: bool,
    /// The paragraphs above and below the table.
    pub(crate) above: Vec<String>,
    pub(crate) below: Vec<String>,
}

impl Survival {
    pub(crate) fn new(usual: Usual, capacity: Option<f64>) -> Self {
        let limit = capacity.map_or_else(String::new, |capacity| {
            format!(", and can take {}", reads(capacity))
        });
        let first = format!(
            "Your database gets {} reads a second{limit}.",
            reads(usual.misses(usual.hit_rate))
        );
        Self {
            usual,
            capacity,
            rows: Vec::new(),
            has_means: false,
            above: vec![first],
            below: Vec::new(),
        }
    }

    /// The further reads that the database can take at this hit rate. A rounding error is no overload.
    pub(crate) fn spare(&self, hit_rate: f64) -> Option<f64> {
        Some(self.capacity? * (1.0 + 1e-9) - self.usual.misses(hit_rate))
    }

    pub(crate) fn add(&mut self, change: String, hit_rate: f64, back: Back) {
        let is_overloaded = self.spare(hit_rate).is_some_and(|spare| spare < 0.0);
        self.rows.push(Row {
            change,
            hit_rate,
            database_reads: (self.usual.misses(hit_rate) * 1e6).round() / 1e6,
            back: if is_overloaded { Back::Overloaded } else { back },
        });
    }

    const fn headings(&self) -> [[&str; 4]; 2] {
        let when = if self.has_means { "in a dip" } else { "at worst" };
        [
            ["", "hit rate", "database reads", "back"],
            ["", when, when, "within"],
        ]
    }

    fn cells(&self, row: &Row) -> [String; 4] {
        let times = Some(row.database_reads / self.usual.misses(self.usual.hit_rate));
        let load = match times.filter(|times| times.is_finite() && self.capacity.is_none()) {
            Some(times) => format!(
                "{} {:>6}",
                reads(row.database_reads),
                reads((times * 10.0).round() / 10.0) + "×"
            ),
            None => reads(row.database_reads),
        };
        let back = match row.back {
            Back::AtOnce if row.hit_rate >= self.usual.hit_rate => "no dip".to_owned(),
            Back::AtOnce => "at once".to_owned(),
            Back::Within(seconds) => time(seconds),
            Back::Later(seconds) => format!("not in {}", service::number::seconds(seconds)),
            Back::Calculated => "(calculated)".to_owned(),
            Back::Never => "stays lower".to_owned(),
            Back::MaybeNever => "may stay lower".to_owned(),
            Back::Overloaded => "too many: may not recover".to_owned(),
        };
        [row.change.clone(), share(row.hit_rate), load, back]
    }

    /// For a terminal. A name that is too long for its column gets lines of its own.
    pub(crate) fn text(&self) -> String {
        let headings = self.headings().map(|line| line.map(str::to_owned));
        let lines = Vec::from_iter(
            headings
                .into_iter()
                .chain(self.rows.iter().map(|row| self.cells(row))),
        );
        let width = |column: usize| {
            lines
                .iter()
                .map(|line| line[column].chars().count())
                .max()
                .unwrap_or(0)
        };
        let [names, rates, loads, backs] = [0, 1, 2, 3].map(width);
        let names = names.min(WIDTH.saturating_sub(rates + loads + backs + 4));
        let paragraph = |text: &String| wrapped(text, WIDTH).join("\n") + "\n";
        let mut out = String::from_iter(self.above.iter().map(paragraph)) + "\n";
        for [name, rate, load, back] in &lines {
            // A name may reach into the space before its hit rate.
            let room = names + rates - rate.chars().count();
            let name = match name.is_empty() || name.chars().count() < room {
                true => name.as_str(),
                false => {
                    out += &paragraph(name);
                    ""
                }
            };
            out += &format!("{name:room$}{rate}  {load:>loads$}  {back}\n");
        }
        out + "\n" + &String::from_iter(self.below.iter().map(paragraph))
    }

    /// For the script of a page.
    pub(super) fn page_data(&self) -> serde_json::Value {
        let rows = self
            .rows
            .iter()
            .map(|row| (self.cells(row), row.back == Back::Overloaded));
        let headings = [0, 1, 2, 3].map(|column| self.headings().map(|line| line[column]).join(" "));
        serde_json::json!({ "above": self.above, "headings": headings, "rows": Vec::from_iter(rows), "below": self.below })
    }
}

pub(crate) fn reads(rate: f64) -> String {
    match rate {
        100.0.. => whole(rate),
        1e-9..0.005 => "under 0.01".to_owned(),
        _ => three_digits(rate),
    }
}

/// A share with two digits of the rarer of hits and misses, such as `83.1 %`, `99.98 %` or `0.26 %`.
pub(crate) fn share(share: f64) -> String {
    let decimals = match share.min(1.0 - share) {
        0.01.. => 1,
        0.001.. => 2,
        0.000_01.. => 3,
        _ => 6,
    };
    let text = format!("{:.decimals$}", share * 100.0);
    format!("{} %", text.trim_end_matches('0').trim_end_matches('.'))
}

/// A limit, so it is rounded up.
pub(crate) fn time(seconds: f64) -> String {
    let (size, unit) = match seconds {
        ..=90.0 => (1.0, "s"),
        ..7_200.0 => (60.0, "min"),
        ..172_800.0 => (3_600.0, "h"),
        _ => (86_400.0, "days"),
    };
    format!("{} {unit}", whole((seconds / size).ceil()))
}

//! Report tables, with a row for each metric and a column for each run, phase or event. The HTML page and the
//! terminal show the same tables.

use serde::Serialize;
use service::text::{Align, table, wrap};

use crate::measure::metrics::Metric;

/// Minimum width of a table's title column in a terminal, in characters.
const TITLE_WIDTH_MIN: usize = 20;
/// Column headings are wrapped at this many characters, and at the second number if the table is too wide.
const NAME_WIDTH_MAX: usize = 20;
const NAME_WIDTH_NARROW: usize = 12;
const GAP: &str = "  ";
const UNITS: [&str; 4] = ["%", "s", "ms", "points"];

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<Row>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Row {
    /// The metric's identifier in expressions and JSON. The HTML page shows it in a tooltip.
    pub name: String,
    pub title: String,
    pub help: &'static str,
    pub cells: Vec<Cell>,
    /// Whether the row is hidden by default, because its values are all zero or do not differ.
    pub is_quiet: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Cell {
    pub text: String,
    /// A forecast or a difference, shown below or beside the cell's value.
    pub note: String,
    /// For a difference, a label that says whether it exceeds the noise, such as "worse".
    pub verdict: &'static str,
}

impl Cell {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }
}

impl Row {
    #[must_use]
    pub(crate) fn of(metric: &Metric, cells: Vec<Cell>, is_quiet: bool) -> Self {
        Self {
            name: metric.name.to_owned(),
            title: metric.title().to_owned(),
            help: metric.help,
            cells,
            is_quiet,
        }
    }
}

impl Table {
    /// Formats the table for a terminal of `width` characters, without the rows that are hidden by default.
    /// Columns that do not fit continue in another table below.
    #[must_use]
    pub(crate) fn text(&self, width: usize) -> String {
        let rows: Vec<&Row> = self.rows.iter().filter(|row| !row.is_quiet).collect();
        let below = || -> Vec<Column> {
            let columns = self.columns.iter().enumerate();
            columns.map(|(at, name)| Column::of(name, &rows, at)).collect()
        };
        let mut columns = below();
        if let [_, _] = &columns[..]
            && rows.iter().any(|row| !row.cells[1].verdict.is_empty())
        {
            let notes = columns[1].split_off_notes("difference");
            columns.push(notes);
            if TITLE_WIDTH_MIN + taken(&columns) > width {
                columns = below();
            }
        }
        if TITLE_WIDTH_MIN + taken(&columns) > width {
            columns
                .iter_mut()
                .for_each(|column| column.name_width = NAME_WIDTH_NARROW);
        }
        let mut blocks: Vec<Vec<Column>> = Vec::new();
        for column in columns {
            match blocks.last_mut() {
                Some(block) if TITLE_WIDTH_MIN + taken(block) + GAP.len() + column.width() <= width => {
                    block.push(column)
                }
                _ => blocks.push(vec![column]),
            }
        }
        let blocks: Vec<String> = blocks.iter().map(|block| aligned(&rows, block, width)).collect();
        blocks.join("\n")
    }
}

/// A table column laid out for a terminal. Each cell has separate lines for its value, note and verdict.
struct Column {
    name: String,
    name_width: usize,
    cells: Vec<Vec<String>>,
}

impl Column {
    fn of(name: &str, rows: &[&Row], at: usize) -> Self {
        let lines = |row: &&Row| {
            let Cell { text, note, verdict } = &row.cells[at];
            let lines = [text.as_str(), note, verdict].into_iter();
            lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
        };
        Self {
            name: name.to_owned(),
            name_width: NAME_WIDTH_MAX,
            cells: rows.iter().map(lines).collect(),
        }
    }

    /// Moves the notes and verdicts from below the values into a new column, and returns that column.
    fn split_off_notes(&mut self, name: &str) -> Self {
        let notes = |lines: &mut Vec<String>| vec![lines.split_off(lines.len().min(1)).join(", ")];
        Self {
            name: name.to_owned(),
            name_width: NAME_WIDTH_MAX,
            cells: self.cells.iter_mut().map(notes).collect(),
        }
    }

    fn width(&self) -> usize {
        let name = wrapped(&self.name, self.name_width);
        let name = name.iter().map(|line| line.chars().count().min(NAME_WIDTH_MAX));
        let figures = self.cells.iter().flatten().map(|line| line.chars().count());
        figures.chain(name).max().unwrap_or(0)
    }
}

/// Returns the total width of these columns in characters, including the gap before each.
fn taken(columns: &[Column]) -> usize {
    columns.iter().map(|column| GAP.len() + column.width()).sum()
}

/// Lays out a table with a word-wrapped title column, followed by right-aligned value columns.
fn aligned(rows: &[&Row], columns: &[Column], width: usize) -> String {
    let longest = rows
        .iter()
        .map(|row| row.title.chars().count())
        .max()
        .unwrap_or(0);
    let titles = longest.min(width.saturating_sub(taken(columns)));
    let mut lines = Vec::new();
    let mut put = |title: &str, cells: Vec<Vec<String>>| {
        let cells = [vec![cut(title, titles)], cells].concat();
        for at in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
            lines.push(Vec::from_iter(
                cells.iter().map(|cell| cell.get(at).cloned().unwrap_or_default()),
            ));
        }
    };
    put(
        "",
        columns
            .iter()
            .map(|column| cut(&column.name, column.width()))
            .collect(),
    );
    for (at, row) in rows.iter().enumerate() {
        put(
            &row.title,
            columns.iter().map(|column| column.cells[at].clone()).collect(),
        );
    }
    let aligns = [vec![Align::Left], vec![Align::Right; columns.len()]].concat();
    table(&aligns, &lines)
}

/// Wraps text like [`wrapped`], but also splits words that are longer than `width`.
fn cut(text: &str, width: usize) -> Vec<String> {
    let pieces = |line: String| {
        let chars: Vec<char> = line.chars().collect();
        let pieces = chars.chunks(width.max(1)).map(|piece| piece.iter().collect());
        pieces.collect::<Vec<String>>()
    };
    wrapped(text, width).into_iter().flat_map(pieces).collect()
}

/// Wraps text into lines of at most `width` characters, keeping each number together with its unit. A longer
/// word gets a line of its own.
#[must_use]
pub(crate) fn wrapped(text: &str, width: usize) -> Vec<String> {
    const NO_BREAK: char = '\u{a0}';
    let mut joined = String::new();
    for word in text.split_whitespace() {
        let is_unit = UNITS.contains(&word.trim_end_matches(['.', ',', ')']));
        if is_unit && joined.ends_with(|last: char| last.is_ascii_digit()) {
            joined.push(NO_BREAK);
        } else if !joined.is_empty() {
            joined.push(' ');
        }
        joined.extend(word.chars().filter(|letter| !letter.is_control()));
    }
    wrap(&joined, width)
        .iter()
        .map(|line| line.replace(NO_BREAK, " "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Cell, Row, Table, wrapped};

    #[test]
    fn a_number_keeps_its_unit_before_a_bracket() {
        assert_eq!(wrapped("(86 to 88 %).", 10), ["(86 to", "88 %)."]);
    }

    #[test]
    fn a_table_fits_a_terminal_and_leaves_out_what_is_quiet() {
        let row = |title: &str, is_quiet| Row {
            name: String::new(),
            title: title.to_owned(),
            help: "",
            cells: vec![
                Cell::new("86.5 % ± 0.2 %"),
                Cell {
                    text: "82.1 % ± 0.1 %".to_owned(),
                    note: "−4.4 points".to_owned(),
                    verdict: "worse",
                },
            ],
            is_quiet,
        };
        let long = "Hit rate in the first 20,000 requests after the change";
        let table = Table {
            columns: vec![
                "Hearth".to_owned(),
                "a-name-without-spaces-that-is-long".to_owned(),
            ],
            rows: vec![row(long, false), row("Errors", true)],
        };
        let text = table.text(80);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            text.contains("−4.4 points") && text.contains("worse") && !text.contains("Errors"),
            "{text}"
        );
        assert!(text.contains("change") && !text.contains(long), "{text}");
    }
}

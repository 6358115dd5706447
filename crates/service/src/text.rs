//! Lays out paragraphs and tables for a terminal.

use std::borrow::Cow;

use textwrap::{Options, WordSplitter};

const GAP: &str = "  ";
const NARROW_GAP: &str = " ";

/// Breaks a text at its spaces into lines of at most `width` columns. A longer word gets a line of its own, so that
/// options, keys and addresses can be copied.
#[must_use]
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let options = Options::new(width)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options)
        .into_iter()
        .map(Cow::into_owned)
        .collect()
}

/// Cuts the middle out of a text that is too long. Keys and host names differ at both ends.
#[must_use]
pub fn shortened(text: &str, columns: usize) -> String {
    let length = text.chars().count();
    if length <= columns {
        return text.to_owned();
    }
    let head = columns / 2;
    let tail = columns.saturating_sub(1) / 2;
    let letters = text.chars().take(head).chain(['…']);
    letters.chain(text.chars().skip(length - tail)).collect()
}

/// The side of its column at which a cell stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

/// Lays out rows of any length. The columns that `aligns` leaves out stand at the left.
#[must_use]
pub fn table(aligns: &[Align], rows: &[Vec<String>]) -> String {
    lay_out(aligns, rows, &widths(rows), GAP)
}

/// Like [`table`], but the widest columns are shortened until the table fits into `room`.
#[must_use]
pub fn table_within(room: usize, aligns: &[Align], rows: &[Vec<String>]) -> String {
    let mut widths = widths(rows);
    let needed = |gap: &str| widths.iter().sum::<usize>() + gap.len() * widths.len().saturating_sub(1);
    let excess = needed(GAP).saturating_sub(room);
    // Narrow gaps are better than a shortened address.
    if excess > 0 && needed(NARROW_GAP) <= room {
        return lay_out(aligns, rows, &widths, NARROW_GAP);
    }
    for _ in 0..excess {
        if let Some(widest) = widths.iter_mut().max() {
            *widest = widest.saturating_sub(1);
        }
    }
    lay_out(aligns, rows, &widths, GAP)
}

fn widths(rows: &[Vec<String>]) -> Vec<usize> {
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    widths
}

fn lay_out(aligns: &[Align], rows: &[Vec<String>], widths: &[usize], gap: &str) -> String {
    let cell = |(column, text): (usize, &String)| {
        let width = widths[column];
        let text = shortened(text, width);
        match aligns.get(column) {
            Some(Align::Right) => format!("{text:>width$}"),
            Some(Align::Left) | None => format!("{text:<width$}"),
        }
    };
    let mut out = String::new();
    for row in rows {
        out += Vec::from_iter(row.iter().enumerate().map(cell))
            .join(gap)
            .trim_end();
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{Align, table, wrap};

    #[test]
    fn lines_break_only_at_spaces() {
        assert_eq!(
            wrap("add --allow-destructive now", 12),
            ["add", "--allow-destructive", "now"]
        );
        assert_eq!(wrap("“a” −3 – b", 10), ["“a” −3 – b"]);
        assert_eq!(wrap("", 10), [""]);
    }

    #[test]
    fn rows_may_differ_in_length() {
        let rows = [&["name", "n", "note"][..], &["a", "100"], &[]];
        let rows = rows.map(|row| Vec::from_iter(row.iter().map(|cell| (*cell).to_owned())));
        assert_eq!(
            table(&[Align::Left, Align::Right], &rows),
            "name    n  note\na     100\n\n"
        );
    }
}

//! Text for a terminal of 80 columns: numbers, tables, paragraphs, and keys that cannot control the terminal.

#![expect(clippy::cast_precision_loss, reason = "numbers are shown rounded")]

use std::fmt::Write as _;

use admin_api::key_text::is_unsafe;

pub(crate) const WIDTH: usize = 80;

/// Replaces control characters by escapes such as `\x1b`. All text from the cluster passes through here.
pub(crate) fn printable(text: &str) -> String {
    let mut out = String::new();
    for letter in text.chars() {
        let _ = match letter {
            _ if !is_unsafe(letter) => out.write_char(letter),
            '\0'..='\x7f' => write!(out, "\\x{:02x}", u32::from(letter)),
            _ => write!(out, "{}", letter.escape_unicode()),
        };
    }
    out
}

/// Escapes the control characters that JSON allows as they are. The document keeps its meaning.
pub(crate) fn printable_json(json: &str) -> String {
    let escape = |letter: char| match letter != '\n' && is_unsafe(letter) {
        true => format!("\\u{:04x}", u32::from(letter)),
        false => letter.to_string(),
    };
    json.chars().map(escape).collect()
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Cuts the middle out of a text that is too long. Keys and host names differ at both ends.
pub(crate) fn shortened(text: &str, columns: usize) -> String {
    let length = width(text);
    if length <= columns {
        return text.to_owned();
    }
    let head = columns / 2;
    let tail = columns.saturating_sub(1) / 2;
    let letters = text.chars().take(head).chain(['…']);
    letters.chain(text.chars().skip(length - tail)).collect()
}

/// Breaks `text` into lines. The first begins with `lead`, and the others are indented as far.
pub(crate) fn paragraph(lead: &str, text: &str) -> String {
    let indent = width(lead);
    let mut out = lead.to_owned();
    let mut column = indent;
    for word in printable(text).split(' ').filter(|word| !word.is_empty()) {
        if column > indent && column + 1 + width(word) > WIDTH {
            let _ = write!(out, "\n{:indent$}", "");
            column = indent;
        } else if column > indent {
            out.push(' ');
            column += 1;
        }
        out += word;
        column += width(word);
    }
    out + "\n"
}

/// Makes a sentence of one of the router's messages, which are fragments.
pub(crate) fn sentence(fragment: &str) -> String {
    let fragment = fragment.trim_end_matches('.');
    // Other first words may be the names of servers.
    let starts = [
        "the ", "this ", "a ", "pool ", "only ", "cannot ", "some ", "items ", "two ", "another ", "fewer ",
        "several ",
    ];
    match starts.iter().any(|start| fragment.starts_with(start)) {
        true => format!("{}{}.", fragment[..1].to_uppercase(), &fragment[1..]),
        false => format!("{fragment}."),
    }
}

/// Lays out rows under `headings`. A heading that begins with `>` aligns its column to the right. Empty columns are
/// left out, and the widest are shortened until the table fits.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: &[[String; N]]) -> String {
    table_within(WIDTH, headings, rows)
}

/// Like [`table`], for a terminal with `room` columns.
pub(crate) fn table_within<const N: usize>(room: usize, headings: [&str; N], rows: &[[String; N]]) -> String {
    let names = headings.map(|heading| heading.trim_start_matches('>').to_owned());
    let cells = rows.iter().map(|row| row.each_ref().map(|cell| printable(cell)));
    let lines: Vec<[String; N]> = [names].into_iter().chain(cells).collect();
    let used = (0..N).filter(|column| rows.iter().any(|row| !row[*column].is_empty()));
    let widest = |column: usize| lines.iter().map(|line| width(&line[column])).max();
    let mut columns: Vec<(usize, usize)> = used.map(|column| (column, widest(column).unwrap_or(0))).collect();
    let needed: usize = columns.iter().map(|(_, width)| width + 2).sum();
    // Narrow gaps are better than a shortened address.
    let is_tight = needed > room + 2 && needed - columns.len() <= room + 1;
    let gap = if is_tight { " " } else { "  " };
    if !is_tight {
        for _ in room + 2..needed {
            if let Some((_, width)) = columns.iter_mut().max_by_key(|(_, width)| *width) {
                *width -= 1;
            }
        }
    }
    let mut out = String::new();
    for line in &lines {
        let cell = |&(column, width): &(usize, usize)| {
            let text = shortened(&line[column], width);
            match headings[column].starts_with('>') {
                true => format!("{text:>width$}"),
                false => format!("{text:<width$}"),
            }
        };
        let _ = writeln!(
            out,
            "{}",
            Vec::from_iter(columns.iter().map(cell)).join(gap).trim_end()
        );
    }
    out
}

/// `1,234,567`
pub(crate) fn count(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1000), number % 1000),
    }
}

/// `1 server`, `2 servers`
pub(crate) fn several(number: usize, thing: &str) -> String {
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
}

/// `12.5 MiB`
pub(crate) fn bytes(number: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let power = (number.max(1).ilog(1024) as usize).min(units.len() - 1);
    let amount = number as f64 / (1_u64 << (10 * power)) as f64;
    let decimals = usize::from(power > 0 && amount < 100.0);
    format!("{amount:.decimals$} {}", units[power])
}

/// `97.5 %`, for 0.975
pub(crate) fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

/// The share of `part` in `whole`, if there is a whole.
pub(crate) fn share(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

/// `0.08 ms`, `1.5 ms`, `250 ms`
pub(crate) fn millis(seconds: f64) -> String {
    let millis = seconds * 1000.0;
    let decimals = usize::from(millis < 10.0) + usize::from(millis < 1.0);
    format!("{millis:.decimals$} ms")
}

/// The time that the rates of routers with these uptimes cover: "the last minute", or less if all have just started.
pub(crate) fn rate_period(uptimes_seconds: impl Iterator<Item = u64>) -> String {
    match uptimes_seconds.max() {
        Some(seconds @ ..60) => format!("the last {} s", seconds.max(1)),
        _ => "the last minute".to_owned(),
    }
}

/// `45 s`, `2 min 20 s`, `12 min`, `1 h 30 min`, `2 days`. Below ten of a unit, the next smaller one follows.
pub(crate) fn time(seconds: u64) -> String {
    let (unit, name, smaller, smaller_name) = match seconds {
        0..100 => return format!("{seconds} s"),
        100..3600 => (60, "min", 1, "s"),
        3600..172_800 => (3600, "h", 60, "min"),
        _ => (86_400, "days", 3600, "h"),
    };
    match (seconds / unit, seconds % unit / smaller) {
        (whole @ ..10, rest @ 1..) => format!("{whole} {name} {rest} {smaller_name}"),
        (whole, _) => format!("{whole} {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{WIDTH, bytes, count, paragraph, printable, printable_json, table, time, width};

    const HOSTILE: &str = "a\x1b[2J\x07\r\n\u{9b}1m\u{202e}é\\";

    #[test]
    fn a_key_cannot_control_the_terminal() {
        assert_eq!(printable(HOSTILE), r"a\x1b[2J\x07\x0d\x0a\u{9b}1m\u{202e}é\");
        for text in [paragraph("", HOSTILE), table(["KEY"], &[[HOSTILE.to_owned()]])] {
            assert!(text.contains(&printable(HOSTILE)), "{text}");
        }
        let json = printable_json(&serde_json::json!([HOSTILE]).to_string());
        assert_eq!(printable(&json), json);
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), [HOSTILE]);
    }

    #[test]
    fn a_wide_table_keeps_both_ends_of_its_cells() {
        let key = format!("start{}end", "x".repeat(240));
        let text = table(
            ["KEY", "ZONE", ">SHARE"],
            &[[key, String::new(), "1 %".to_owned()]],
        );
        assert!(text.lines().all(|line| width(line) == WIDTH), "{text}");
        assert!(text.contains("\nstartx") && text.ends_with("xend    1 %\n") && !text.contains("ZONE"));
    }

    #[test]
    fn a_table_that_is_a_little_too_wide_shortens_nothing() {
        let row = ["a", "b", "c"].map(|letter| letter.repeat(26));
        let text = table(["A", "B", "C"], std::slice::from_ref(&row));
        assert_eq!(text.lines().nth(1), Some(row.join(" ").as_str()));
    }

    #[test]
    fn a_paragraph_hangs_under_its_lead() {
        let text = paragraph("Note: ", &"word ".repeat(40));
        assert!(text.lines().all(|line| width(line) <= WIDTH));
        assert!(text.lines().skip(1).all(|line| line.starts_with("      word")));
        assert_eq!(text.matches("word").count(), 40);
    }

    #[test]
    fn numbers_have_their_units() {
        assert_eq!([7, 1_002_003].map(count), ["7", "1,002,003"]);
        assert_eq!([0, 1536, 300 << 20].map(bytes), ["0 B", "1.5 KiB", "300 MiB"]);
        assert_eq!(
            [5, 140, 750, 5400, 7200, 300_000].map(time),
            ["5 s", "2 min 20 s", "12 min", "1 h 30 min", "2 h", "3 days 11 h"]
        );
    }
}

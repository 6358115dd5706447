//! Text for a terminal of 80 columns: numbers, tables, paragraphs, and keys that cannot control the terminal.

#![expect(clippy::cast_precision_loss, reason = "numbers are shown rounded")]

use std::fmt::Write as _;

use admin_api::key_text::is_unsafe;
use service::text::{Align, wrap};

pub(crate) const WIDTH: usize = 80;
/// The uptimes of routers that were started together differ by up to this many seconds.
pub(crate) const TOGETHER_SECONDS: u64 = 2;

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

/// Breaks `text` into lines. The first begins with `lead`, and the others are indented as far.
pub(crate) fn paragraph(lead: &str, text: &str) -> String {
    let indent = lead.chars().count();
    let text = printable(text);
    let words = Vec::from_iter(text.split(' ').filter(|word| !word.is_empty()));
    let lines = wrap(&words.join(" "), WIDTH.saturating_sub(indent));
    format!("{lead}{}\n", lines.join(&format!("\n{:indent$}", "")))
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
    let used = Vec::from_iter((0..N).filter(|column| rows.iter().any(|row| !row[*column].is_empty())));
    let align = |column: &usize| match headings[*column].starts_with('>') {
        true => Align::Right,
        false => Align::Left,
    };
    let names = headings.map(|heading| heading.trim_start_matches('>').to_owned());
    let cells = |row: &[String; N]| Vec::from_iter(used.iter().map(|column| printable(&row[*column])));
    let lines = Vec::from_iter([&names].into_iter().chain(rows).map(cells));
    service::text::table_within(room, &Vec::from_iter(used.iter().map(align)), &lines)
}

/// `1 server`, `2 servers`
pub(crate) fn several(number: usize, thing: &str) -> String {
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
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
    if millis < 0.01 {
        return "<0.01 ms".to_owned();
    }
    let decimals = usize::from(millis < 10.0) + usize::from(millis < 1.0);
    format!("{millis:.decimals$} ms")
}

/// The time that the rates of routers with these uptimes cover: "the last minute", "the last 10 s" if all have just
/// started, or "the last 10 to 60 s" if some have.
pub(crate) fn rate_period(uptimes_seconds: impl Iterator<Item = u64>) -> String {
    let periods = Vec::from_iter(uptimes_seconds.map(|seconds| seconds.clamp(1, 60)));
    match periods.iter().min().zip(periods.iter().max()) {
        Some((least, most)) if most - least > TOGETHER_SECONDS => format!("the last {least} to {most} s"),
        Some((_, seconds @ ..60)) => format!("the last {seconds} s"),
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
    use super::{WIDTH, paragraph, printable, printable_json, rate_period, table, time};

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
        assert!(text.lines().all(|line| line.chars().count() == WIDTH), "{text}");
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
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH));
        assert!(text.lines().skip(1).all(|line| line.starts_with("      word")));
        assert_eq!(text.matches("word").count(), 40);
    }

    #[test]
    fn numbers_have_their_units() {
        assert_eq!(
            [5, 140, 750, 5400, 7200, 300_000].map(time),
            ["5 s", "2 min 20 s", "12 min", "1 h 30 min", "2 h", "3 days 11 h"]
        );
    }

    #[test]
    fn the_period_of_rates_names_a_router_that_has_just_started() {
        assert_eq!(
            [[600, 90], [12, 11], [600, 10]].map(|uptimes| rate_period(uptimes.into_iter())),
            ["the last minute", "the last 12 s", "the last 10 to 60 s"]
        );
    }
}

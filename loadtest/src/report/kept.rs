//! A terminal chart of the hits lost to a server change, with one line per run.
//!
//! It plots the hit rate around the first event, counting only misses that the change caused. Misses of new,
//! expired, deleted or evicted keys are excluded.

use std::fmt::Write as _;

use crate::measure::outcome::{Outcome, Row, ratio};
use crate::number::short_count;

/// Number of gets before the first event that the chart covers. `AFTER` is the number after it.
const BEFORE: i64 = 40_000;
const AFTER: i64 = 100_000;
/// The chart's width in characters, excluding the axis labels.
const WIDTH: usize = 70;
const HEIGHT: usize = 10;
/// Number of chart rows between two labels on the y-axis. `STEPS` lists the possible differences between
/// neighboring labels.
const MARK: usize = 3;
const STEPS: [f64; 6] = [0.01, 0.02, 0.05, 0.1, 0.2, 0.34];
/// Number of dot columns and dot rows in a braille character.
const DOTS: (usize, usize) = (2, 4);

/// Returns the number of hits lost to server changes.
#[must_use]
pub fn lost(outcome: &Outcome) -> u64 {
    outcome.measured.run.totals.misses_by_reason.of_changes()
}

/// Returns one chart point per window: the gets since the first event, and the hit rate when only misses
/// caused by server changes count.
#[must_use]
pub fn points(outcome: &Outcome) -> Vec<(i64, f64)> {
    let event = outcome.measured.events.first().map_or(0, |event| event.at_get);
    let point = |row: &Row| {
        let at = (row.first_get + (row.hits + row.misses) / 2).cast_signed() - event.cast_signed();
        Some((at, ratio(row.hits, row.hits + row.misses_by_reason.of_changes())?))
    };
    let points = outcome.windows.iter().filter_map(point);
    points.filter(|(at, _)| (-BEFORE..=AFTER).contains(at)).collect()
}

/// Draws the hit rate chart in 80 columns, with `usual` as a thin line and `ours` as a thick one.
#[must_use]
pub fn text(usual: (&str, &Outcome), ours: (&str, &Outcome)) -> String {
    let lines = [usual, ours].map(|(_, outcome)| points(outcome));
    let lowest = lines.iter().flatten().map(|point| point.1).fold(1.0, f64::min);
    let marks = (HEIGHT / MARK) as f64;
    let step = STEPS
        .into_iter()
        .find(|step| marks * step >= 1.0 - lowest)
        .unwrap_or(1.0 / marks);
    let row = |share: f64, rows: usize| cell((1.0 - share) / (marks * step), rows);
    let mut thin = [[0_u32; WIDTH]; HEIGHT];
    let mut last = None;
    for at in 0..WIDTH * DOTS.0 {
        let Some(share) = share_at(&lines[0], (at as f64 + 0.5) / (WIDTH * DOTS.0) as f64) else {
            continue;
        };
        let here = row(share, HEIGHT * DOTS.1);
        let from = last.replace(here).unwrap_or(here);
        for dot in from.min(here)..=from.max(here) {
            thin[dot / DOTS.1][at / DOTS.0] |= BRAILLE[dot % DOTS.1][at % DOTS.0];
        }
    }
    let mut picture = thin.map(|line| {
        line.map(|dots| {
            if dots == 0 {
                ' '
            } else {
                char::from_u32(0x2800 + dots).unwrap_or(' ')
            }
        })
    });
    let share = |at: usize| Some((at, share_at(&lines[1], (at as f64 + 0.5) / WIDTH as f64)?));
    for (at, share) in (0..WIDTH).filter_map(share) {
        picture[row(share, HEIGHT)][at] = '━';
    }
    let mut out = format!("        ━━━━ {}   ⠤⠤⠤⠤ {}\n", ours.0, usual.0);
    for (number, line) in picture.iter().enumerate() {
        let scale = match number % MARK {
            0 => format!("{:.0} %", (1.0 - (number / MARK) as f64 * step) * 100.0),
            _ => String::new(),
        };
        let line: String = line.iter().collect();
        let _ = writeln!(out, "{scale:>6} ┤{}", line.trim_end());
    }
    let event = cell(BEFORE as f64 / (BEFORE + AFTER) as f64, WIDTH);
    let _ = writeln!(
        out,
        "{:7}└{}┴{}",
        "",
        "─".repeat(event),
        "─".repeat(WIDTH - event - 1)
    );
    let later = format!("{} requests later", short_count(AFTER as f64));
    let label = "the server joins";
    let rest = WIDTH - event - label.len() / 2;
    let _ = writeln!(
        out,
        "{:8}{:before$}{label}{later:>rest$}",
        "",
        "",
        before = event - label.len() / 2,
        rest = rest - label.len() / 2
    );
    out
}

const BRAILLE: [[u32; DOTS.0]; DOTS.1] = [[0x01, 0x08], [0x02, 0x10], [0x04, 0x20], [0x40, 0x80]];

/// Maps a fraction from 0 to 1 to the index of one of `cells` cells.
fn cell(share: f64, cells: usize) -> usize {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "between 0 and `cells`"
    )]
    let cell = (share.clamp(0.0, 1.0) * (cells - 1) as f64).round() as usize;
    cell
}

/// Interpolates the line at `place`, from 0 (left) to 1 (right). Returns `None` outside the data.
fn share_at(points: &[(i64, f64)], place: f64) -> Option<f64> {
    let at = place * (BEFORE + AFTER) as f64 - BEFORE as f64;
    let next = points.iter().position(|point| point.0 as f64 >= at)?;
    let ((from, low), (to, high)) = (*points.get(next.checked_sub(1)?)?, points[next]);
    Some(low + (high - low) * (at - from as f64) / (to - from).max(1) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::outcome::{EventSummary, Figures, MissCounts, Row};

    /// A run that loses `lost` of 1,000 hits in each window of the first 30,000 gets after the event.
    fn run(lost: u64) -> Outcome {
        let window = |number: u64| {
            let lost = if (100..130).contains(&number) { lost } else { 0 };
            Row {
                first_get: number * 1000,
                hits: 800 - lost,
                misses: 200 + lost,
                misses_by_reason: MissCounts {
                    compulsory: 200,
                    remapped: lost,
                    ..MissCounts::default()
                },
                ..Row::default()
            }
        };
        Outcome {
            measured: Figures {
                events: vec![EventSummary {
                    at_get: 100_000,
                    ..EventSummary::default()
                }],
                ..Figures::default()
            },
            windows: (0..250).map(window).collect(),
            ..Outcome::default()
        }
    }

    #[test]
    fn only_what_the_change_cost_is_drawn() {
        let points = points(&run(160));
        let at = |at: i64| points.iter().find(|point| point.0 == at).map(|point| point.1);
        assert_eq!(at(-500), Some(1.0), "keys never seen are no loss");
        assert_eq!(at(500), Some(0.8));
        assert_eq!(at(30_500), Some(1.0));
    }

    #[test]
    fn the_picture_fits_a_terminal_and_shows_a_flat_line_and_one_that_dips() {
        let text = text(("as ever", &run(160)), ("Hearth", &run(0)));
        let widths = text.lines().map(|line| line.chars().count());
        assert!(widths.max().is_some_and(|width| width <= 80), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[1].starts_with(" 100 % ┤━━━━") && lines[1].ends_with("━━━━"),
            "{text}"
        );
        assert!(
            lines[7].starts_with("  80 % ┤") && lines[7].contains('⠤'),
            "{text}"
        );
    }
}

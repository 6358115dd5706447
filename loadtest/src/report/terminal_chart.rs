//! A terminal chart of the hit rate around server changes, with one line per run.

use std::fmt::Write as _;
use std::ops::Range;

use service::number::short_count;

use crate::measure::outcome::{EventSummary, Outcome, Row, ratio};
use crate::measure::result::RunResult;

/// The most gets before the first event that the chart covers. Without any window, it covers `AFTER` gets after it.
const BEFORE: i64 = 40_000;
const AFTER: i64 = 100_000;
/// The chart's width in characters, excluding the axis labels.
const WIDTH: usize = 70;
const HEIGHT: usize = 10;
/// Number of chart rows between two labels on the y-axis. `STEPS` lists the possible differences between
/// neighboring labels.
const MARK: usize = 3;
const STEPS: [f64; 10] = [0.01, 0.02, 0.03, 0.04, 0.05, 0.07, 0.1, 0.15, 0.2, 0.3];
/// Number of dot columns and dot rows in a braille character.
const DOTS: (usize, usize) = (2, 4);

/// Returns the number of hits lost to server changes.
#[must_use]
pub(crate) fn lost(outcome: &Outcome) -> u64 {
    outcome.measured.run.totals.misses_by_reason.of_changes()
}

fn first_change(outcome: &Outcome) -> i64 {
    outcome
        .measured
        .events
        .first()
        .map_or(0, |event| event.at_get.cast_signed())
}

/// The same line with about two points for each character. The first window after the change stays as it is, because
/// a mean would hide its dip.
fn smoothed(line: Vec<(i64, f64)>) -> Vec<(i64, f64)> {
    let together = line.len() / (WIDTH * DOTS.0);
    let (before, after) = line.split_at(line.partition_point(|point| point.0 < 0));
    let (first, rest) = match after.split_first() {
        Some((first, rest)) if together >= 2 => (first, rest),
        _ => return line,
    };
    let mean = |points: &[(i64, f64)]| {
        let sum: f64 = points.iter().map(|point| point.1).sum();
        (points[points.len() / 2].0, sum / points.len() as f64)
    };
    let dip = [*first, (first.0 * 2 * together as i64, first.1)];
    let rest = rest.chunks(together).skip(1).map(mean);
    before.chunks(together).map(mean).chain(dip).chain(rest).collect()
}

/// The hit rate of each window, by the gets since the first event.
fn line(outcome: &Outcome) -> Vec<(i64, f64)> {
    let gets = |row: &Row| row.hits + row.misses + row.failed;
    let point = |row: &Row| {
        let at = (row.first_get + gets(row) / 2).cast_signed() - first_change(outcome);
        Some((at, ratio(row.hits, gets(row))?))
    };
    // The hit rate of a short window is chance, and no figure of the report has it.
    let whole = outcome.windows.iter().map(gets).max().unwrap_or(0);
    outcome
        .windows
        .iter()
        .filter(|row| gets(row) == whole)
        .filter_map(point)
        .collect()
}

/// The chart with its title. It is empty if the runs have too few gets after the change to draw a line.
pub(crate) fn titled(title: &str, usual: &[(&str, &RunResult)], ours: (&str, &RunResult)) -> String {
    match line(ours.1).iter().filter(|point| point.0 > 0).count() {
        0 | 1 => String::new(),
        _ => format!("{title}\n{}\n", chart(usual, ours)),
    }
}

/// Draws the hit rate in 80 columns, with each of `usual` as a thin line and `ours` as a thick one.
pub(super) fn chart(usual: &[(&str, &RunResult)], ours: (&str, &RunResult)) -> String {
    let lines: Vec<_> = [ours]
        .iter()
        .chain(usual)
        .map(|(_, outcome)| smoothed(line(outcome)))
        .collect();
    let last = lines[0].last().map_or(AFTER, |point| point.0.max(1));
    let gets = -BEFORE.max(last / 12).min(last / 3)..last;
    // A cache that is still warming up before the chart begins must not stretch its scale.
    let shown = lines.iter().flatten().filter(|point| point.0 >= gets.start);
    let lowest = shown.clone().map(|point| point.1).fold(1.0, f64::min);
    let top = (shown.map(|point| point.1).fold(lowest, f64::max) * 100.0).ceil() / 100.0;
    let marks = (HEIGHT / MARK) as f64;
    let step = STEPS
        .into_iter()
        .find(|step| marks * step >= top - lowest)
        .unwrap_or(1.0 / marks);
    let top = top.max(marks * step);
    let row = |share: f64, rows: usize| cell((top - share) / (marks * step), rows);
    let share_at = |points: &[(i64, f64)], place: f64| share_at(points, &gets, place);
    let mut thin = [[0_u32; WIDTH]; HEIGHT];
    for line in &lines[1..] {
        let mut last = None;
        for at in 0..WIDTH * DOTS.0 {
            let Some(share) = share_at(line, (at as f64 + 0.5) / (WIDTH * DOTS.0) as f64) else {
                continue;
            };
            // The middle of a character stands for the value of its row.
            let here = ((top - share) / (marks * step)).clamp(0.0, 1.0) * (HEIGHT - 1) as f64 + 0.5;
            let here = cell(
                (here * DOTS.1 as f64 - 0.5) / (HEIGHT * DOTS.1 - 1) as f64,
                HEIGHT * DOTS.1,
            );
            let from = last.replace(here).unwrap_or(here);
            for dot in from.min(here)..=from.max(here) {
                thin[dot / DOTS.1][at / DOTS.0] |= BRAILLE[dot % DOTS.1][at % DOTS.0];
            }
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
    let share = |at: usize| Some((at, share_at(&lines[0], (at as f64 + 0.5) / WIDTH as f64)?));
    for (at, share) in (0..WIDTH).filter_map(share) {
        picture[row(share, HEIGHT)][at] = '━';
    }
    let thin_name = match usual {
        [(name, _)] => name,
        _ => "cold, one line for each hash",
    };
    let mut out = format!("        ━━━━ {}   ⠤⠤⠤⠤ {thin_name}\n", ours.0);
    for (number, line) in picture.iter().enumerate() {
        let scale = match number % MARK {
            0 => format!("{:.0} %", (top - (number / MARK) as f64 * step).abs() * 100.0),
            _ => String::new(),
        };
        let line: String = line.iter().collect();
        let _ = writeln!(out, "{scale:>6} ┤{}", line.trim_end());
    }
    out + &axis(ours.1, &gets)
}

/// Draws the lower axis, with a mark and a label for each change.
fn axis(outcome: &RunResult, gets: &Range<i64>) -> String {
    let mut axis = ['─'; WIDTH];
    let mut labels = [' '; WIDTH];
    let mut write = |text: &str, middle: usize| {
        let start = middle.saturating_sub(text.len() / 2).min(WIDTH - text.len());
        let room = &mut labels[start..start + text.len()];
        if room.iter().all(|letter| *letter == ' ') {
            room.iter_mut()
                .zip(text.chars())
                .for_each(|(place, letter)| *place = letter);
        }
    };
    for (event, facts) in outcome.events() {
        let at = event.at_get.cast_signed() - first_change(outcome) - gets.start;
        let column = cell(at as f64 / (gets.end - gets.start) as f64, WIDTH);
        axis[column] = '┴';
        write(&label(event, facts.label.servers().len()), column);
    }
    write(&format!("{} reads later", short_count(gets.end as f64)), WIDTH);
    let [axis, labels] = [axis, labels].map(String::from_iter);
    format!("{:7}└{axis}\n{:8}{}\n", "", "", labels.trim_end())
}

fn label(event: &EventSummary, servers: usize) -> String {
    match (event.action.as_str(), servers) {
        ("add_node", 0 | 1) => "a server joins".to_owned(),
        ("add_node", _) => format!("{servers} servers join"),
        ("remove_node", 0 | 1) => "a server leaves".to_owned(),
        ("remove_node", _) => format!("{servers} servers leave"),
        _ => "the change".to_owned(),
    }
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
fn share_at(points: &[(i64, f64)], gets: &Range<i64>, place: f64) -> Option<f64> {
    let at = gets.start as f64 + place * (gets.end - gets.start) as f64;
    let next = points.iter().position(|point| point.0 as f64 >= at)?;
    let (from, low) = *points.get(next.checked_sub(1)?)?;
    let (to, high) = points[next];
    Some(low + (high - low) * (at - from as f64) / (to - from).max(1) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::outcome::{EventSummary, Figures, MissCounts, Row};
    use crate::report::sentences;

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
    fn the_picture_fits_a_terminal_and_shows_a_flat_line_and_one_that_dips() {
        let [usual, ours] = [160, 0].map(|lost| sentences::read(&run(lost)));
        let text = chart(&[("as ever", &usual)], ("Hearth", &ours));
        let widths = text.lines().map(|line| line.chars().count());
        assert!(widths.max().is_some_and(|width| width <= 80), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[1].starts_with("  80 % ┤━━━━") && lines[1].ends_with("━━━━"),
            "{text}"
        );
        assert!(
            lines[7].starts_with("  66 % ┤") && lines[8].chars().any(|c| ('⠁'..='⣿').contains(&c)),
            "{text}"
        );
    }
}

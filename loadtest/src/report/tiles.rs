//! The large figures with which a page begins.

use serde::Serialize;

use super::change;
use super::compare::{Comparison, Group};
use super::verdict::Verdict;
use crate::measure::outcome::Outcome;
use crate::number::{count, percent, whole};
use crate::text::lower_first;

/// A comparison of more runs has only its table.
const RUNS_MAX: usize = 4;

/// A figure with the words above, beside and below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Tile {
    name: String,
    figure: String,
    unit: String,
    detail: String,
}

/// The lowest hit rate after any change, and the hit rate before that change.
fn fall(outcome: &Outcome) -> Option<(f64, Option<f64>)> {
    let falls = change::changes(outcome).into_iter();
    let falls = falls.filter_map(|event| Some((event.after.minimum?, change::baseline(event))));
    falls.min_by(|a, b| a.0.total_cmp(&b.0))
}

/// `None` unless servers have changed. Items that expire together cost no hits in all.
fn lost_hits(outcome: &Outcome) -> Option<Tile> {
    change::changes(outcome)
        .iter()
        .find(|event| event.action != "expire")?;
    let lost = change::lost_hits(outcome);
    Some(Tile {
        figure: whole(lost.abs()),
        unit: match lost {
            ..0.0 => "hits gained",
            1.0 => "hit lost",
            _ => "hits lost",
        }
        .to_owned(),
        ..Tile::default()
    })
}

fn hit_rate(outcome: &Outcome) -> Tile {
    Tile {
        figure: percent(outcome.measured.measured_totals().hit_rate()),
        unit: "hit rate".to_owned(),
        ..Tile::default()
    }
}

/// The cost of a run's changes, or else its hit rate. A run whose hits mean nothing has no large figures.
pub(super) fn of_run(outcome: &Outcome) -> Vec<Tile> {
    let has_hits = matches!(
        Verdict::of(outcome),
        Verdict::Passed | Verdict::Failed | Verdict::Void
    );
    if !has_hits || outcome.search_end.is_some() {
        return Vec::new();
    }
    let second = match fall(outcome) {
        Some((lowest, before)) => Tile {
            figure: percent(Some(lowest)),
            unit: "lowest hit rate".to_owned(),
            detail: format!("{} before", percent(before)),
            ..Tile::default()
        },
        None => Tile {
            figure: count(outcome.measured.measured_totals().backend_reads),
            unit: "database reads".to_owned(),
            ..Tile::default()
        },
    };
    vec![lost_hits(outcome).unwrap_or_else(|| hit_rate(outcome)), second]
}

/// One figure for each group: the hits that its changes lost, or else the figure that decides the comparison.
pub(super) fn of_groups(groups: &[Group], comparison: &Comparison) -> Vec<Tile> {
    if groups.len() > RUNS_MAX {
        return Vec::new();
    }
    let runs = groups.iter().map(|group| &group.runs[0]);
    let lost: Option<Vec<Tile>> = runs.clone().map(lost_hits).collect();
    let deciding = comparison.deciding_figures().map(|(title, figures)| {
        let large = |figure| Tile {
            figure,
            unit: lower_first(title),
            ..Tile::default()
        };
        figures.into_iter().map(large).collect()
    });
    let figures = lost.or(deciding).unwrap_or_else(|| runs.map(hit_rate).collect());
    let named = figures.into_iter().zip(groups).map(|(large, group)| Tile {
        name: group.name_of_first_run(),
        detail: fall(&group.runs[0]).map_or_else(String::new, |(lowest, before)| {
            format!(
                "Hit rate {} before, lowest {}",
                percent(before),
                percent(Some(lowest))
            )
        }),
        ..large
    });
    named.collect()
}

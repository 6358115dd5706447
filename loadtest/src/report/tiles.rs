//! The large figures with which a page begins.

use serde::Serialize;
use service::number::{count, percent, whole};

use super::change::{self, Dip, Hits};
use super::compare::{Comparison, Runs};
use super::verdict::Verdict;
use crate::measure::metrics::Unit;
use crate::measure::result::RunResult;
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

/// `None` unless servers have changed. Items that expire together cost no hits in all.
fn lost_hits(outcome: &RunResult) -> Option<Tile> {
    change::changes(outcome)
        .iter()
        .find(|event| event.action != "expire")?;
    let lost = change::lost_hits(outcome);
    Some(Tile {
        figure: whole(lost.abs()),
        unit: Hits(lost).unit() + if change::is_late(outcome) { " (late)" } else { "" },
        detail: match change::simulated(outcome) {
            Some(hits) if change::is_late(outcome) => {
                format!("simulated: {}", Unit::Count.text(hits.0))
            }
            _ => String::new(),
        },
        ..Tile::default()
    })
}

fn hit_rate(outcome: &RunResult) -> Tile {
    Tile {
        figure: percent(outcome.measured.measured_totals().hit_rate()),
        unit: "hit rate".to_owned(),
        ..Tile::default()
    }
}

/// The cost of a run's changes, or else its hit rate. A run whose hits mean nothing has no large figures.
pub(super) fn of_run(outcome: &RunResult) -> Vec<Tile> {
    let has_hits = matches!(
        Verdict::of(outcome),
        Verdict::Passed | Verdict::Failed | Verdict::Void
    );
    if !has_hits || outcome.search_end.is_some() {
        return Vec::new();
    }
    let second = match Dip::of(outcome) {
        Dip::Fell { before, lowest } => Tile {
            figure: percent(Some(lowest)),
            unit: "lowest hit rate".to_owned(),
            detail: format!("{} before", percent(Some(before))),
            ..Tile::default()
        },
        Dip::Level { before } => Tile {
            figure: percent(Some(before)),
            unit: "hit rate".to_owned(),
            detail: "no dip".to_owned(),
            ..Tile::default()
        },
        Dip::Unknown => Tile {
            figure: count(outcome.measured.measured_totals().backend_reads),
            unit: "database reads".to_owned(),
            ..Tile::default()
        },
    };
    vec![lost_hits(outcome).unwrap_or_else(|| hit_rate(outcome)), second]
}

/// One figure for each group: the hits that its changes lost, or else the figure that decides the comparison.
pub(super) fn of_groups(groups: &[Runs], comparison: &Comparison) -> Vec<Tile> {
    if groups.len() > RUNS_MAX {
        return Vec::new();
    }
    let runs = groups.iter().map(|group| &group.runs[0]);
    let lost: Option<Vec<Tile>> = runs.clone().map(lost_hits).collect();
    let deciding = comparison.deciding_figures().map(|(title, figures)| {
        let tile = |figure| Tile {
            figure,
            unit: lower_first(title),
            ..Tile::default()
        };
        figures.into_iter().map(tile).collect()
    });
    let figures = lost.or(deciding).unwrap_or_else(|| runs.map(hit_rate).collect());
    let named = figures.into_iter().zip(groups).map(|(tile, group)| Tile {
        name: group.name_of_first_run(),
        detail: match Dip::of(&group.runs[0]) {
            Dip::Unknown => String::new(),
            dip => format!("Hit rate {dip}"),
        },
        ..tile
    });
    named.collect()
}

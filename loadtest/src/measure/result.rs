//! The result of a run: its [`Outcome`], and as types all that the outcome has only as sentences. Reports read nothing
//! else.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use super::caveat::{Caveat, Remark};
use super::description::ClusterFacts;
use super::label::Label;
use super::outcome::{EventSummary, Outcome, Remedy, ThresholdResult};
use super::remedy::RemedyKind;

/// It is written as `run.json`: the fields of the outcome, and `facts`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct RunResult {
    #[serde(flatten)]
    pub(crate) outcome: Outcome,
    pub(crate) facts: Facts,
}

/// Each list has one entry for each entry of the outcome's list of that name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// `None` if the run had the size of its site.
    pub(crate) scale: Option<Scale>,
    pub(crate) cluster: ClusterFacts,
    pub(crate) is_replay: bool,
    pub(crate) caveats: Vec<Caveat>,
    pub(crate) events: Vec<EventFacts>,
    pub(crate) remedies: Vec<RemedyKind>,
    /// What was measured and what was expected, in words.
    pub(crate) thresholds: Vec<String>,
    /// The measured value of each threshold. Results of earlier releases have none.
    #[serde(default)]
    pub(crate) threshold_values: Vec<String>,
    /// `None` if the database never had a limit.
    pub(crate) database: Option<Database>,
}

/// The load of a database that has a capacity. Rates are reads per second of the whole site.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Database {
    /// Each capacity, after the second from which it holds. 0 is no limit.
    pub(crate) capacities: Vec<(f64, f64)>,
    /// The reads and the capacity in the second with the highest load.
    pub(crate) peak_reads: f64,
    pub(crate) peak_capacity: f64,
    pub(crate) load: Load,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Load {
    Within,
    /// A second after the warm-up had more reads than the capacity, and the queue took them.
    Queued,
    /// Reads timed out in the queue, or found it full.
    Overloaded,
}

/// How a run differs in size from its site.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Scale {
    /// The keys of the site that one key of the run stands for.
    pub(crate) one_in: f64,
    /// The factor by which the run has changed the memory of each item.
    pub(crate) size_factor: f64,
    /// Whether the worst moment is a mean over several seconds, for lack of reads.
    pub(crate) has_long_windows: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct EventFacts {
    pub(crate) label: Label,
    /// When the event began. Its summary has the time at which it had taken effect.
    pub(crate) began_seconds: f64,
}

impl Facts {
    pub(crate) fn belong_to(&self, outcome: &Outcome) -> bool {
        self.caveats.len() == outcome.caveats.len()
            && self.events.len() == outcome.measured.events.len()
            && self.remedies.len() == outcome.remedies.as_ref().map_or(0, Vec::len)
            && self.thresholds.len() == outcome.thresholds.len()
    }
}

impl Deref for RunResult {
    type Target = Outcome;

    fn deref(&self) -> &Outcome {
        &self.outcome
    }
}

impl DerefMut for RunResult {
    fn deref_mut(&mut self) -> &mut Outcome {
        &mut self.outcome
    }
}

impl RunResult {
    pub(crate) fn add_caveats(&mut self, remarks: impl IntoIterator<Item = impl Into<Remark>>) {
        for Remark { kind, text } in remarks.into_iter().map(Into::into) {
            self.facts.caveats.push(kind);
            self.outcome.caveats.push(text);
        }
    }

    pub(crate) fn add_event(&mut self, summary: EventSummary, label: Label, began_seconds: f64) {
        self.outcome.measured.events.push(summary);
        self.facts.events.push(EventFacts { label, began_seconds });
    }

    pub(crate) fn add_remedies(&mut self, remedies: impl IntoIterator<Item = (RemedyKind, Remedy)>) {
        let all = self.outcome.remedies.get_or_insert_default();
        for (kind, remedy) in remedies {
            self.facts.remedies.push(kind);
            all.push(remedy);
        }
    }

    /// Takes each threshold with its result in words and its measured value.
    pub(crate) fn set_thresholds(&mut self, judged: Vec<(ThresholdResult, String, String)>) {
        (
            self.outcome.thresholds,
            self.facts.thresholds,
            self.facts.threshold_values,
        ) = judged.into_iter().collect();
    }

    pub(crate) fn caveats(&self) -> impl Iterator<Item = (Caveat, &str)> {
        self.facts
            .caveats
            .iter()
            .copied()
            .zip(self.outcome.caveats.iter().map(String::as_str))
    }

    /// The text of this caveat, if the run has it.
    pub(crate) fn caveat(&self, kind: Caveat) -> Option<&str> {
        self.caveats().find(|(own, _)| *own == kind).map(|(_, text)| text)
    }

    /// The events of the run itself, and not those of its simulation.
    pub(crate) fn events(&self) -> impl Iterator<Item = (&EventSummary, &EventFacts)> {
        self.outcome.measured.events.iter().zip(&self.facts.events)
    }

    pub(crate) fn remedies(&self) -> impl Iterator<Item = (RemedyKind, &Remedy)> {
        self.facts
            .remedies
            .iter()
            .copied()
            .zip(self.outcome.remedies.iter().flatten())
    }

    /// The requests that one request of the run stands for. Counts vary by chance as those of the sample do.
    pub(crate) fn one_in(&self) -> f64 {
        self.facts.scale.map_or(1.0, |scale| scale.one_in.max(1.0))
    }

    /// Whether real servers had fewer requests or other values than the site, so that their times are invalid.
    pub(crate) fn is_resized(&self) -> bool {
        self.facts.scale.is_some() && !self.simulated
    }

    /// Whether durations depend on the speed of the machine. Reports then count reads instead of seconds.
    pub(crate) fn counts_reads(&self) -> bool {
        self.unpaced || self.facts.is_replay
    }
}

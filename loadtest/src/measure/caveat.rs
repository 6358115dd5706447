//! The caveats that change how a report is read. `run.json` and [`Outcome`] hold a caveat only as its sentences.
//! This file writes their first words and reads them back. Stored runs have these words, so they must not change.

use super::outcome::{Generator, Outcome};
use crate::number::whole;

/// The reason in [`Generator::late`] of a run that had fewer requests or other values than its site.
const RESIZED: &str = "the run did not have the size of the site";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caveat {
    /// The run ended in the middle of the first wave of expiry, or before it.
    CutShort,
    /// Before any change, a replay had another hit rate than its recording.
    UnlikeRecording,
    /// The simulation takes a server without a network for one that refuses requests at once.
    NoTimeouts,
    /// The simulation ignores a slow network.
    NoDelay,
    /// The cache was not warm when the measurement began. The caveat's last sentences name the cure.
    StillFilling,
    /// The run had only a part of the keys. The number after the first words says which.
    Sample,
}

impl Caveat {
    const fn first_words(self) -> &'static str {
        match self {
            Self::CutShort => "The run ended before all items had expired",
            Self::UnlikeRecording => "The replay differs from your recording",
            Self::NoTimeouts => "The simulation leaves out the timeouts",
            Self::NoDelay => "The simulation leaves out the delay",
            Self::StillFilling => "The cache was still filling",
            Self::Sample => "The run is a sample of 1 in ",
        }
    }

    /// The caveat's text. `rest` continues its first sentence.
    pub(crate) fn with(self, rest: &str) -> String {
        format!("{}{rest}", self.first_words())
    }

    /// The text of [`Self::Sample`], for a run that had one in `one_in` of the keys.
    pub(crate) fn sample(one_in: f64) -> String {
        Self::Sample.with(&format!(
            "{} of the keys, with that share of the requests and of the memory. Counts are scaled back to the whole \
             site.",
            whole(one_in)
        ))
    }

    pub(crate) fn begins(self, text: &str) -> bool {
        text.starts_with(self.first_words())
    }

    /// The text of this caveat, if the run has it.
    pub(crate) fn of(self, outcome: &Outcome) -> Option<&str> {
        let mut caveats = outcome.caveats.iter().map(String::as_str);
        caveats.find(|caveat| self.begins(caveat))
    }
}

impl Outcome {
    /// The requests that one request of the run stands for. Counts vary by chance as those of the sample do.
    pub(crate) fn one_in(&self) -> f64 {
        let number = Caveat::Sample.of(self).and_then(|text| {
            let rest = text.strip_prefix(Caveat::Sample.first_words())?;
            rest.split(' ').next()?.replace(',', "").parse().ok()
        });
        number.unwrap_or(1.0)
    }
}

impl Generator {
    /// Notes that the run's times are invalid, because it had fewer requests or other values than its site.
    pub(crate) fn set_resized(&mut self) {
        self.late = Some(RESIZED.to_owned());
    }

    pub(crate) fn is_resized(&self) -> bool {
        self.late.as_deref() == Some(RESIZED)
    }
}

#[cfg(test)]
mod tests {
    use super::{Caveat, Generator, Outcome};

    #[test]
    fn each_caveat_is_read_back_as_itself_only() {
        let all = [
            Caveat::CutShort,
            Caveat::UnlikeRecording,
            Caveat::NoTimeouts,
            Caveat::NoDelay,
            Caveat::StillFilling,
            Caveat::Sample,
        ];
        for caveat in all {
            let text = caveat.with(" and more.");
            assert_eq!(
                Vec::from_iter(all.into_iter().filter(|one| one.begins(&text))),
                [caveat]
            );
        }
    }

    #[test]
    fn the_size_of_a_sample_is_read_back() {
        for (caveats, one_in) in [
            (vec![], 1.0),
            (vec![Caveat::sample(7.0)], 7.0),
            (vec![Caveat::sample(12_500.0)], 12_500.0),
        ] {
            let outcome = Outcome {
                caveats,
                ..Outcome::default()
            };
            assert!((outcome.one_in() - one_in).abs() < 1e-9, "{one_in}");
        }
    }

    #[test]
    fn a_resized_run_differs_from_a_late_one() {
        let mut generator = Generator {
            late: Some("90 ms".to_owned()),
            ..Generator::default()
        };
        assert!(!generator.is_resized());
        generator.set_resized();
        assert!(generator.is_resized());
    }
}

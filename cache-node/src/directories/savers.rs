//! The last processes that have saved a node's contents. A router that finds the process it last saw among them
//! knows that the contents are no snapshot, even if it has missed several restarts.

use serde::{Deserialize, Serialize};

/// Routers take a list of this length as complete: they empty a node that has restarted more often unseen.
const SAVERS_MAX: usize = 16;

/// The run ids of these processes, newest first. Contents that began empty have none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u64>", into = "Vec<u64>")]
pub(crate) struct Savers([Option<u64>; SAVERS_MAX]);

impl Savers {
    /// The list after the process `run` has saved the contents.
    pub(crate) fn after(mut self, run: u64) -> Self {
        self.0.rotate_right(1);
        self.0[0] = Some(run);
        self
    }

    pub(crate) fn runs(self) -> impl Iterator<Item = u64> {
        self.0.into_iter().flatten()
    }

    pub(crate) const fn last(self) -> Option<u64> {
        self.0[0]
    }
}

impl From<Vec<u64>> for Savers {
    fn from(runs: Vec<u64>) -> Self {
        runs.into_iter().rev().fold(Self::default(), Self::after)
    }
}

impl From<Savers> for Vec<u64> {
    fn from(savers: Savers) -> Self {
        savers.runs().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{SAVERS_MAX, Savers};

    #[test]
    fn the_newest_savers_are_kept_in_their_order() {
        let savers = (1..=20).fold(Savers::default(), Savers::after);
        let runs = Vec::from(savers);
        assert_eq!(runs, Vec::from_iter((1..=20).rev().take(SAVERS_MAX)));
        assert_eq!(Savers::from(runs), savers);
    }
}

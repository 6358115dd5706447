//! The remedies that a report weighs against each other. `run.json` and [`Remedy`] hold a remedy only as its advice.
//! This file writes that advice and reads it back.

use super::outcome::Remedy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemedyKind {
    /// The router copies the items when servers change.
    CopyItems,
    /// The pool holds each item twice.
    SecondCopy,
}

impl RemedyKind {
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::CopyItems => "Let Hearth's router copy the items to their new server.",
            Self::SecondCopy => {
                "Keep two copies of each item (`hearth router --copies 2`), so that another server can answer."
            }
        }
    }

    /// Looks for a few words only, because a stored run may have other words around them.
    pub(crate) fn matches(self, remedy: &Remedy) -> bool {
        remedy.advice.contains(match self {
            Self::CopyItems => "router copy",
            Self::SecondCopy => "--copies 2",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Remedy, RemedyKind};

    #[test]
    fn each_remedy_is_read_back_as_itself_only() {
        let all = [RemedyKind::CopyItems, RemedyKind::SecondCopy];
        for kind in all {
            let remedy = Remedy {
                advice: kind.advice().to_owned(),
                ..Remedy::default()
            };
            assert_eq!(
                Vec::from_iter(all.into_iter().filter(|one| one.matches(&remedy))),
                [kind]
            );
        }
    }
}

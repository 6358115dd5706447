//! Decides from the replicas' answers to `prepare` what becomes of a [staged write](super::staged). This module does no
//! I/O.

use crate::counters::write_paths::WritePath;
use crate::wire::request::Op;

/// What one replica has made of a `prepare`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vote {
    Staged {
        had_item: bool,
    },
    /// Its item refuses the command.
    Refused,
    /// Another write has the key.
    Busy,
    Declined,
    /// It has failed, and has certainly staged nothing.
    Unreached,
    /// It has not answered, so it may have a stage.
    Silent,
}

impl Vote {
    pub(super) const fn is_staged(self) -> bool {
        matches!(self, Self::Staged { .. })
    }

    pub(super) const fn is_failure(self) -> bool {
        matches!(self, Self::Unreached | Self::Silent)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The write is done, because any router can finish it now.
    Commit,
    /// The client gets the refusal. No replica has taken anything.
    Refuse,
    /// The stages are dropped, and the write takes the leader path for this reason.
    Abort(WritePath),
}

/// Whether the votes all held at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    Current,
    /// A lease may have ended, or a replica has got a pending delete or lost its connection.
    Outdated,
}

/// `votes` are those of the key's `replicas` that were asked.
pub(super) fn verdict(op: Op, votes: &[Vote], replicas: usize, timing: Timing) -> Verdict {
    let count = |is_meant: fn(Vote) -> bool| votes.iter().filter(|vote| is_meant(**vote)).count();
    let staged = count(Vote::is_staged);
    let with_item = count(|vote| vote == Vote::Staged { had_item: true });
    // A result that builds on the item would otherwise differ between the replicas.
    let agree = op.ignores_item() || with_item == 0 || with_item == staged;
    if timing == Timing::Outdated || count(Vote::is_failure) > 0 {
        Verdict::Abort(WritePath::Late)
    } else if staged == replicas && agree {
        Verdict::Commit
    } else if staged == 0 && votes.contains(&Vote::Refused) {
        Verdict::Refuse
    } else if votes.contains(&Vote::Busy) {
        Verdict::Abort(WritePath::Contested)
    } else if votes.contains(&Vote::Declined) {
        Verdict::Abort(WritePath::Declined)
    } else {
        Verdict::Abort(WritePath::Differ)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Abort, Commit, Refuse};
    use super::Vote::{Busy, Declined, Refused, Silent, Unreached};
    use super::{Op, Timing, Vote, WritePath, verdict};

    const ITEM: Vote = Vote::Staged { had_item: true };
    const NO_ITEM: Vote = Vote::Staged { had_item: false };

    #[test]
    fn a_write_is_done_only_if_all_replicas_have_the_same_result() {
        for (op, votes, expected) in [
            (Op::Set, &[ITEM, NO_ITEM][..], Commit),
            (Op::Delete, &[NO_ITEM, ITEM], Commit),
            (Op::Add, &[NO_ITEM, NO_ITEM], Commit),
            (Op::Incr, &[ITEM, ITEM], Commit),
            (Op::Incr, &[NO_ITEM, NO_ITEM], Commit),
            (Op::Incr, &[ITEM, NO_ITEM], Abort(WritePath::Differ)),
            (Op::Touch, &[NO_ITEM, ITEM], Abort(WritePath::Differ)),
            (Op::Add, &[Refused, Refused], Refuse),
            (Op::Add, &[Refused, Busy], Refuse),
            (Op::Add, &[Refused, NO_ITEM], Abort(WritePath::Differ)),
            (Op::Add, &[Refused, Silent], Abort(WritePath::Late)),
            (Op::Cas, &[Refused], Refuse),
            (Op::Cas, &[ITEM], Abort(WritePath::Differ)),
            (Op::Cas, &[ITEM, Refused], Abort(WritePath::Differ)),
            (Op::Set, &[ITEM, Busy], Abort(WritePath::Contested)),
            (Op::Set, &[ITEM, Declined], Abort(WritePath::Declined)),
            (Op::Set, &[ITEM, Unreached], Abort(WritePath::Late)),
        ] {
            assert_eq!(
                verdict(op, votes, 2, Timing::Current),
                expected,
                "{op:?} {votes:?}"
            );
            assert_eq!(
                verdict(op, votes, 2, Timing::Outdated),
                Abort(WritePath::Late),
                "{op:?} {votes:?}"
            );
        }
    }
}

//! Gives each reason why a change waits its code.
//!
//! The leading router publishes its reasons as text, also if it is of an earlier release. This is the only place
//! that depends on their wording.

use admin_api::build;
use admin_api::change::{Delay, Obstacle};
use coordination::records;

/// The first match counts.
const WORDS: [(&str, Obstacle); 14] = [
    ("does not have it yet", Obstacle::ConfigurationDiffers),
    (r#""how": "cold""#, Obstacle::ItemsNotCopied),
    ("do not belong to this cluster", Obstacle::ForeignItems),
    ("it may be the server of another cluster", Obstacle::ForeignItems),
    ("--own-keys forbids emptying it", Obstacle::CannotClean),
    ("this new server answers", Obstacle::NewServerSilent),
    ("does not reach the coordinator", Obstacle::RouterOutOfTouch),
    ("does not reach its coordinator", Obstacle::CoordinatorUnreachable),
    ("does not use this coordinator", Obstacle::RouterUnregistered),
    ("of an earlier release", Obstacle::RouterTooOld),
    ("--state folder", Obstacle::StateUnwritable),
    ("the source of --expect-routers", Obstacle::ExpectedRoutersUnknown),
    ("the coordinator has no servers", Obstacle::CoordinatorForgot),
    ("the coordinator may have forgotten", Obstacle::CoordinatorForgot),
];

/// Where the advice for users of the admin API begins.
const ADVICE: [&str; 4] = [
    ": if that is meant",
    ". To empty it",
    ". To go on without",
    ". To delete them",
];

pub(super) fn describe(delay: &records::Delay) -> Delay {
    let why = &delay.why;
    let code = WORDS.iter().find(|(words, _)| why.contains(words));
    let end = ADVICE.iter().find_map(|advice| why.find(advice));
    build!(Delay {
        code: code.map_or(Obstacle::Other, |(_, code)| *code),
        why: why.clone(),
        reason: Some(why[..end.unwrap_or(why.len())].to_owned()),
        needs_force: delay.needs_force,
    })
}

#[cfg(test)]
mod tests {
    use super::WORDS;

    #[test]
    fn the_words_are_those_that_the_routers_write() {
        let sources = [
            include_str!("../../../crates/control/src/begin.rs"),
            include_str!("../../../crates/control/src/change.rs"),
            include_str!("../../../crates/control/src/cleaning.rs"),
            include_str!("../../../crates/control/src/copies.rs"),
            include_str!("../../../crates/control/src/member.rs"),
            include_str!("../../../crates/control/src/routes.rs"),
            include_str!("../../../crates/control/src/vetting.rs"),
            include_str!("../../../crates/invalidation/src/tasks/sweep.rs"),
            include_str!("../control/driver/progress.rs"),
            include_str!("../control/jobs.rs"),
        ];
        for (words, code) in WORDS {
            assert!(
                sources.iter().any(|source| source.contains(words)),
                "{code:?}: {words}"
            );
        }
    }
}

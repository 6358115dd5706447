//! Gives each reason why a change waits its code.

use std::collections::BTreeSet;

use admin_api::change::{Delay, Obstacle};
use coordination::records;
use coordination::records::{Cause, Causes};

/// Where the advice for users of the admin API begins.
const ADVICE: [&str; 4] = [
    ": if that is meant",
    ". To empty it",
    ". To go on without",
    ". To delete them",
];

pub(super) fn describe(delays: &BTreeSet<records::Delay>, causes: &Causes) -> Vec<Delay> {
    let describe = |delay: &records::Delay| {
        let why = &delay.why;
        let cause = causes.get(why);
        let end = ADVICE.iter().find_map(|advice| why.find(advice));
        Delay {
            code: cause.map_or(Obstacle::Other, |cause| code(*cause)),
            why: why.clone(),
            reason: Some(why[..end.unwrap_or(why.len())].to_owned()),
            needs_force: delay.needs_force,
        }
    };
    delays.iter().map(describe).collect()
}

const fn code(cause: Cause) -> Obstacle {
    match cause {
        Cause::ConfigurationDiffers => Obstacle::ConfigurationDiffers,
        Cause::ForeignItems => Obstacle::ForeignItems,
        Cause::ItemsNotCopied => Obstacle::ItemsNotCopied,
        Cause::NewServerSilent => Obstacle::NewServerSilent,
        Cause::CannotClean => Obstacle::CannotClean,
        Cause::RouterOutOfTouch => Obstacle::RouterOutOfTouch,
        Cause::CoordinatorUnreachable => Obstacle::CoordinatorUnreachable,
        Cause::RouterUnregistered => Obstacle::RouterUnregistered,
        Cause::RouterTooOld => Obstacle::RouterTooOld,
        Cause::StateUnwritable => Obstacle::StateUnwritable,
        Cause::ExpectedRoutersUnknown => Obstacle::ExpectedRoutersUnknown,
        Cause::CoordinatorForgot => Obstacle::CoordinatorForgot,
        Cause::Other => Obstacle::Other,
    }
}

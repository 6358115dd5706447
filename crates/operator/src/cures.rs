//! What an operator can do about a change that waits.

use admin_api::change::{Delay, Obstacle};

pub(crate) const fn of(delay: &Delay) -> &'static str {
    match (delay.code, delay.needs_force) {
        (Obstacle::ConfigurationDiffers, true) => {
            "Give the same configuration to all routers. `hearth confirm` switches this router alone, and clients can then read stale values."
        }
        (Obstacle::ForeignItems, _) | (_, true) => {
            "If you want this change, run `hearth confirm`. That deletes the items on servers which are new to the pool. Otherwise run `hearth abort`."
        }
        (Obstacle::ConfigurationDiffers, _) => {
            "Give the same configuration to all routers, or stop those that must not get it."
        }
        (Obstacle::ItemsNotCopied, _) => {
            "Start the server again. To go on without these items, run `hearth confirm --cold`."
        }
        (Obstacle::NewServerSilent, _) => {
            "Start the new server, and check that the routers reach it. If its address is wrong, run `hearth abort`."
        }
        (Obstacle::CannotClean, _) => {
            "Restart the server with key lists (memcached without -X), or run `hearth abort`."
        }
        (Obstacle::RouterOutOfTouch, _) => {
            "If that router was restarted or is busy, wait. Otherwise repair its network, or stop it. If it is gone for good, run `hearth remove --lost-router NAME`."
        }
        (Obstacle::CoordinatorUnreachable, _) => "Check the coordinator, and the router's --coordinator.",
        (Obstacle::RouterUnregistered, _) => "Restart that router with the same --coordinator, or stop it.",
        (Obstacle::RouterTooOld, _) => {
            "Upgrade that router. If you have requested a change, `hearth abort` cancels it."
        }
        (Obstacle::StateUnwritable, _) => "Free some space in the directory, or repair it.",
        (Obstacle::ExpectedRoutersUnknown, _) => {
            "If the router has just started, wait. Otherwise check the source of --expect-routers."
        }
        (Obstacle::CoordinatorForgot, _) => "Wait a few seconds. This ends by itself.",
        _ => "Remove the cause, or run `hearth abort`.",
    }
}

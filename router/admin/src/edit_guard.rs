//! Refuses an edit of the servers that a restart would undo, or that another router would not follow. Either would
//! send keys back to servers that have missed their writes.

use axum::http::StatusCode;

use super::Refusal;
use control::shared::Shared;
use proxy::server_lists::Company;

/// Fails with 425 if the same request can be decided in a few seconds.
pub(super) async fn check(shared: &Shared) -> Result<(), Refusal> {
    let refused = |why: String| Err(Refusal(StatusCode::CONFLICT, why));
    if !shared.proxy.invalidations.survive() && shared.proxy.invalidations.must_survive() {
        return refused(
            "the router has no state directory, so a restart would undo this change, and clients would read stale \
             values. Restart it with --state DIR"
                .to_owned(),
        );
    }
    if let (None, Some(why)) = (&shared.proxy.cluster, shared.state_error()) {
        return refused(format!(
            "the router cannot save this change: {why}. Repair its --state directory"
        ));
    }
    shared.compare_lists().await;
    match shared.proxy.server_lists.company() {
        Company::None => Ok(()),
        Company::Stranger(router) => refused(format!(
            "the router {router} uses these servers too, without a common coordinator. It would not follow this change, \
             so clients would read stale values. Give all routers the same --coordinator, or edit the list in each \
             router's configuration. A router that has stopped counts for up to a minute"
        )),
        Company::Unknown(router) => Err(Refusal(
            StatusCode::TOO_EARLY,
            format!(
                "the router {router} has used these servers lately. Within half a minute it is known whether it still runs"
            ),
        )),
    }
}

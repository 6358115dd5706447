//! Recovers the abandoned stages whose keys no client asks for. A refill or a resize would not copy their values, and an
//! orderly stop would not save them. The control task starts a sweep when a server reports overdue stages.

use std::rc::Rc;

use super::keep_alive::keys_in;
use super::replica::Replica;
use super::writes::Writes;
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::wire::request::{Op, OwnedRequest};

/// The memo of the task that runs a sweep.
pub(crate) const SWEEP: u64 = u64::MAX - 2;

/// Asks each server for its overdue stages, and recovers their keys side by side.
pub(super) async fn sweep(writes: &Writes, cx: &TaskContext) {
    let list = Rc::new(OwnedRequest::stats(b"stages"));
    let sweep_one = async |replica: &Replica| {
        let keys = keys_in(&replica.ask(&list, cx).await, b"STAT stage ");
        let recoveries = keys.iter().map(|key| Box::pin(recover(writes, replica, key, cx)));
        join_all(recoveries.collect()).await;
    };
    let replicas = writes
        .owners
        .servers
        .iter()
        .filter(|replica| replica.has_stages());
    join_all(replicas.map(|replica| Box::pin(sweep_one(replica))).collect()).await;
}

async fn recover(writes: &Writes, replica: &Replica, key: &[u8], cx: &TaskContext) {
    let request = OwnedRequest::sample(Op::Get, key);
    if writes
        .owners
        .in_order(key, key)
        .everyone()
        .iter()
        .any(|owner| owner.is(replica))
    {
        writes.recover(&request, cx).await;
    } else if let Some(delete) = request.delete() {
        // The key has moved to other servers since.
        replica.ask(&Rc::new(delete), cx).await;
    }
}

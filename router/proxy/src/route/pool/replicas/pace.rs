//! Notices writes that take much longer than usual. The ledger then looks for a slow server among their owners.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use servers::clock::Micros;

use super::owners::Owners;
use super::replica::Replica;
use crate::route::engine::TaskContext;
use crate::route::pool::held::is_done;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// A write is slow if it takes this many times the usual time, and this many microseconds more.
const FACTOR: u64 = 4;
const EXCESS_MICROS: u64 = 10_000;
/// After this many writes, only one in [`SAMPLED`] updates the usual times.
const FIRST_WRITES: u64 = 1024;
const SAMPLED: u64 = 16;
const REPORT_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Pace {
    /// For each server, the microseconds that its writes usually take. A distant server is not slow for being far.
    usual: Box<[Cell<Option<u64>>]>,
    writes: Cell<u64>,
    next_report: Cell<Micros>,
}

impl Pace {
    pub(super) fn new(owners: &Owners) -> Self {
        Self {
            usual: owners.servers.iter().map(|_| Cell::new(None)).collect(),
            writes: Cell::new(0),
            next_report: Cell::new(Micros(0)),
        }
    }

    /// Notes a write that `began` earlier and has just ended with `reply`.
    pub(super) fn note(
        &self,
        owners: &Owners,
        request: &OwnedRequest,
        began: Micros,
        reply: &Reply,
        cx: &TaskContext,
    ) {
        let now = cx.now();
        let writes = self.writes.replace(self.writes.get() + 1);
        let took = now.0.saturating_sub(began.0);
        let is_sampled = writes < FIRST_WRITES || writes.is_multiple_of(SAMPLED);
        let may_report = took > EXCESS_MICROS && now >= self.next_report.get();
        if !(is_sampled || may_report) || owners.is_changing() {
            return;
        }
        let holders = owners.in_order(&request.key, &request.hashed).holders;
        let usual = holders.iter().map(|holder| self.usual[holder.place].get());
        let usual = usual
            .collect::<Option<Vec<u64>>>()
            .and_then(|usual| usual.into_iter().max());
        match usual.filter(|usual| took > usual * FACTOR + EXCESS_MICROS) {
            Some(usual) if may_report => {
                self.next_report.set(now.after(REPORT_EVERY));
                report(
                    owners,
                    holders.into_vec(),
                    Duration::from_micros(usual + EXCESS_MICROS / 2),
                );
            }
            None if is_done(reply) && holders.iter().all(|holder| holder.account.is_readable()) => {
                holders.iter().for_each(|holder| self.learn(holder, took));
            }
            _ => {}
        }
    }

    /// The usual time falls quickly and rises slowly.
    fn learn(&self, replica: &Replica, took: u64) {
        let usual = &self.usual[replica.place];
        usual.set(Some(match usual.get() {
            Some(usual) if took < usual => usual - (usual - took) / 8,
            Some(usual) => usual + (took - usual) / 64,
            None => took,
        }));
    }
}

/// A server that is filling cannot stand in for another one, so then only that server is a suspect.
fn report(owners: &Owners, mut holders: Vec<&Replica>, limit: Duration) {
    holders.sort_by_cached_key(|holder| !holder.is_filling());
    let suspects = match owners
        .servers
        .iter()
        .filter(|replica| replica.is_filling())
        .count()
    {
        0 => holders.len(),
        1 if holders[0].is_filling() => 1,
        _ => 0,
    };
    let accounts = holders.iter().map(|holder| Arc::clone(&holder.account));
    owners
        .ledger()
        .report_slow_write(accounts.collect(), suspects, limit);
}

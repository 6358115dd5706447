//! Acts on the verdict about a server's contents, and exchanges the accepted contents with the cluster's record.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Instant;

use servers::server::Address;
use servers::{ServerStats, clock};
use tracing::warn;

use crate::keys::backlog::EVERYTHING;
use crate::ledger::Ledger;
use crate::pending::accepted::{Accepted, Probe, Verdict};
use crate::pending::contents::{Identity, Kind, Sighting, has_restarted};
use crate::pending::counter::Asked;
use crate::pending::state::LedgerState;
use crate::pending::unanswered::Unanswered;

/// Where the items of a server come from, as far as this router knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The cluster has used them, or an earlier or later state of them.
    Met,
    /// They began after the cluster last saw the server, or it has never seen the server.
    New,
    Unknown,
}

/// Whether the cluster has used items of this origin, at another address than that of the account `except`.
fn has_met(state: &LedgerState, identity: &Identity, except: Option<usize>) -> bool {
    let others = state
        .accounts
        .iter()
        .filter(|account| Some(account.gate.number) != except);
    let accepted = |account| Option::into_iter(account).flat_map(Accepted::origins);
    others
        .flat_map(|account| account.met.iter().chain(accepted(account.contents.own())))
        .any(|met| met.has_origin_of(identity))
}

/// Whether the machine at an account's address has items from its time as another server of this cluster.
pub(crate) fn was_other_server(state: &LedgerState, number: usize) -> bool {
    let account = &state.accounts[number];
    account.totals.distrusted > 0
        && (account.process.as_ref()).is_some_and(|process| has_met(state, process, Some(number)))
}

fn probe(was_met: bool, asked_at: Instant) -> Probe {
    Probe {
        asked_at,
        now: clock::now(),
        now_unix: clock::unix().as_secs(),
        was_met,
    }
}

/// Judges what a server has reported on a new connection. Fails if the connection must not be used.
pub(crate) fn sight(
    state: &mut LedgerState,
    number: usize,
    seen: &Sighting,
    asked_at: Instant,
) -> io::Result<()> {
    let was_met = has_met(state, &seen.identity, Some(number));
    let account = &mut state.accounts[number];
    if account.is_in_use() && account.contents.own().is_none() {
        // The router has forgotten the contents while the server seemed to be a proxy.
        (account.contents).learn(state.recorded.get(&account.name), asked_at);
    }
    let was_met_here = account.met.iter().any(|met| met.has_origin_of(&seen.identity));
    let probe = probe(was_met || was_met_here, asked_at);
    let differs = (account.contents.own()).is_some_and(|own| has_restarted(&own.identity, &seen.identity));
    let is_earlier_memcached =
        differs && seen.identity.kind() == Kind::Memcached && account.met.contains(&seen.identity);
    let verdict = match account.contents.judge(seen, probe) {
        _ if host::without(host::Rule::ContentsAreChecked) => Some(Verdict::Continued),
        // A change of servers decides about the items of a server that joins.
        Some(Verdict::Unknown) if was_met_here || !account.is_in_use() => Some(Verdict::Older),
        // It may have started together with the accepted one, and would then pass for its warm restart.
        Some(Verdict::Continued) if is_earlier_memcached => Some(Verdict::Older),
        verdict => verdict,
    };
    let is_new = (account.process.as_ref()).is_none_or(|before| has_restarted(before, &seen.identity));
    if is_new && account.replaced_at.is_some_and(|at| asked_at < at)
        || differs && verdict != Some(Verdict::Continued) && account.contents.may_overtake(asked_at)
    {
        return Err(io::Error::other(
            "the reply is from a process that may have ended since",
        ));
    }
    let had_stranger = account.contents.has_stranger();
    let was_disputed = account.contents.is_disputed();
    account.contents.note(seen, verdict, probe);
    let server = account.name.clone();
    if is_new || differs || was_disputed || had_stranger != account.contents.has_stranger() {
        state.save_doubts();
        state.refresh(number);
        state.wakers.contents.notify_one();
    }
    match verdict {
        Some(Verdict::Unknown) => {
            if !had_stranger {
                warn!(
                    server,
                    "the server has items that this cluster does not know: it is not used. `hearth status` has the fix"
                );
            }
            return Err(io::Error::other("it has items that this cluster does not know"));
        }
        Some(Verdict::Older) => {
            warn!(
                server,
                "the server has other contents than before, for example from a snapshot: it is emptied before it is read"
            );
            state.accounts[number].totals.distrusted += 1;
            state.accounts[number].counter.needs_new_series = true;
            state.add(number, EVERYTHING);
        }
        Some(Verdict::Continued) | None => {}
    }
    let account = &mut state.accounts[number];
    account.started_unix = Some(probe.now_unix.saturating_sub(seen.uptime_seconds));
    account.process = Some(seen.identity.clone());
    if verdict.is_some() {
        account.meet(&seen.identity);
    }
    if is_new {
        account.replaced_at = Some(probe.now);
        // The server has lost this router's stale flags, and the others may have lost them too.
        let others = state
            .accounts
            .iter_mut()
            .filter(|other| other.gate.number != number);
        for flagged in others.filter_map(|other| other.flagged.as_mut()) {
            flagged.is_announced = false;
        }
    }
    let has_ended = |sent_to: &Identity| has_restarted(sent_to, &seen.identity);
    state.end_doubts(number, |doubt| {
        doubt.since <= asked_at && doubt.sent_to.as_ref().is_some_and(has_ended)
    });
    Ok(())
}

/// Judges the value of the counter that a process has returned.
pub(crate) fn note_count(
    state: &mut LedgerState,
    number: usize,
    asked: &Asked,
    (value, by): (u64, &Identity),
) {
    let account = &mut state.accounts[number];
    if !account.counter.note(asked, value, by) || host::without(host::Rule::ContentsAreChecked) {
        return;
    }
    if !account.backlog.is_everything() {
        warn!(
            server = account.name,
            "the server has gone back to an earlier state, for example a snapshot of its virtual machine: it is emptied before it is read"
        );
        account.totals.distrusted += 1;
    }
    state.add(number, EVERYTHING);
}

impl Ledger {
    /// Fails if this router has an empty state directory, and has not read its cluster's record yet. Only the record
    /// shows whether the server at `address` belongs to another application, so the router must not delete there.
    pub(crate) fn expect_own_contents(&self, address: &Address) -> io::Result<()> {
        let has_records = !self.in_force.lock().0.in_force.kinds.is_empty();
        let state = self.state.lock();
        let is_known = (state.find(address))
            .is_some_and(|account| account.contents.own().is_some() && account.contents.presumed().is_none());
        match has_records || is_known || state.standing.is_none() {
            true => Ok(()),
            false => Err(io::Error::other("the cluster's record has not been read yet")),
        }
    }

    /// Lets the server at `to` wait for the timed-out writes of the one at `from`, whose machine it takes over.
    pub fn share_late_writes(&self, from: &Address, to: &Address) {
        let mut state = self.state.lock();
        let now = clock::now();
        let from = state.number(from);
        let to = state.number(to);
        for doubt in state.accounts[from].doubts.clone().into_values() {
            let is_same = |known: &Unanswered| known.writes == doubt.writes && known.sent_to == doubt.sent_to;
            if !state.accounts[to].doubts.values().any(is_same) {
                let late =
                    Unanswered::inherited(doubt.writes, doubt.since_unix, now, clock::unix().as_secs());
                let sent_to = doubt.sent_to;
                state.add_doubt(to, Unanswered { sent_to, ..late });
            }
        }
    }

    /// Whether this router has yet to empty the server at `address`.
    pub fn awaits_flush(&self, address: &Address) -> bool {
        let state = self.state.lock();
        state
            .find(address)
            .is_some_and(|account| account.backlog.is_everything())
    }

    /// Takes the accepted contents that the cluster's record has, by address.
    pub fn set_recorded(&self, recorded: BTreeMap<String, Accepted>) {
        let mut state = self.state.lock();
        state.recorded = recorded;
        state.learn_contents(clock::now());
    }

    /// Takes the machines that the cluster's record has for host names, by address. No connection to another machine
    /// gets through its handshake.
    pub fn set_machines(&self, machines: BTreeMap<String, Vec<IpAddr>>) {
        self.state.lock().machines = machines;
    }

    /// The accepted contents that the record lacks. Older contents are listed only after they were emptied, because
    /// other routers trust what is recorded.
    pub fn unrecorded(&self, unix_ms: u64) -> BTreeMap<String, Accepted> {
        let state = self.state.lock();
        let in_use = state.accounts.iter().filter(|account| account.is_in_use());
        let ready =
            in_use.filter(|account| !account.backlog.is_everything() && account.kind != Some(Kind::Other));
        let news = ready.filter_map(|account| {
            let accepted = account
                .contents
                .to_record(state.recorded.get(&account.name), unix_ms)?;
            Some((account.name.clone(), accepted))
        });
        news.collect()
    }

    /// Waits until [`Self::unrecorded`] may have news. It has one caller.
    pub async fn contents_changed(&self) {
        self.wakers.contents.notified().await;
    }

    /// The addresses at which servers with unknown items answer.
    pub fn strangers(&self) -> Vec<String> {
        let state = self.state.lock();
        let in_use = state.accounts.iter().filter(|account| account.is_in_use());
        let strangers = in_use.filter(|account| account.contents.has_stranger());
        strangers.map(|account| account.name.clone()).collect()
    }

    /// Lets the routers empty and use the server with unknown items at `address`, on an operator's order.
    pub fn adopt_stranger(&self, address: &Address) {
        let mut state = self.state.lock();
        let number = state.number(address);
        state.accounts[number].contents.adopt_stranger();
        state.save_doubts();
    }

    /// Judges a machine with these `stats` that may take the place of the server at `address`. It records nothing.
    pub fn origin(&self, address: &Address, stats: &ServerStats) -> Origin {
        let state = self.state.lock();
        let Some(seen) = Sighting::read(stats, Some("")) else {
            return Origin::New;
        };
        let verdict = |account: &crate::pending::account::Account| {
            account.contents.judge(&seen, probe(false, clock::now()))
        };
        match state.find(address).and_then(verdict) {
            _ if has_met(&state, &seen.identity, None) => Origin::Met,
            Some(Verdict::Continued) | None => Origin::New,
            Some(Verdict::Older | Verdict::Unknown) => Origin::Unknown,
        }
    }

    /// Whether the cluster has used the items of a machine with these `stats` at another address than `address`.
    pub fn has_met_elsewhere(&self, address: &Address, stats: &ServerStats) -> bool {
        let state = self.state.lock();
        let own = state.find(address).map(|account| account.gate.number);
        Sighting::read(stats, Some("")).is_some_and(|seen| has_met(&state, &seen.identity, own))
    }

    /// Whether a `cache-node` with these `stats` has loaded the items that a server of this cluster saved when it
    /// stopped, and the cluster has not used it since.
    pub fn has_saved_items(&self, stats: &ServerStats) -> bool {
        let state = self.state.lock();
        let saved_by = stats.saved_by.as_ref();
        let is_saver = |last: &Identity| matches!(last, Identity::Node { run, .. } if Some(run) == saved_by);
        let own = state
            .accounts
            .iter()
            .filter_map(|account| account.process.as_ref());
        let mut known = own.chain(state.recorded.values().map(|accepted| &accepted.identity));
        known.any(is_saver)
    }
}

//! Decides which other processes in the records are earlier ones of this router, so that nothing waits for them.
//!
//! A state directory gets a new router id whenever it starts in another place, because it may be a copy. It succeeds each
//! former id only if no router with that id turns out to be running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coordination::records::View;
use coordination::store::SESSION_TTL;

use crate::observed::Settings;

/// A session that lasts this long is being renewed.
const RUNS_AFTER: Duration = SESSION_TTL.saturating_add(Duration::from_secs(2));

#[derive(Debug, Default)]
pub struct Predecessors {
    /// The ids that the state directory had in its former places, until it is clear whether those routers run. Each
    /// has the time since which it seems to.
    former: BTreeMap<String, Option<Instant>>,
    succeeded: Vec<String>,
    /// The other processes with this router's id: those in the last view, and those that have gone from it.
    listed: BTreeSet<String>,
    removed: BTreeSet<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The lost processes that this one replaces.
    pub ended: Vec<String>,
    /// Former ids, each once: this router takes over what those have left.
    pub succeeds: Vec<String>,
    /// The id and the name of each running router from which the state directory was copied, once.
    pub originals: Vec<(String, String)>,
    /// The name of a running router with the same id. Only a directory that no release with this rule has used can cause that.
    pub twin: Option<String>,
}

/// How long a coordinator that was replaced without a hand-over has to show that it runs: its session ends, and then it
/// needs as long again to learn the new term from a server and announce itself there.
const DEPOSED_AFTER: Duration = SESSION_TTL.saturating_mul(2);

/// The processes of the former coordinator `router` that nothing need wait for, `since` a takeover. Returns `None` while
/// it is too early to tell. The operator has declared that router lost, so it does not get `--router-dead-after`.
pub fn deposed(
    router: &str,
    since: Duration,
    view: &View,
    out_of_touch: &BTreeSet<String>,
) -> Option<Vec<String>> {
    let ended = view.routers.iter().filter(|(id, other)| {
        id.starts_with(router) && !view.is_alive(&other.record) && !out_of_touch.contains(*id)
    });
    (since >= DEPOSED_AFTER).then(|| ended.map(|(id, _)| id.clone()).collect())
}

impl Predecessors {
    pub fn new(former: Vec<String>) -> Self {
        Self {
            former: former.into_iter().map(|id| (id, None)).collect(),
            ..Self::default()
        }
    }

    /// Whether a process had this router's state directory in another place, and is not known to be running.
    pub fn include(&self, process: &str) -> bool {
        (self.former.keys().chain(&self.succeeded)).any(|id| process.starts_with(id))
    }

    /// Looks at a current `view`. The processes in `out_of_touch` run without a session.
    pub fn look(
        &mut self,
        settings: &Settings,
        view: &View,
        out_of_touch: &BTreeSet<String>,
        now: Instant,
    ) -> Findings {
        let mut found = Findings::default();
        let others = || view.routers.iter().filter(|(id, _)| **id != settings.id);
        let runs = |id: &String| {
            out_of_touch.contains(id)
                || view
                    .routers
                    .get(id)
                    .is_some_and(|entry| view.is_alive(&entry.record))
        };
        let name_of = |id: &String| {
            view.routers
                .get(id)
                .map_or(id, |entry| &entry.record.name)
                .clone()
        };

        // One address has one process, so a reinstalled router replaces the one that had it.
        let admin = settings.addresses.admin;
        let replaced = others().filter(|(id, other)| {
            admin.is_some()
                && (other.record.addresses.admin, &other.record.name) == (admin, &settings.name)
                && !id.starts_with(&settings.router)
        });
        found
            .ended
            .extend(replaced.map(|(id, _)| id.clone()).filter(|id| !runs(id)));

        self.former.retain(|former, seen_since| {
            let processes = || (view.routers.keys().chain(out_of_touch)).filter(|id| id.starts_with(former));
            match processes().find(|id| runs(id)) {
                None => {
                    found.ended.extend(processes().cloned());
                    found.succeeds.push(former.clone());
                }
                Some(id) if *seen_since.get_or_insert(now) + RUNS_AFTER <= now => {
                    found.originals.push((former.clone(), name_of(id)));
                }
                Some(_) => return true,
            }
            false
        });
        self.succeeded.extend(found.succeeds.iter().cloned());

        // A process that has ended does not register again.
        let listed = BTreeSet::from_iter(
            others()
                .map(|(id, _)| id.clone())
                .filter(|id| id.starts_with(&settings.router)),
        );
        self.removed.extend(self.listed.difference(&listed).cloned());
        found.twin = listed
            .intersection(&self.removed)
            .find(|id| runs(id))
            .map(name_of);
        self.listed = listed;
        found
    }
}

#[cfg(test)]
mod tests {
    use coordination::store::{Record, Snapshot};

    use super::*;

    /// The records of the router `r`.
    fn view(has_session: bool) -> View {
        let router = r#"{"name":"r","session":7,"heard":1,"confirmed":1,"on_partition":"serve"}"#;
        let session = has_session.then_some(("/alive/7", "\"r\""));
        let revision = 1;
        let records = session.into_iter().chain([("/router/r", router)]);
        let records = Vec::from_iter(records.map(|(key, value)| Record {
            key: key.to_owned(),
            value: value.to_owned(),
            revision,
        }));
        View::read("/", &Snapshot { revision, records }).unwrap()
    }

    #[test]
    fn a_former_coordinator_is_given_up_only_if_it_shows_no_sign_of_life() {
        for (former, has_session, seconds, announced, expected) in [
            ("r", false, 11, None, None),
            ("r", false, 12, None, Some(vec!["r".to_owned()])),
            ("r", true, 12, None, Some(vec![])),
            ("r", false, 12, Some("r"), Some(vec![])),
            ("other", false, 12, None, Some(vec![])),
        ] {
            let out_of_touch = announced.into_iter().map(str::to_owned).collect();
            let found = deposed(
                former,
                Duration::from_secs(seconds),
                &view(has_session),
                &out_of_touch,
            );
            assert_eq!(found, expected, "{former} after {seconds} s");
        }
    }
}

//! Keeps a member in its cluster: asks its router, carries out what `place` decides, and publishes what is wrong.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use admin_api::change::Change;
use admin_api::checks::Overview;
use admin_api::member::{Code, Member, Problem, Server, Stage};
use admin_api::preview::{Preview, Role};
use admin_api::topology::Topology;
use host::clock;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::{debug, error, info, warn};

use crate::ask::Asker;
use crate::place::{self, Facts, Listed, Place, Step};
use crate::saved::{Saved, StateDirectory, new_id};
use crate::survey::port_closed;

/// The pause between two looks: while the member is about to take its place, while it has a problem, and at rest.
const BUSY: Duration = Duration::from_millis(250);
const TROUBLED: Duration = Duration::from_secs(1);
const AT_REST: Duration = Duration::from_secs(3);
/// How often a member of a cluster checks that `--join` leads to no other.
const SURVEY_EVERY: Duration = Duration::from_secs(30);

pub(crate) struct Membership<'s> {
    asker: Asker,
    report: watch::Sender<Member>,
    state: &'s StateDirectory,
    saved: Saved,
    /// Whether the file lacks a change of `saved`.
    is_unsaved: bool,
    /// All machines of `--join`.
    join: Vec<String>,
    /// When they were last asked for their cluster, and the problems that this has shown.
    foreign: Option<(Instant, Vec<Problem>)>,
    /// The last step and the pool's number of replicas, so that the log has each change once.
    logged: (Option<Step>, Option<usize>),
}

/// What a look has found, and the pause until the next.
struct Look(Vec<Problem>, Duration);

/// The problem of a member whose server has no place yet, or not at its present address.
pub(crate) fn not_joined(name: &str, why: &str) -> Problem {
    Problem::new(
        Code::NotJoined,
        format!("the server of {name} has not taken its place in the pool yet{why}"),
        "It does that by itself when no other change runs. If this lasts, fix the other problems.",
    )
}

impl<'s> Membership<'s> {
    pub(crate) const fn new(
        asker: Asker,
        report: watch::Sender<Member>,
        state: &'s StateDirectory,
        saved: Saved,
        join: Vec<String>,
    ) -> Self {
        Self {
            asker,
            report,
            state,
            saved,
            is_unsaved: false,
            join,
            foreign: None,
            logged: (None, None),
        }
    }

    pub(crate) async fn run(mut self) -> Infallible {
        loop {
            let pause = match self.look().await {
                Ok(Look(problems, pause)) => {
                    self.publish(problems);
                    pause
                }
                Err(why) => {
                    debug!(why, "the router of this member does not answer yet");
                    BUSY
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn publish(&self, problems: Vec<Problem>) {
        log_new(&problems, &self.report.borrow().problems);
        self.report.send_modify(|own| own.problems = problems);
    }

    fn save(&mut self, edit: impl FnOnce(&mut Saved)) {
        let before = self.saved.clone();
        edit(&mut self.saved);
        if self.is_unsaved || self.saved != before {
            let written = self.state.write(&self.saved);
            if let (Err(error), false) = (&written, self.is_unsaved) {
                error!(%error, "cannot save this member's place: repair its --state directory before it restarts");
            }
            self.is_unsaved = written.is_err();
        }
    }

    async fn look(&mut self) -> Result<Look, String> {
        let change: Change = self.asker.get("/change").await?;
        let coordinator = change.cluster.as_ref().and_then(|it| it.coordinator.as_ref());
        let cluster = coordinator.map(|it| it.cluster_id.clone());
        if cluster.is_some() {
            // A place in a former cluster says nothing about this one.
            if self.saved.cluster.is_some() && self.saved.cluster != cluster {
                self.set_place(None);
            }
            self.save(|saved| saved.cluster.clone_from(&cluster));
        }
        self.report.send_modify(|own| {
            own.stage = cluster.as_ref().map_or(Stage::Waiting, |_| Stage::Joined);
            own.cluster.clone_from(&cluster);
        });
        let own = self.report.borrow().clone();
        let Some(cluster) = cluster else {
            return Ok(Look(self.asker.survey(&self.join).await.problems(&own), TROUBLED));
        };
        let coordinator = coordinator.and_then(|it| it.address.as_deref());
        let Look(mut problems, pause) = match (&own.server, coordinator.filter(|_| change.doubt().is_none()))
        {
            (_, None) => self.without_coordinator(&own, &change).await,
            (Some(server), Some(coordinator)) => {
                self.look_at_pool(&own, server, &change, coordinator).await?
            }
            (None, Some(_)) => Look(Vec::new(), AT_REST),
        };
        problems.extend(self.foreign_machines(&cluster).await);
        Ok(Look(problems, pause))
    }

    /// `hearth status` reports the coordinator. Only this member can tell that its token is the cause.
    async fn without_coordinator(&self, own: &Member, change: &Change) -> Look {
        let is_new = own.server.is_some() && self.saved.place.is_none();
        let mut problems = Vec::from_iter(is_new.then(|| not_joined(&own.name, "")));
        if change
            .cluster
            .as_ref()
            .is_none_or(|cluster| cluster.trouble.is_none())
        {
            return Look(problems, BUSY);
        }
        problems.extend(self.asker.survey(&self.saved.join).await.token_problems(own));
        Look(problems, TROUBLED)
    }

    async fn foreign_machines(&mut self, cluster: &str) -> Vec<Problem> {
        let recent = self
            .foreign
            .as_ref()
            .filter(|(at, _)| clock::since(*at) < SURVEY_EVERY);
        if let Some((_, problems)) = recent {
            return problems.clone();
        }
        // The address of a retired machine may be anybody's by now, so it does not get the token.
        let asker = Asker {
            token: None,
            ..self.asker.clone()
        };
        let survey = asker.survey(&self.join).await;
        let problems = Vec::from_iter(survey.foreign(cluster).map(|(_, problem)| problem));
        self.foreign = Some((clock::now(), problems.clone()));
        problems
    }

    async fn look_at_pool(
        &mut self,
        own: &Member,
        server: &Server,
        change: &Change,
        coordinator: &str,
    ) -> Result<Look, String> {
        let topology: Topology = self.asker.get("/topology").await?;
        self.log_copies(own, change);
        let step = self.decide(own, server, &topology).await?;
        if self.logged.0.replace(step.clone()).as_ref() != Some(&step) {
            log(&step, server);
        }
        let unjoined = |why: &str, pause| Look(vec![not_joined(&own.name, why)], pause);
        let is_idle = change.is_over() && change.more.get("epoch") == topology.more.get("epoch");
        let requested = match step {
            Step::Hold(name) => {
                let address = server.address.clone();
                self.set_place(Some(Place { name, address }));
                return Ok(Look(Vec::new(), AT_REST));
            }
            Step::StayOut => return Ok(Look(Vec::new(), AT_REST)),
            Step::Report(problem) => return Ok(Look(vec![problem], TROUBLED)),
            Step::Wait => return Ok(unjoined("", TROUBLED)),
            Step::BecomeNew => {
                self.save(|saved| (saved.id, saved.place) = (new_id(), None));
                self.set_place(None);
                Ok(None)
            }
            // The request is forced, which must not confirm another change.
            _ if !is_idle => Ok(None),
            Step::Add => self.request(own, server, coordinator, "/servers/add").await,
            Step::Move => self.request(own, server, coordinator, "/servers/replace").await,
            Step::Exchange(addresses) => {
                let body = json!({"servers": readdressed(&topology, &addresses, server)});
                (self.asker.post::<Value>(coordinator, "/topology", &body).await).map(|_| None)
            }
        };
        Ok(match requested {
            Ok(None) => unjoined("", BUSY),
            Ok(Some(problem)) => Look(vec![problem], TROUBLED),
            Err(why) => unjoined(&format!(": {why}"), TROUBLED),
        })
    }

    /// Asks the other members and the servers only if the pool does not have this server.
    async fn decide(&self, own: &Member, server: &Server, topology: &Topology) -> Result<Step, String> {
        let decide = |overview: &Overview| {
            let probed = || overview.pools.iter().flat_map(|pool| &pool.servers);
            let listed = topology
                .pools
                .iter()
                .flat_map(|pool| &pool.servers)
                .map(|listed| Listed {
                    name: listed.name.clone(),
                    address: listed.address.clone(),
                    zone: listed.zone.clone(),
                    is_down: probed().any(|it| it.address == listed.address && it.error.is_some()),
                });
            let others = overview.routers.iter().skip(1);
            place::next(Facts {
                own,
                server,
                place: self.saved.place.as_ref(),
                pool: &Vec::from_iter(listed),
                others: &Vec::from_iter(others.filter_map(|it| it.report.as_ref()?.member.clone())),
            })
        };
        Ok(match decide(&Overview::default()) {
            step @ (Step::Hold(_) | Step::Add) => step,
            _ => decide(&self.asker.get("/cluster/checks").await?),
        })
    }

    fn set_place(&mut self, place: Option<Place>) {
        self.save(|saved| saved.place = place);
        self.report.send_modify(|own| {
            own.id.clone_from(&self.saved.id);
            if let Some(server) = &mut own.server {
                (server.name).clone_from(self.saved.place.as_ref().map_or(&own.name, |place| &place.name));
            }
        });
    }

    /// Requests the change at the coordinator, where the edits of all members build on each other. A change with a
    /// server that is out of reach would wait for ever, so a dry run comes first.
    async fn request(
        &self,
        own: &Member,
        server: &Server,
        coordinator: &str,
        path: &str,
    ) -> Result<Option<Problem>, String> {
        // A server without a place was emptied at its start, but routers may have stored their own items there since.
        let body = |dry_run| json!({"servers": [server.entry()], "force": true, "dry_run": dry_run});
        let preview: Preview = self.asker.post(coordinator, path, &body(true)).await?;
        let servers = preview.pools.iter().flat_map(|pool| &pool.servers);
        let mut joining = servers.filter(|it| it.change == Role::Joins && it.address == server.address);
        if let Some(why) = joining.find_map(|it| it.error.as_ref()) {
            let from = format!("the coordinator at {coordinator}");
            return Ok(Some(port_closed(&from, &own.name, &server.address, why)));
        }
        self.asker.post::<Value>(coordinator, path, &body(false)).await?;
        Ok(None)
    }

    fn log_copies(&mut self, own: &Member, change: &Change) {
        let in_force = change.copies.values().next().map_or(1, |copies| copies.wanted);
        if self.logged.1.replace(in_force) != Some(in_force) && in_force != own.copies {
            warn!(
                event = Code::CopiesDiffer.name(),
                in_force,
                copies = own.copies,
                "the cluster has another number of replicas than --copies: it changes when all machines have the same value"
            );
        }
    }
}

pub(crate) fn log_new(problems: &[Problem], logged: &[Problem]) {
    for Problem { code, what, cure, .. } in problems.iter().filter(|it| !logged.contains(it)) {
        match code {
            Code::NoCluster | Code::NotJoined => info!(event = code.name(), "{what}. {cure}"),
            _ => warn!(event = code.name(), "{what}. {cure}"),
        }
    }
}

fn log(step: &Step, own: &Server) {
    let (server, address) = (&own.name, &own.address);
    match step {
        Step::Hold(server) => info!(
            event = "member_placed",
            server, address, "this machine's server is in the pool"
        ),
        Step::Move | Step::Exchange(_) => {
            info!(
                event = "member_moved",
                server, address, "this machine has a new address: its server takes its place again"
            );
        }
        Step::BecomeNew => warn!(
            event = "member_cloned",
            server, "the state directory is a copy of a running member's: this machine joins as a new one"
        ),
        Step::StayOut => info!(
            event = "member_removed",
            server,
            "this machine's server was removed or replaced, so only its router serves. `hearth add` adds it again"
        ),
        Step::Add | Step::Wait | Step::Report(_) => {}
    }
}

/// The pool's servers for `POST /topology`, each with its new address.
fn readdressed(topology: &Topology, addresses: &[String], own: &Server) -> Vec<Value> {
    let tls = if own.uses_tls { ":ascii:tls" } else { "" };
    let listed = topology.pools.iter().flat_map(|pool| &pool.servers);
    let entries = listed.zip(addresses).map(|(listed, address)| {
        let weight = listed.more.get("weight");
        json!({"name": listed.name, "address": format!("{address}{tls}"), "zone": listed.zone, "weight": weight})
    });
    entries.collect()
}

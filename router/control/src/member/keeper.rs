//! Keeps a member in its cluster: at its address, and with its server in the pool. It publishes what is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use admin_api::member::{Code, Member, Problem, Server, Stage};
use coordination::records::PoolRecord;
use decisions::MEMBER;
use decisions::membership::{self, Choice, Facts, Listed, Peer, Place, Step, Survey, port_closed};
use futures_util::future::join_all;
use placement::Weight;
use placement::transition::Phase;
use servers::clock;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::identity::{Ending, Identity, POOL, log_new, not_joined};
use super::membership::Membership;
use super::saved::{Saved, new_id};
use crate::ListChange;
use crate::role::Role;
use proxy::route::config::definition::ServerList;

/// The intervals between membership checks: while the member joins or moves, and at rest, when a check needs no network.
const BUSY: Duration = Duration::from_millis(250);
const USUAL: Duration = Duration::from_secs(1);
/// How often a member at rest looks up the names of `--join`, and checks that they lead to no other cluster.
const SURVEY_EVERY: Duration = Duration::from_secs(30);

impl Membership {
    /// Runs the tasks of the member. Returns when it must stop.
    pub(crate) async fn run(self: &Arc<Self>) {
        let (Some(identity), Some(role)) = (self.identity.lock().take(), &self.shared.role) else {
            return std::future::pending().await;
        };
        let paused = Arc::clone(self);
        let reaching = Arc::clone(self);
        host::spawn(async move { paused.pauses.watch(&paused.shared).await });
        host::spawn(async move { reaching.watch_quorum().await });
        let (appointing, of_voters) = (Arc::clone(self), Arc::clone(role));
        host::spawn(async move { appointing.keep_voters(&of_voters).await });
        let mut keeper = Keeper {
            membership: self,
            role,
            identity,
            foreign: None,
            has_save_failed: false,
            has_promotion_failed: false,
            logged: (None, None),
        };
        let ending = keeper.run().await;
        keeper.identity.ending.get_or_init(|| ending);
    }
}

/// The state of the loop.
struct Keeper<'m> {
    membership: &'m Membership,
    role: &'m Role,
    identity: Identity,
    /// When the machines of `--join` were last asked for their cluster, and the problems that this has shown.
    foreign: Option<(Instant, Vec<Problem>)>,
    has_save_failed: bool,
    /// Whether its disk has refused a takeover since it last had a coordinator. The next member then tries.
    has_promotion_failed: bool,
    /// The last step and the pool's number of replicas, so that the log has each change once.
    logged: (Option<Step>, Option<usize>),
}

/// What a look has found, and the pause until the next.
struct Look(Vec<Problem>, Duration);

impl Keeper<'_> {
    async fn run(&mut self) -> Ending {
        loop {
            if let Some(new) = self.other_address().await {
                warn!(former = %self.identity.admin.ip(), %new, "this machine has a new address: the member restarts");
                return Ending::NewAddress;
            }
            let Look(mut problems, pause) = match self.identity.is_proven {
                true => self.look().await,
                false => match self.look_for_proof().await {
                    Ok(look) => look,
                    Err(why) => return Ending::Failed(why),
                },
            };
            problems.extend(self.membership.minority_problem());
            problems.extend(self.membership.follow_token(self.role).await);
            if self.identity.is_proven {
                let token = self.membership.token();
                self.save(|saved| saved.note_keys(token)).await;
            }
            let name = self.identity.wishes.name.clone();
            let state = self.identity.wishes.state.clone();
            let of_disk = self
                .identity
                .disk
                .run(move |_| super::disk_room::check(&name, &state))
                .await;
            self.offer_to_lead(of_disk.as_ref());
            problems.extend(of_disk);
            let mut logged = self.membership.own().problems;
            if !problems.is_empty() && self.membership.shared.is_founding() {
                logged.push(not_joined(&self.identity.wishes.name, ""));
            }
            log_new(&problems, &logged);
            let has_earlier_release = self.membership.has_earlier_release();
            self.membership.presence.send_modify(|own| {
                own.member.problems = problems;
                own.member.has_earlier_release = has_earlier_release;
            });
            if pause == USUAL {
                self.membership.shared.next_beat(USUAL).await;
            } else {
                sleep(pause).await;
            }
        }
    }

    fn offer_to_lead(&self, of_disk: Option<&Problem>) {
        let Membership {
            shared,
            presence,
            is_stopping,
            ..
        } = self.membership;
        let server = self.membership.own().server;
        let ring = self.membership.ring();
        let is_listed = server
            .zip(ring)
            .is_some_and(|(own, ring)| ring.new.iter().any(|server| server.name == own.name));
        let can_write = of_disk.is_none()
            && !self.has_save_failed
            && !self.has_promotion_failed
            && shared.proxy.invalidations.disk().1.is_none();
        let may_lead =
            is_listed && can_write && self.identity.is_proven && !is_stopping.load(Ordering::Relaxed);
        presence.send_modify(|own| own.may_lead = may_lead);
    }

    /// Asks the machines of `--join`, and all that the role knows.
    async fn survey_all(&self) -> Survey {
        self.membership.survey(self.role.report().routers).await
    }

    /// The address that the member would take at a restart, if it should restart for that.
    async fn other_address(&self) -> Option<std::net::IpAddr> {
        let identity = &self.identity;
        let neighbours = &*self.identity.surveyor.neighbours;
        let ip = identity.admin.ip();
        if identity.wishes.advertise.is_some() {
            return None;
        }
        let is_lost = !neighbours.is_own(ip);
        if is_lost {
            self.survey_all().await;
        }
        let join = self.membership.join.lock().clone();
        let former = if identity.written.is_some() {
            Some(identity.saved.admin.ip())
        } else {
            None
        };
        let choice = membership::choose(&join, former, neighbours);
        let choice = choice.filter(|address| address.ip() != ip && !address.ip().is_loopback())?;
        let is_due =
            is_lost || !identity.is_proven || matches!(choice, Choice::Named(_)) && self.may_return().await;
        is_due.then(|| choice.ip())
    }

    /// Whether the other replicas have all keys, and no other member is about to restart. Of two that try at once, at
    /// least one sees the other's announcement, because each announces before it asks.
    async fn may_return(&self) -> bool {
        let Membership { shared, presence, .. } = self.membership;
        let is_in_sync = || {
            let progress = shared.change.progress.borrow();
            self.record().filter(|(record, is_idle)| {
                *is_idle
                    && progress
                        .replicas
                        .values()
                        .all(|replicas| replicas.full >= replicas.wanted.min(record.new.len()))
            })
        };
        if is_in_sync().is_none() {
            return false;
        }
        sleep(USUAL.mul_f64(host::random::unit())).await;
        presence.send_modify(|own| own.is_returning = true);
        let survey = self.survey_all().await;
        let own = self.membership.own();
        let stays = |address: &String| {
            let runs = |member: &Member| member.server.iter().any(|server| server.address == *address);
            runs(&own)
                || survey.proven().any(|(_, peer, report)| {
                    runs(&peer.member)
                        && report
                            .presence
                            .as_ref()
                            .is_none_or(|presence| !presence.is_returning)
                })
        };
        let may_return =
            is_in_sync().is_some_and(|(record, _)| record.new.iter().all(|server| stays(&server.address)));
        presence.send_modify(|own| own.is_returning = may_return);
        may_return
    }

    /// Opens the server once another member has given a signed answer by the route of the guessed address.
    async fn look_for_proof(&mut self) -> Result<Look, String> {
        let survey = self.survey_all().await;
        let own = self.membership.own();
        let ip = self.identity.admin.ip();
        let neighbours = &self.identity.surveyor.neighbours;
        let mut answered = survey
            .proven()
            .filter_map(|(address, ..)| address.parse::<SocketAddr>().ok());
        if answered.any(|address| neighbours.source(address.ip()) == Some(ip)) {
            self.identity.is_proven = true;
            return self
                .identity
                .settle()
                .map(|()| Look(vec![not_joined(&own.name, "")], Duration::ZERO));
        }
        let mut problems = survey.obstacles(&own);
        problems.push(Problem::new(
            Code::AddressUnproven,
            format!("the machine {} keeps its server closed, because no other member has answered by the route of {ip}", own.name),
            "Start another member, or the VPN. If that address is the right one, add it to --join or give it as --advertise.",
        ));
        Ok(Look(problems, BUSY))
    }

    async fn save(&mut self, edit: impl FnOnce(&mut Saved)) {
        let identity = &mut self.identity;
        edit(&mut identity.saved);
        let saved = identity.saved.clone();
        let state = identity.wishes.state.clone();
        identity.presence.send_modify(|own| {
            own.placed_at = saved.place.as_ref().map(|place| place.address.clone());
            own.member.id.clone_from(&saved.id);
            if let Some(server) = &mut own.member.server {
                (server.name).clone_from(saved.place.as_ref().map_or(&own.member.name, |place| &place.name));
            }
        });
        if identity.written.as_ref() == Some(&saved) {
            return;
        }
        let written = identity
            .disk
            .run(move |files| saved.write(files, &state).map(|()| saved))
            .await;
        if let Err(error) = &written
            && !self.has_save_failed
        {
            error!(%error, "cannot save this member's place: repair its --state directory before it restarts");
        }
        self.has_save_failed = written.is_err();
        identity.written = written.ok().or(identity.written.take());
    }

    /// The pool's record and whether no change runs or waits, if the router follows its coordinator.
    fn record(&self) -> Option<(PoolRecord, bool)> {
        let shared = &self.membership.shared;
        let cluster = shared
            .proxy
            .cluster
            .as_ref()
            .filter(|cluster| cluster.trouble.lock().is_none())?;
        let view = Arc::clone(&cluster.view.lock());
        let ring = view.rings.get(POOL)?;
        let own = view.routers.get(&shared.control_settings.id)?;
        let is_idle =
            ring.record.phase == Phase::Steady && view.wants.is_empty() && own.record.heard >= ring.revision;
        (own.record.heard > 0 && self.role.report().is_in_touch()).then(|| (ring.record.clone(), is_idle))
    }

    /// The list into which the `own` server may go now, if the pool still has the servers of `decided`. Another member's
    /// change may wait for this server at its former address, and is then amended.
    fn list_to_edit(&self, own: &Server, decided: &PoolRecord) -> Option<PoolRecord> {
        let (mut record, is_idle) = self.record().filter(|(now, _)| now.new == decided.new)?;
        if is_idle {
            return Some(record);
        }
        let view = Arc::clone(&self.membership.shared.proxy.cluster.as_ref()?.view.lock());
        let want = &view.wants.get(POOL)?.record;
        let lacks_own =
            (want.servers.iter()).any(|server| server.name == own.name && server.address != own.address);
        record.ring.new.clone_from(&want.servers);
        record.spread = want.spread.clone().unwrap_or(record.spread);
        (record.phase == Phase::Steady && want.from == MEMBER && lacks_own).then_some(record)
    }

    async fn look(&mut self) -> Look {
        let cluster = self.role.coordinator().map(|coordinator| coordinator.cluster_id);
        let alone_with = self.membership.alone_with.lock().clone();
        if self.role.report().is_in_touch() {
            self.has_promotion_failed = false;
            (self.membership.presence).send_modify(|own| {
                own.unheard_ms = 0;
                own.has_majority = false;
            });
        }
        self.save(|saved| {
            saved.alone_with = alone_with;
            // A place in a former cluster says nothing about this one.
            let former = cluster.clone().and_then(|cluster| saved.cluster.replace(cluster));
            saved.place.take_if(|_| former.is_some() && former != cluster);
        })
        .await;
        self.membership.presence.send_modify(|own| {
            own.member.stage = cluster.as_ref().map_or(Stage::Waiting, |_| Stage::Joined);
            own.member.cluster.clone_from(&cluster);
        });
        let own = self.membership.own();
        let Some(cluster) = cluster else {
            return Look(
                self.membership.survey(BTreeSet::new()).await.problems(&own),
                USUAL,
            );
        };
        let Look(mut problems, pause) = match (&own.server, self.record()) {
            (_, None) => self.without_coordinator(&own).await,
            (Some(server), Some((record, _))) => self.look_at_pool(&own, server, &record).await,
            (None, Some(_)) => Look(Vec::new(), USUAL),
        };
        if self
            .foreign
            .as_ref()
            .is_none_or(|(at, _)| clock::since(*at) >= SURVEY_EVERY)
            && pause != BUSY
        {
            let survey = self.membership.survey(BTreeSet::new()).await;
            self.foreign = Some((clock::now(), survey.foreign(&cluster).collect()));
        }
        problems.extend(self.foreign.iter().flat_map(|(_, found)| found.clone()));
        Look(problems, pause)
    }

    /// Checks for a differing admin token, and considers a takeover. `hearth status` reports the lost coordinator itself.
    async fn without_coordinator(&mut self, own: &Member) -> Look {
        let is_new = own.server.is_some() && self.identity.saved.place.is_none();
        let mut problems = Vec::from_iter(is_new.then(|| not_joined(&own.name, "")));
        if self.role.report().is_in_touch() || self.role.is_starting() {
            return Look(problems, BUSY);
        }
        let survey = self.survey_all().await;
        problems.extend(survey.token_problems(own));
        if let Err(error) = self.membership.consider_takeover(self.role, &survey).await {
            error!(%error, "cannot replace the silent coordinator");
            self.has_promotion_failed = true;
        }
        Look(problems, BUSY * 2)
    }

    async fn look_at_pool(&mut self, own: &Member, server: &Server, record: &PoolRecord) -> Look {
        self.log_replicas(own, record.spread.copies);
        let step = self.decide(own, server, record).await;
        if self.logged.0.replace(step.clone()).as_ref() != Some(&step) {
            log(&step, server);
        }
        let unjoined = |why: &str, pause| Look(vec![not_joined(&own.name, why)], pause);
        let moves = match step {
            Step::Hold(name) => {
                let address = server.address.clone();
                let is_inherited = false;
                self.save(|saved| {
                    saved.place = Some(Place {
                        name,
                        address,
                        is_inherited,
                    })
                })
                .await;
                return Look(Vec::new(), USUAL);
            }
            Step::StayOut => return Look(Vec::new(), USUAL),
            Step::Report(problem) => return Look(vec![problem], USUAL),
            Step::Wait => return unjoined("", USUAL),
            Step::BecomeNew => {
                self.save(|saved| {
                    saved.id = new_id();
                    saved.place = None;
                })
                .await;
                return unjoined("", BUSY);
            }
            _ if self.list_to_edit(server, record).is_none() => return unjoined("", BUSY),
            Step::Add => BTreeMap::new(),
            Step::Move(moves) => moves,
        };
        // A change with a server that is out of reach would wait for ever.
        let is_listed = record.new.iter().any(|listed| listed.address == server.address);
        if let Some(coordinator) = self.role.coordinating_router()
            && !is_listed
            && self.record().is_some()
            && let Some(why) = self
                .identity
                .surveyor
                .neighbours
                .probe_from(&coordinator, server)
                .await
        {
            let from = format!("the coordinator at {coordinator}");
            return Look(vec![port_closed(&from, &own.name, &server.address, &why)], USUAL);
        }
        let Some(base) = self.list_to_edit(server, record) else {
            return unjoined("", BUSY);
        };

        let change = ListChange {
            pool: POOL.to_owned(),
            list: edited(&base, server, &moves),
            // A server without a place was emptied at its start, but routers may have stored their own items there since.
            force: true,
            is_members: true,
            ..ListChange::default()
        };
        match self.membership.control.request(change).await {
            Ok(()) => unjoined("", BUSY),
            Err(why) => unjoined(&format!(": {why}"), USUAL),
        }
    }

    /// Asks the other members and the servers only if the pool has the server's name or address for another machine.
    async fn decide(&self, own: &Member, server: &Server, record: &PoolRecord) -> Step {
        let place = self.identity.saved.place.as_ref();
        let decide = |pool: &[Listed], others: &[Peer]| {
            membership::next(Facts {
                own,
                server,
                place,
                pool,
                others,
            })
        };
        let mut pool = Vec::from_iter(record.new.iter().map(|listed| Listed {
            name: listed.name.clone(),
            address: listed.address.clone(),
            zone: record.spread.zones.get(&listed.name).cloned(),
            is_down: false,
        }));
        let step = decide(&pool, &[]);
        if matches!(step, Step::Hold(_) | Step::Add) || pool.iter().all(|listed| listed.name != server.name) {
            return step;
        }
        let surveyor = &self.identity.surveyor;
        let probes = join_all(record.new.iter().map(|listed| surveyor.connect(&listed.address)));
        let (survey, probes) = tokio::join!(biased; self.survey_all(), probes);
        (pool.iter_mut().zip(probes)).for_each(|(listed, probe)| listed.is_down = probe.is_err());
        let peers = survey
            .proven()
            .map(|(_, peer, _)| peer)
            .filter(|peer| peer.member.cluster == own.cluster);
        let peers = BTreeMap::from_iter(peers.map(|peer| (&peer.member.admin, peer.clone())));
        decide(&pool, &Vec::from_iter(peers.into_values()))
    }

    fn log_replicas(&mut self, own: &Member, in_force: usize) {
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

fn log(step: &Step, own: &Server) {
    let server = &own.name;
    let address = &own.address;
    match step {
        Step::Hold(server) => info!(
            event = "member_placed",
            server, address, "this machine's server is in the pool"
        ),
        Step::Move(_) => {
            info!(
                event = "member_moved",
                server, address, "this machine has a new address: its server takes its place again"
            );
        }
        Step::BecomeNew => warn!(
            event = "member_cloned",
            server, "the state directory is a copy of another member's: this machine joins as a new one"
        ),
        Step::StayOut => info!(
            event = "member_removed",
            server,
            "this machine's server was removed or replaced, so only its router serves. `hearth add` adds it again"
        ),
        Step::Add | Step::Wait | Step::Report(_) => {}
    }
}

/// The pool's list after the `moves`, with the `own` server in its zone. A new server gets the mean weight.
#[expect(clippy::cast_precision_loss, reason = "a few servers")]
fn edited(record: &PoolRecord, own: &Server, moves: &BTreeMap<String, String>) -> ServerList {
    let mut servers = Vec::from_iter(record.new.iter().map(|listed| {
        let name = &listed.name;
        let address = moves.get(&listed.name).unwrap_or(&listed.address);
        let zone = record
            .spread
            .zones
            .get(name)
            .map(|zone| format!("@{zone}"))
            .unwrap_or_default();
        if *name == own.name {
            own.entry()
        } else {
            format!("{name}={address}{zone}")
        }
    }));
    let mut weights = Vec::from_iter(record.new.iter().map(|listed| listed.weight.get()));
    if record.new.iter().all(|listed| listed.name != own.name) {
        servers.push(own.entry());
        weights.push(weights.iter().sum::<f64>() / weights.len().max(1) as f64);
    }
    let weights = if record.new.iter().any(|listed| listed.weight != Weight::ONE) {
        Some(weights)
    } else {
        None
    };
    ServerList { servers, weights }
}

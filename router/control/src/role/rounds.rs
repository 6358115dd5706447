//! Polls the other routers for their coordinator and term, and follows or takes the role accordingly.
//!
//! A router at rest asks nobody. It asks at its start, while it lacks the coordinator, and after a hint. The coordinator
//! also asks the routers that it has lost, because an operator may have promoted one of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_api::coordinator::{self as api, How};
use decisions::role::{
    self, ADDRESSES_MAX, Answer, Claim, Heard, Order, Own, Post, Promotion, Report, Standing, Step,
};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use servers::clock;
use tokio::time::{sleep, sleep_until, timeout, timeout_at};
use tracing::warn;

use super::moves::{Written, why_not};
use super::network::{ASK_MAX, Unanswered};
use super::state::{Contact, Hint, NEWS_LAST, Role, Seat, described, digest};

const ROUND_EVERY: Duration = Duration::from_secs(1);
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(20);
/// Once a router of the cluster has answered, the others get only this long, so that a dead one delays no start.
const STRAGGLERS_MAX: Duration = Duration::from_millis(250);
/// A router without its coordinator asks this many others in each round, besides those that an option or term names.
const SAMPLE_MAX: usize = 8;
const ASKED_MAX: usize = 3 * ADDRESSES_MAX;
/// Only every fourth round asks routers that were lost longer ago than this, and a coordinator that has no term.
const RECENT_SECONDS: u64 = 600;
const SLOW_EVERY: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those from whom the router has a reason to expect news. The field counts the rounds.
    Needed(usize),
    /// The first round, which also waits for the item on the servers.
    Start,
    /// Everybody, and each gets the full time.
    Promotion,
}

/// Whether a promotion goes on without the former coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    /// It only says what it would do.
    DryRun,
    No,
    Yes,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PromoteError(String);

#[derive(Default)]
struct Round {
    heard: Heard,
    asked: BTreeSet<String>,
    is_outdated: bool,
    /// The addresses that did not answer, each with the reason.
    failed: Vec<(String, String)>,
}

impl Role {
    /// Keeps the router with its coordinator, for as long as the router runs.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(biased; self.run_rounds(), self.run_nodes());
    }

    async fn run_rounds(&self) {
        for number in 0..=usize::MAX {
            let began = clock::now();
            let round = match number {
                0 => self.ask(Scope::Start).await,
                _ => tokio::join!(biased; self.ask(Scope::Needed(number)), self.ask_servers()).0,
            };
            let mut written = self.turn.lock().await;
            self.carry_out(&round.heard, &mut written).await;
            self.review_node(&round.heard).await;
            self.conclude(&round);
            // The state directory's other files report a full disk.
            let _ = self.save(&mut written).await;
            drop(written);
            sleep(ROUND_PAUSE_MIN).await;
            if !round.is_outdated {
                let _ = timeout_at((began + ROUND_EVERY).into(), self.wake.notified()).await;
            }
        }
    }

    /// While the router awaits a witness: finds out whether it reaches a server, and which routers are named there.
    async fn ask_servers(&self) {
        let ledger = match self.setup.ledger.upgrade() {
            Some(ledger) if self.own().awaits_witness() => ledger,
            _ => {
                self.state.lock().reaches_server_since = None;
                return;
            }
        };
        let servers = self.state.lock().possible_servers.clone();
        let read = |server| timeout(ASK_MAX, ledger.read_bulletin(&self.setup.prefix, server));
        let items = join_all(servers.iter().map(|server| read(server))).await;
        let mut state = self.state.lock();
        let now = clock::now();
        let since = state.reaches_server_since.take().unwrap_or(now);
        for (server, item) in servers.iter().zip(items) {
            let Ok(Ok(item)) = item else { continue };
            state.reaches_server_since = Some(since);
            if let Some(post) = item.and_then(|item| self.seal.open::<Post>(&item)) {
                state.posts.insert(server.address.to_string(), (post, now));
            }
        }
    }

    /// The addresses to ask, each with whether it gets a hint.
    fn addressees(&self, scope: Scope, me: &Report, heard: &Heard) -> Vec<(String, bool)> {
        let state = self.state.lock();
        let now = clock::now();
        let posts = state.posts.values().filter(|(_, at)| now < *at + NEWS_LAST);
        let posts = Vec::from_iter(posts.map(|(post, _)| post));
        let is_slow_round = !matches!(scope, Scope::Needed(number) if number % SLOW_EVERY != 0);
        let mut asked = BTreeSet::new();
        let mut others = BTreeSet::new();
        for post in posts
            .iter()
            .filter(|post| !me.is_in_touch() || Some(&post.claim) != me.claim.as_ref())
        {
            asked.extend(post.claim.address.clone());
            others.extend(post.routers.iter().cloned());
        }
        let asks_all =
            !matches!(scope, Scope::Needed(_)) || state.has_news || state.reaches_server_since.is_some();
        if asks_all || !me.is_in_touch() {
            let kin = role::witnesses(me, me.claim.as_ref(), heard).map(|answer| &answer.report);
            let named = heard
                .answers
                .iter()
                .filter(|answer| answer.is_named)
                .map(|answer| &answer.report);
            for report in kin.chain(named).chain([me]) {
                asked.extend(report.claim.as_ref().and_then(|claim| claim.address.clone()));
                if asks_all || report == me {
                    others.extend(report.routers.iter().cloned());
                }
            }
            asked.extend(state.named.iter().chain(&state.saved.via).cloned());
        } else if me.is_coordinator() {
            let recently = clock::unix().as_secs().saturating_sub(RECENT_SECONDS);
            asked.extend(
                (state
                    .saved
                    .routers
                    .lost_since(if is_slow_round { 0 } else { recently }))
                .cloned(),
            );
        }
        if state.order.is_some() || me.claim.is_none() && (is_slow_round || !state.names_one_without_role) {
            asked.extend(state.named.iter().cloned());
        }
        match scope {
            Scope::Needed(number) if !asks_all => {
                let first = number
                    .wrapping_mul(SAMPLE_MAX)
                    .checked_rem(others.len())
                    .unwrap_or(0);
                asked.extend(others.iter().cycle().skip(first).take(SAMPLE_MAX).cloned());
            }
            _ => asked.extend(others),
        }
        let hinting = state.hints.iter().filter(|(_, (_, at))| now < *at + NEWS_LAST);
        let hinting = hinting.map(|(address, _)| (address.clone(), false));
        let all = asked.into_iter().map(|address| (address, true)).chain(hinting);
        all.filter(|(address, _)| Some(address) != me.address.as_ref())
            .collect()
    }

    /// Polls the known routers, and any that their replies or the servers' item name. Follows a higher term at once.
    async fn ask(&self, scope: Scope) -> Round {
        let mut round = Round::default();
        let mut waiting = FuturesUnordered::new();
        let began = clock::now();
        let mut ends = None::<Instant>;
        // A promotion runs beside the usual rounds, and leaves the news to them.
        let takes_news = scope != Scope::Promotion;
        loop {
            let own = self.own();
            let hint = own.report.address.clone().map(|address| Hint {
                address,
                term: own.report.claim.as_ref().map(digest),
            });
            for (address, is_hinted) in self.addressees(scope, &own.report, &round.heard) {
                if round.asked.len() < ASKED_MAX && round.asked.insert(address.clone()) {
                    let hint = match &hint {
                        Some(hint) if is_hinted => self.seal.close(hint),
                        _ => None,
                    };
                    waiting.push(async move { (self.setup.network.ask(&address, hint).await, address) });
                }
            }
            // A coordinator that has never had a follower cannot have been replaced.
            let is_alone =
                own.held.is_some() && own.held == own.report.claim && own.report.routers.is_empty();
            let awaits_servers = {
                let mut state = self.state.lock();
                let now = clock::now();
                state.has_news &= !takes_news;
                let posts = state.posts.values().filter(|(_, at)| now < *at + NEWS_LAST);
                round.heard.posted = posts.map(|(post, _)| post.claim.clone()).collect();
                scope == Scope::Start && !state.has_polled && !is_alone && now < began + ASK_MAX
            };
            if matches!(role::step(&own, &round.heard), Some(Step::Follow { .. })) {
                self.carry_out(&round.heard, &mut *self.turn.lock().await).await;
            }
            if waiting.is_empty() && !awaits_servers || ends.is_some_and(|ends| ends <= clock::now()) {
                break;
            }
            let due = ends.or(awaits_servers.then_some(began + ASK_MAX));
            tokio::select! {
                biased;
                Some((answer, address)) = waiting.next() => self.note(&mut round, address, answer),
                // The news may concern a router that has answered already, so another round follows at once.
                () = self.wake.notified(), if takes_news => round.is_outdated = true,
                () = sleep_until(due.unwrap_or(began).into()), if due.is_some() => {}
            }
            let has_kin = round.heard.answers.iter().any(|answer| {
                let mine = own.report.claim.as_ref();
                let theirs = answer.report.claim.as_ref();
                theirs.is_some_and(|theirs| mine.is_none_or(|mine| mine.is_of_cluster(theirs)))
            });
            if has_kin && scope == Scope::Start {
                ends.get_or_insert(clock::now() + STRAGGLERS_MAX);
            }
        }
        round.heard.is_complete = true;
        round
    }

    fn note(&self, round: &mut Round, via: String, answer: Result<String, Unanswered>) {
        let is_named = self.state.lock().named.contains(&via);
        match answer.map(|signed| self.seal.open::<Report>(&signed)) {
            Ok(Some(report)) if report.router == self.setup.router => {}
            // Behind NAT, this member would take its own server for that of the other one.
            Ok(Some(report)) if self.setup.member.is_some() && report.address == self.setup.address => {
                let why = format!("the member at {via} has the same address as this one");
                round.failed.push((via, why));
            }
            Ok(Some(report)) if report.cluster == self.setup.cluster => {
                round.heard.answers.push(Answer {
                    via,
                    is_named,
                    report,
                });
            }
            Ok(Some(_)) | Err(Unanswered::NoRole) => round.heard.without_role.push((via, is_named)),
            Ok(None) => round
                .failed
                .push((via.clone(), format!("{via} has another --admin-token"))),
            Err(Unanswered::Failed(why)) => round.failed.push((via, why)),
        }
    }

    async fn carry_out(&self, heard: &Heard, written: &mut Written) {
        // Following can reveal that the router must take the role. No step needs more than one before it.
        for _ in 0..2 {
            match role::step(&self.own(), heard) {
                None => return,
                Some(Step::Follow { claim, via }) => drop(self.follow(Some(claim), via).await),
                Some(Step::Forget) => {
                    self.end_order();
                    self.follow(None, self.setup.named.first().cloned()).await;
                }
                Some(Step::Resume(claim)) => self.resume(&claim, heard, written).await,
                Some(Step::Presume(claim)) => self.presume(&claim, heard, written).await,
                Some(Step::Outbid(claim)) => self.outbid(&claim, written).await,
                Some(Step::Found) => self.take_over(heard, written).await,
                Some(Step::Promote) => {
                    self.end_order();
                    // The operator restarts the routers without a part in the role next, so they are no obstacle.
                    let (how, _) = role::promotion(&self.own().report, heard);
                    if !matches!(&how, Promotion::HandOver(via) if self.take_from(via, written).await.is_ok())
                    {
                        self.take_over(heard, written).await;
                    }
                }
            }
        }
    }

    fn end_order(&self) {
        let mut state = self.state.lock();
        state.order = None;
        state.saved.option = self.setup.option();
    }

    fn conclude(&self, Round { heard, failed, .. }: &Round) {
        let own = self.own();
        let is_done = match own.order {
            Some(Order::Lead) => own.report.is_coordinator(),
            Some(Order::Follow) => heard
                .answers
                .iter()
                .any(|answer| answer.is_named && answer.report.claim.is_some()),
            None => true,
        };
        if is_done {
            self.end_order();
        }
        let rival = role::rival(&own.report, heard).map(|claim| claim.name.clone());
        if let Some(rival) = rival.as_ref()
            && self.rival().is_none()
        {
            warn!(
                rival,
                "two coordinators use the same servers, so clients may read stale values: see `hearth status`"
            );
        }
        let mut state = self.state.lock();
        state.rival = rival.map(|name| (name, clock::now())).or(state.rival.take());
        state.names_one_without_role |= heard.without_role.iter().any(|(_, is_named)| *is_named);
        if state.contact == Contact::Works {
            // The router from which this directory was copied still runs.
            state.saved.held = None;
        }
        let reasons = String::from_iter(failed.iter().take(SAMPLE_MAX).map(|(_, why)| format!("; {why}")));
        state.vacancy = match &own.report.claim {
            None => format!("no router that this one reaches has a cluster{reasons}"),
            Some(claim) if claim.group.is_some() => {
                format!(
                    "this member was the coordinator, and no majority of the voters has elected one since{reasons}"
                )
            }
            Some(_) => format!(
                "this router is in the coordinator's place, and waits for another one that has the records, or for 10 s in which only servers answer{reasons}"
            ),
        };
        let was_starting = std::mem::take(&mut state.is_starting);
        drop(state);
        self.node.send_if_modified(|_| was_starting);
        self.seat.send_if_modified(|seat| {
            let is_pending = matches!(seat, Seat::Pending);
            if is_pending {
                *seat = Seat::Vacant;
            }
            is_pending
        });
    }

    /// The former coordinator cannot take the role back, so a promotion tries the disk first.
    async fn expect_writable(&self, written: &mut Written) -> Result<(), PromoteError> {
        written.take();
        (self.save(written).await)
            .map_err(|error| PromoteError(format!("this router cannot write its state directory: {error}")))
    }

    /// Takes the role from a stopping coordinator. It polls no other router, because a dead one would delay the hand-over.
    pub async fn relieve(&self) -> Result<(), PromoteError> {
        let mut written = self.turn.lock().await;
        let Own { report, via, .. } = self.own();
        let may_take_role = report.standing == Standing::Follower
            && report.presence.is_some_and(|presence| presence.may_lead);
        let via = match via {
            Some(via) if may_take_role => via,
            _ => return Err(PromoteError("this member cannot take the role now".to_owned())),
        };
        self.expect_writable(&mut written).await?;
        self.take_from(&via, &mut written).await.map_err(PromoteError)
    }

    /// Takes over from the coordinator of `silent` for members that cannot elect one, unless a last round finds it or a successor.
    pub(crate) async fn replace(&self, silent: &Claim) -> Result<(), PromoteError> {
        let heard = self.ask(Scope::Promotion).await.heard;
        let mut written = self.turn.lock().await;
        self.carry_out(&heard, &mut written).await;
        let me = self.report();
        if me.claim.as_ref() == Some(silent)
            && !me.is_in_touch()
            && heard.in_touch_with(silent).next().is_none()
        {
            self.expect_writable(&mut written).await?;
            self.take_over(&heard, &mut written).await;
            // No operator has declared that router lost. It may only be paused, and giving it up can cost items.
            self.state.lock().deposed = None;
        }
        Ok(())
    }

    /// Makes this router the coordinator. The caller must not drop the future.
    pub async fn promote(&self, force: Force) -> Result<api::Promotion, PromoteError> {
        let Round { heard, failed, .. } = self.ask(Scope::Promotion).await;
        let mut written = self.turn.lock().await;
        self.carry_out(&heard, &mut written).await;
        let me = self.own().report;
        let (how, obstacle) = role::promotion(&me, &heard);
        if let Some(obstacle) = obstacle {
            return Err(PromoteError(why_not(&obstacle)));
        }
        let mut still_following = BTreeSet::new();
        if how == Promotion::TakeOver
            && let Some(claim) = &me.claim
        {
            still_following.extend(
                heard
                    .in_touch_with(claim)
                    .map(|answer| answer.report.name.clone()),
            );
        }
        let mut result = api::Promotion {
            how: match how {
                Promotion::Unchanged => How::Unchanged,
                Promotion::HandOver(_) => How::HandOver,
                Promotion::TakeOver => How::TakeOver,
                Promotion::Found => How::Found,
            },
            name: me.name.clone(),
            former: me.claim.as_ref().map(described),
            unreachable: failed.into_iter().map(|(address, _)| address).collect(),
            still_following: still_following.into_iter().collect(),
            ..Default::default()
        };
        if how != Promotion::Unchanged && force != Force::DryRun {
            self.expect_writable(&mut written).await?;
            match (how, force) {
                (Promotion::HandOver(via), _) => {
                    self.take_from(&via, &mut written).await.map_err(PromoteError)?
                }
                (_, Force::Yes) => self.take_over(&heard, &mut written).await,
                _ => {
                    let why = "no coordinator answers: to go on without it, send \"force\": true";
                    return Err(PromoteError(why.to_owned()));
                }
            }
        }
        result.coordinator = self.coordinator();
        Ok(result)
    }
}

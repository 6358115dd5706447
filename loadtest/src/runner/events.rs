//! Applies scenario events to the fleet and to the real or simulated cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::Exptime;
use rand::RngExt as _;
use service::number::seconds;

use super::RunError;
use super::herd::Herd;
use super::run::Run;
use super::timeline::{Fired, Later, Step};
use super::world::World;
use crate::cluster::Memory;
use crate::cluster::proxy::Passage;
use crate::drive::io_driver::nanos;
use crate::fleet::Fleet;
use crate::measure::label::{Label, Restart, Target};
use crate::measure::outcome::{EventSummary, is_change};
use crate::model::jitter::client_jitter;
use crate::scenario::{Action, NodeRef, OnNodeDown, Time, name_of};
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::Shift;

/// A gradual change of the request rate is applied in steps of about this duration.
const RAMP_STEP: Duration = Duration::from_millis(500);

/// How often the routers are asked whether they have copied the items of a node that leaves.
const CHANGE_POLL: Duration = Duration::from_millis(200);

/// How routers are notified of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RouterUpdate {
    /// The routers need not be notified of the change.
    Nothing,
    Pool,
    /// Reload the route configuration.
    Route,
}

impl<W: World> Run<'_, W> {
    /// Fires one event, or several removals, replacements or stops that form one change.
    pub(super) async fn fire(&mut self, actions: &[&Action]) {
        let action = actions[0];
        if is_change(action.name()) {
            match self.changes_left.checked_sub(1) {
                Some(left) => self.changes_left = left,
                None => return,
            }
        }
        let (baseline, gets) = {
            let core = self.world.core();
            (core.recorder.baseline(), core.recorder.totals().gets)
        };
        let mut fired = Fired {
            summary: EventSummary {
                action: action.name().to_owned(),
                phase: self.phase.clone(),
                at_seconds: self.world.now() as f64 / 1e9,
                at_get: gets,
                baseline,
                ..EventSummary::default()
            },
            label: Label::new(action.name(), Target::NONE),
            epoch: None,
            felt_after_seconds: 0.0,
            overlaps: self.is_in_event(),
            away: Vec::new(),
            began_seconds: self.world.now() as f64 / 1e9,
            price: None,
        };
        // List events in the order in which they started, although an event that another one triggers finishes
        // first.
        let place = self.fired.len();
        if let Err(error) = self.carry_out(actions, &mut fired).await {
            fired.summary.error = Some(error.to_string());
        }
        if !matches!(action, Action::Mark { .. }) {
            self.world.with(|core, now| core.note_event(now));
        }
        fired.summary.label = fired.label.to_string();
        let failed = fired
            .summary
            .error
            .as_ref()
            .map_or_else(String::new, |error| format!(": {error}"));
        self.world.log(&format!("event {}{failed}", fired.summary.label));
        self.fired.insert(place, fired);
    }

    /// Whether an event that begins now overlaps the last one. That one has had too few gets for figures of its
    /// own, or it belongs to this phase and its servers are still away.
    fn is_in_event(&self) -> bool {
        let Some(first) = self.fired.iter().rposition(|fired| fired.epoch.is_some()) else {
            return false;
        };
        let summary = &self.fired[first].summary;
        let mut away = self.fired[first..].iter().flat_map(|fired| &fired.away);
        let goes_on = summary.phase == self.phase && away.any(|number| !self.fleet.nodes[*number].reachable);
        summary.baseline.is_some() && (goes_on || self.world.core().recorder.is_in_first_window())
    }

    async fn carry_out(&mut self, actions: &[&Action], fired: &mut Fired) -> Result<(), RunError> {
        let mut next = self.fleet.clone();
        match actions[0] {
            Action::AddNode { count } => {
                for _ in 0..*count {
                    let number = self.start_node(&mut next, fired).await?;
                    next.nodes[number].member = true;
                }
                self.settle_on(next, RouterUpdate::Pool, fired).await
            }
            Action::RemoveNode { drain, .. } => {
                let numbers = self.resolve_all(actions, fired)?;
                numbers
                    .iter()
                    .for_each(|number| next.nodes[*number].member = false);
                self.settle_on(next, RouterUpdate::Pool, fired).await?;
                self.end_later(numbers, drain.0);
                Ok(())
            }
            Action::StopNode {
                zone: Some(zone),
                down,
                warm,
                ..
            } => {
                fired.label = Label::new("stop_node", Target::Zone(zone.clone()));
                let mut numbers = next.members();
                numbers.retain(|number| next.zone(*number) == zone && next.nodes[*number].reachable);
                self.stop_nodes(next, &numbers, *down, *warm, fired).await
            }
            Action::StopNode {
                down,
                warm,
                each: false,
                ..
            } => {
                let numbers = self.resolve_all(actions, fired)?;
                self.stop_nodes(next, &numbers, *down, *warm, fired).await
            }
            Action::StopNode { down, warm, gap, .. } => {
                self.stop_each_node(&next, down.unwrap_or_default(), *warm, *gap)
                    .await
            }
            Action::StartNode { node } => self.start_stopped_node(node, fired).await,
            Action::ReplaceNode { .. } => {
                for number in self.resolve_all(actions, fired)? {
                    self.world.replace_node(number).await?;
                    let was_reachable = std::mem::replace(&mut next.nodes[number].reachable, true);
                    if !(was_reachable && self.behaviour.migrates_items()) {
                        self.world.with(|core, _| core.map_mut().lose(number));
                    }
                    // The old node must not return in the place of the new one.
                    self.later
                        .retain(|later| !matches!(later.step, Step::Return(old, _) | Step::Open(old) if old == number));
                }
                self.settle_on(next, RouterUpdate::Pool, fired).await?;
                self.end_later(Vec::new(), Duration::ZERO);
                Ok(())
            }
            Action::Flush { node } => {
                let numbers = match node {
                    Some(node) => vec![self.resolve(node, fired)?],
                    None => next.members(),
                };
                self.world.flush(&numbers).await?;
                self.world
                    .with(|core, _| numbers.iter().for_each(|number| core.map_mut().lose(*number)));
                self.settle_on(next, RouterUpdate::Nothing, fired).await
            }
            Action::SetHash { hash } => {
                next.hash = *hash;
                fired.label = Label::Hash(hash.to_string());
                self.settle_on(next, RouterUpdate::Pool, fired).await
            }
            Action::WarmupRoute { on: true } => {
                let old = next.members();
                for number in &old {
                    let fresh = self.start_node(&mut next, fired).await?;
                    next.nodes[fresh].member = true;
                    next.nodes[*number].member = false;
                }
                next.behind = old;
                self.settle_on(next, RouterUpdate::Route, fired).await
            }
            Action::WarmupRoute { on: false } => {
                let old = std::mem::take(&mut next.behind);
                self.settle_on(next, RouterUpdate::Route, fired).await?;
                for number in old {
                    self.end_for_good(number).await;
                }
                Ok(())
            }
            Action::Network { node, delay, lasts } => {
                let number = self.resolve(node, fired)?;
                if let Some(delay) = delay {
                    let name = &next.nodes[number].name;
                    let delay = seconds(delay.0.as_secs_f64());
                    fired.label = Label::Text(format!("the network of {name} was delayed by {delay}"));
                }
                let passage = delay.map_or(Passage::Held, |delay| Passage::Delayed(delay.0));
                self.world.set_passage(number, passage)?;
                next.nodes[number].reachable = delay.is_some();
                self.settle_on(next, RouterUpdate::Nothing, fired).await?;
                match lasts {
                    Some(lasts) => self.schedule_step(lasts.0, Step::Open(number)).await,
                    None => Ok(()),
                }
            }
            Action::Expire { rank: Some(rank) } if self.prepared.one_in() > 1.0 => {
                self.begin_epoch(fired);
                let herd = Herd::new(
                    self.scenario,
                    self.prepared,
                    &self.world.core(),
                    *rank,
                    self.fired.len(),
                );
                self.herds.push(herd);
                Ok(())
            }
            Action::Expire { rank: Some(rank) } => {
                let key = self.key_of_rank(*rank);
                self.begin_epoch(fired);
                self.world.touch(&self.fleet, &[key], None).await?;
                self.world.with(|core, now| core.touched(&[key], None, now));
                Ok(())
            }
            Action::Expire { rank: None } => self.expire_all(fired).await,
            Action::Popularity { rotate } => {
                self.begin_epoch(fired);
                let shift = rotate.map_or(Shift::Reshuffle, Shift::Rotate);
                self.world.with(|core, _| core.shift_popularity(shift));
                Ok(())
            }
            Action::NewPrefix { workload: Some(name) } => {
                fired.label = Label::Text(format!("the keys of “{name}” got a new prefix"));
                self.begin_epoch(fired);
                self.world.with_site(|site| site.change_prefix(name));
                Ok(())
            }
            Action::NewPrefix { workload: None } => self.change_prefix(fired).await,
            Action::Load { rate, over } => {
                let site_rate = (rate * self.prepared.one_in() * 1e3).round() / 1e3;
                fired.label = Label::Text(format!("{site_rate} requests/s"));
                let from = self.world.core().rate().unwrap_or(*rate);
                let steps = u32::try_from(over.0.as_millis() / RAMP_STEP.as_millis())
                    .unwrap_or(u32::MAX)
                    .max(1);
                for step in 1..=steps {
                    let share = f64::from(step) / f64::from(steps);
                    let rate = from + (rate - from) * share;
                    self.schedule_step(over.0.mul_f64(share), Step::Rate(rate))
                        .await?;
                }
                Ok(())
            }
            Action::Backend {
                capacity,
                latency,
                fail,
            } => {
                let latency = latency.as_ref().map(|latency| &latency.0);
                self.world
                    .with(|core, now| core.change_backend(now, *capacity, latency, *fail));
                Ok(())
            }
            Action::Exec { cmd } => {
                self.begin_epoch(fired);
                self.world.exec(&self.fleet, cmd).await
            }
            Action::Mark { text } => {
                fired.label = Label::Text(text.clone());
                Ok(())
            }
        }
    }

    /// Renames the keys of `[workload]`. Their old items stay on the servers until they are evicted.
    async fn change_prefix(&mut self, fired: &mut Fired) -> Result<(), RunError> {
        fired.label = Label::Text("the keys got a new prefix".to_owned());
        let earlier = self
            .fired
            .iter()
            .filter(|other| other.summary.action == fired.summary.action);
        let prefix = format!("v{}:", earlier.count() + 2);
        let keys = KeySpace::clone(&self.prepared.keys).behind(&prefix);
        let keys = Arc::new(keys.ok_or_else(|| RunError::Outside {
            what: "the trace".to_owned(),
            why: format!("a key is too long to stand behind `{prefix}`"),
        })?);
        self.world.use_keys(Arc::clone(&keys), &self.fleet);
        let owners = self.world.owners(&self.fleet).await?;
        self.begin_epoch(fired);
        self.world.with(|core, now| core.rename(keys, owners, now));
        Ok(())
    }

    async fn stop_nodes(
        &mut self,
        mut next: Fleet,
        numbers: &[usize],
        down: Option<Time>,
        warm: bool,
        fired: &mut Fired,
    ) -> Result<(), RunError> {
        let memory = if warm { Memory::Warm } else { Memory::Cold };
        let mut tell = RouterUpdate::Nothing;
        for &number in numbers {
            if down.is_some() {
                self.world.before_restart(number).await;
            }
            self.world.end_node(number, memory).await;
            next.nodes[number].reachable = false;
            let ejected = next.on_node_down == OnNodeDown::Eject && next.members().len() > 1;
            next.nodes[number].member = !ejected;
            if ejected {
                tell = RouterUpdate::Pool;
            }
            if memory == Memory::Cold {
                self.world.with(|core, _| core.map_mut().lose(number));
            }
        }
        self.settle_on(next, tell, fired).await?;
        let Some(mut down) = down.map(|down| down.0) else {
            return Ok(());
        };
        let restart = if warm { Restart::WithItems } else { Restart::Empty };
        fired.label.set_restart(restart);
        for &number in numbers {
            self.schedule_step(down, Step::Return(number, memory)).await?;
            if !self.world.core().is_open_loop() {
                // With closed-loop load, the call above has already waited out the downtime. Restart the
                // other nodes at once.
                down = Duration::ZERO;
            }
        }
        Ok(())
    }

    /// Stops the nodes in turn, each as a separate event.
    async fn stop_each_node(
        &mut self,
        next: &Fleet,
        down: Time,
        warm: bool,
        gap: Time,
    ) -> Result<(), RunError> {
        let open = self.world.core().is_open_loop();
        for (position, number) in (0_u32..).zip(next.members()) {
            let stop = Action::StopNode {
                node: NodeRef::Name(next.nodes[number].name.clone()),
                zone: None,
                down: Some(down),
                warm,
                each: false,
                gap: Time::default(),
            };
            let pause = if open { (down.0 + gap.0) * position } else { gap.0 };
            self.schedule_step(
                if position == 0 { Duration::ZERO } else { pause },
                Step::Event(stop),
            )
            .await?;
        }
        Ok(())
    }

    async fn start_stopped_node(&mut self, node: &NodeRef, fired: &mut Fired) -> Result<(), RunError> {
        let is_down = |number: &usize| !self.fleet.nodes[*number].reachable;
        let mut down = (0..self.fleet.nodes.len()).filter(is_down);
        let number = match node {
            NodeRef::Name(name) => down.find(|number| self.fleet.nodes[*number].name == *name),
            _ => down.next_back(),
        };
        let number = number.ok_or_else(|| RunError::NotThere("a stopped node".to_owned()))?;
        fired.label.add_server(&self.fleet.nodes[number].name);
        Box::pin(self.step(Step::Return(number, Memory::Cold))).await?;
        // The event itself marks the return.
        self.returns.pop();
        self.begin_epoch(fired);
        Ok(())
    }

    /// Resets the TTL of all stored keys, so that they all expire at about the same time.
    async fn expire_all(&mut self, fired: &mut Fired) -> Result<(), RunError> {
        let ttl = self.scenario.workload.ttl.as_ref();
        let Some(base) = ttl.and_then(|ttl| ttl.base) else {
            return Err(RunError::Outside {
                what: "expire".to_owned(),
                why: "there is no `ttl` with a `base` in [workload]".to_owned(),
            });
        };
        let keys = self.world.core().stored_keys();
        // Nodes add TTL jitter on `set` but not on `touch`, so add it here.
        let jitter = client_jitter(self.scenario).unwrap_or(self.behaviour.server.ttl_jitter);
        let base = Exptime(base.0.as_secs().cast_signed());
        let mut together: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for key in keys {
            let seconds = jitter.apply(base, self.random.random()).0;
            together
                .entry(u32::try_from(seconds).unwrap_or(1))
                .or_default()
                .push(key);
        }
        for (seconds, keys) in &together {
            self.world.touch(&self.fleet, keys, Some(*seconds)).await?;
            self.world
                .with(|core, now| core.touched(keys, Some(*seconds), now));
        }
        let pace = self.world.core().ttl_factor().min(1.0);
        fired.felt_after_seconds = jitter.apply(base, u32::MAX).0 as f64 * pace;
        self.begin_epoch(fired);
        Ok(())
    }

    /// Resolves an event's node reference to a node index: a named node, or the last, busiest or a random
    /// reachable member.
    fn resolve(&mut self, node: &NodeRef, fired: &mut Fired) -> Result<usize, RunError> {
        self.resolve_without(&[], node, fired)
    }

    /// Resolves the nodes of one change. Each action gets another node.
    fn resolve_all(&mut self, actions: &[&Action], fired: &mut Fired) -> Result<Vec<usize>, RunError> {
        let mut numbers = Vec::new();
        for node in actions.iter().filter_map(|action| action.node()) {
            let number = self.resolve_without(&numbers, node, fired)?;
            let must_be_member = !matches!(actions[0], Action::StopNode { .. });
            if (must_be_member && !self.fleet.nodes[number].member) || numbers.contains(&number) {
                return Err(RunError::NotThere(self.fleet.nodes[number].name.clone()));
            }
            numbers.push(number);
        }
        Ok(numbers)
    }

    fn resolve_without(
        &mut self,
        taken: &[usize],
        node: &NodeRef,
        fired: &mut Fired,
    ) -> Result<usize, RunError> {
        let members = self.fleet.members();
        let up: Vec<usize> = members
            .into_iter()
            .filter(|number| self.fleet.nodes[*number].reachable && !taken.contains(number))
            .collect();
        let last = up.last().copied().unwrap_or(0);
        let number = match node {
            NodeRef::Last | NodeRef::Random | NodeRef::Hottest if up.is_empty() => {
                return Err(RunError::NotThere("another server".to_owned()));
            }
            NodeRef::Name(name) => self
                .fleet
                .nodes
                .iter()
                .position(|node| node.name == *name)
                .ok_or_else(|| RunError::NotThere(name.clone()))?,
            NodeRef::Last => last,
            NodeRef::Random => up[self.random.random_range(0..up.len())],
            NodeRef::Hottest => {
                let core = self.world.core();
                let mut gets = vec![0_u64; self.fleet.nodes.len()];
                for (owner, asked) in core.map().owners.iter().zip(core.gets_per_key()) {
                    gets[usize::from(*owner)] += u64::from(asked);
                }
                up.into_iter().max_by_key(|number| gets[*number]).unwrap_or(last)
            }
        };
        fired.label.add_server(&self.fleet.nodes[number].name);
        Ok(number)
    }

    /// Starts an empty node outside the pool.
    async fn start_node(&mut self, next: &mut Fleet, fired: &mut Fired) -> Result<usize, RunError> {
        let joined = next.nodes.iter().map(|node| node.name.as_str());
        let joined: Vec<&str> = joined.collect();
        let spares = self.scenario.cluster.spares.iter().map(|spare| name_of(spare));
        let spare = spares
            .clone()
            .find(|name| !joined.contains(name))
            .map(str::to_owned);
        let number = next.add(spare.as_deref());
        self.world.start_node(next).await?;
        self.world.with(|core, _| core.map_mut().add_node());
        fired.label.add_server(&next.nodes[number].name);
        Ok(number)
    }

    /// Makes `next` the current set of nodes, notifies the routers, and starts measuring the hit rate after
    /// this event.
    async fn settle_on(
        &mut self,
        next: Fleet,
        tell: RouterUpdate,
        fired: &mut Fired,
    ) -> Result<(), RunError> {
        let owners = self.world.owners(&next).await?;
        match tell {
            RouterUpdate::Nothing => {}
            RouterUpdate::Pool => self.world.set_pool(&next).await?,
            RouterUpdate::Route => self.world.reload(&next).await?,
        }
        // A replay sends minutes of requests in the time of one copy. Its requests would be over before the change.
        let is_hasty = self.prepared.recording.is_some() && !self.world.core().is_open_loop();
        while is_hasty
            && tell == RouterUpdate::Pool
            && !self.world.is_interrupted()
            && self.world.is_changing().await?
        {
            self.world.pause(self.world.now() + nanos(CHANGE_POLL)).await;
        }
        let copies =
            !next.behind.is_empty() || (tell == RouterUpdate::Pool && self.behaviour.migrates_items());
        let away: Vec<bool> = next.nodes.iter().map(|node| !node.reachable).collect();
        let was_there = |number: &usize| self.fleet.nodes.get(*number).is_some_and(|node| node.reachable);
        fired.away = (0..away.len())
            .filter(|number| away[*number])
            .filter(was_there)
            .collect();
        let replicas = next.replicas();
        let is_reachable = |number: usize| self.fleet.nodes[number].reachable;
        let is_warm = tell == RouterUpdate::Pool
            && self.behaviour.migrates_items()
            && self.fleet.members().into_iter().all(is_reachable);
        if tell == RouterUpdate::Pool {
            self.note_moved(&next, &owners);
        }
        self.fleet = next;
        self.note_pool(Some(fired.summary.at_get));
        fired.summary.remapped = self.world.with(|core, _| {
            let map = core.map_mut();
            map.unreachable = away;
            map.replicas = replicas;
            map.fills_itself = copies;
            core.assign(owners)
        });
        self.has_moved_cold |= !is_warm && fired.summary.remapped.is_some_and(|moved| moved > 0.0);
        self.begin_epoch(fired);
        Ok(())
    }

    /// Notes the items that a cold change to `next` loses, where the owner of their key does not show it. A router
    /// deletes what a server has of the keys that come back to it. And a key with replicas may lose all its servers.
    fn note_moved(&self, next: &Fleet, owners: &[u16]) {
        if self.behaviour.router.is_none() || self.behaviour.migrates_items() {
            return;
        }
        let keys = &Arc::clone(self.world.core().keys());
        let moved: Vec<u32> = match (self.fleet.holders(keys), next.holders(keys)) {
            (Some(before), Some(after)) => {
                let stays = |key: &u32| {
                    before
                        .of(*key)
                        .any(|node| after.of(*key).any(|other| other == node))
                };
                (0..keys.len()).filter(|key| !stays(key)).collect()
            }
            _ => self.world.core().coming_home(owners).collect(),
        };
        self.world.with(|core, _| core.note_moved(&moved));
    }

    fn begin_epoch(&mut self, fired: &mut Fired) {
        let (epoch, at, gets) = self.world.with(|core, now| {
            let gets = core.recorder.totals().gets;
            ((!fired.overlaps).then(|| core.recorder.event(now)), now, gets)
        });
        fired.epoch = epoch;
        let summary = &mut fired.summary;
        summary.at_seconds = at as f64 / 1e9;
        summary.at_get = gets;
        let first = self.fired.iter_mut().rfind(|first| first.epoch.is_some());
        if let Some(first) = first
            && fired.overlaps
        {
            summary.baseline = None;
            let felt = summary.at_seconds - first.summary.at_seconds + fired.felt_after_seconds;
            first.felt_after_seconds = first.felt_after_seconds.max(felt);
            // Two changes may move the same keys, so their shares do not add up.
            if summary.remapped.is_some_and(|moved| moved > 0.0) {
                let has_moved = first.summary.remapped.is_none_or(|moved| moved > 0.0);
                first.summary.remapped = if has_moved { None } else { summary.remapped };
            }
        }
    }

    /// Returns the key with this popularity rank, counted from 1. For a trace, keys are ranked by their gets
    /// so far.
    fn key_of_rank(&self, rank: u64) -> u32 {
        let core = self.world.core();
        let rank = rank.saturating_sub(1);
        core.source().key_of_rank(rank).unwrap_or_else(|| {
            let mut keys: Vec<(u32, u32)> = core.gets_per_key().zip(0..).collect();
            keys.sort_unstable_by_key(|(gets, _)| std::cmp::Reverse(*gets));
            let place = usize::try_from(rank).unwrap_or(usize::MAX).min(keys.len() - 1);
            keys[place].1
        })
    }

    /// Runs `step` after a delay. In an open loop the step is queued and the load continues. A closed loop
    /// pauses during events, so this waits and then runs the step.
    async fn schedule_step(&mut self, after: Duration, step: Step) -> Result<(), RunError> {
        let at = self.world.now() + nanos(after);
        if self.world.core().is_open_loop() && !after.is_zero() {
            self.later.push(Later { at, step });
            return Ok(());
        }
        self.world.pause(at).await;
        Box::pin(self.step(step)).await
    }

    pub(super) async fn do_later(&mut self, later: Later) {
        if let Err(error) = self.step(later.step).await
            && let Some(fired) = self.fired.last_mut()
        {
            fired.summary.error = Some(error.to_string());
        }
    }

    async fn step(&mut self, step: Step) -> Result<(), RunError> {
        match step {
            Step::Event(action) => Box::pin(self.fire(&[&action])).await,
            Step::End(numbers) if self.world.still_needs(&numbers).await? => {
                self.end_later(numbers, CHANGE_POLL)
            }
            Step::End(numbers) => {
                for number in numbers {
                    self.end_for_good(number).await;
                }
                self.world.stop_replaced().await;
            }
            Step::Rate(rate) => self.world.with(|core, now| core.set_rate(rate, now)),
            Step::Open(number) => {
                self.world.set_passage(number, Passage::Open)?;
                self.come_back(number).await?;
            }
            Step::Return(number, memory) => {
                let started = self.world.now();
                self.world.start_again(number, memory).await?;
                self.come_back(number).await?;
                self.world.with(|core, _| core.expect_return(number, started));
            }
        }
        Ok(())
    }

    /// Unlike `schedule_step`, this lets a closed loop go on: clients work while items are copied.
    fn end_later(&mut self, numbers: Vec<usize>, after: Duration) {
        // Without a router, the clients' own requests may still be on their way to these nodes.
        let after = match self.scenario.cluster.router {
            Some(_) => after,
            None => after.max(self.scenario.load.timeout.0),
        };
        self.later.push(Later {
            at: self.world.now() + nanos(after),
            step: Step::End(numbers),
        });
    }

    async fn end_for_good(&mut self, number: usize) {
        self.world.end_node(number, Memory::Warm).await;
        self.world.with(|core, _| core.map_mut().lose(number));
    }

    /// Marks a node reachable and returns it to the pool if it was ejected. This counts as part of the event
    /// that removed it.
    async fn come_back(&mut self, number: usize) -> Result<(), RunError> {
        let node = &mut self.fleet.nodes[number];
        node.reachable = true;
        let was_ejected = !std::mem::replace(&mut node.member, true);
        let owners = self.world.owners(&self.fleet).await?;
        if was_ejected {
            self.world.set_pool(&self.fleet).await?;
            self.note_moved(&self.fleet, &owners);
        }
        self.note_pool(None);
        self.world.with(|core, _| {
            core.map_mut().unreachable[number] = false;
            core.assign(owners);
        });
        let label = Label::Back(Target::server(&self.fleet.nodes[number].name));
        self.world.log(&label.to_string());
        let at_get = self.world.core().recorder.totals().gets;
        let summary = EventSummary {
            action: "mark".to_owned(),
            label: label.to_string(),
            phase: self.phase.clone(),
            at_seconds: self.world.now() as f64 / 1e9,
            at_get,
            ..EventSummary::default()
        };
        self.returns.push((summary, label));
        Ok(())
    }
}

//! The control loop: starts and stops the workers, serves the admin port and runs store maintenance.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use gossip::{GossipConfig, Membership, Role, Standing};
use protocol::stage::LEASE_TTL;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at, sleep, timeout};
use tracing::{error, info, warn};

use super::worker::{INBOX_CLIENTS, Worker};
use super::{Bound, Phase, StartError, link};
use crate::admin::{self, Reports};
use crate::clients::{CloseReason, State};
use crate::clock::Stopwatch;
use crate::node::Node;
use crate::recorder::Recorder;
use crate::store::Shortage;

/// Interval of the maintenance while it has work. A node at rest only wakes for the sweep.
const TICK: Duration = Duration::from_millis(100);
/// How many items one step of store maintenance examines, and how many steps run per tick of the control loop.
const TICK_ITEMS: usize = 256;
const TICK_BITES: usize = 64;
/// Interval of the check for idle clients. It runs when the node's clock shows the next second.
const SWEEP: Duration = Duration::from_secs(1);
/// The least time between two log lines about clients that were closed to free memory.
const MEMORY_REPORT: Duration = Duration::from_secs(10);

/// How often a leaving node checks whether clients are still connected.
const LEAVE_TICK: Duration = Duration::from_millis(100);
/// How often a stopping node checks whether its stages have ended.
const STAGES_TICK: Duration = Duration::from_millis(2);
/// The minimum time that a leaving node serves. Routers act on a member list only after it has been stable
/// for 10 s.
const LEAVE_MIN: Duration = Duration::from_secs(12);

/// Runs the node until `stop` completes, then drains. `started` is called once clients can be served. `hurry`
/// cuts leaving and draining short. Returns the node, which is then no longer in use.
pub(crate) fn serve<S, H>(
    bound: Bound,
    started: impl FnOnce(&Bound),
    stop: impl FnOnce() -> S,
    hurry: impl Fn() -> H,
) -> Result<Arc<Node>, StartError>
where
    S: Future<Output = ()>,
    H: Future<Output = ()>,
{
    let runtime = runtime().map_err(|error| StartError::system("start a runtime", error))?;
    runtime.block_on(async {
        let node = Arc::clone(&bound.node);
        let stop = stop();
        let reports = (bound.reports.clone()).or_else(|| bound.admin.is_some().then(|| Reports::new(&node)));
        if let Some(port) = &bound.member_port {
            tokio::spawn(Arc::clone(port).sweep());
        }
        let workers = start_workers(&mut { bound }, reports.as_ref(), started)?;
        let recorder = reports.as_ref().map(|reports| &*reports.recorder);
        tokio::spawn(forget(Arc::clone(&node)));
        tokio::select! {
            () = stop => info!("stopping: received a signal"),
            () = workers.asked_to_stop.notified() => info!("stopping: a client sent `shutdown`"),
            () = background(&node, &workers.retry_accept, recorder) => {}
        }
        if let Some(membership) = node.membership.get() {
            tokio::select! {
                () = leave(&node, membership) => {}
                () = hurry() => info!("received a second signal: stopping without waiting for routers"),
                () = background(&node, &workers.retry_accept, recorder) => {}
            }
            membership.end().await;
        }
        tokio::select! {
            () = finish_stages(&node) => {}
            () = background(&node, &workers.retry_accept, recorder) => {}
        }
        node.draining.store(true, Ordering::Relaxed);
        drain(&node, workers, hurry()).await;
        link::close_all(&node).await;
        if let Some(recorder) = recorder {
            recorder.save(&node);
        }
        Ok(node)
    })
}

/// Takes no more staged writes, and gives the routers time to commit theirs. The keys of the remaining stages are not saved.
async fn finish_stages(node: &Node) {
    node.declines_stages.store(true, Ordering::Relaxed);
    let have_ended = async {
        while !node.staged_keys(Duration::ZERO).is_empty() {
            sleep(STAGES_TICK).await;
        }
    };
    let _some_remain = timeout(LEASE_TTL, have_ended).await;
}

fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Worker runtimes have no timers, which would add a clock read to every wait.
fn worker_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_io().build()
}

struct Started {
    phase: watch::Sender<Phase>,
    asked_to_stop: Arc<Notify>,
    retry_accept: Arc<Notify>,
    workers: Vec<JoinHandle<()>>,
}

fn start_workers(
    bound: &mut Bound,
    reports: Option<&Reports>,
    started: impl FnOnce(&Bound),
) -> Result<Started, StartError> {
    let (phase, phases) = watch::channel(Phase::Serving);
    let [stop, retry_accept, room] = [(); 3].map(|()| Arc::new(Notify::new()));
    let listeners = std::mem::take(&mut bound.tcp);
    let mut unix = bound
        .unix
        .take()
        .map(|(listener, unix)| (listener, Arc::new(unix.path)));
    let (inboxes, outlets): (Vec<_>, Vec<_>) = listeners.iter().map(|_| mpsc::channel(INBOX_CLIENTS)).unzip();
    let mut workers = Vec::new();
    for ((index, tcp), inbox) in listeners.into_iter().enumerate().zip(outlets) {
        let worker = Worker {
            index,
            node: Arc::clone(&bound.node),
            tcp,
            member_port: bound.member_port.clone(),
            unix: unix.take(),
            inbox,
            inboxes: inboxes.clone(),
            phase: phases.clone(),
            stop: Arc::clone(&stop),
            retry_accept: Arc::clone(&retry_accept),
            room: Arc::clone(&room),
        };
        let runtime = worker_runtime().map_err(|error| StartError::system("start a runtime", error))?;
        let thread = std::thread::Builder::new()
            .name(format!("worker-{index}"))
            .spawn(move || {
                if let Err(error) = runtime.block_on(worker.run()) {
                    error!(index, %error, "worker thread failed: its clients are disconnected; restart the node");
                }
            });
        workers.push(thread.map_err(|error| StartError::system("start a thread", error))?);
    }
    if let (Some(listener), Some(reports)) = (bound.admin.take(), reports.cloned()) {
        tokio::spawn(async move {
            if let Err(error) = admin::serve(listener, reports).await {
                error!(%error, "the HTTP server of --admin stopped: metrics are missing until the node restarts");
            }
        });
    }
    join_cluster(&bound.node);
    started(bound);
    Ok(Started {
        phase,
        asked_to_stop: stop,
        retry_accept,
        workers,
    })
}

/// Joins the gossip cluster, if one is configured and the node has a TCP address.
fn join_cluster(node: &Node) {
    let listen = node.config.listen.first();
    let (Some(gossip), Some(listen)) = (&node.config.gossip, listen) else {
        return;
    };
    let (membership, part) = gossip::join(GossipConfig {
        cluster: gossip.cluster.clone(),
        key: node.cluster_key.clone(),
        seeds: gossip.seeds.clone(),
        role: Role::Server(listen.address),
    });
    tokio::spawn(part);
    let _only_once = node.membership.set(membership);
}

/// Notifies routers that the node is leaving, and serves until they have copied its items and disconnected.
async fn leave(node: &Node, membership: &Membership) {
    let time_limit = node
        .config
        .gossip
        .as_ref()
        .map_or(Duration::ZERO, |gossip| gossip.leave_timeout);
    let members = membership.members();
    let mut routers = members.iter().filter(|member| member.server.is_none());
    if time_limit.is_zero() || routers.all(|router| router.standing == Standing::Gone) {
        return;
    }
    membership.leave().await;
    info!("leaving the cluster: serving until routers have migrated the items");
    let unused = async {
        sleep(LEAVE_MIN).await;
        while node.connections.load(Ordering::Relaxed) > 0 {
            sleep(LEAVE_TICK).await;
        }
    };
    if timeout(time_limit, unused).await.is_err() {
        warn!("--leave-timeout is over, but clients are still connected: stopping now");
    }
}

/// Runs periodic maintenance. Never returns.
async fn background(node: &Node, retry_accept: &Notify, recorder: Option<&Recorder>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let passed = node.part_of_second();
    let mut sweeps = interval_at(Instant::now() - passed.unwrap_or_default(), SWEEP);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut has_work = true;
    let mut reports = interval(MEMORY_REPORT);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = node.memory_kicks.load(Ordering::Relaxed);
    let mut shortage = None;
    loop {
        tokio::select! {
            _ = reports.tick(), if node.memory_kicks.load(Ordering::Relaxed) > reported => {
                let closed = node.memory_kicks.load(Ordering::Relaxed);
                warn!(
                    clients = closed - std::mem::replace(&mut reported, closed),
                    limit_mib = node.connection_memory.limit_bytes() >> 20,
                    "closed clients to free --connection-memory: look for clients that stop in a request or do not read, or raise the limit"
                );
            }
            () = node.needs_maintenance.notified(), if !has_work => {
                has_work = true;
                ticks.reset();
            }
            // A manual clock can advance at any moment.
            _ = ticks.tick(), if has_work => has_work = maintain(node).await || passed.is_none(),
            _ = sweeps.tick() => {
                has_work = has_work || maintain(node).await;
                shortage = log_shortage(node, shortage);
                end_silent_clients(node);
                if let Some(recorder) = recorder {
                    recorder.tick(node);
                }
                retry_accept.notify_waiters();
            }
        }
    }
}

/// Returns the store's shortage of memory, and logs it if it differs from the `logged` one.
fn log_shortage(node: &Node, logged: Option<Shortage>) -> Option<Shortage> {
    let shortage = node.store.shortage();
    if shortage == logged {
        return shortage;
    }
    let used_mib = node.store.counters().used_bytes >> 20;
    let limit_mib = node.store.memory_limit() >> 20;
    match shortage {
        Some(Shortage::NoSpace) => error!(
            directory = node
                .config
                .persist
                .as_ref()
                .map(|path| tracing::field::display(path.display())),
            used_mib,
            limit_mib,
            "no space is left on the file system of --persist, so the server evicts below its memory limit: free space there"
        ),
        Some(Shortage::NoMemory) => error!(
            used_mib,
            limit_mib,
            "the system refuses more memory, so the server evicts below its memory limit: free memory, or lower -m"
        ),
        None => info!(
            used_mib,
            limit_mib, "the server can grow to its memory limit again"
        ),
    }
    shortage
}

/// Removes the items that `hearth forget` has hidden. It works and pauses in turns of 2 ms. Never returns.
async fn forget(node: Arc<Node>) {
    const SLICE: Duration = Duration::from_millis(2);
    node.forgetting.has_work.notified().await;
    loop {
        let own = Arc::clone(&node);
        let slice = tokio::task::spawn_blocking(move || {
            let watch = Stopwatch::start();
            while own.forget_some() {
                if watch.elapsed() >= SLICE {
                    return true;
                }
            }
            false
        });
        match slice.await {
            Ok(false) => node.forgetting.has_work.notified().await,
            Ok(true) | Err(_) => sleep(SLICE).await,
        }
    }
}

/// Refreshes the node's time, and lets queued connections go on. Never returns.
async fn keep_time(node: &Node) {
    loop {
        sleep(TICK).await;
        node.refresh_clock();
        node.tick_connection_memory();
    }
}

/// Returns whether work remains for the next tick.
async fn maintain(node: &Node) -> bool {
    node.refresh_clock();
    node.tick_connection_memory();
    tick_store(node).await || node.flash.is_some() || node.connection_memory.is_busy()
}

async fn tick_store(node: &Node) -> bool {
    for _bite in 0..TICK_BITES {
        let now = node.store.seconds(node.now());
        if !node.store.tick(now, TICK_ITEMS) {
            return false;
        }
        tokio::task::yield_now().await;
    }
    true
}

/// Timeout for a client's TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);

fn end_silent_clients(node: &Node) {
    let now = node.store.seconds(node.now());
    if node.tls.is_some() {
        for worker in &node.workers {
            worker.clients.end(CloseReason::Error, |client| {
                client.state() == State::Greeting && u64::from(client.silence(now)) > HANDSHAKE.as_secs()
            });
        }
    }
    let Some(timeout) = node.config.idle_timeout else {
        return;
    };
    for worker in &node.workers {
        let ended = worker
            .clients
            .end(CloseReason::Idle, |client| client.is_idle_for(timeout, now));
        node.idle_kicks.fetch_add(ended as u64, Ordering::Relaxed);
    }
}

async fn drain(node: &Node, started: Started, hurry: impl Future<Output = ()>) {
    let Started { phase, workers, .. } = started;
    let _no_worker_left = phase.send(Phase::Draining);
    let (told, done) = tokio::sync::oneshot::channel();
    // Join the workers on another thread, so that the admin port keeps responding.
    let joiner = std::thread::Builder::new()
        .name("joiner".to_owned())
        .spawn(move || {
            for worker in workers {
                if worker.join().is_err() {
                    error!("a worker thread panicked: report this as a bug");
                }
            }
            let _nobody_waits = told.send(());
        });
    if joiner.is_err() {
        return;
    }
    tokio::pin!(done);
    let time_limit = node.config.drain_timeout;
    let finished = tokio::select! {
        finished = timeout(time_limit, &mut done) => finished.is_ok(),
        () = hurry => false,
        // Reads from flash still need their deadlines.
        () = keep_time(node) => false,
    };
    if !finished {
        warn!(
            clients = node.connections.load(Ordering::Relaxed),
            "closing the connections of clients that did not finish in --drain-timeout"
        );
        let _no_worker_left = phase.send(Phase::Cutting);
        let _joined = done.await;
    }
    info!("stopped");
}

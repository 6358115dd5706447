//! The simulated clients. Some write and read at random, and one per router checks that the router keeps
//! serving hits.

use std::rc::Rc;
use std::time::Duration;

use changes::{Change, Row, Table};
use database_log::batch::{Batch, Stage};
use host::simulation::{Dice, elapsed};
use placement::transition::Phase;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::client::{Client, Write};
use super::plan::{Extra, FaultProfile, Process};
use super::router::Running;
use super::world::{Broken, World};
use proxy::database::Durability;
use proxy::upstream::connection::AdminState;

/// How many test keys there are of each kind. Most writes go to the first `HOT_ROWS` of the `row:N` keys, so
/// that the others rarely change.
const ROWS: usize = 24;
const HOT_ROWS: usize = 6;
const MARKED: usize = 4;
const ANCHORS: usize = 12;
const SESSIONS: usize = 8;
/// The pause between two checks that a router still serves hits.
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// How long a healthy router may miss an item, or refuse a write, because of a fault elsewhere.
pub(super) const GAP_MAX: Duration = Duration::from_secs(3);
/// While a replica and the coordinator are down, writes may be slower than `SLOW_WRITE` for `SLOW_FOR_MAX`. A worker
/// also needs `TIMEOUTS_UNTIL_TKO` timeouts before it skips the replica, and a lone client has them one by one.
const SLOW_WRITE: Duration = Duration::from_millis(500);
const SLOW_FOR_MAX: Duration = Duration::from_secs(5);
const TIMEOUTS_UNTIL_TKO: u32 = 3;
/// Simulated clients slow down after this time, because long faults are rare and simulating traffic costs
/// real time.
const BUSY_FOR: Duration = Duration::from_secs(10);

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}:{number}")).collect()
}

/// The keys that clients and the database change.
pub(super) fn rows() -> Vec<String> {
    keys("row", ROWS)
}

/// The keys that clients invalidate with `md KEY I`, and read with `mg`.
pub(super) fn marked() -> Vec<String> {
    keys("marked", MARKED)
}

/// The anchor keys. They are written only once, so a miss on one shows that the cluster lost a hit.
pub(super) fn anchors() -> Vec<String> {
    keys("anchor", ANCHORS)
}

/// Runs a client that sends random writes and reads to one router until the simulation ends.
pub(super) async fn work(world: Rc<World>, router: usize, mut dice: Dice) {
    let mut client = Client::new(&world, router);
    let rows = rows();
    let marked = marked();
    let began = elapsed();
    while !world.is_over.get() {
        sleep(dice.millis_up_to(if elapsed() < began + BUSY_FOR { 120 } else { 500 })).await;
        let among = dice.pick(&[HOT_ROWS, ROWS]);
        let row = dice.below(among);
        let key = &rows[row..=row];
        let write = match dice.below(40) {
            0..6 => Write::Set,
            6..8 => Write::Replace,
            8 => Write::MetaSet,
            9..11 => Write::Add,
            // Send no deletes if the route rate-limits them: it would acknowledge some without forwarding
            // them.
            11..16 if world.cluster.extra != Extra::RowsAndRateLimit => Write::Delete,
            16 => match client.get("gets", key).await.as_deref() {
                Some([(_, unique)]) => Write::Cas(*unique),
                _ => Write::Add,
            },
            17..23 if !matches!(world.cluster.extra, Extra::RowsAndRateLimit) => {
                let key = dice.pick(&marked);
                match dice.below(4) {
                    0 => drop(client.write(Write::Set, &key).await),
                    1 => drop(client.write(Write::Invalidate, &key).await),
                    _ => client.meta_get(&key).await,
                }
                continue;
            }
            25 if world.cluster.has_rows() && world.cluster.profile == FaultProfile::Calm => {
                store_late(&world, &mut client, ROWS + dice.below(1 << 30)).await;
                continue;
            }
            23..26 if world.cluster.has_rows() => {
                let changed_row = if dice.one_in(8) { None } else { Some(row) };
                change_rows(&world, router, changed_row).await;
                continue;
            }
            26..30 => {
                client.get("get", &rows).await;
                continue;
            }
            _ => {
                client.get("get", key).await;
                continue;
            }
        };
        client.write(write, &key[0]).await;
    }
}

/// Saves sessions, and reads each one through the next router. In the calm fault profile, a `set` that was answered `STORED`
/// is kept. The sessions follow each other closely while servers change, so that some meet each short phase.
pub(super) async fn keep_sessions(world: Rc<World>, router: usize, mut dice: Dice) {
    let mut writer = Client::new(&world, router);
    let mut reader = Client::new(&world, (router + 1) % world.cluster.routers);
    let sessions = keys(&format!("session:{router}"), SESSIONS);
    while !world.is_over.get() {
        let running = world.running(router);
        let is_changing = running.is_some_and(|running| {
            let progress = running.shared.change.progress.borrow();
            progress.is_waiting || progress.phase != Phase::Steady
        });
        sleep(dice.millis_up_to(if is_changing { 10 } else { 100 }) + Duration::from_millis(1)).await;
        let key = [dice.pick(&sessions)];
        if is_changing
            && writer.write(Write::Set, &key[0]).await == Some(true)
            && reader
                .get("get", &key)
                .await
                .is_some_and(|found| found.is_empty())
        {
            world.fail(
                Broken::LostSet,
                format!("{} was stored at router {router}, and is gone", key[0]),
            );
        }
    }
}

/// Starts many clients that store late, so that one of them meets each short phase of a change of servers.
pub(super) async fn keep_storing_late(world: &Rc<World>, router: usize, lasts: Duration, mut dice: Dice) {
    let until = elapsed() + lasts;
    let mut clients = JoinSet::new();
    let pause_ms = 5 + 4 * world.cluster.latency_max_ms;
    while elapsed() < until {
        let world = Rc::clone(world);
        let row = ROWS + dice.below(1 << 30);
        clients.spawn_local(async move { store_late(&world, &mut Client::new(&world, router), row).await });
        sleep(dice.millis_up_to(pause_ms)).await;
    }
    clients.join_all().await;
}

/// Misses the key of a new row, changes the row, and then stores through another router. The store must be dropped.
async fn store_late(world: &Rc<World>, client: &mut Client, row: usize) {
    let key = [format!("row:{row}")];
    if client.get("get", &key).await.is_none() || !change_rows(world, client.router, Some(row)).await {
        return;
    }
    let mut other = Client::new(world, (client.router + 1) % world.cluster.routers);
    other.write(Write::Set, &key[0]).await;
    if client
        .get("get", &key)
        .await
        .is_some_and(|found| !found.is_empty())
    {
        world.fail(
            Broken::LateStore,
            format!("{} was stored after its change", key[0]),
        );
    }
}

/// Reports a changed database row to a router, as `POST /changes` does. If `row` is `None`, reports a
/// truncated table. Returns whether the router has confirmed it.
async fn change_rows(world: &World, router: usize, row: Option<usize>) -> bool {
    let table = Table::new(["public", "rows"]);
    let (command, keys, change) = match row {
        None => ("truncate", rows(), Change::Truncate { table }),
        Some(row) => {
            let columns = vec![("id".to_owned(), row.to_string().as_str().into())];
            let old = Some(Row {
                columns,
                is_whole: true,
            });
            (
                "row change",
                vec![format!("row:{row}")],
                Change::Row {
                    table,
                    old,
                    new: None,
                },
            )
        }
    };
    let begin = |key: &String| world.history.borrow_mut().begin_write(key, command, router);
    let writes: Vec<usize> = keys.iter().map(begin).collect();
    let applied = world.ask(router, async move |running| {
        let database = running.shared.database.as_ref()?;
        let batch = Batch::new();
        let mut stage = batch.stage();
        let ordered = database.invalidate(&[change], &batch, Durability::Own).await;
        batch.seal();
        ordered.ok()?;
        stage
            .wait_for(|stage| *stage >= Stage::Applied)
            .await
            .ok()
            .map(drop)
    });
    let is_applied = timeout(Duration::from_secs(5), applied).await == Ok(Some(Some(())));
    if is_applied {
        writes
            .into_iter()
            .for_each(|write| world.history.borrow_mut().acknowledge(write));
    }
    is_applied
}

/// Keeps reading the write-once keys through a router, if the scenario promises hits there.
///
/// Returns the longest time for which one of those keys was missed, or a write was refused.
pub(super) async fn probe(world: Rc<World>, router: usize) -> Duration {
    let profile = world.cluster.profile;
    if matches!(
        profile,
        FaultProfile::Storm
            | FaultProfile::Bumpy
            | FaultProfile::ServerAway
            | FaultProfile::Spike
            | FaultProfile::Stalls
    ) || profile == FaultProfile::SickRouter(router)
    {
        return Duration::ZERO;
    }
    let mut client = Client::new(&world, router);
    let anchors = anchors();
    let mut longest = Duration::ZERO;
    let own_key = format!("probe:{router}");
    let slow_for_max = SLOW_FOR_MAX + world.cluster.server_timeout * TIMEOUTS_UNTIL_TKO;
    let mut failing_since = [None; ANCHORS + 1];
    let mut slow_since = None;
    while !world.is_over.get() {
        sleep(PROBE_PAUSE).await;
        let began = elapsed();
        let Some(found) = client.get("get", &anchors).await else {
            continue;
        };
        let is_found = anchors
            .iter()
            .map(|anchor| (anchor, found.iter().any(|(key, _)| key == anchor)));
        let held = &anchors[began.as_millis() as usize % ANCHORS];
        if matches!(profile, FaultProfile::Calm | FaultProfile::Rolling)
            && client.write(Write::Add, held).await == Some(true)
        {
            world.fail(
                Broken::LockGivenTwice,
                format!("router {router} has added {held} again"),
            );
        }
        let sent = elapsed();
        let is_stored =
            profile == FaultProfile::Calm || client.write(Write::Set, &own_key).await == Some(true);
        slow_since = if elapsed() - sent > SLOW_WRITE {
            slow_since.or(Some(sent))
        } else {
            None
        };
        // Each truncated table makes writes wait again, until the other routers know of it.
        let must_be_fast = profile == FaultProfile::ReplicaAway && !world.cluster.has_rows();
        if must_be_fast && slow_since.is_some_and(|since| sent - since > slow_for_max) {
            world.fail(
                Broken::SlowWrites,
                format!("writes still wait at router {router}"),
            );
        }
        for ((key, is_fine), since) in is_found.chain([(&own_key, is_stored)]).zip(&mut failing_since) {
            *since = if is_fine { None } else { since.or(Some(began)) };
            let Some(since) = since else { continue };
            longest = longest.max(elapsed() - *since);
            if profile == FaultProfile::Calm {
                world.fail(Broken::LostHit, format!("router {router} has missed {key}"));
            } else if began - *since > GAP_MAX {
                world.fail(
                    Broken::NoService,
                    format!("{key} fails at router {router} since {since:.3?}"),
                );
            }
        }
    }
    longest
}

/// Starts a new client on each router that reads all `row:N` keys. The existing clients may all be blocked on
/// a server.
pub(super) fn visit(world: &Rc<World>) {
    for router in (0..world.cluster.routers).filter(|router| Some(*router) != world.cluster.idle_router) {
        let mut client = Client::new(world, router);
        spawn_local(async move { client.get("get", &rows()).await });
    }
}

/// Drains a server at a router for some time, and checks that it gets no requests meanwhile.
pub(super) async fn drain(world: &Rc<World>, router: usize, server: usize, lasts: Duration) {
    let order = async |order| {
        let send = async move |running: Rc<Running>| {
            running.control.order_server(&format!("s{server}"), order);
            running
        };
        world.ask(router, send).await
    };
    let Some(drained) = order(AdminState::Drain).await else {
        return;
    };
    let [from, to] = [Process::Router(router), Process::Server(server)].map(|process| world.machine(process));
    let trap = from.set_trap(to, "get drained:", Duration::ZERO);
    let mut client = Client::new(world, router);
    let until = elapsed() + lasts;
    // After a swap of machines, a router may still know this one as another server, which is not drained.
    let is_another = || {
        let config = drained.shared.proxy.config.load();
        let name = format!("s{server}");
        let mut others = config.servers().filter(|(_, other)| other.name != name);
        others.any(|(_, other)| other.at.iter().any(|at| at.ip() == to.address()))
    };
    let mut was_another = is_another();
    while elapsed() < until {
        sleep(PROBE_PAUSE).await;
        client.get("get", &keys("drained", 8)).await;
        was_another |= is_another();
    }
    // A router does not save that a server is drained, so check the drain only if the router has not
    // restarted.
    if trap.has_sprung()
        && !was_another
        && world
            .running(router)
            .is_some_and(|running| Rc::ptr_eq(&running, &drained))
    {
        world.fail(
            Broken::UndoneDrain,
            format!("router {router} has asked s{server}"),
        );
    }
    order(AdminState::Undrain).await;
}

//! The guard against routers of 0.5.0 and older.

use std::rc::Rc;
use std::time::Duration;

use coordination::store::Swap;
use host::simulation::Dice;
use serde_json::json;
use tokio::time::sleep;

use super::faults::Faults;
use super::plan::{Cluster, Directory, End, Process};
use super::script::{SECOND, cluster, in_cluster};
use super::talk::Talk;
use super::world::World;

const LIFETIME: Duration = Duration::from_secs(30);

/// Registers a router of 0.5.0 that confirms everything and does not lead. Its record outlasts its [`LIFETIME`].
async fn add_old_router(world: &World) {
    let store = world.store();
    let registered = world.ask(0, async move |running| {
        let prefix = &running.shared.control_settings.prefix;
        let session = store.open_session(LIFETIME).await.unwrap();
        let record = json!({"name": "old:1", "knows": 10, "session": session, "heard": u64::MAX,
            "confirmed": u64::MAX, "on_partition": "serve"});
        let alive = format!("alive/{}", session.0);
        for (key, session) in [(alive.as_str(), Some(session)), ("router/~old", None)] {
            let swap = Swap {
                key: format!("{prefix}{key}"),
                expected: 0,
                value: Some(record.to_string()),
                session,
            };
            store.swap(swap).await.unwrap();
        }
    });
    registered.await.unwrap();
    sleep(SECOND).await;
}

fn named_by(world: &World, router: usize) -> Vec<String> {
    let running = world.running(router).unwrap();
    let progress = running.shared.change.progress.borrow();
    progress.routers_too_old.clone()
}

async fn stores(world: &World, router: usize) -> bool {
    let mut talk = Talk::with(world, router).await;
    talk.ask("set key 0 0 1~1~", 1).await.0 == ["STORED"]
}

#[test]
fn a_router_starts_only_when_no_old_one_runs() {
    for directory in [Directory::Same, Directory::Empty] {
        in_cluster(cluster(2, 1), async move |world: Rc<World>| {
            add_old_router(&world).await;
            let faults = Faults::new(&world);
            faults
                .restart(Process::Router(1), (End::Orderly, directory), SECOND, Dice(0))
                .await;
            sleep(10 * SECOND).await;
            let waiting = world.running(1).unwrap();
            let why = waiting.shared.proxy.status.lock().apply_error.clone();
            assert!(why.unwrap().contains("old:1 runs 0.5.0 or older"));
            assert!(!waiting.is_ready() && !stores(&world, 1).await);
            assert!(stores(&world, 0).await, "a router that has served goes on");
            assert_eq!(named_by(&world, 0), ["old:1"]);

            sleep(LIFETIME).await;
            assert!(waiting.is_ready() && stores(&world, 1).await);
            assert_eq!(waiting.shared.proxy.status.lock().apply_error, None);
            assert_eq!(named_by(&world, 0), [""; 0]);
        });
    }
}

#[test]
fn no_write_is_staged_beside_an_old_router() {
    let cluster = Cluster {
        stages: true,
        ..cluster(2, 2)
    };
    in_cluster(cluster, async |world| {
        let is_staged = async || {
            let before = world.stages.counts.get().prepared;
            assert!(stores(&world, 0).await);
            world.stages.counts.get().prepared > before
        };
        // Writes are staged once no server has had pending deletes for 10 s.
        sleep(12 * SECOND).await;
        assert!(is_staged().await);
        add_old_router(&world).await;
        assert!(!is_staged().await);
    });
}

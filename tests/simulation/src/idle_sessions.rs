//! Sessions that are written only once during an outage. Unlike those of busy users, no later write hides what has
//! happened to them.

use std::rc::Rc;
use std::time::Duration;

use host::simulation::Dice;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::client::{Client, Write};
use super::outage_plan::Clients;
use super::world::{Broken, World};

/// So many users log out, and so many others save their session again.
const USERS: u32 = 24;

fn ended(user: u32) -> String {
    format!("ended:{user}")
}

fn saved(user: u32) -> String {
    format!("saved:{user}")
}

fn keys() -> Vec<String> {
    Vec::from_iter((0..USERS).flat_map(|user| [ended(user), saved(user)]))
}

pub(super) struct IdleSessions {
    world: Rc<World>,
    routers: Vec<usize>,
}

impl IdleSessions {
    /// Stores the sessions, and reads them at all `routers` until the run is over.
    pub(super) async fn store(world: &Rc<World>, routers: &[usize], dice: &mut Dice) -> Self {
        let sessions = Self {
            world: Rc::clone(world),
            routers: routers.to_vec(),
        };
        let mut client = sessions.client(routers[0]);
        for key in keys() {
            if client.write(Write::Set, &key).await != Some(true) {
                world.fail(Broken::LostSet, format!("{key} is not stored before the outage"));
            }
        }
        for router in routers {
            spawn_local(read(
                Rc::clone(world),
                sessions.client(*router),
                Dice(dice.roll()),
            ));
        }
        sessions
    }

    fn client(&self, router: usize) -> Client {
        Client::of_kind(&self.world, router, Clients::Dalli)
    }

    /// Starts the writes, and spreads them over `period` and over the machines.
    pub(super) fn write_within(&self, period: Duration) {
        for (user, router) in (0..USERS).zip(self.routers.iter().cycle()) {
            for (write, key) in [(Write::Delete, ended(user)), (Write::Set, saved(user))] {
                let mut client = self.client(*router);
                spawn_local(async move {
                    sleep(period * (user + 1) / (USERS + 1)).await;
                    client.write(write, &key).await;
                });
            }
        }
    }

    /// Checks at a cluster that is well again that each saved session has its earlier or its new value.
    pub(super) async fn expect_saved(&self) {
        for router in &self.routers {
            let found = self.client(*router).get("get", &keys()).await.unwrap_or_default();
            let is_lost = |key: &String| found.iter().all(|(found, _)| found != key);
            let lost = (0..USERS).map(saved).filter(is_lost).count();
            if lost > 0 {
                let what = format!("{lost} of {USERS} saved sessions are gone at router {router}");
                self.world.fail(Broken::LostItem, what);
            }
        }
    }
}

async fn read(world: Rc<World>, mut client: Client, mut dice: Dice) {
    let keys = keys();
    while !world.is_over.get() {
        sleep(Duration::from_millis(1) + dice.millis_up_to(100)).await;
        client.get("get", &[dice.pick(&keys)]).await;
    }
}

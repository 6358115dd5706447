//! Events that change which machine or which program a server's address leads to.

use std::time::Duration;

use futures_util::future::join_all;
use host::simulation::{Dice, Link, Machine};
use tokio::time::sleep;

use super::cache_server::CacheServer;
use super::faults::Faults;
use super::plan::{OldMachine, Process, ServerKind};
use super::world::{Broken, World, host_name};

/// Makes the DNS server of each router lead `server` to `machine`, each at a random time within `spread`.
async fn point(world: &World, server: usize, machine: Machine, spread: Duration, dice: &mut Dice) {
    let ttl = world.cluster.names_ttl.unwrap_or_default();
    let updates = world.routers.iter().map(|router| {
        let delay = spread.mul_f64(dice.pick(&[0.0, 0.1, 0.5, 1.0]));
        async move {
            sleep(delay).await;
            router.machine.set_name(&host_name(server), machine, ttl);
        }
    });
    join_all(Vec::from_iter(updates)).await;
}

/// Makes the names of two servers lead to `machines`.
async fn point_both(
    world: &World,
    servers: [usize; 2],
    machines: [Machine; 2],
    spread: Duration,
    dice: &mut Dice,
) {
    let (mut one, mut other) = (Dice(dice.roll()), Dice(dice.roll()));
    tokio::join!(
        biased;
        point(world, servers[0], machines[0], spread, &mut one),
        point(world, servers[1], machines[1], spread, &mut other),
    );
}

fn expect_unharmed(world: &World, stranger: &CacheServer) {
    if !stranger.has_foreign_items() {
        world.fail(
            Broken::StrangerHarmed,
            "another application's server has lost items",
        );
    }
}

impl Faults {
    pub(super) async fn move_name(&self, server: usize, old: OldMachine, spread: Duration, mut dice: Dice) {
        let world = &*self.world;
        let moves = async {
            let new = Machine::new(&format!("s{server}'"));
            let former = world.servers[server].machine.replace(new);
            let saves = old == OldMachine::HandsOver && world.cluster.server_kind == ServerKind::SavingNode;
            let saved = world.servers[server].process.borrow().save();
            let saved = if saves { saved } else { None };
            match old {
                OldMachine::Runs => world.left_machines.borrow_mut().push((server, former)),
                OldMachine::IsLostBy(router) => {
                    world.left_machines.borrow_mut().push((server, former));
                    world.routers[router].machine.set_link(former, Link::Refuses);
                }
                OldMachine::Ends | OldMachine::HandsOver => former.kill(),
            }
            world.start(Process::Server(server), saved);
            point(world, server, new, spread, &mut dice).await;
        };
        self.with_names(&[server], moves).await;
    }

    pub(super) async fn wrong_name(&self, server: usize, lasts: Duration, mut dice: Dice) {
        let world = &*self.world;
        let is_wrong = async {
            let machine = Machine::new("stranger");
            let stranger = CacheServer::start_foreign(machine, world.cluster.server_kind);
            point(world, server, machine, lasts / 4, &mut dice).await;
            sleep(lasts).await;
            point(
                world,
                server,
                world.machine(Process::Server(server)),
                lasts / 4,
                &mut dice,
            )
            .await;
            expect_unharmed(world, &stranger);
        };
        self.with_names(&[server], is_wrong).await;
    }

    pub(super) async fn swap_names(&self, server: usize, lasts: Duration, mut dice: Dice) {
        let world = &*self.world;
        let both = [server, (server + 1) % self.world.cluster.servers];
        let swaps = async {
            let [one, other] = both.map(|server| world.machine(Process::Server(server)));
            world.has_swapped_names.set(true);
            point_both(world, both, [other, one], lasts / 4, &mut dice).await;
            sleep(lasts).await;
            point_both(world, both, [one, other], lasts / 4, &mut dice).await;
        };
        self.with_names(&both, swaps).await;
    }

    pub(super) async fn swap_machines(&self, server: usize, spread: Duration, mut dice: Dice) {
        let world = &*self.world;
        let both = [server, (server + 1) % self.world.cluster.servers];
        let swaps = async {
            world.servers[both[0]]
                .machine
                .swap(&world.servers[both[1]].machine);
            both.iter()
                .for_each(|server| world.start(Process::Server(*server), None));
            let machines = both.map(|server| world.machine(Process::Server(server)));
            point_both(world, both, machines, spread, &mut dice).await;
        };
        self.with_names(&both, swaps).await;
    }

    pub(super) async fn stranger(&self, server: usize, lasts: Duration) {
        let world = &*self.world;
        let process = Process::Server(server);
        let takes_over = async {
            let saves = world.cluster.server_kind == ServerKind::SavingNode;
            let saved = world.servers[server].process.borrow().save();
            let saved = if saves { saved } else { None };
            let stranger = CacheServer::start_foreign(world.machine(process), world.cluster.server_kind);
            sleep(lasts).await;
            expect_unharmed(world, &stranger);
            world.start(process, saved);
        };
        self.while_away(process, takes_over).await;
    }

    /// Runs `fault`, unless one of the servers has another one. Faults find a server by its present machine.
    async fn with_names(&self, servers: &[usize], fault: impl Future<Output = ()>) {
        let is_busy = |server: &usize| {
            self.renamed.borrow().contains(server) || self.has_fault(Process::Server(*server))
        };
        if !servers.iter().any(is_busy) {
            self.has_moved_servers.set(true);
            self.renamed.borrow_mut().extend(servers);
            fault.await;
            self.renamed
                .borrow_mut()
                .retain(|server| !servers.contains(server));
        }
    }
}

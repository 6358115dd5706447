//! Adds a delete by prefix to some plans. It uses a separate random generator, so that a seed's other events stay
//! the same.

use std::time::Duration;

use host::simulation::Dice;

use super::load::rows;
use super::plan::{Event, Plan, What};
use super::world::World;
use admin::deletes_prefix;

const PREFIX: &str = "row:1";

impl Plan {
    /// Adds a delete by prefix shortly after another event of the plan. Several routers without a coordinator get
    /// none, because only one of them would know of it.
    pub(super) fn draw_prefix(&mut self) {
        let mut dice = Dice(self.seed.rotate_left(48) ^ 0x9_F1C5);
        let cluster = &self.cluster;
        let is_promised = cluster.routers == 1 || cluster.keeper().is_some();
        if !is_promised || self.events.is_empty() || !dice.one_in(4) {
            return;
        }
        let (near, within_ms) = (dice.pick(&self.events), dice.pick(&[30, 300, 3000]));
        self.events.push(Event {
            at: near.at + dice.pick(&[Duration::ZERO, near.lasts]) + dice.millis_up_to(within_ms),
            lasts: Duration::ZERO,
            what: What::DeletePrefix(dice.below(cluster.routers)),
            seed: 0,
        });
    }
}

/// Deletes the keys with the prefix at a router. It counts as a write of each key.
pub(super) async fn delete(world: &World, router: usize) {
    let keys = rows().into_iter().filter(|key| key.starts_with(PREFIX));
    let begin = |key: String| {
        world
            .history
            .borrow_mut()
            .begin_write(&key, "delete by prefix", router)
    };
    let writes: Vec<usize> = keys.map(begin).collect();
    let deleted = world.ask(router, async |running| {
        deletes_prefix(&running.shared, PREFIX).await
    });
    if deleted.await == Some(true) {
        let mut history = world.history.borrow_mut();
        writes.into_iter().for_each(|write| history.acknowledge(write));
    }
}

//! Deletes old values for all routers of a cluster: before a server gets keys, and after this router has gone on without the others.

use std::sync::Arc;

use cluster::Weight;
use cluster::transition::{self, ResizeRecord};
use servers::server::Server;
use tracing::warn;

use super::ControlPlane;
use super::participant::is_everything_old;
use super::plan::{Cleaning, Items};
use crate::old_values::{Belongings, Deletion, Pace};
use crate::route::pool::hash::ring::KeyRing;
use crate::route::tree::Config;

impl ControlPlane {
    /// Has the servers of a pool forget what may have become old while this router went by the ring `was`, and the others by
    /// newer ones: all keys that have another owner since. Waits for it.
    pub(crate) fn forget(&self, pool: &str, was: &ResizeRecord) -> Result<(), String> {
        let config = self.shared.config.load_full();
        let definition = config.definition.clone().with_agreed(pool, &was.new);
        let before = self
            .check(&definition, &self.shared.ejected.load_full(), None)
            .map_err(|error| error.to_string())?;
        let view = |config: &Config| config.pools.iter().find(|view| view.pool.name == pool).cloned();
        let Some((view, before)) = view(&config).zip(view(&before)) else {
            return Ok(());
        };
        let rings = self
            .shared
            .cluster
            .as_ref()
            .map(|cluster| cluster.rings.lock().clone());
        let now = rings.as_ref().and_then(|rings| rings.get(pool));
        let is_everything = now.is_none_or(|now| is_everything_old(was, now));
        // In the middle of a change those that are leaving are still read.
        let leaving = self
            .changing
            .lock()
            .as_ref()
            .map(|change| Arc::clone(&change.old));
        let leaving = leaving
            .iter()
            .flat_map(|old| &old.pools)
            .filter(|view| view.pool.name == pool);
        let mut servers = view.pool.servers.clone();
        for server in leaving.flat_map(|view| &view.pool.servers) {
            if !servers.iter().any(|known| known.address == server.address) {
                servers.push(Arc::clone(server));
            }
        }
        for server in &servers {
            let ring = before.ring().filter(|_| !is_everything).cloned();
            let keys = Belongings::unknown_but(ring);
            let (old_values, tls) = (&self.shared.old_values, &self.shared.settings.tls);
            let cleaned = old_values.clean_for_all(Arc::clone(server), keys, Pace::Leisure, tls)?;
            cleaned.done()?;
        }
        Ok(())
    }

    /// The rings by which a server may have got what it is to forget; `None` if it may have any key.
    fn placed_by(&self, cleaning: &Cleaning) -> Option<Vec<Arc<KeyRing>>> {
        let records = Arc::clone(&self.shared.cluster.as_ref()?.view.lock());
        let record = &records.rings.get(&cleaning.pool)?.record;
        let lists = record.placed_by(&cleaning.address)?;
        let ring = |list: &[transition::Server]| {
            let definition = self
                .shared
                .config
                .load()
                .definition
                .clone()
                .with_agreed(&cleaning.pool, list);
            let config = self
                .check(&definition, &self.shared.ejected.load_full(), None)
                .ok()?;
            let view = config.pools.iter().find(|view| view.pool.name == cleaning.pool);
            view?.ring().cloned()
        };
        lists.into_iter().map(ring).collect()
    }

    /// Has a server forget what it should not have, for all routers; waits for it.
    pub(crate) fn clean(&self, cleaning: &Cleaning) -> Result<(), String> {
        let config = self.shared.config.load_full();
        let (pool, address) = (&cleaning.pool, &cleaning.address);
        let find = |config: &Config| -> Option<Arc<Server>> {
            let view = config.pools.iter().find(|view| view.pool.name == *pool)?;
            let mut servers = view.pool.servers.iter();
            servers
                .find(|server| server.address.to_string() == *address)
                .cloned()
        };
        let (server, owns) = match find(&config) {
            Some(server) => {
                let view = config.pools.iter().find(|view| view.pool.name == *pool);
                (server, view.and_then(|view| view.ring().cloned()))
            }
            None => {
                // One that is to come has the settings of the others.
                let alone = transition::Server {
                    name: address.clone(),
                    address: address.clone(),
                    weight: Weight::ONE,
                };
                let definition = config.definition.clone().with_agreed(pool, &[alone]);
                let config = self.check(&definition, &self.shared.ejected.load_full(), None);
                let server = config.ok().as_ref().and_then(find);
                (server.ok_or_else(|| format!("{address} is no server"))?, None)
            }
        };
        let (old_values, tls) = (&self.shared.old_values, &self.shared.settings.tls);
        match cleaning.of {
            Items::Ours => {
                let placed_by = self.placed_by(cleaning);
                let keys = Belongings { owns, placed_by };
                if !cleaning.is_awaited {
                    return old_values.clean_for_all(server, keys, Pace::Leisure, tls)?.done();
                }
                // It can be neither listed nor emptied: without this, servers could never be changed again.
                if let Deletion::Refused(why) = old_values.clean_for_all(server, keys, Pace::Hurry, tls)? {
                    warn!("{why}: clients may read them when the server gets keys back");
                }
                Ok(())
            }
            Items::Unproven => {
                if let Some(ring) = &owns {
                    old_values.expect_its_own(&server, ring, tls)?;
                }
                // The cluster has had no other ring: what the server does not list is no older than the rest.
                old_values
                    .clean_for_all(server, Belongings::unknown_but(owns), Pace::Leisure, tls)
                    .map(|_| ())
            }
            Items::Forfeit => old_values
                .clean_for_all(server, Belongings::default(), Pace::Leisure, tls)?
                .done(),
            Items::Unknown => old_values.expect_empty(&server, tls),
        }
    }
}

//! The pending deletes that no other router knows while keys move. The others may copy the old values to other servers,
//! so these deletes follow their keys. That concerns a router that is cut off, or that is slow to announce its deletes
//! before a switch of routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::shared::Shared;
use proxy::route::engine::{Explanation, Handle};
use proxy::route::tree::{Config, explain};
use proxy::wire::request::Op;

/// The most pending deletes that follow their keys.
const KEYS_MAX: usize = 65_536;

/// A key, and the address of its server.
type Place = (Vec<u8>, String);

pub(super) struct Stranded {
    /// The configuration by which the deletes were placed.
    config: Arc<Config>,
    places: BTreeSet<Place>,
}

fn way_of(root: &Handle, key: &[u8]) -> (BTreeSet<Place>, Explanation) {
    let way = explain::plan_in(root, Op::Set, key);
    let places = (way.places().iter()).map(|(server, key)| (key.clone(), server.address.to_string()));
    (places.collect(), way)
}

/// Notes the pending deletes while keys `may_move` without them, and places them anew when it serves again.
pub(super) fn follow(noted: &mut Option<Stranded>, shared: &Shared, may_move: bool) {
    let ledger = &shared.proxy.invalidations;
    let config = shared.proxy.config.load_full();
    if may_move {
        let Stranded { places, .. } = noted.get_or_insert_with(|| Stranded {
            config,
            places: BTreeSet::new(),
        });
        if places.len() < KEYS_MAX {
            places.extend(ledger.unannounced_keys(KEYS_MAX));
        }
    } else if let Some(stranded) = noted.take_if(|_| shared.proxy.gate.is_open())
        && !Arc::ptr_eq(&stranded.config, &config)
    {
        let roots = [&stranded.config, &config].map(|config| explain::routes(config));
        for key in BTreeSet::from_iter(stranded.places.iter().map(|(key, _)| key)) {
            let [(before, _), (now, way)] = roots.each_ref().map(|root| way_of(root, key));
            // If some server has taken the write, the item is not old.
            if !before.is_empty() && before.is_subset(&stranded.places) && !now.is_subset(&before) {
                (way.places().iter()).for_each(|(server, key)| ledger.miss(server, key));
            }
        }
    }
}

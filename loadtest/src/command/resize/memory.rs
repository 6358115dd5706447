//! Whether a site's items fit into its servers after a change, and what that does to its hit rate for good.

use super::ResizeArgs;
use super::dashboard::{KEY_LEN, VALUE_LEN};
use crate::model::item::item_bytes;
use crate::model::limits::Dashboard;
use crate::number::{self, whole};
use crate::report::survival::share;

/// Servers whose items take the first share of their memory evict none. From the second on, any miss may be an eviction.
const EVICTING: (f64, f64) = (0.5, 0.9);

#[derive(Debug)]
pub(super) struct Memory {
    /// The share of the items for which the table has room.
    pub(super) kept: f64,
    /// `None` if the numbers do not determine it.
    pub(super) fits: Option<bool>,
    /// What each server needs after the change.
    pub(super) needed_bytes: f64,
    pub(super) lasting_hit_rate: [f64; 2],
    pub(super) sentence: Option<String>,
}

#[expect(clippy::cast_possible_truncation, reason = "saturating")]
pub(super) fn bytes(amount: f64) -> String {
    number::bytes(amount as u64)
}

impl Memory {
    pub(super) fn new(args: &ResizeArgs, site: &Dashboard, copies: u64) -> Result<Self, String> {
        let (from, to, value_size) = (args.from as f64, args.to as f64, args.dashboard.value_size);
        let (stored, all) = (
            site.items * copies as f64,
            args.memory.map(|memory| memory.0 as f64 * from),
        );
        if let Some(all) = all.filter(|all| *all < stored * KEY_LEN.max(value_size.unwrap_or(0) as f64)) {
            return Err(format!(
                "{} items of {}{} do not fit into {from} servers of {}. --memory is that of one server",
                whole(site.items),
                value_size.map_or_else(|| "any size".to_owned(), number::bytes),
                if copies > 1 {
                    format!(" in {copies} copies")
                } else {
                    String::new()
                },
                bytes(all / from)
            ));
        }
        let counted = stored
            * item_bytes(
                KEY_LEN + value_size.unwrap_or(VALUE_LEN) as f64,
                args.program.is_none(),
            );
        let evicts = site.evictions.map(|evictions| evictions > 0.0);
        let used = all.map_or(counted, |all| {
            if evicts == Some(true) {
                all
            } else {
                counted.min(all)
            }
        });
        let filled = all
            .map(|all| used / all)
            .or((evicts == Some(true)).then_some(1.0));
        let mut memory = Self {
            kept: 1.0,
            fits: Some(true),
            needed_bytes: used / to,
            lasting_hit_rate: [site.hit_rate; 2],
            sentence: None,
        };
        if to >= from {
            let evicting = ((filled.unwrap_or(1.0) - EVICTING.0) / (EVICTING.1 - EVICTING.0)).clamp(0.0, 1.0);
            let gain = evicting * (site.best_hit_rate(to / from) - site.hit_rate).max(0.0);
            memory.lasting_hit_rate[1] += gain;
            let best = share(site.hit_rate + gain);
            memory.sentence = (best != share(site.hit_rate)).then(|| match evicts {
                Some(_) => format!("The new memory gains from nothing up to a hit rate of {best}."),
                None => {
                    format!("If servers evict, the new memory gains from nothing up to a hit rate of {best}.")
                }
            });
            return Ok(memory);
        }
        // Servers evict the items with the fewest hits, so the others keep at least their share of the hits.
        let room = to / from / filled.unwrap_or(1.0);
        memory.lasting_hit_rate[0] *= room.min(1.0);
        memory.fits = filled.map(|_| room >= 1.0);
        if filled.is_some() || evicts.is_none() {
            memory.kept = room.min(1.0);
        }
        let more = format!("{} % more memory", whole((100.0 / room - 100.0 - 1e-6).ceil()));
        // Three digits must not round the advice down.
        let (take, each) = (bytes(used), bytes(1.005 * used / to));
        let mut size = match value_size {
            Some(_) => "",
            None if used < counted => " That assumes full servers: give --value-size.",
            None => " That is for values of 1 KiB: give --value-size.",
        }
        .to_owned();
        if args.program.is_none() && used >= counted {
            let of_memcached = stored * item_bytes(KEY_LEN + value_size.unwrap_or(VALUE_LEN) as f64, false);
            size += &format!(
                " That is for Hearth's servers. In memcached they take about {}: give --program memcached.",
                bytes(of_memcached)
            );
        }
        memory.sentence = Some(match (all.map(|all| bytes(all * to / from)), evicts) {
            (Some(_), Some(true)) => {
                format!("The items do not fit: your servers evict already. Each needs {more}, {each}.")
            }
            (None, Some(true)) => {
                format!("The items do not fit: your servers evict already. Each needs {more}.")
            }
            (Some(left), _) if room >= 1.0 => {
                format!("The items fit: they take {take} of the remaining {left}.{size}")
            }
            (Some(left), _) => format!(
                "The items do not fit: they take {take}, and {left} remain. Each server needs {more}, {each}.{size}"
            ),
            (None, Some(false)) => format!(
                "The items fit if each server has {each}. The table assumes that: give --memory to check it.{size}"
            ),
            (None, None) => format!(
                "The items may not fit. The table assumes full servers, which need {more} each. To know, give \
                 --memory and --value-size."
            ),
        });
        Ok(memory)
    }
}

//! Whether a site's items fit into its servers during and after a change, and what that does to its hit rate for good.

use admin_api::forecast::Row;
use service::number::{self, percent, percent_range, whole};

use super::ResizeArgs;
use super::dashboard::KEY_LEN;
use crate::model::item::item_bytes;
use crate::model::limits::Dashboard;
use crate::model::movement::Movement;
use crate::report::survival::share;

/// Servers whose items take the first share of their memory evict none. From the second on, any miss may be an eviction.
const EVICTING: (f64, f64) = (0.5, 0.9);

/// `--bytes` includes the replicas if it is at least this share of their values. Full servers have evicted some.
const WITH_REPLICAS: f64 = 0.6;

#[derive(Debug)]
pub(super) struct Memory {
    /// The share of the items for which the table has room in the end.
    pub(super) kept: f64,
    /// The share of the items that the table lets a warm change evict.
    pub(super) evicted: f64,
    /// `None` if the numbers do not determine it.
    pub(super) fits: Option<bool>,
    /// What each server needs at the peak of a warm change.
    pub(super) needed_bytes: f64,
    pub(super) used_bytes: f64,
    pub(super) lasting_hit_rate: [f64; 2],
    /// Says whether the items fit. `None` if no server takes items beside its own.
    pub(super) room: Option<String>,
    /// Says what new memory can gain.
    pub(super) gain: Option<String>,
    /// Whether the servers are known to be full.
    pub(super) is_full: bool,
    /// Says what the replicas need. `None` without replicas.
    pub(super) replicas: Option<String>,
    /// Whether the replicas fit only if `--bytes` includes them already.
    pub(super) is_in_doubt: bool,
}

#[expect(clippy::cast_possible_truncation, reason = "saturating")]
pub(super) fn bytes(amount: f64) -> String {
    number::bytes(amount as u64)
}

/// The percentage by which `factor` exceeds 1, rounded up.
pub(super) fn percent_more(factor: f64) -> String {
    format!("{} %", whole((100.0 * factor - 100.0 - 1e-6).ceil()))
}

/// Refuses items that cannot be in `all` bytes of memory.
fn check(args: &ResizeArgs, site: &Dashboard, replicas: u64, all: f64) -> Result<(), String> {
    let given = &args.dashboard;
    let stored = site.items * replicas as f64;
    let items = match given.bytes {
        Some(size) if size as f64 > all && replicas > 1 => {
            format!("items of {} with {replicas} replicas", number::bytes(size))
        }
        Some(size) if size as f64 > all => format!("items of {} in all", number::bytes(size)),
        None if all < stored * KEY_LEN.max(given.value_size.unwrap_or(0) as f64) => format!(
            "{} items of {}{}",
            whole(site.items),
            given
                .value_size
                .map_or_else(|| "any size".to_owned(), number::bytes),
            if replicas > 1 {
                format!(" with {replicas} replicas")
            } else {
                String::new()
            },
        ),
        Some(_) | None => return Ok(()),
    };
    Err(format!(
        "{items} do not fit into {} servers of {}. --memory is that of one server",
        args.from,
        bytes(all / args.from as f64)
    ))
}

/// Names what the size of `stored` items rests on, with a space before each sentence. `is_capped` means that the
/// assumed size exceeds the memory.
fn assumptions(args: &ResizeArgs, stored: f64, is_capped: bool) -> String {
    let given = &args.dashboard;
    let mut text = match (given.bytes, given.value_size) {
        (Some(_), _) => String::new(),
        (None, None) if is_capped => " That assumes full servers: give --bytes.".to_owned(),
        (None, None) => format!(" That is for keys of {KEY_LEN} bytes and values of 1 KiB: give --bytes."),
        (None, Some(_)) => format!(" That is for keys of {KEY_LEN} bytes: give --bytes."),
    };
    if args.program.is_none() && !is_capped {
        let of_memcached = bytes(stored * item_bytes(given.item_len(stored, false), false));
        text += &format!(" In memcached the items take about {of_memcached}: give --program memcached.");
    }
    text
}

impl Memory {
    /// `counted` is the memory that the items take with their replicas, and `all` that of today's servers.
    fn describe_replicas(&mut self, args: &ResizeArgs, replicas: u64, counted: f64, all: Option<f64>) {
        let given = &args.dashboard;
        let times = replicas as f64;
        let multiple = match replicas {
            2 => "twice".to_owned(),
            _ => format!("{replicas} times"),
        };
        if self.is_full {
            self.fits = Some(false);
            self.replicas = Some(format!(
                "{replicas} replicas need {multiple} the memory of one, and your servers are full."
            ));
            return;
        }
        let of_all = all.map_or_else(String::new, |all| format!(" of the {}", bytes(all)));
        let mut text = format!(
            "{replicas} replicas need {}{of_all}, {multiple} the memory of one.",
            bytes(counted)
        );
        if given.bytes.is_some() && given.value_size.is_none() && !given.is_counted {
            let least = all.map(|all| all * args.to.min(args.from) as f64 / args.from as f64);
            self.is_in_doubt = least.is_some_and(|least| times * counted > least);
            if self.is_in_doubt {
                self.fits = None;
            }
            text += &format!(
                " If --bytes counts only one replica, they need {}{}.",
                bytes(times * counted),
                if self.is_in_doubt { " and do not fit" } else { "" }
            );
        }
        self.replicas = Some(text);
    }

    /// Replaces the limits of the lasting hit rate by the forecast of a running cluster, which hits at `usual` today.
    pub(super) fn take_forecast(&mut self, lasting: Option<Row>, usual: f64) {
        let Some(Row {
            hit_rate,
            range: Some(range),
            ..
        }) = lasting
        else {
            return;
        };
        self.lasting_hit_rate = range;
        if usual > 0.0 {
            self.kept = self.kept.max((range[0] / usual).min(1.0));
        }
        self.gain = Some(format!(
            "Once the cache has settled, about {} of the reads hit ({}).",
            percent(Some(hit_rate)),
            percent_range(range)
        ));
    }

    /// `hash` names the hash that causes the movement.
    pub(super) fn new(
        args: &ResizeArgs,
        site: &Dashboard,
        replicas: u64,
        (hash, movement): (&str, &Movement),
    ) -> Result<Self, String> {
        let from = args.from as f64;
        let to = args.to as f64;
        let stored = site.items * replicas as f64;
        let all = args.memory.map(|memory| memory.0 as f64 * from);
        let is_cache_node = args.program.is_none();
        all.map_or(Ok(()), |all| check(args, site, replicas, all))?;
        if args.dashboard.bytes.is_some_and(|size| (size as f64) < stored) {
            return Err("--bytes is less than a byte for each item. Give the sum of all servers".to_owned());
        }
        let given = &args.dashboard;
        let is_one_replica = |(all, value): (u64, u64)| (all as f64) < WITH_REPLICAS * stored * value as f64;
        if replicas > 1 && given.bytes.zip(given.value_size).is_some_and(is_one_replica) {
            return Err(format!(
                "--bytes is too small for {replicas} replicas of these items. Multiply it by {replicas}, or leave it out"
            ));
        }
        let counted = stored * item_bytes(args.dashboard.item_len(stored, is_cache_node), is_cache_node);
        let evicts = site.evictions.map(|evictions| evictions > 0.0);
        let used = match (all, evicts) {
            (Some(all), Some(true)) => all,
            (Some(all), _) => counted.min(all),
            (None, _) => counted,
        };
        let filled = all
            .map(|all| used / all)
            .or((evicts == Some(true)).then_some(1.0));
        let mut memory = Self {
            kept: 1.0,
            evicted: 0.0,
            fits: Some(true),
            needed_bytes: used / to,
            used_bytes: used,
            lasting_hit_rate: [site.hit_rate; 2],
            room: None,
            gain: None,
            is_full: evicts.unwrap_or(filled >= Some(EVICTING.1)),
            replicas: None,
            is_in_doubt: false,
        };
        if replicas > 1 {
            memory.describe_replicas(args, replicas, counted, all);
        }
        if to > from {
            let evicting = ((filled.unwrap_or(1.0) - EVICTING.0) / (EVICTING.1 - EVICTING.0)).clamp(0.0, 1.0);
            // Each replica evicts on its own, and each gains from the new memory.
            let best = site.best_hit_rate((to / from).powf(replicas as f64));
            let gain = evicting * (best - site.hit_rate).max(0.0);
            memory.lasting_hit_rate[1] += gain;
            let best = share(site.hit_rate + gain);
            memory.gain = (best != share(site.hit_rate)).then(|| match evicts {
                Some(_) => format!("The new memory can raise the hit rate to {best} at most."),
                None => {
                    format!("If servers evict, the new memory can raise the hit rate to {best} at most.")
                }
            });
        }
        let Some(peak) = movement.peak else {
            return Ok(memory);
        };
        // Servers evict the items with the fewest hits, so the others keep at least their share of the hits.
        let assumed = filled.unwrap_or(1.0);
        let kept = (to / from / assumed).min(1.0);
        let evicted = movement.evicted(assumed);
        memory.lasting_hit_rate[0] *= kept;
        memory.needed_bytes = peak * used / from;
        memory.fits = filled
            .map(|filled| peak * filled <= 1.0)
            .filter(|fits| !(*fits && memory.is_in_doubt));
        if filled.is_some() || evicts.is_none() {
            memory.kept = kept;
            memory.evicted = evicted;
        }

        // Three digits must not round the advice down.
        let take = bytes(used);
        let each = bytes(1.005 * memory.needed_bytes);
        let more = percent_more(peak * assumed);
        let size = assumptions(args, stored, used < counted);
        let (when, why) = match movement.is_exchange {
            true => (
                " during the migration",
                format!(" With {hash}, a server takes items before it can drop its own."),
            ),
            false if peak > from / to => ("", format!(" With {hash}, some servers get more than others.")),
            false => ("", String::new()),
        };
        let loss = format!("{why} Up to {} of the items are evicted.", share(evicted));
        memory.room = Some(match (all.map(|all| bytes(all * to / from)), evicts) {
            (Some(_), Some(true)) => format!(
                "The items do not fit{when}: your servers evict already.{loss} Each server needs {more} more memory, {each}."
            ),
            (None, Some(true)) => {
                format!(
                    "The items do not fit{when}: your servers evict already.{loss} Each server needs {more} more memory."
                )
            }
            (Some(_), _) if memory.fits != Some(false) && movement.is_exchange => {
                format!("The items fit: each server needs {each} during the migration.{size}")
            }
            (Some(left), _) if memory.fits != Some(false) => {
                format!("The items fit: they take {take} of the remaining {left}.{size}")
            }
            (Some(left), _) if kept < 1.0 => format!(
                "The items do not fit: they take {take}, and {left} remain.{loss} Each server needs {more} more memory, {each}.{size}"
            ),
            (Some(_), _) => {
                format!(
                    "The items do not fit{when}.{loss} Each server needs {more} more memory, {each}.{size}"
                )
            }
            (None, Some(false)) => format!(
                "The items fit if each server has {each}{when}. The table assumes that: give --memory to check it.{size}"
            ),
            (None, None) => format!(
                "The items may not fit{when}.{why} The table assumes full servers, which evict up to {} of the items \
                 and need {more} more memory each. To know, give --memory and --bytes.",
                share(evicted)
            ),
        });
        Ok(memory)
    }
}

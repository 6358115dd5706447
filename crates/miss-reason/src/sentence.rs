//! The sentence about the main reason for misses. It advises only what would have prevented these misses.

use std::collections::BTreeMap;

use crate::by_reason::ByReason;
use crate::note::Futile;
use crate::reason::Reason;

/// Misses are too rare for advice below this share of the gets, or below this many in a second.
const RARE_SHARE: f64 = 0.02;
const RARE_PER_SECOND: f64 = 0.1;
/// Stores without effect are named from this share of the misses on, even if another reason has more.
const FUTILE_SHARE_MIN: f64 = 0.05;
/// The same for a server that is still down.
const DOWN_SHARE_MIN: f64 = 0.01;
const FUTILE: [Futile; 3] = [Futile::TooLarge, Futile::PastDate, Futile::NoMemory];

/// What is known of a miss beyond its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The key counts as not stored, because its store has had no effect.
    Futile(Futile),
    /// The key counts as not stored, but its server has started a short time ago.
    YoungServer,
    /// The key's server still does not answer.
    ServerDown,
    /// The key's only copy was lost with one server, while the others kept their items.
    OnlyCopy,
    /// The key has moved in a change that could have been warm.
    ColdChange,
    /// The reason is unknown, because others write to the key's memcached.
    SharedMemcached,
    /// The reason is unknown, because the router has restarted together with the key's server.
    Reboot,
}

/// Misses by the names of their causes.
pub type Causes = BTreeMap<String, f64>;

impl Cause {
    /// The name in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Futile(Futile::TooLarge) => "too_large",
            Self::Futile(Futile::PastDate) => "past_date",
            Self::Futile(Futile::NoMemory) => "no_memory",
            Self::YoungServer => "young_server",
            Self::ServerDown => "server_down",
            Self::OnlyCopy => "only_copy",
            Self::ColdChange => "cold_change",
            Self::SharedMemcached => "shared_memcached",
            Self::Reboot => "reboot",
        }
    }
}

/// Adds `more`, multiplied by `factor`, to `sum`.
pub fn add_causes(sum: &mut Causes, more: &Causes, factor: f64) {
    for (name, misses) in more {
        *sum.entry(name.clone()).or_default() += misses * factor;
    }
}

/// What follows "80 % of the misses" for a reason.
#[must_use]
pub const fn clause(reason: Reason) -> &'static str {
    match reason {
        Reason::Compulsory => "are keys that were not stored yet",
        Reason::Expired => "are items that have expired",
        Reason::Evicted => "are items that were evicted for lack of memory",
        Reason::Invalidated => "are items that were deleted or flushed",
        Reason::NodeCold => "are items that a server has lost in a restart",
        Reason::Remapped => "are keys that moved to another server without their values",
        Reason::Unavailable => "are keys of a server that was down, overloaded or not to be read",
        Reason::Unknown => "have no known reason",
    }
}

/// Some of the misses, what is said of them, and what helps.
#[derive(Clone)]
struct Part {
    misses: f64,
    clause: &'static str,
    advice: Vec<&'static str>,
}

fn amount(causes: &Causes, cause: Cause) -> f64 {
    causes.get(cause.name()).copied().unwrap_or(0.0)
}

fn of_futile(why: Futile, causes: &Causes) -> Part {
    let (clause, advice) = match why {
        Futile::TooLarge => (
            "are values that were refused as too large",
            "smaller values help, or a higher limit (-I)",
        ),
        Futile::PastDate => (
            "are values with a time to live above 30 days, which the protocol reads as a date in 1970",
            "at most 30 days help, or 0 for no expiry",
        ),
        Futile::NoMemory => ("are values that a full server has refused", "more memory helps"),
    };
    Part {
        misses: amount(causes, Cause::Futile(why)),
        clause,
        advice: vec![advice],
    }
}

fn of_reason(reason: Reason, misses: f64, causes: &Causes) -> Part {
    let mostly = |cause| 2.0 * amount(causes, cause) > misses;
    let clause = match reason {
        Reason::Compulsory if mostly(Cause::YoungServer) => {
            "are keys that were not stored since their server's start"
        }
        Reason::Unknown if mostly(Cause::Reboot) => {
            "have no known reason, but may be items that were lost when the router and its servers restarted"
        }
        reason => clause(reason),
    };
    let advice = match reason {
        Reason::Expired => Some("a longer time to live helps"),
        Reason::Evicted => Some("more memory helps"),
        Reason::NodeCold if mostly(Cause::OnlyCopy) => Some("replicas help next time"),
        Reason::Remapped if mostly(Cause::ColdChange) => Some("a warm change helps next time"),
        Reason::Unavailable if mostly(Cause::ServerDown) => Some("bring the server back"),
        Reason::Unknown if mostly(Cause::SharedMemcached) => {
            Some("cache-node servers can tell it, also for keys that other routers or clients write")
        }
        _ => None,
    };
    Part {
        misses,
        clause,
        advice: Vec::from_iter(advice),
    }
}

/// Names a server that is down, the main reason, each kind of store that has had no effect, and what helps. All figures
/// are per second. `None` without misses.
#[must_use]
pub fn sentence(misses: &ByReason, causes: &Causes, gets: f64) -> Option<String> {
    let total = Some(misses.total()).filter(|total| *total > 0.0)?;
    let futile = FUTILE.map(|why| of_futile(why, causes));
    let mut rest = *misses;
    rest[Reason::Compulsory] -= futile.iter().map(|part| part.misses).sum::<f64>();
    let part = |reason| of_reason(reason, rest[reason], causes);
    let parts = Reason::ALL.map(part).into_iter().chain(futile.clone());
    let mut main = parts.max_by(|one, other| one.misses.total_cmp(&other.misses))?;
    // A crash causes both of these, one after the other. Apart, each could be smaller than an everyday reason.
    let away = part(Reason::Unavailable);
    let cold = part(Reason::NodeCold);
    let down =
        Some(away.clone()).filter(|away| !away.advice.is_empty() && away.misses >= DOWN_SHARE_MIN * total);
    if away.misses + cold.misses > main.misses && 2.0 * main.misses < total {
        main = Part {
            misses: away.misses + cold.misses,
            clause: "are keys of a server that did not answer or has restarted",
            advice: [away.advice, cold.advice].concat(),
        };
    }
    let is_rare = total < RARE_PER_SECOND.max(RARE_SHARE * gets);
    let words = |part: &Part| {
        let start = format!(
            "{:.0} % of the misses {}",
            100.0 * part.misses / total,
            part.clause
        );
        match is_rare || part.advice.is_empty() {
            true => format!("{start}."),
            false => format!("{start}: {}.", part.advice.join(", and ")),
        }
    };
    let others = futile
        .iter()
        .filter(|part| part.clause != main.clause && part.misses >= FUTILE_SHARE_MIN * total);
    // A server that is down comes first, because it needs action now.
    let down = down.filter(|down| !main.advice.starts_with(&down.advice));
    Some(Vec::from_iter(down.iter().chain([&main]).chain(others).map(words)).join(" "))
}

impl ByReason {
    /// One sentence that names the main reason, and what helps if the reason alone shows that. `None` without misses.
    #[must_use]
    pub fn sentence(&self) -> Option<String> {
        sentence(self, &Causes::new(), 0.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{ByReason, Reason, sentence};

    fn said(misses: Value, causes: Value, gets: f64) -> String {
        sentence(&from_value(misses).unwrap(), &from_value(causes).unwrap(), gets).unwrap()
    }

    #[test]
    fn a_reason_alone_gets_advice_only_for_expired_and_evicted_items() {
        assert_eq!(ByReason::default().sentence(), None);
        for main in Reason::ALL {
            let misses = ByReason::from_fn(|reason| if reason == main { 21.0 } else { 1.0 });
            let sentence = misses.sentence().unwrap();
            assert!(sentence.starts_with("75 % "), "{sentence}");
            assert_eq!(sentence.contains("memory"), main == Reason::Evicted, "{sentence}");
            let has_advice = matches!(main, Reason::Expired | Reason::Evicted);
            assert_eq!(sentence.contains(':'), has_advice, "{sentence}");
        }
    }

    #[test]
    fn other_advice_needs_a_cause_that_most_of_the_misses_have() {
        for (reason, cause, advice) in [
            ("node_cold", "only_copy", "replicas"),
            ("remapped", "cold_change", "warm"),
            ("unavailable", "server_down", "bring"),
            ("unknown", "shared_memcached", "cache-node"),
        ] {
            let has_advice =
                |misses| said(json!({reason: 10}), json!({cause: misses}), 20.0).contains(advice);
            assert_eq!([4, 6].map(has_advice), [false, true], "{reason}");
        }
    }

    #[test]
    fn a_server_that_is_down_is_named_once_and_first_whatever_the_main_reason_is() {
        for other in ["expired", "evicted", "compulsory", "invalidated", "node_cold"] {
            for down in [1, 9, 30] {
                let sentence = said(
                    json!({other: 10, "unavailable": down}),
                    json!({"server_down": down}),
                    50.0,
                );
                let first = sentence.split_inclusive('.').next().unwrap();
                assert!(first.contains("bring the server back"), "{sentence}");
                assert_eq!(sentence.matches("bring").count(), 1, "{sentence}");
            }
        }
        let after = said(json!({"expired": 10, "unavailable": 3}), json!({}), 50.0);
        assert!(!after.contains("server"), "{after}");
    }

    #[test]
    fn rare_misses_get_no_advice() {
        let has_advice = |(misses, gets)| said(json!({"evicted": misses}), json!({}), gets).contains("helps");
        let rates = [(10.0, 100.0), (10.0, 1000.0), (0.05, 0.1)];
        assert_eq!(rates.map(has_advice), [true, false, false]);
    }

    #[test]
    fn each_kind_of_store_without_effect_is_named() {
        let causes = json!({"too_large": 3, "past_date": 2, "no_memory": 0.1});
        let sentence = said(json!({"compulsory": 6, "expired": 4}), causes, 20.0);
        let starts = [
            "40 % of the misses are items",
            "30 % of the misses are values that",
            "20 % of the misses",
        ];
        assert!(starts.iter().all(|start| sentence.contains(start)), "{sentence}");
        assert!(
            sentence.contains("too large") && sentence.contains("30 days"),
            "{sentence}"
        );
        assert!(!sentence.contains("memory"), "{sentence}");
    }

    #[test]
    fn both_halves_of_a_crash_count_together() {
        let sentence = said(
            json!({"expired": 4, "unavailable": 3, "node_cold": 3}),
            json!({}),
            20.0,
        );
        assert!(
            sentence.starts_with("60 % ") && sentence.contains("restarted"),
            "{sentence}"
        );
    }
}

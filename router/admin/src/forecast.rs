//! Forecasts a pool's misses with more or less memory, by combining its servers' estimates.

use std::collections::{BTreeMap, HashMap};
use std::io;

use admin_api::forecast::{Row, Unknown};
use serde_json::{Value, json};
use servers::Process;
use service::charts::dashboard;

use control::observer::Line;
use proxy::route::pool::checked::PoolView;

/// A server's reply to `stats forecast`.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Answer {
    Estimate(Estimate),
    /// The server is a cache node that has not seen enough traffic for an estimate.
    NotYet,
    /// The server does not support `stats forecast`, as is the case for memcached.
    Unknown,
}

/// One server's estimate of its miss rate with more or less memory.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Estimate {
    gets_per_second: f64,
    misses: Curve,
    /// The gets per second and the miss curve of the last minute. Older servers report none.
    pub(super) recent_gets_per_second: f64,
    pub(super) recent_misses: Curve,
    /// Miss curves by key prefix.
    prefixes: BTreeMap<String, Curve>,
}

/// Misses per second as a function of memory size. The size is a factor: 1 is the current size.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Curve(pub(super) Vec<(f64, f64)>);

impl Curve {
    pub(super) fn at(&self, memory: f64) -> f64 {
        let (Some(first), Some(last)) = (self.0.first(), self.0.last()) else {
            return 0.0;
        };
        let between = self.0.windows(2).find(|pair| memory <= pair[1].0);
        match between {
            _ if memory <= first.0 => first.1,
            Some([(from, before), (to, after)]) => {
                before + (after - before) * (memory - from) / (to - from).max(f64::EPSILON)
            }
            _ => last.1,
        }
    }
}

impl Answer {
    /// Parses the names and values of a `stats forecast` reply.
    pub(super) fn read(stats: &HashMap<String, String>) -> Self {
        let number = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
        let Some(gets_per_second) = stats.get("gets_per_second").and_then(|value| number(value)) else {
            return Self::NotYet;
        };
        let or_zero = |name: &str| {
            stats
                .get(name)
                .and_then(|value| number(value))
                .unwrap_or_default()
        };
        let mut estimate = Estimate {
            gets_per_second,
            recent_gets_per_second: or_zero("recent_gets_per_second"),
            ..Estimate::default()
        };
        for (name, value) in stats {
            let mut words = name.splitn(3, ':');
            if let Some(period @ ("misses_per_second" | "recent_misses_per_second")) = words.next()
                && let Some(memory) = words.next().and_then(number)
                && let Some(misses) = number(value)
            {
                let curve = match words.next() {
                    _ if period.starts_with("recent") => &mut estimate.recent_misses,
                    None => &mut estimate.misses,
                    Some(prefix) => estimate.prefixes.entry(prefix.to_owned()).or_default(),
                };
                curve.0.push((memory, misses));
            }
        }
        let curves = [&mut estimate.misses, &mut estimate.recent_misses]
            .into_iter()
            .chain(estimate.prefixes.values_mut());
        curves.for_each(|curve| curve.0.sort_by(|one, other| one.0.total_cmp(&other.0)));
        Self::Estimate(estimate)
    }
}

/// How the servers of a pool share the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    /// The pool is sharded, so its capacity is the memory of all servers together.
    Divided,
    /// The pool is replicated, so its capacity is the memory of one server.
    Copied,
}

impl Keys {
    pub(super) const fn of(view: &PoolView) -> Self {
        match view.topology {
            Some(_) => Self::Divided,
            None => Self::Copied,
        }
    }
}

/// Turns an estimate of [`of_pool`] into that of the clients. `row` gives their hit rate for a multiple of the memory. Each
/// prefix keeps its share of today's misses, and of the misses that other memory adds or saves.
pub(super) fn for_clients(memory: &mut Value, gets_per_second: f64, row: impl Fn(f64) -> Row) {
    let number = |value: &Value| value.as_f64().unwrap_or(0.0);
    let numbers = |values: &Value| Vec::from_iter(values.as_array().into_iter().flatten().map(number));
    let limits = numbers(&memory["limits_bytes"]);
    let limit = number(&memory["limit_bytes"]);
    let Some(now) = limits.iter().position(|other| *other == limit) else {
        return;
    };
    let rows = Vec::from_iter(limits.iter().map(|other| row(other / limit)));
    let rates = Vec::from_iter(rows.iter().map(|row| row.hit_rate));
    let of_clients = Vec::from_iter(rates.iter().map(|rate| (1.0 - rate) * gets_per_second));
    let of_servers = numbers(&memory["misses_per_second"]);
    let share = |part: f64, all: f64| {
        if all == 0.0 {
            0.0
        } else {
            (part / all).clamp(0.0, 1.0)
        }
    };
    for prefix in memory["prefixes"].as_array_mut().into_iter().flatten() {
        let own = numbers(&prefix["misses_per_second"]);
        let today = share(own[now], of_servers[now]) * of_clients[now];
        let then = (0..limits.len()).map(|column| {
            let of_change = share(own[column] - own[now], of_servers[column] - of_servers[now]);
            let change = of_change * (of_clients[column] - of_clients[now]);
            (today + change).clamp(0.0, of_clients[column])
        });
        prefix["misses_per_second"] = json!(Vec::from_iter(then));
    }
    memory["hit_rates"] = json!(rates);
    memory["hit_rate_ranges"] = json!(Vec::from_iter(rows.iter().map(|row| row.range)));
    let words = |unknown: Unknown| json!({"label": unknown.label(), "why": unknown.explanation()});
    memory["unknown"] = json!(Vec::from_iter(rows.iter().map(|row| row.unknown.map(words))));
    memory["misses_per_second"] = json!(of_clients);
    memory["is_of_clients"] = json!(true);
}

/// Combines the memory limits and `stats forecast` replies of a pool's servers into one estimate for the
/// pool.
pub(super) fn of_pool(servers: &[(u64, Answer)], keys: Keys) -> Value {
    let known: Vec<&Estimate> = servers
        .iter()
        .filter_map(|(_, answer)| match answer {
            Answer::Estimate(estimate) => Some(estimate),
            Answer::NotYet | Answer::Unknown => None,
        })
        .collect();
    if known.len() < servers.len() || known.is_empty() {
        let is_unknown = servers.iter().any(|(_, answer)| *answer == Answer::Unknown);
        return json!({"missing": if is_unknown { "unknown" } else { "not_yet" }});
    }
    let limits = servers.iter().map(|(limit, _)| *limit);
    let limit = match keys {
        Keys::Divided => limits.sum::<u64>(),
        Keys::Copied => limits.min().unwrap_or_default(),
    };
    let limits = dashboard::memory_limits(limit.max(1));
    #[expect(clippy::cast_precision_loss, reason = "a ratio")]
    let factors = limits.map(|other| other as f64 / limit as f64);
    let sum = |of: &dyn Fn(&Estimate) -> f64| known.iter().map(|estimate| of(estimate)).sum::<f64>();
    let gets = sum(&|estimate| estimate.gets_per_second);
    let misses = factors.map(|factor| sum(&|estimate| estimate.misses.at(factor)));
    let prefixes = known[0].prefixes.keys();
    // A key prefix that some server does not report is rarely used, so leave it out.
    let prefixes = prefixes.filter(|prefix| known.iter().all(|one| one.prefixes.contains_key(*prefix)));
    let mut prefixes: Vec<(&String, [f64; 4])> = prefixes
        .map(|prefix| {
            // A prefix has a sample of its own, whose error can make it seem larger than the whole.
            let of = |one: &Estimate, factor| one.prefixes[prefix].at(factor).min(one.misses.at(factor));
            (prefix, factors.map(|factor| sum(&|one| of(one, factor))))
        })
        .collect();
    prefixes.sort_by(|(_, one), (_, other)| other[0].total_cmp(&one[0]));
    let prefixes = prefixes
        .into_iter()
        .map(|(prefix, misses)| json!({"prefix": prefix, "misses_per_second": misses}));
    json!({
        "is_per_server": keys == Keys::Copied,
        "limit_bytes": limit,
        "limits_bytes": limits,
        "hit_rates": misses.map(|misses| 1.0 - misses / gets.max(f64::EPSILON)),
        "misses_per_second": misses,
        "prefixes": prefixes.collect::<Vec<Value>>(),
    })
}

/// Asks a `cache-node` what more or less memory would change. `process` comes from [`Line::read`].
pub(super) async fn ask(line: &mut Line, process: &Process) -> io::Result<Answer> {
    if process.contents_id.is_none() {
        return Ok(Answer::Unknown);
    }
    let mut lines = HashMap::new();
    line.ask(b"stats forecast\r\n").await?;
    let add = |name: &str, value: &str| drop(lines.insert(name.to_owned(), value.to_owned()));
    match line.reply(add).await {
        Ok(()) => Ok(Answer::read(&lines)),
        // A proxy in front of the node may refuse the command.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Answer::Unknown),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde_json::json;

    use super::{Answer, Keys, for_clients, of_pool};

    fn answer(lines: &[(&str, &str)]) -> Answer {
        let lines = lines
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Answer::read(&lines.collect::<HashMap<_, _>>())
    }

    fn estimate(half: &str, double: &str) -> Answer {
        answer(&[
            ("gets_per_second", "100"),
            ("misses_per_second:2", double),
            ("misses_per_second:0.5", half),
            ("misses_per_second:1", "10"),
            ("misses_per_second:0.5:user:1:", half),
            ("misses_per_second:2:user:1:", "0"),
        ])
    }

    #[test]
    fn a_pool_has_the_misses_of_its_servers_together() {
        const GIB: u64 = 1 << 30;
        let servers = [(2 * GIB, estimate("20", "5")), (2 * GIB, estimate("30", "5"))];
        let forecast = of_pool(&servers, Keys::Divided);
        assert_eq!(
            forecast["limits_bytes"],
            json!([3 * GIB, 4 * GIB, 5 * GIB, 8 * GIB])
        );
        // The two test servers miss 20 and 30 times per second with half their memory, and 10 times each with
        // all of it. With three quarters of their memory, interpolation gives 15 + 20 = 35 misses per second.
        assert_eq!(forecast["misses_per_second"], json!([35.0, 20.0, 17.5, 10.0]));
        assert_eq!(forecast["hit_rates"][1], json!(0.9));
        assert_eq!(forecast["prefixes"][0]["prefix"], "user:1:");
        let copied = of_pool(&servers, Keys::Copied);
        assert_eq!(copied["limits_bytes"], json!([GIB, 2 * GIB, 3 * GIB, 4 * GIB]));
        assert_eq!(copied["misses_per_second"], json!([50.0, 20.0, 15.0, 10.0]));
    }

    #[test]
    fn more_memory_saves_nothing_for_a_prefix_whose_keys_are_never_read_twice() {
        let mut memory = json!({
            "limit_bytes": 4, "limits_bytes": [4, 8], "misses_per_second": [200, 120],
            "prefixes": [{"misses_per_second": [100, 100]}, {"misses_per_second": [100, 20]}],
        });
        for_clients(&mut memory, 160.0, |factor| {
            let hit_rate = if factor > 1.0 { 0.75 } else { 0.5 };
            super::Row {
                hit_rate,
                ..Default::default()
            }
        });
        let of_prefix = |place: usize| &memory["prefixes"][place]["misses_per_second"];
        assert_eq!(
            [of_prefix(0), of_prefix(1)],
            [&json!([40.0, 40.0]), &json!([40.0, 0.0])]
        );
    }

    #[test]
    fn nothing_is_estimated_for_servers_that_do_not_know() {
        let known = (1 << 30, estimate("20", "5"));
        let forecast = of_pool(&[known.clone(), (1 << 30, answer(&[]))], Keys::Divided);
        assert_eq!(forecast, json!({"missing": "not_yet"}));
        let forecast = of_pool(&[known, (1 << 30, Answer::Unknown)], Keys::Divided);
        assert_eq!(forecast, json!({"missing": "unknown"}));
        assert_eq!(of_pool(&[], Keys::Divided), json!({"missing": "not_yet"}));
    }
}

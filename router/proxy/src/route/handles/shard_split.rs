//! A PoolRoute's `shard_splits` setting keeps several replicas of a hot shard. Keys of the form
//! `prefix:SHARD:rest` are also stored as `prefix:SHARDaa:rest`, `prefix:SHARDba:rest` and so on. Each router
//! reads its own copy. A delete that goes to all copies waits for all of them and reports any failure.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::all::worst_failure_or_first;
use super::host_id;
use crate::route::engine::task::{join_all, unix};
use crate::route::engine::{
    Answer, Blueprint, Breaks, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// Maximum number of replicas: all two-letter suffixes plus the original shard. Larger values are clamped, as
/// in mcrouter.
const SPLITS_MAX: usize = 26 * 26 + 1;
/// Number of groups into which router hosts are hashed. When a shard's number of replicas changes, the groups
/// switch to the new number one after another.
const HOST_SHARES: usize = 16_384;

/// Number of replicas of a shard, or an object that changes the number over time.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct WrittenSplit {
    /// Number of replicas, with the shard itself. Deletes go to all replicas.
    split_size: Option<NonZeroUsize>,
    old_split_size: Option<NonZeroUsize>,
    new_split_size: Option<NonZeroUsize>,
    /// Start of the change, as a Unix time. The hosts change from the old to the new number one after another.
    #[serde(default)]
    split_start: u64,
    /// How long the change takes, in seconds.
    #[serde(default)]
    migration_period: u64,
    /// Sends deletes to all replicas.
    #[serde(default)]
    fanout_deletes: bool,
}

#[derive(Debug, Clone, PartialEq, serde::Deserialize, schemars::JsonSchema)]
#[serde(from = "WrittenSplit")]
#[schemars(with = "WrittenSplit")]
pub(crate) struct Split {
    before: usize,
    after: usize,
    /// The period, in Unix seconds, in which router hosts switch from `before` to `after` one by one.
    change: Range<u64>,
    /// Deletes are for all copies.
    fanout_deletes: bool,
}

impl From<WrittenSplit> for Split {
    fn from(written: WrittenSplit) -> Self {
        let size = |changing: Option<NonZeroUsize>| {
            let size = written.split_size.or(changing);
            size.map_or(1, NonZeroUsize::get).min(SPLITS_MAX)
        };
        let start = written.split_start;
        Self {
            before: size(written.old_split_size),
            after: size(written.new_split_size),
            change: start..start.saturating_add(written.migration_period),
            fanout_deletes: written.fanout_deletes || written.split_size.is_some(),
        }
    }
}

impl Split {
    /// Returns how many copies of this shard a router in host group `share` uses at Unix time `now`.
    fn size(&self, share: usize, now: u64) -> usize {
        if self.before == self.after || now >= self.change.end {
            return self.after;
        }
        if now < self.change.start {
            return self.before;
        }
        let gone = u128::from(now - self.change.start) * HOST_SHARES as u128;
        let moved = gone / u128::from(self.change.end - self.change.start);
        if (share as u128) < moved {
            self.after
        } else {
            self.before
        }
    }

    fn changes(&self) -> bool {
        self.before != self.after
    }
}

/// Wraps `target` so that the shards named in `splits` have several replicas.
pub(crate) fn blueprint(target: Blueprint, splits: BTreeMap<String, Split>, host: &str) -> Blueprint {
    if splits.is_empty() {
        return target;
    }
    let splits = Arc::new(splits);
    let host = host.to_owned();
    let effect = Effect::to(&target).with_own_keys().breaks(
        Breaks::FreshAmongRouters,
        "has \"shard_splits\", and a set changes only the replica of its own router",
        "use a pool with \"copies\"",
    );
    Blueprint::new(effect, move |builder| {
        Rc::new(ShardSplitRoute {
            target: builder.once(&target),
            splits: Arc::clone(&splits),
            host: host.clone(),
            share: host_id::pick(&host, "", HOST_SHARES),
        })
    })
}

struct ShardSplitRoute {
    target: Handle,
    splits: Arc<BTreeMap<String, Split>>,
    host: String,
    share: usize,
}

/// Finds the shard name in a key. It lies between the first two colons and must end in a digit.
fn shard(key: &[u8]) -> Option<Range<usize>> {
    let part = placement::hashed_part(key);
    let start = memchr::memchr(b':', part)? + 1;
    let end = start + memchr::memchr(b':', &part[start..])?;
    part[start..end].last()?.is_ascii_digit().then_some(start..end)
}

/// Returns the key for copy `number` of a shard. `end` is the offset where the shard name ends.
fn copy_of(key: &[u8], end: usize, number: usize) -> Vec<u8> {
    let letter = |of: usize| b'a' + u8::try_from(of % 26).unwrap_or_default();
    let suffix = [letter(number - 1), letter((number - 1) / 26)];
    [&key[..end], &suffix, &key[end..]].concat()
}

/// The copies of a split shard that a request is sent to.
#[derive(Debug, PartialEq, Eq)]
struct Replicas {
    /// The offset in the key at which the shard's name ends.
    end: usize,
    numbers: Range<usize>,
}

impl ShardSplitRoute {
    /// Returns the copies that a request goes to, or `None` if the key is used unchanged.
    fn replicas(&self, request: &RequestRef<'_>) -> Option<Replicas> {
        let key = request.key;
        let place = shard(key)?;
        let split = self.splits.get(std::str::from_utf8(&key[place.clone()]).ok()?)?;
        let now = if split.changes() { unix().0 } else { 0 };
        let count = split.size(self.share, now);
        let numbers = if request.is_own_delete() {
            0..split.before.max(split.after)
        } else if request.op == Op::Delete && split.fanout_deletes {
            0..count
        } else {
            let own = host_id::pick(&self.host, "", count);
            own..own + 1
        };
        (numbers != (0..1)).then_some(Replicas {
            end: place.end,
            numbers,
        })
    }
}

impl ShardSplitRoute {
    /// Rewrites the request for one copy. Returns `None` if the two-letter suffix makes the key too long.
    fn copy(request: &Rc<OwnedRequest>, end: usize, number: usize) -> Option<Rc<OwnedRequest>> {
        match number {
            0 => Some(Rc::clone(request)),
            number => request.with_key(&copy_of(&request.key, end, number)).map(Rc::new),
        }
    }
}

impl Route for ShardSplitRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let Some(Replicas { end, numbers }) = self.replicas(cx.request) else {
            return Step::Forward(&self.target);
        };
        if numbers.len() > 1 {
            return Step::Task;
        }
        match Self::copy(&cx.request.owned(), end, numbers.start) {
            Some(copy) => Step::Rewrite(copy, &self.target),
            None => Step::Forward(&self.target),
        }
    }

    /// Sends the request to all copies of the shard.
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let replicas = self.replicas(&RequestRef::from(&request));
        let spelled = replicas.and_then(|Replicas { end, numbers }| {
            numbers.map(|number| Self::copy(&request, end, number)).collect()
        });
        let spelled: Vec<_> = spelled.unwrap_or_else(|| vec![Rc::clone(&request)]);
        let asked = spelled.iter().map(|copy| cx.ask(&self.target, copy)).collect();
        Box::pin(async move {
            let reply = worst_failure_or_first(join_all(asked).await);
            reply.unwrap_or_else(|| Reply::nothing(&request)).naming(&request)
        })
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(match self.replicas(request) {
            None => "shard_splits: one replica".into(),
            Some(Replicas { numbers, .. }) if numbers.len() == 1 => {
                format!("shard_splits: replica {}", numbers.start).into()
            }
            Some(Replicas { numbers, .. }) => format!("shard_splits: all {} replicas", numbers.len()).into(),
        })
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests {
    use super::{HOST_SHARES, Split, copy_of, shard};
    use crate::route::tree::testing::{Recording, tree};

    fn route(splits: &str) -> Recording {
        tree(&format!(
            r#"{{"type": "PoolRoute", "pool": "A", "shard_splits": {splits}}}"#
        ))
    }

    fn asked(tree: &Recording, line: &str) -> Vec<String> {
        let story = tree.play(line, &[("a", &["DELETED~"])]);
        let lines = story.lines().filter_map(|line| line.strip_prefix("a: "));
        let mut asked: Vec<String> = lines.map(str::to_owned).collect();
        asked.sort_unstable();
        asked
    }

    #[test]
    fn a_shard_stands_between_two_colons_and_ends_in_a_digit() {
        for (key, expected) in [
            ("p:1:rest", Some("1")),
            ("p:ab12:rest:more", Some("ab12")),
            ("p:1", None),
            ("p:x:rest", None),
            ("p::rest", None),
            ("plain", None),
            ("p:1|#|:rest", None),
        ] {
            let found = shard(key.as_bytes()).map(|place| &key[place]);
            assert_eq!(found, expected, "{key}");
        }
        for (number, copy) in [(1, "p:1aa:r"), (2, "p:1ba:r"), (26, "p:1za:r"), (27, "p:1ab:r")] {
            assert_eq!(copy_of(b"p:1:r", 3, number), copy.as_bytes());
        }
    }

    #[test]
    fn a_delete_is_for_all_copies_of_a_split_shard_and_others_have_one() {
        let tree = route(r#"{"1": 3, "2": {"new_split_size": 3}, "3": 1}"#);
        assert_eq!(
            asked(&tree, "delete p:1:r~"),
            ["delete p:1:r~", "delete p:1aa:r~", "delete p:1ba:r~"]
        );
        assert_eq!(
            asked(&tree, "delete p:2:r~").len(),
            1,
            "it does not say fanout_deletes"
        );
        assert_eq!(tree.goes("delete p:3:r~"), "a");
        assert_eq!(tree.goes("delete p:4:r~"), "a");
        let long = format!("delete p:1:{}~", "r".repeat(246));
        assert_eq!(asked(&tree, &long), [long]);
    }

    #[test]
    fn a_get_is_for_this_hosts_copy_and_answered_by_the_keys_own_name() {
        let hosts = ["a", "b", "c", "d", "e", "f", "g", "h"];
        let config = format!(
            r#"{{{}, "route": {{"type": "PoolRoute", "pool": "A", "shard_splits": {{"1": 5}}}}}}"#,
            crate::route::tree::testing::POOLS
        );
        let replicas: std::collections::HashSet<String> = hosts
            .iter()
            .map(|host| {
                let defaults = crate::route::config::defaults::Defaults {
                    host_id: (*host).to_owned(),
                    ..Default::default()
                };
                let tree = Recording::with(&config, &defaults);
                let story = tree.play("get p:1:r~", &[("a", &["VALUE any 0 1~x~END~"])]);
                let (asked, answer) = story.split_once('\n').expect("a question and an answer");
                assert!(answer.ends_with("=> VALUE p:1:r 0 1~x~END~") || asked == "a: get p:1:r~");
                asked.to_owned()
            })
            .collect();
        assert!(replicas.len() > 2, "hosts take different copies: {replicas:?}");
    }

    #[test]
    fn hosts_change_one_after_the_other() {
        let split = Split {
            before: 2,
            after: 5,
            change: 1000..2000,
            fanout_deletes: true,
        };
        for (share, now, size) in [
            (0, 999, 2),
            (0, 1001, 5),
            (HOST_SHARES - 1, 1999, 2),
            (HOST_SHARES - 1, 2000, 5),
            (HOST_SHARES / 2, 1499, 2),
            (HOST_SHARES / 2, 1501, 5),
        ] {
            assert_eq!(split.size(share, now), size, "host {share} at {now}");
        }
    }

    #[test]
    fn invalid_splits_are_reported_with_their_path() {
        for (splits, complaint) in [
            ("7", "route.shard_splits: expected an object"),
            (r#"{"1": 0}"#, "route.shard_splits.1: "),
            (r#"{"1": "3x"}"#, "route.shard_splits.1: "),
            (r#"{"1": {"new_splt_size": 3}}"#, "did you mean `new_split_size`?"),
            (
                r#"{"1": {"split_start": -1}}"#,
                "route.shard_splits.1.split_start: ",
            ),
        ] {
            let config = format!(
                r#"{{{}, "route": {{"type": "PoolRoute", "pool": "A", "shard_splits": {splits}}}}}"#,
                crate::route::tree::testing::POOLS
            );
            let source = config_file::parse(&config).expect("JSON");
            let error = crate::route::tree::Config::for_tests(source).err().expect("odd");
            assert!(error.to_string().contains(complaint), "{splits}: {error}");
        }
    }
}

//! Merges the servers' `stats` replies, so that the cluster looks like one memcached.

use ahash::AHashMap;
use protocol::encode::response as lines;

use super::listings::names_own_item;
use crate::route::handles::all::worst;
use crate::stats::{OF_SERVERS, Stats};
use crate::wire::reply::{Kind, Reply};

/// Whether a `stats` group is a list that each server makes by walking its items or connections.
///
/// The group becomes a part of a line for the servers. A binary client can put any bytes into it.
pub(super) fn is_of_servers(group: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b' ';
    matches!(
        group.split(|byte| *byte == b' ').next(),
        Some(b"sizes" | b"conns" | b"cachedump" | b"detail")
    ) && group.iter().all(is_plain)
}

/// Whether a `stats` group changes a setting of the servers, as `stats detail on` does.
pub(super) fn changes_servers(group: &[u8]) -> bool {
    let mut words = group.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    words.next() == Some(b"detail") && words.next() != Some(b"dump")
}

/// How two servers' values of a statistic are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StatMerge {
    Sum,
    /// The largest of the servers' values is reported. This is used for chunk sizes and ages, whose sum would
    /// be meaningless.
    Maximum,
}

impl StatMerge {
    /// Chooses how to merge a statistic by the last part of its name, as in `items:5:age` or `1:chunk_size`.
    fn of(name: &[u8]) -> Self {
        match name.rsplit(|byte| *byte == b':').next().unwrap_or_default() {
            b"age" | b"age_hot" | b"age_warm" | b"evicted_time" | b"chunk_size" | b"chunks_per_page"
            | b"active_slabs" => Self::Maximum,
            _ => Self::Sum,
        }
    }

    fn merge(self, one: u64, other: u64) -> u64 {
        match self {
            Self::Sum => one.saturating_add(other),
            Self::Maximum => one.max(other),
        }
    }
}

/// A value in a `STAT` line. Numbers of several servers are merged. Text is taken from the first server.
#[derive(Debug)]
enum Word {
    Number(u64),
    Text(Vec<u8>),
}

/// The merged lines in order of first appearance, such as `STAT name 5` or
/// `PREFIX name get 5 hit 2 set 1 del 0`.
#[derive(Debug, Default)]
struct List {
    lines: Vec<(Vec<u8>, Vec<Word>)>,
    places: AHashMap<Vec<u8>, usize>,
}

/// The reply of a server, if it is a list.
pub(super) fn list_in(reply: &Reply) -> Option<&[u8]> {
    match reply {
        Reply::Encoded {
            kind: Kind::Ok,
            bytes,
            ..
        } if bytes.ends_with(lines::END) => Some(bytes),
        _ => None,
    }
}

/// Whether a line is the `mem_requested` of `stats slabs`, which older servers have. Newer ones have it in `stats items`,
/// and memcached_exporter reports nothing at all if it finds both.
fn is_misplaced(line: &[u8]) -> bool {
    let name = line.strip_prefix(b"STAT ").unwrap_or_default();
    let class_bytes = name.iter().take_while(|byte| byte.is_ascii_digit()).count();
    name[class_bytes..].starts_with(b":mem_requested ")
}

impl List {
    fn of(replies: &[Reply]) -> Option<Self> {
        let mut list = None;
        for reply in replies.iter().filter_map(list_in) {
            let list: &mut Self = list.get_or_insert_default();
            let lines = reply.split(|byte| *byte == b'\n');
            let lines = lines.filter(|line| !names_own_item(line) && !is_misplaced(line));
            lines.for_each(|line| list.add(line.trim_ascii_end()));
        }
        list
    }

    fn add(&mut self, line: &[u8]) {
        let mut words = line.split(|byte| *byte == b' ');
        let (Some(kind), Some(name)) = (words.next(), words.next()) else {
            return;
        };
        let words = words.map(|word| {
            let number = std::str::from_utf8(word).ok().and_then(|text| text.parse().ok());
            number.map_or_else(|| Word::Text(word.to_vec()), Word::Number)
        });
        let name = [kind, name].join(&b' ');
        let Some(place) = self.places.get(&name) else {
            self.places.insert(name.clone(), self.lines.len());
            self.lines.push((name, words.collect()));
            return;
        };
        // Several servers list a key that has replicas.
        let merge = if kind == b"ITEM" {
            StatMerge::Maximum
        } else {
            StatMerge::of(&name)
        };
        for (known, word) in self.lines[*place].1.iter_mut().zip(words) {
            if let (Word::Number(known), Word::Number(number)) = (known, word) {
                *known = merge.merge(*known, number);
            }
        }
    }

    fn number(&self, name: &str) -> Option<u64> {
        let place = self.places.get(format!("STAT {name}").as_bytes())?;
        match self.lines[*place].1.first()? {
            Word::Number(number) => Some(*number),
            Word::Text(_) => None,
        }
    }

    fn into_reply(self) -> Reply {
        let mut text = Vec::new();
        for (name, words) in self.lines {
            text.extend_from_slice(&name);
            for word in words {
                text.push(b' ');
                match word {
                    Word::Number(number) => text.extend_from_slice(number.to_string().as_bytes()),
                    Word::Text(word) => text.extend_from_slice(&word),
                }
            }
            text.extend_from_slice(protocol::encode::CRLF);
        }
        text.extend_from_slice(lines::END);
        Reply::encoded(Kind::Ok, text.into())
    }
}

/// Merges the servers' replies and skips failed servers. If no server returned a list, returns the worst
/// reply. `counter` gives the sums that must not fall.
pub(super) fn merged(replies: Vec<Reply>, counter: impl Fn(&str) -> Option<u64>) -> Reply {
    let mut list = match (List::of(&replies), worst(replies)) {
        (None, Some(failure)) => return failure,
        (list, _) => list.unwrap_or_default(),
    };
    for (name, words) in &mut list.lines {
        let name = str::from_utf8(name)
            .ok()
            .and_then(|name| name.strip_prefix("STAT "));
        if let Some(sum) = name.and_then(&counter) {
            *words = vec![Word::Number(sum)];
        }
    }
    list.into_reply()
}

/// Returns the router's own statistics, with the servers' totals filled in.
pub(super) fn general(mut own: Stats, replies: &[Reply], counter: impl Fn(&str) -> Option<u64>) -> Stats {
    let servers = List::of(replies).unwrap_or_default();
    for (name, value) in &mut own {
        if OF_SERVERS.contains(&name.as_str()) {
            let total = counter(name).or_else(|| servers.number(name));
            *value = total.unwrap_or(0).to_string();
        }
    }
    own
}

/// The longest reply to the plain `stats`. collectd reads 4,096 bytes, and needs a zero byte behind them.
const PLAIN_MAX_BYTES: usize = 4095;

/// Cuts a list to [`PLAIN_MAX_BYTES`]. Text is shortened, and a number without room is left out.
pub(super) fn fitted(mut stats: Stats) -> Stats {
    let mut room = PLAIN_MAX_BYTES - lines::END.len();
    stats.retain_mut(|(name, value)| {
        let frame = "STAT  \r\n".len() + name.len();
        if value.parse::<f64>().is_err() {
            value.truncate(value.floor_char_boundary(room.saturating_sub(frame)));
        }
        let fits = !value.is_empty() && frame + value.len() <= room;
        if fits {
            room -= frame + value.len();
        }
        fits
    });
    stats
}

/// Formats statistics as a `stats` reply.
pub(super) fn listed(stats: Stats) -> Vec<u8> {
    let lines = stats
        .into_iter()
        .map(|(name, value)| format!("STAT {name} {value}\r\n"));
    let mut text: String = lines.collect();
    text.push_str("END\r\n");
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use servers::server::FailureReply;

    use super::{PLAIN_MAX_BYTES, fitted, general, listed};
    use crate::wire::failure::UpstreamError;
    use crate::wire::reply::{Kind, Reply};

    fn merged(replies: Vec<Reply>) -> Reply {
        super::merged(replies, |name| (name == "1:get_hits").then_some(77))
    }

    fn reply_of(text: &'static str) -> Reply {
        Reply::said(Kind::Ok, text.as_bytes())
    }

    fn text_of(reply: Reply) -> String {
        match reply {
            Reply::Encoded { bytes, .. } => String::from_utf8_lossy(&bytes).replace("\r\n", "~"),
            Reply::Failed { error, .. } => error.name().to_owned(),
        }
    }

    const DOWN: Reply = Reply::Failed {
        error: UpstreamError::Timeout,
        gets: FailureReply::Miss,
    };

    #[test]
    fn numbers_are_summed_sizes_and_ages_are_not_and_the_silent_are_left_out() {
        let one = reply_of("STAT items:1:number 5\r\nSTAT items:1:age 90\r\nSTAT 1:chunk_size 96\r\nEND\r\n");
        let two = reply_of(
            "STAT items:1:number 7\r\nSTAT items:2:number 1\r\nSTAT items:1:age 60\r\nSTAT 1:chunk_size 96\r\nEND\r\n",
        );
        assert_eq!(
            text_of(merged(vec![one, DOWN, two])),
            "STAT items:1:number 12~STAT items:1:age 90~STAT 1:chunk_size 96~STAT items:2:number 1~END~"
        );
    }

    #[test]
    fn counters_are_the_kept_sums_and_mem_requested_stands_only_with_the_items() {
        let slabs = reply_of("STAT 1:get_hits 5\r\nSTAT 1:mem_requested 9\r\nEND\r\n");
        assert_eq!(text_of(merged(vec![slabs])), "STAT 1:get_hits 77~END~");
        let items = reply_of("STAT items:1:mem_requested 9\r\nEND\r\n");
        assert_eq!(text_of(merged(vec![items])), "STAT items:1:mem_requested 9~END~");
    }

    #[test]
    fn a_long_list_is_cut_without_changing_a_number() {
        let numbers = |count| (0..count).map(|place| (format!("n{place}"), u64::MAX.to_string()));
        let error = ("error".to_owned(), "é".repeat(5000));
        for count in 0..200 {
            let list = fitted(numbers(count).chain([error.clone()]).collect());
            let kept = list.iter().filter(|(name, _)| name != "error");
            assert!(kept.clone().all(|(_, value)| value.parse() == Ok(u64::MAX)));
            assert!(count > 100 || (kept.count(), list.len()) == (count, count + 1));
            assert!(listed(list).len() <= PLAIN_MAX_BYTES);
        }
    }

    #[test]
    fn words_stand_as_the_first_server_says_them() {
        for (one, two, both) in [
            (
                "STAT sizes_status disabled\r\nEND\r\n",
                "STAT sizes_status enabled\r\nEND\r\n",
                "STAT sizes_status disabled~END~",
            ),
            (
                "PREFIX 7 get 2 hit 1 set 1 del 0\r\nEND\r\n",
                "PREFIX 7 get 1 hit 1 set 0 del 0\r\nPREFIX 8 get 1 hit 1 set 0 del 0\r\nEND\r\n",
                "PREFIX 7 get 3 hit 2 set 1 del 0~PREFIX 8 get 1 hit 1 set 0 del 0~END~",
            ),
            (
                "ITEM a [1 b; 0 s]\r\nEND\r\n",
                "ITEM b [2 b; 0 s]\r\nEND\r\n",
                "ITEM a [1 b; 0 s]~ITEM b [2 b; 0 s]~END~",
            ),
            ("OK\r\n", "OK\r\n", "OK~"),
        ] {
            assert_eq!(text_of(merged(vec![reply_of(one), reply_of(two)])), both);
        }
    }

    #[test]
    fn without_any_answer_the_worst_error_is_returned_and_without_servers_nothing() {
        assert_eq!(text_of(merged(vec![DOWN])), UpstreamError::Timeout.name());
        let refused = Reply::said(Kind::UnknownCommand, b"ERROR\r\n");
        assert_eq!(text_of(merged(vec![DOWN, refused])), "ERROR~");
        assert_eq!(text_of(merged(Vec::new())), "END~");
    }

    #[test]
    fn the_routers_own_numbers_have_those_of_its_servers_among_them() {
        let own = || {
            let stats = [("pid", "7"), ("bytes", "0"), ("evictions", "0")];
            stats
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec()
        };
        let server = || reply_of("STAT pid 8\r\nSTAT bytes 100\r\nSTAT version 1.6.18\r\nEND\r\n");
        let text = |replies: &[Reply]| {
            let list = general(own(), replies, |name| (name == "evictions").then_some(3));
            String::from_utf8_lossy(&listed(list)).replace("\r\n", "~")
        };
        assert_eq!(
            text(&[server(), DOWN, server()]),
            "STAT pid 7~STAT bytes 200~STAT evictions 3~END~"
        );
        assert_eq!(text(&[DOWN]), "STAT pid 7~STAT bytes 0~STAT evictions 3~END~");
    }
}

//! Describes the servers from which a recording was made. It is stored as comment lines below the CSV header:
//!
//! ```text
//! # recording keep=1 hash=ketama
//! # server name=a:11211 program=memcached recorded=true memory=67108864 used=… items=… gets=… hits=… …
//! ```

use std::collections::HashMap;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use placement::HashKind;

use super::HEADER;

/// Bytes that would end a field of a comment line or of a CSV row.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b',').add(b'"').add(b'%').add(b'=');
/// No server stores an item in fewer bytes. The time of a forecast grows with the items for each byte.
const ITEM_BYTES_MIN: f64 = 8.0;

/// The state of one server, and its counters while it was observed.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Server {
    /// The server's name as clients use it for hashing keys to servers.
    pub name: String,
    pub is_cache_node: bool,
    /// Whether the recording holds this server's requests.
    pub is_recorded: bool,
    /// The memory limit, the part of it that is in use, and the flash beside it, in bytes.
    pub memory: f64,
    pub used: f64,
    pub flash: f64,
    pub items: f64,
    pub gets: f64,
    pub hits: f64,
    pub evictions: f64,
    /// The number of deletes that `watch` reported as gets, as old memcached versions do.
    pub hidden_deletes: f64,
    /// Events that the server dropped from its log.
    pub lost: f64,
    /// The gets that the server had answered since its start, when the observation began.
    pub earlier_gets: Option<f64>,
}

/// The servers from which a recording was made, with their hash function and the fraction of keys recorded.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct About {
    /// All known servers, in the order of the clients' server list.
    pub servers: Vec<Server>,
    /// The hash that places the keys, if it is known.
    pub hash: Option<HashKind>,
    /// The share of the keys of each recorded server that the recording holds.
    pub keep: f64,
}

impl Server {
    fn numbers(&mut self) -> [(&'static str, &mut f64); 9] {
        [
            ("memory", &mut self.memory),
            ("used", &mut self.used),
            ("flash", &mut self.flash),
            ("items", &mut self.items),
            ("gets", &mut self.gets),
            ("hits", &mut self.hits),
            ("evictions", &mut self.evictions),
            ("hidden_deletes", &mut self.hidden_deletes),
            ("lost", &mut self.lost),
        ]
    }

    fn line(&self) -> String {
        let name = utf8_percent_encode(&self.name, ESCAPED);
        let program = if self.is_cache_node {
            "cache-node"
        } else {
            "memcached"
        };
        let mut copy = self.clone();
        let numbers = copy.numbers().map(|(name, number)| format!(" {name}={number}"));
        let recorded = self.is_recorded;
        let numbers = numbers.concat();
        let earlier = self
            .earlier_gets
            .map_or_else(String::new, |gets| format!(" earlier_gets={gets}"));
        format!("# server name={name} program={program} recorded={recorded}{earlier}{numbers}\n")
    }

    fn read(fields: &HashMap<&str, String>) -> Option<Self> {
        let read = |name: &str| {
            fields
                .get(name)?
                .parse()
                .ok()
                .filter(|number| (0.0..1e16).contains(number))
        };
        let mut server = Self {
            name: fields.get("name")?.clone(),
            is_cache_node: fields.get("program")? == "cache-node",
            is_recorded: fields.get("recorded")?.parse().ok()?,
            earlier_gets: read("earlier_gets"),
            ..Self::default()
        };
        for (name, number) in server.numbers() {
            *number = read(name)?;
        }
        let has_room = server.items * ITEM_BYTES_MIN <= server.memory + server.flash;
        (server.memory > 0.0 && has_room && server.hits <= server.gets).then_some(server)
    }
}

fn fields(line: &str) -> HashMap<&str, String> {
    let pairs = line
        .trim_end_matches(',')
        .split(' ')
        .filter_map(|field| field.split_once('='));
    pairs
        .map(|(name, value)| (name, percent_decode_str(value).decode_utf8_lossy().into_owned()))
        .collect()
}

impl About {
    /// Sums a per-server statistic, selected by `of`, over all servers.
    pub(crate) fn sum(&self, of: impl Fn(&Server) -> f64) -> f64 {
        self.servers.iter().map(of).sum()
    }

    /// Returns the fraction of a statistic's total, such as gets, that comes from the recorded servers.
    pub(crate) fn recorded_share(&self, of: impl Fn(&Server) -> f64) -> f64 {
        let recorded = self.servers.iter().filter(|server| server.is_recorded);
        recorded.map(&of).sum::<f64>() / self.sum(&of)
    }

    /// Whether all servers are stock memcached.
    pub(crate) fn is_memcached(&self) -> bool {
        self.servers.iter().all(|server| !server.is_cache_node)
    }

    /// The share of the fleet's keys that the recording holds.
    pub(crate) fn share_of_keys(&self) -> f64 {
        let share = self.recorded_share(|server| server.items);
        self.keep
            * if share > 0.0 {
                share
            } else {
                self.recorded_share(|_| 1.0)
            }
    }

    /// Inserts the comment lines that describe the servers into the CSV text from [`trace`](super::trace()).
    #[must_use]
    pub(crate) fn added_to(&self, trace: &str) -> String {
        let hash = self
            .hash
            .map_or_else(|| "unknown".to_owned(), |hash| hash.to_string());
        let hash = utf8_percent_encode(&hash, ESCAPED);
        let servers: String = self.servers.iter().map(Server::line).collect();
        let rows = trace.strip_prefix(HEADER).unwrap_or(trace);
        format!(
            "{HEADER}# recording keep={} hash={hash}\n{servers}{rows}",
            self.keep
        )
    }

    /// Reads the comment lines of a recording. Returns `None` for a trace without them.
    ///
    /// # Errors
    /// Returns the number of a damaged line.
    pub(crate) fn read(text: &str) -> Result<Option<Self>, usize> {
        let mut lines = (1_usize..).zip(text.lines()).skip(1);
        let Some(first) = lines
            .next()
            .and_then(|(_, line)| line.strip_prefix("# recording "))
        else {
            return Ok(None);
        };
        let first = fields(first);
        let keep = first.get("keep").and_then(|keep| keep.parse().ok());
        let servers = lines.map_while(|(number, line)| Some((number, line.strip_prefix("# server ")?)));
        let servers = servers.map(|(number, line)| Server::read(&fields(line)).ok_or(number));
        let about = Self {
            keep: keep.filter(|keep| *keep > 0.0 && *keep <= 1.0).ok_or(2_usize)?,
            hash: first.get("hash").and_then(|hash| hash.parse().ok()),
            servers: servers.collect::<Result<_, _>>()?,
        };
        let has_requests = about.servers.iter().any(|server| server.is_recorded);
        has_requests.then_some(Some(about)).ok_or(3)
    }
}

#[cfg(test)]
mod tests {
    use super::{About, HEADER, HashKind, Server};
    use crate::workload::trace::Trace;

    #[test]
    fn a_recording_carries_its_fleet_and_is_still_a_trace() {
        let server = |name: &str, is_recorded| Server {
            name: name.to_owned(),
            is_recorded,
            memory: 64.0,
            gets: 10.0,
            earlier_gets: is_recorded.then_some(500.0),
            ..Server::default()
        };
        let about = About {
            servers: vec![server("a, \"b\"=\n%2C", true), server("c:11211", false)],
            hash: Some(HashKind::Ch3),
            keep: 0.25,
        };
        let text = about.added_to(&format!("{HEADER}0.000,key,50,get,,hit,0\n"));
        assert_eq!(About::read(&text), Ok(Some(about.clone())));
        assert_eq!(about.recorded_share(|server| server.gets), 0.5);
        assert_eq!(Trace::of("recording", text.as_bytes()).unwrap().rows.len(), 1);
        assert_eq!(About::read(&text.replace("gets=10", "gets=NaN")), Err(3));
        assert_eq!(About::read(&text.replace("items=0", "items=1e15")), Err(3));
        assert_eq!(
            About::read("time_s,key,size,op,ttl\n0.000,key,50,get,\n"),
            Ok(None)
        );
    }
}

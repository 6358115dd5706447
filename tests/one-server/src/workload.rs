//! Makes up the requests of several connections, so that they meet at a few keys, and records the replies.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use crate::command::{Command, Mode, Outcome, Request, Ttl, Unique, Value};
use crate::history::{History, Moment, Record};
use crate::model::{Allowances, Servers};
use crate::{binary, text};

/// How many keys are in use at a time.
const KEYS: usize = 12;
/// A key gives way to a new one after this many requests, or writes with an unknown outcome. The search would
/// otherwise take long.
const REQUESTS_MAX: usize = 80;
const UNCERTAIN_MAX: usize = 3;
const PIPELINE_MAX: usize = 3;
const TTLS: [Ttl; 4] = [0, 0, 50_000, 200_000];

/// Returns a random number below its argument.
type Dice<'d> = &'d mut dyn FnMut(usize) -> usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Classic and meta commands.
    Text,
    Binary,
}

/// What applications keep under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Value,
    Counter,
    Lock,
}

#[derive(Debug)]
struct Key {
    name: String,
    purpose: Purpose,
    history: History,
    /// The latest cas uniques that any connection has got.
    uniques: VecDeque<Unique>,
}

/// The requests of one connection that wait for their replies.
#[derive(Debug)]
pub struct Connection {
    number: usize,
    protocol: Protocol,
    /// Each request, with the number of each of its keys and its place in that key's history.
    waiting: VecDeque<(Request, Vec<(usize, usize)>)>,
    input: Vec<u8>,
}

impl Connection {
    /// How many requests have no reply yet.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// A reply that one server could not have given.
#[derive(Debug)]
pub struct Violation {
    /// When the first request for the key was sent, and when the wrong reply came.
    pub since: Duration,
    pub at: Duration,
    story: String,
    follows_overlap_in_mirrors: bool,
}

impl Violation {
    /// Whether the key is mirrored, and two of its writes have overlapped before the wrong reply.
    pub const fn follows_overlap_in_mirrors(&self) -> bool {
        self.follows_overlap_in_mirrors
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.story)
    }
}

#[derive(Debug)]
pub struct Workload {
    prefix: String,
    keys: Vec<Key>,
    /// The numbers of the keys in use, and the places among them of the two that get the next requests.
    in_use: Vec<usize>,
    focus: [usize; 2],
    order: u64,
    connections: usize,
}

impl Workload {
    /// All keys begin with `prefix`, and must be missing at the start.
    pub fn new(prefix: &str) -> Self {
        let mut workload = Self {
            prefix: prefix.to_owned(),
            keys: Vec::new(),
            in_use: Vec::new(),
            focus: [0, 1],
            order: 0,
            connections: 0,
        };
        workload.in_use = (0..KEYS).map(|place| workload.new_key(place)).collect();
        workload
    }

    fn new_key(&mut self, place: usize) -> usize {
        let purpose = [Purpose::Value, Purpose::Counter, Purpose::Value, Purpose::Lock][place % 4];
        self.keys.push(Key {
            name: format!("{}{}", self.prefix, self.keys.len()),
            purpose,
            history: History::default(),
            uniques: VecDeque::new(),
        });
        self.keys.len() - 1
    }

    /// Call it for each new socket. The requests of a dropped connection stay without replies.
    pub fn connect(&mut self, protocol: Protocol) -> Connection {
        self.connections += 1;
        Connection {
            number: self.connections,
            protocol,
            waiting: VecDeque::new(),
            input: Vec::new(),
        }
    }

    /// Chooses the keys at which the connections meet from now on.
    pub fn shift_focus(&mut self, dice: Dice<'_>) {
        self.focus = [dice(KEYS), dice(KEYS)];
    }

    fn key_at(&mut self, place: usize) -> usize {
        let records = &self.keys[self.in_use[place]].history.records;
        let uncertain = records.iter().filter(|record| record.is_uncertain_write());
        // Writes that are still under way count too, up to the pipelines of three connections.
        let is_doubtful = uncertain.clone().count() >= UNCERTAIN_MAX + 2 * PIPELINE_MAX
            || uncertain.filter(|record| record.answer.is_some()).count() >= UNCERTAIN_MAX;
        if records.len() >= REQUESTS_MAX || is_doubtful {
            self.in_use[place] = self.new_key(place);
        }
        self.in_use[place]
    }

    fn now(&mut self, time: Duration) -> Moment {
        self.order += 1;
        Moment {
            order: self.order,
            time,
        }
    }

    fn command(&self, key: &Key, protocol: Protocol, dice: Dice<'_>) -> Command {
        let ttl = if dice(40) == 0 { -1 } else { TTLS[dice(TTLS.len())] };
        let data = match key.purpose {
            Purpose::Counter => (self.order * 1000 + 1).to_string(),
            Purpose::Value | Purpose::Lock => format!("v{}.", self.order),
        };
        let flags = u32::try_from(self.order % 1000).unwrap_or_default();
        let store = |mode| Command::Store(mode, Value { data, flags, ttl });
        let unique = key.uniques.get(usize::from(dice(4) == 0)).copied();
        let count = Command::Count {
            delta: [1, 1, 7, -3][dice(4)],
            initial: (dice(3) == 0).then_some(self.order * 1000 + 500),
        };
        match (key.purpose, dice(20)) {
            (_, 0..5) => Command::Get,
            (Purpose::Lock, 5..13) => store(Mode::Add),
            (Purpose::Lock, 13..18) => Command::Delete(None),
            (Purpose::Counter, 5..15) => count,
            (Purpose::Counter, 15) | (Purpose::Value, 5..8) => store(Mode::Set),
            (Purpose::Counter, 16) | (Purpose::Value, 8) => store(Mode::Add),
            (Purpose::Counter, 17) | (Purpose::Value, 9..12) => store(unique.map_or(Mode::Set, Mode::Cas)),
            (Purpose::Value, 12) => store(Mode::Replace),
            (Purpose::Value, 13..16) => store([Mode::Append, Mode::Prepend][dice(2)]),
            (Purpose::Value, 16) if protocol == Protocol::Text && dice(2) == 0 => {
                [Command::Invalidate, Command::Lease, count][dice(3)].clone()
            }
            (Purpose::Value, 16..18) => Command::Delete(None),
            (_, 18) if dice(2) == 0 => Command::GetAndTouch(ttl),
            (_, 18) => Command::Touch(ttl),
            _ => Command::Delete(unique),
        }
    }

    fn record(
        &mut self,
        connection: &mut Connection,
        request: Request,
        keys: &[usize],
        time: Duration,
    ) -> Vec<u8> {
        let (bytes, text) = match connection.protocol {
            Protocol::Text => {
                let text = text::encode(&request);
                (text.clone().into_bytes(), text.trim_end().replace("\r\n", " "))
            }
            Protocol::Binary => (binary::encode(&request), format!("binary {:?}", request.command)),
        };
        let record = Record {
            command: request.command.clone(),
            text,
            connection: connection.number,
            sent: self.now(time),
            answer: None,
        };
        let places = keys.iter().map(|key| {
            let records = &mut self.keys[*key].history.records;
            records.push(record.clone());
            (*key, records.len() - 1)
        });
        connection.waiting.push_back((request, places.collect()));
        bytes
    }

    /// Makes up one request or a few pipelined ones. Send the bytes after this call.
    pub fn send(&mut self, connection: &mut Connection, time: Duration, dice: Dice<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..[1, 1, 2, PIPELINE_MAX][dice(4)] {
            let mut keys = vec![self.key_at(self.focus[usize::from(dice(4) == 0)])];
            let command = self.command(&self.keys[keys[0]], connection.protocol, dice);
            let is_meta = command.has_meta_form_only() || dice(2) == 0;
            if command == Command::Get && !is_meta && dice(2) == 0 {
                // Keys that are no longer in use must not change either.
                keys.extend([self.key_at(self.focus[1]), dice(self.keys.len())]);
                keys.sort_unstable();
                keys.dedup();
            }
            let request = Request {
                command,
                keys: keys.iter().map(|key| self.keys[*key].name.clone()).collect(),
                is_meta,
                wants_unique: dice(3) > 0,
            };
            bytes.extend(self.record(connection, request, &keys, time));
        }
        bytes
    }

    /// Makes a get of every key that has been used.
    pub fn send_last_reads(&mut self, connection: &mut Connection, time: Duration) -> Vec<u8> {
        let request = Request {
            command: Command::Get,
            keys: self.keys.iter().map(|key| key.name.clone()).collect(),
            is_meta: false,
            wants_unique: false,
        };
        self.record(connection, request, &Vec::from_iter(0..self.keys.len()), time)
    }

    /// Takes bytes that the connection has received.
    pub fn receive(&mut self, connection: &mut Connection, bytes: &[u8], time: Duration) {
        connection.input.extend_from_slice(bytes);
        let parse = match connection.protocol {
            Protocol::Text => text::parse,
            Protocol::Binary => binary::parse,
        };
        while let Some((request, places)) = connection.waiting.front()
            && let Some((replies, used)) = parse(request, &connection.input)
        {
            let now = self.now(time);
            for ((key, source), reply) in places.iter().copied().zip(replies) {
                let key = &mut self.keys[key];
                let has_item = matches!(
                    reply.outcome,
                    Outcome::Hit(_) | Outcome::Done | Outcome::Number(_)
                );
                let is_delete = matches!(request.command, Command::Delete(_));
                if let Some(number) = reply
                    .unique
                    .filter(|number| *number != 0 && has_item && !is_delete)
                {
                    key.uniques.push_front(Unique { number, source });
                    key.uniques.truncate(2);
                }
                key.history.records[source].answer = Some((now, reply.outcome));
            }
            connection.input.drain(..used);
            connection.waiting.pop_front();
        }
    }

    /// Returns the first wrong reply of each key that has one.
    pub fn check(&self, allowances: Allowances) -> Vec<Violation> {
        self.check_with_mirrors(allowances, |_| false)
    }

    /// The same if some keys are mirrored: each write goes to several servers at once, and a get reads any of them.
    pub fn check_with_mirrors(
        &self,
        allowances: Allowances,
        is_mirrored: impl Fn(&str) -> bool,
    ) -> Vec<Violation> {
        let violation = |key: &Key| {
            let servers = match is_mirrored(&key.name) {
                true => Servers::Mirrors,
                false => Servers::One,
            };
            let wrong = key.history.first_wrong(allowances, servers)?;
            Some(Violation {
                follows_overlap_in_mirrors: servers == Servers::Mirrors
                    && key.history.has_overlapping_writes(wrong.0),
                since: key.history.records[0].sent.time,
                at: wrong.0.time,
                story: format!(
                    "no server gives these replies for {}:{}",
                    key.name,
                    key.history.tell(wrong)
                ),
            })
        };
        self.keys.iter().filter_map(violation).collect()
    }

    /// How many replies of each kind have come, so that a test can tell that it has checked something.
    pub fn outcomes(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        let records = self.keys.iter().flat_map(|key| &key.history.records);
        for (_, outcome) in records.filter_map(|record| record.answer.as_ref()) {
            let name = match outcome {
                Outcome::Hit(_) => "hit",
                Outcome::Done => "done",
                Outcome::Number(_) => "number",
                Outcome::Absent => "absent",
                Outcome::Conflict => "conflict",
                Outcome::NotNumeric => "not numeric",
                Outcome::Error(_) => "error",
            };
            *counts.entry(name).or_default() += 1;
        }
        counts
    }
}

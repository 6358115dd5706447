//! What the clients wrote and read, and whether a read was allowed.
//!
//! A value is **old** if its write had settled before another write began, and that write was acknowledged before
//! the read began. A write settles when it is answered, even with an error, or when somebody reads its value. A
//! write that was never answered may land at any time. So may the first attempt of one that was sent again.
//!
//! A set that the router drops as late is acknowledged and deletes its key, so it replaces older values like any
//! other. A dropped add is refused.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use host::simulation::elapsed;

/// A timestamp with a sequence number, which orders events that happen at the same simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    order: u64,
    pub time: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct Write {
    pub key: String,
    command: &'static str,
    pub router: usize,
    pub began: Moment,
    pub answered: Option<Moment>,
    is_acknowledged: bool,
    is_resent: bool,
    first_read: Option<Moment>,
}

/// A read that returned a value which an acknowledged write should already have replaced.
#[derive(Debug, Clone)]
pub(super) struct OldRead {
    pub router: usize,
    pub began: Moment,
    pub value: Write,
    /// The acknowledged write that should have replaced the value.
    pub newer: Write,
}

#[derive(Default)]
pub(super) struct History {
    order: u64,
    /// All writes so far. Each stored value contains its write's index in this list, so a read can be traced
    /// to its write.
    writes: Vec<Write>,
    acknowledged: BTreeMap<String, Vec<usize>>,
    pub old_reads: Vec<OldRead>,
    pub hits: u64,
}

pub(super) fn value(key: &str, write: usize) -> String {
    format!("{key}={write}")
}

impl History {
    pub(super) fn now(&mut self) -> Moment {
        self.order += 1;
        Moment {
            order: self.order,
            time: elapsed(),
        }
    }

    /// Records the start of a client's write, and returns the write's index in the history.
    pub(super) fn begin_write(&mut self, key: &str, command: &'static str, router: usize) -> usize {
        let began = self.now();
        self.writes.push(Write {
            key: key.to_owned(),
            command,
            router,
            began,
            answered: None,
            is_acknowledged: false,
            is_resent: false,
            first_read: None,
        });
        self.writes.len() - 1
    }

    pub(super) fn resend(&mut self, write: usize) {
        self.writes[write].is_resent = true;
    }

    pub(super) fn refuse(&mut self, write: usize) {
        self.writes[write].answered = Some(self.now());
    }

    pub(super) fn acknowledge(&mut self, number: usize) {
        let now = self.now();
        let write = &mut self.writes[number];
        write.answered = Some(now);
        write.is_acknowledged = true;
        self.acknowledged
            .entry(write.key.clone())
            .or_default()
            .push(number);
    }

    /// Checks the value that a get returned. Fails if no client wrote this value for this key.
    pub(super) fn read(
        &mut self,
        key: &str,
        found: &[u8],
        router: usize,
        began: Moment,
    ) -> Result<(), String> {
        let now = self.now();
        let found = String::from_utf8_lossy(found.trim_ascii_end());
        let number = found
            .strip_prefix(key)
            .and_then(|rest| rest.strip_prefix('=')?.parse::<usize>().ok());
        let write = number
            .and_then(|number| self.writes.get_mut(number))
            .filter(|write| write.key == key);
        let write = write.ok_or_else(|| format!("router {router} returned {found:?} for {key}"))?;
        let first_read = *write.first_read.get_or_insert(now);
        let settled = write
            .answered
            .map_or(first_read, |answered| answered.min(first_read));
        let value = write.clone();
        let acknowledged = self.acknowledged.get(key).into_iter().flatten();
        let mut acknowledged = acknowledged.map(|number| &self.writes[*number]);
        if let Some(newer) = acknowledged.find(|newer| newer.began > settled && newer.answered < Some(began))
            && !value.is_resent
        {
            self.old_reads.push(OldRead {
                router,
                began,
                value,
                newer: newer.clone(),
            });
        }
        self.hits += 1;
        Ok(())
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            command,
            key,
            router,
            began,
            ..
        } = self;
        write!(
            f,
            "`{command} {key}` at router {router}, sent at {:.3?}, ",
            began.time
        )?;
        match (self.answered, self.is_acknowledged) {
            (Some(answered), true) => write!(f, "acknowledged at {:.3?}", answered.time),
            (Some(answered), false) => write!(f, "refused at {:.3?}", answered.time),
            (None, _) => write!(f, "never answered"),
        }
    }
}

impl fmt::Display for OldRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            router,
            began,
            value,
            newer,
        } = self;
        write!(
            f,
            "at {:.3?}, router {router} returned the value of {value}, in spite of {newer}",
            began.time
        )
    }
}

#[test]
fn a_value_is_old_only_if_its_write_had_settled_before_the_newer_one_began() {
    // Each letter is one step of a test case. `w` begins the write of the value, `a` acknowledges it, and `e`
    // refuses it. `d` and `D` begin and acknowledge a delete. `r` begins a read, and `R` finds the value.
    // `s` sends the write of the value again.
    for (story, is_old) in [
        ("wadDrR", true),
        ("wedDrR", true),
        ("wrRdDrR", true),
        ("wsadDrR", false),
        ("wdDrR", false),
        ("wdaDrR", false),
        ("wadrDR", false),
        ("wadrR", false),
        ("dDwarR", false),
    ] {
        let old_reads = host::simulation::run(host::simulation::Setup::default(), async move {
            let mut history = History::default();
            let mut set = 0;
            let mut delete = 0;
            let mut read = history.now();
            for step in story.chars() {
                match step {
                    'w' => set = history.begin_write("k", "set", 0),
                    'a' => history.acknowledge(set),
                    's' => history.resend(set),
                    'e' => history.refuse(set),
                    'd' => delete = history.begin_write("k", "delete", 0),
                    'D' => history.acknowledge(delete),
                    'r' => read = history.now(),
                    _ => history.read("k", value("k", set).as_bytes(), 0, read).unwrap(),
                }
            }
            for foreign in ["", "k=9", "other=0"] {
                assert!(history.read("k", foreign.as_bytes(), 0, read).is_err());
            }
            history.old_reads.len()
        });
        assert_eq!(old_reads > 0, is_old, "{story}");
    }
}

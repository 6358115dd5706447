//! A plan as text. The shrinker prints this form, and the files in `plans/` have it.
//!
//! Values appear as `{:?}` prints them. The reader knows which type comes next, so it needs only the words, and skips
//! the punctuation. Lines that begin with `#` are comments.

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use host::simulation::{Direction, DiskState, Link};

use super::plan::{
    Cluster, Coordinator, Directory, Edit, End, ErrorReply, Event, Extra, FaultProfile, OldMachine, Plan,
    Pool, Process, Request, ServerKind, Stores, Way, What,
};
use coordination::records::OnPartition;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed: {}, has_commands: {}", self.seed, self.has_commands)?;
        writeln!(f, "{}", if self.has_editors { ", has_editors" } else { "" })?;
        writeln!(f, "{:?}", self.cluster)?;
        self.events.iter().try_for_each(|event| {
            let at = event.at;
            let lasts = event.lasts;
            let what = event.what;
            writeln!(f, "at {at:?} for {lasts:?}: {what:?}, seed: {}", event.seed)
        })
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let words =
            lines.flat_map(|line| line.split(|sign: char| !sign.is_alphanumeric() && !"._".contains(sign)));
        let words = &mut Words(words.filter(|word| !word.is_empty()).collect());
        let seed = words.after("seed")?;
        let has_commands = words.after("has_commands")?;
        let has_editors = words.0.pop_front_if(|word| *word == "has_editors").is_some();
        let cluster = words.after("Cluster")?;
        let mut events = Vec::new();
        while !words.0.is_empty() {
            events.push(Event {
                at: words.after("at")?,
                lasts: words.after("for")?,
                what: Read::read(words)?,
                seed: words.after("seed")?,
            });
        }
        Ok(Self {
            seed,
            cluster,
            events,
            has_commands,
            has_editors,
        })
    }
}

struct Words<'t>(VecDeque<&'t str>);

impl<'t> Words<'t> {
    fn take(&mut self) -> Result<&'t str, String> {
        self.0
            .pop_front()
            .ok_or_else(|| "the plan ends too early".to_owned())
    }

    /// The same as [`Self::after`] for a field that older plans lack.
    fn if_there<T: Read + Default>(&mut self, name: &str) -> Result<T, String> {
        if self.0.front() == Some(&name) {
            self.after(name)
        } else {
            Ok(T::default())
        }
    }

    /// Reads the word `name` and the value behind it.
    fn after<T: Read>(&mut self, name: &str) -> Result<T, String> {
        match self.take()? {
            word if word == name => T::read(self),
            word => Err(format!("expected `{name}`, found `{word}`")),
        }
    }
}

trait Read: Sized {
    fn read(words: &mut Words<'_>) -> Result<Self, String>;
}

impl Read for Duration {
    fn read(words: &mut Words<'_>) -> Result<Self, String> {
        let word = words.take()?;
        let nanos = [("ns", 0), ("µs", 3), ("ms", 6), ("s", 9)]
            .into_iter()
            .find_map(|(unit, digits)| {
                let number = word.strip_suffix(unit)?;
                let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
                format!("{whole}{fraction:0<digits$.digits$}").parse().ok()
            });
        nanos
            .map(Self::from_nanos)
            .ok_or_else(|| format!("`{word}` is no time, such as 1.5s"))
    }
}

impl<T: Read> Read for Option<T> {
    fn read(words: &mut Words<'_>) -> Result<Self, String> {
        match words.0.pop_front_if(|word| *word == "None") {
            Some(_) => Ok(None),
            None => words.after("Some").map(Some),
        }
    }
}

macro_rules! plain {
    ($($type:ty),*) => {$(
        impl Read for $type {
            fn read(words: &mut Words<'_>) -> Result<Self, String> {
                let word = words.take()?;
                word.parse().map_err(|error| format!("`{word}`: {error}"))
            }
        }
    )*};
}

macro_rules! enums {
    ($($type:ident: $($variant:ident $(($($item:ty),*))? $({$($field:ident),*})?),*;)*) => {$(
        impl Read for $type {
            fn read(words: &mut Words<'_>) -> Result<Self, String> {
                let value = match words.take()? {
                    $(stringify!($variant) => Self::$variant
                        $(($(<$item>::read(words)?),*))?
                        $({$($field: words.after(stringify!($field))?),*})?,)*
                    word => return Err(format!("`{word}` is no {}", stringify!($type))),
                };
                // A variant that the list lacks does not compile.
                match value {
                    $(Self::$variant { .. })|* => Ok(value),
                }
            }
        }
    )*};
}

macro_rules! fields {
    ($type:ident: $($field:ident),*; $($later:ident),*) => {
        impl Read for $type {
            fn read(words: &mut Words<'_>) -> Result<Self, String> {
                Ok(Self {
                    $($field: words.after(stringify!($field))?,)*
                    $($later: words.if_there(stringify!($later))?,)*
                })
            }
        }
    };
}

plain!(bool, u8, u32, u64, usize);

fields! {
    Cluster: profile, routers, workers, coordinator, on_partition, pool, copies, zones, extra, servers, server_kind,
    server_timeout, router_dead_after, latency_max_ms, clocks_differ_ms, names_ttl, has_tags, has_second_pool,
    layout, idle_router, hides_errors; stages, seem_full
}

enums! {
    FaultProfile: Calm, Bumpy, SickRouter(usize), ReplicaAway, ServerAway, Rolling, Spike, Popular, Stalls, Slow, Storm;
    Coordinator: None, Separate, FirstRouter;
    OnPartition: Serve, Miss;
    Pool: Sharded, Replicated;
    Extra: Nothing, NearCache, Failover, Ejection, Rows, RowsAndRateLimit;
    ServerKind: Node, SavingNode, Memcached;
    Process: Router(usize), Server(usize), Coordinator;
    End: Orderly, Kill, KillAfter(usize), PowerFailure;
    Directory: Same, Empty, Older, Copied;
    DiskState: Fine, Slow(Duration), Full;
    Link: Open, Slow(Duration), Holds, Refuses, HoldsOver(usize);
    Direction: ToServer, ToClient;
    Request: Flush, Delete, Set, Claims;
    Way: Api, ApiWithForce, ApiTwice, File;
    Edit: Harmless, OtherKindOfPool;
    Stores: Awaited, NoReply;
    OldMachine: Runs, IsLostBy(usize), Ends, HandsOver;
    ErrorReply: Unauthenticated, Error, ClientError, ErrorForWrites, ClientErrorForWrites;
    What: Errors(usize, ErrorReply), Restart(Process, End, Directory), Pause(Process), Disk(usize, DiskState), Spike { times },
        StoringSpike { times, stores, meets_change }, ShareKeys, Stall(Process),
        SlowReplies { server, least_ms, most_ms },
        Links(usize, Process, Link, Link), NoServers(usize, Link), Isolate(Process, Link),
        Stick(usize, Process, Direction, u8), Late(usize, Request), Cut(usize, Process, Direction, usize),
        List { router, without, way }, Copies(usize, usize), Roll(usize, End), Abort(usize), DeletePrefix(usize),
        Promote { router, force }, Revert(usize),
        StoreLate(usize), Drain { router, server }, Routes(Edit), NewAddresses, MoveName(usize, OldMachine),
        WrongName(usize), SwapNames(usize), SwapMachines(usize), Stranger(usize), SecondList { router, servers };
}

//! Reads from a server's `stats` which process runs, and since when. This module does no I/O.

/// The tolerance when comparing start times, which are computed from whole seconds. memcached also overstates its
/// uptime by 2 s.
pub const START_ERROR_SECONDS: u64 = 4;

/// Whether two readings of a start time, in Unix seconds, can be of one process.
#[must_use]
pub const fn is_same_start(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= START_ERROR_SECONDS
}

/// What a server says about its process. Proxies may leave out any of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Process {
    /// In containers, process ids repeat.
    pub pid: Option<u64>,
    pub uptime_seconds: Option<u64>,
    /// The server's own clock, in Unix seconds.
    pub time: Option<u64>,
    /// Names the items of a `cache-node`. It changes when the node starts empty.
    pub contents_id: Option<String>,
    /// How often a `cache-node` has restored these items.
    pub generation: Option<u64>,
    /// Whether a `cache-node` has started with saved items.
    pub is_restored: bool,
    pub is_memcached: bool,
}

impl Process {
    /// The statistics that [`Self::of`] reads.
    const NAMES: [&str; 7] = [
        "pid",
        "uptime",
        "time",
        "contents_id",
        "contents_generation",
        "contents_restored",
        "libevent",
    ];

    /// `stat` returns the value with a name.
    pub fn of<'s>(stat: impl Fn(&str) -> Option<&'s String>) -> Self {
        let mut process = Self::default();
        for name in Self::NAMES {
            if let Some(value) = stat(name) {
                process.read_line(name, value);
            }
        }
        process
    }

    /// Reads one name and its value. The order of the lines does not matter.
    pub(crate) fn read_line(&mut self, name: &str, value: &str) {
        let number = || value.parse::<u64>().ok();
        match name {
            "pid" => self.pid = number(),
            "uptime" => self.uptime_seconds = number(),
            "time" => self.time = number(),
            "contents_id" => {
                self.contents_id = Some(value.to_owned());
                self.is_memcached = false;
            }
            "contents_generation" => self.generation = number(),
            "contents_restored" => self.is_restored = number() == Some(1),
            "libevent" => self.is_memcached = self.contents_id.is_none(),
            _ => {}
        }
    }

    /// The start time by the server's own clock. A warm restart of memcached (`-e`) does not change it.
    #[must_use]
    pub fn started(&self) -> Option<u64> {
        Some(self.time?.saturating_sub(self.uptime_seconds?))
    }

    /// Whether this is another process than the one that gave the `earlier` reading.
    #[must_use]
    pub fn has_restarted_since(&self, earlier: &Self) -> bool {
        let starts = self.started().zip(earlier.started());
        (self.pid, &self.contents_id) != (earlier.pid, &earlier.contents_id)
            || self.uptime_seconds < earlier.uptime_seconds
            || starts.is_some_and(|(now, before)| !is_same_start(now, before))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::Process;

    fn read(stats: &str) -> Process {
        let pairs = stats.split(' ').filter_map(|pair| pair.split_once('='));
        let stats = HashMap::<_, _>::from_iter(pairs.map(|(name, value)| (name, value.to_owned())));
        Process::of(|name| stats.get(name))
    }

    #[test]
    fn another_id_a_lower_uptime_or_another_start_is_a_restart() {
        for (now, has_restarted) in [
            ("pid=1 time=1010 uptime=110", false),
            ("pid=1 time=1010 uptime=106", false),
            ("pid=1 time=1010 uptime=105", true),
            ("pid=1 time=1000 uptime=99", true),
            ("pid=2 time=1010 uptime=110", true),
            ("pid=1 time=1010 uptime=110 contents_id=a", true),
            ("pid=1 uptime=110", false),
        ] {
            let earlier = read("pid=1 time=1000 uptime=100");
            assert_eq!(read(now).has_restarted_since(&earlier), has_restarted, "{now}");
        }
    }
}

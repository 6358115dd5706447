//! The plan that a random seed generates: a cluster, and the events that happen to it. A plan is plain data,
//! so it can be printed and minimized.

use std::time::Duration;

use host::simulation::{Dice, Direction, DiskState, Link};

use coordination::records::OnPartition;

/// A plan's random events begin within this many milliseconds of its start.
pub(super) const EVENTS_MS: u64 = 6000;

#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub seed: u64,
    pub cluster: Cluster,
    pub events: Vec<Event>,
    /// Whether further clients send [every command](super::commands). They double the cost of a run.
    pub has_commands: bool,
    /// Whether further clients [ignore replies and hang up](super::editors).
    pub has_editors: bool,
}

/// The kind of faults in a simulation run. The milder the faults, the stronger the guarantees that are
/// checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultProfile {
    /// Only planned changes. No hit may be lost.
    Calm,
    /// The server list changes while connections break and routers crash. No item may be lost permanently.
    Bumpy,
    /// Only this router has faults. The others must keep their hits.
    SickRouter(usize),
    /// One replica and the coordinator are away. Reads and writes must go on.
    ReplicaAway,
    /// One server is unreachable but keeps its items, while routers stop or crash. No item may be lost
    /// permanently.
    ServerAway,
    /// The servers of a pool with replicas restart empty, one at a time. No item may be lost.
    Rolling,
    /// Clients ask for more than the servers can do. No work may be wasted, and no item lost permanently.
    Spike,
    /// Many clients share one key in a pool with replicas, and nothing fails. No request may fail or wait for long.
    Popular,
    /// One server or router at a time stands still, and clients give up. No login, lock or counter may vanish.
    Stalls,
    /// One server is slow or uneven, but nothing times out. No request may fail, and no item may be lost.
    Slow,
    /// Any fault can happen. Items may be lost, but no client may read an outdated value.
    Storm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coordinator {
    None,
    /// The coordination store runs on a machine of its own, as etcd does.
    Separate,
    FirstRouter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerKind {
    Node,
    /// A node that saves its items at an orderly stop.
    SavingNode,
    /// A plain memcached: it has no `hearth` commands, and reports no id for its contents.
    Memcached,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    Sharded,
    Replicated,
}

/// An optional feature that the simulated route uses in addition to its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    Nothing,
    NearCache,
    /// The cluster's last server forms a separate pool that requests fail over to.
    Failover,
    Ejection,
    /// Database row changes invalidate keys, and a route rewrites those keys.
    Rows,
    /// Database row changes invalidate keys, and a route rate-limits deletes.
    RowsAndRateLimit,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Cluster {
    pub profile: FaultProfile,
    pub routers: usize,
    pub workers: usize,
    pub coordinator: Coordinator,
    pub on_partition: OnPartition,
    pub pool: Pool,
    /// The number of replicas of each key in a sharded pool, and the number of zones (0 for no zones).
    pub copies: usize,
    pub zones: usize,
    pub extra: Extra,
    pub servers: usize,
    pub server_kind: ServerKind,
    pub server_timeout: Duration,
    pub router_dead_after: Duration,
    pub latency_max_ms: u64,
    /// Each machine's clock is ahead by up to this much.
    pub clocks_differ_ms: u64,
    /// If the servers have host names: the time to live of an answer.
    pub names_ttl: Option<Duration>,
    /// Whether each server has a tag, which places its keys.
    pub has_tags: bool,
    /// Whether some keys go to a second pool, which has two servers of its own.
    pub has_second_pool: bool,
    /// What chooses the [route tree](super::layouts), if the routers have more than a plain pool.
    pub layout: Option<u64>,
    /// A router that has no clients while the events happen.
    pub idle_router: Option<usize>,
    /// Whether the routers run with `--set-errors miss`. No seed chooses it.
    pub hides_errors: bool,
    /// Whether the servers show that they stage writes, if they are nodes. Otherwise they act as with `-M` or `-X`.
    pub stages: bool,
    /// Whether the servers claim to be full, so that the routers send keep-alives.
    pub seem_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Router(usize),
    Server(usize),
    Coordinator,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Orderly,
    Kill,
    /// The process is killed after this many more writes to the network or the disk.
    KillAfter(usize),
    PowerFailure,
}

/// The saved state that a process finds on disk when it restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Directory {
    Same,
    Empty,
    /// The process restarts with an outdated copy of its saved state.
    Older,
    /// A router restarts with a copy of the next router's state directory, so that two have the same.
    Copied,
}

/// How a list of servers reaches the routers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Api,
    ApiWithForce,
    /// The same server list is sent to the admin API twice.
    ApiTwice,
    /// The server list is in the configuration file, which reaches each router at a different time.
    File,
}

/// An edit of the routes in the configuration file, which reaches each router at a different time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    /// An edit that moves no keys to other servers.
    Harmless,
    /// A sharded pool becomes replicated, or the other way round.
    OtherKindOfPool,
}

/// The kind of request from a router to a server that a fault delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// The `flush_all` with which a router clears a server's outdated items during a server list change.
    Flush,
    /// The delete with which a router removes a key from its former server after a server list change.
    Delete,
    /// A client's `set`. If the routers have a near cache, their configuration is reloaded while the `set` is
    /// delayed.
    Set,
    /// The claims with which a router begins to copy the anchors.
    Claims,
}

/// What a server answers in place of executing a command: any command, or only those that change items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorReply {
    Unauthenticated,
    Error,
    ClientError,
    ErrorForWrites,
    ClientErrorForWrites,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum What {
    /// This server answers with errors.
    Errors(usize, ErrorReply),
    Restart(Process, End, Directory),
    /// A snapshot is taken of a server's virtual machine, and the machine is reverted to it at the end.
    Revert(usize),
    Pause(Process),
    Disk(usize, DiskState),
    /// Clients that only read ask for so many times the capacity of the servers.
    Spike {
        times: u32,
    },
    /// The same with clients that store after each miss. Meanwhile a server may leave, or be refilled.
    StoringSpike {
        times: u32,
        stores: Stores,
        meets_change: bool,
    },
    /// Clients of all routers share a counter, a page and a lock.
    ShareKeys,
    /// A process pauses while impatient clients use logins, locks and counters.
    Stall(Process),
    /// Each reply of a server is delayed by a time in this range, while users read and save their sessions.
    SlowReplies {
        server: usize,
        least_ms: u64,
        most_ms: u64,
    },
    /// Sets the state of the network link from a router to a process, and of the link back.
    Links(usize, Process, Link, Link),
    /// Disrupts the network links between one router and all servers.
    NoServers(usize, Link),
    /// Disrupts the network links between one process and all others.
    Isolate(Process, Link),
    /// Delays the bytes on a router's connections to a process. The `u8` is a bit mask that selects the
    /// connections.
    Stick(usize, Process, Direction, u8),
    /// Delays each router's next request of the given kind to this server.
    Late(usize, Request),
    /// A router's connections break after this many bytes.
    Cut(usize, Process, Direction, usize),
    /// The operator sends a router a new server list: all servers except `without`.
    List {
        router: usize,
        without: Option<usize>,
        way: Way,
    },
    /// The operator asks a router (first field) for a new number of replicas per key (second field).
    Copies(usize, usize),
    /// One step of a rolling restart: a server restarts empty, once the routers have no copying or other work
    /// pending.
    Roll(usize, End),
    Abort(usize),
    /// The operator makes a router the coordinator. With `force`, also if the present one does not hand over.
    Promote {
        router: usize,
        force: bool,
    },
    /// The operator deletes some keys by their prefix, at this router.
    DeletePrefix(usize),
    /// Clients of this router keep storing values whose rows have changed since they missed them.
    StoreLate(usize),
    /// A server is drained at a router.
    Drain {
        router: usize,
        server: usize,
    },
    Routes(Edit),
    /// All servers end, and return empty at new addresses.
    NewAddresses,
    /// A server's name moves to a new machine. Each router's DNS server learns that at another time.
    MoveName(usize, OldMachine),
    /// A server's name leads to another application's server for a while.
    WrongName(usize),
    /// The names of a server and of the next one lead to each other's machines for a while.
    SwapNames(usize),
    /// A server and the next one restart empty, each at the other's IP address.
    SwapMachines(usize),
    /// A server stops, and another application's server has its address for a while.
    Stranger(usize),
    /// The operator gives the second pool its first server, or both, at a router.
    SecondList {
        router: usize,
        servers: usize,
    },
}

/// How clients store a key after its miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stores {
    /// They wait for the reply. They also overwrite and delete some keys.
    Awaited,
    NoReply,
}

/// What happens to a machine whose name moves away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldMachine {
    Runs,
    /// It runs, but this router no longer reaches it.
    IsLostBy(usize),
    Ends,
    /// Its server stops, and takes its saved items to the new machine.
    HandsOver,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Event {
    pub at: Duration,
    pub lasts: Duration,
    pub what: What,
    /// The seed for this event's own random choices, so that they stay the same when other events are
    /// removed.
    pub seed: u64,
}

impl Plan {
    /// The same plan with other delays in the network and other requests of the clients, unless `timing` is 0.
    pub(super) fn with_timing(self, timing: u64) -> Self {
        let seed = self.seed ^ (timing << 32);
        Self { seed, ..self }
    }

    /// Generates a random cluster, and random events that do not depend on each other.
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let cluster = Cluster::draw(&mut dice);
        let count = 1 + dice.below(if cluster.profile == FaultProfile::Storm {
            12
        } else {
            6
        });
        let mut events: Vec<Event> = Vec::new();
        for _ in 0..count {
            // Half of the events closely follow the previous one, so that they hit the short phases of a
            // server list change.
            let at = match events.last() {
                Some(last) if dice.one_in(2) => {
                    let gap_ms = dice.pick(&[10, 100, 1500]);
                    last.at + dice.millis_up_to(gap_ms)
                }
                _ => dice.millis_up_to(EVENTS_MS),
            };
            let usual_ms = dice.pick(&[50, 200, 500, 1000, 1000, 2000, 2000, 3000, 3000, 9000]);
            let lasts = Duration::from_millis(usual_ms / 2) + dice.millis_up_to(usual_ms);
            let seed = dice.roll();
            events.extend(cluster.draw_event(&mut dice).map(|what| Event {
                at,
                lasts,
                what,
                seed,
            }));
        }
        events.sort_by_key(|event| event.at);
        Self {
            seed,
            cluster,
            events,
            has_commands: true,
            has_editors: true,
        }
    }
}

impl Cluster {
    /// Generates a random cluster of a kind that the manual supports.
    ///
    /// Routers without a coordinator share only a replicated pool with a fixed list. Failover pools and
    /// ejection are for a single router.
    fn draw(dice: &mut Dice) -> Self {
        use {Coordinator as C, Extra as E, FaultProfile as W};
        let profile = [
            W::Calm,
            W::Calm,
            W::Bumpy,
            W::Bumpy,
            W::SickRouter(0),
            W::SickRouter(1),
            W::ReplicaAway,
            W::ServerAway,
        ];
        let profile = profile.get(dice.below(20)).copied().unwrap_or(W::Storm);
        let coordinator = match profile {
            W::SickRouter(_) => dice.pick(&[C::Separate, C::FirstRouter]),
            W::ReplicaAway | W::ServerAway => C::Separate,
            _ => dice.pick(&[C::None, C::None, C::Separate, C::Separate, C::FirstRouter]),
        };
        let pool = match profile {
            W::ReplicaAway => Pool::Replicated,
            W::Calm | W::Bumpy | W::ServerAway => Pool::Sharded,
            _ => dice.pick(&[Pool::Sharded, Pool::Sharded, Pool::Replicated]),
        };
        let routers = match (coordinator, pool, profile) {
            (C::None, Pool::Sharded, _) => 1,
            (C::None, Pool::Replicated, _) => dice.pick(&[1, 2]),
            (_, _, W::SickRouter(_) | W::ServerAway) => dice.pick(&[2, 3]),
            _ => dice.pick(&[1, 2, 2, 2, 3]),
        };
        let extra = match dice.pick(&[
            E::NearCache,
            E::Failover,
            E::Ejection,
            E::Rows,
            E::RowsAndRateLimit,
        ]) {
            E::Failover | E::Ejection if routers > 1 || pool == Pool::Replicated || profile != W::Storm => {
                E::Nothing
            }
            E::NearCache | E::Rows | E::RowsAndRateLimit if dice.one_in(2) => E::Nothing,
            extra => extra,
        };
        Self {
            profile,
            routers,
            workers: dice.pick(&[1, 1, 2]),
            coordinator,
            on_partition: match profile {
                W::Storm => dice.pick(&[OnPartition::Serve, OnPartition::Serve, OnPartition::Miss]),
                _ => OnPartition::Serve,
            },
            pool,
            copies: 1,
            zones: 0,
            extra,
            servers: dice.pick(&[3, 3, 4]),
            server_kind: dice.pick(&[ServerKind::Node, ServerKind::SavingNode, ServerKind::Memcached]),
            server_timeout: Duration::from_millis(dice.pick(&[400, 1000])),
            router_dead_after: Duration::from_secs(dice.pick(&[5, 5, 5, 60])),
            latency_max_ms: {
                // Without this draw, each seed that a test names would get another plan.
                dice.below(2);
                dice.pick(&[0, 0, 1, 3, 10])
            },
            clocks_differ_ms: dice.pick(&[0, 0, 200, 5000]),
            names_ttl: None,
            has_tags: false,
            has_second_pool: false,
            layout: None,
            idle_router: None,
            hides_errors: false,
            stages: false,
            seem_full: false,
        }
    }

    /// Whether this cluster's simulation may change the server list and the kind of pool.
    pub(super) fn has_changes(&self) -> bool {
        self.extra != Extra::Failover && (self.routers == 1 || self.coordinator != Coordinator::None)
    }

    pub(super) fn has_rows(&self) -> bool {
        matches!(self.extra, Extra::Rows | Extra::RowsAndRateLimit)
    }

    /// The process that runs the coordination store for all routers at first, if there is one.
    pub(super) const fn keeper(&self) -> Option<Process> {
        match self.coordinator {
            Coordinator::None => None,
            Coordinator::Separate => Some(Process::Coordinator),
            Coordinator::FirstRouter => Some(Process::Router(0)),
        }
    }

    fn draw_event(&self, dice: &mut Dice) -> Option<What> {
        let router = dice.below(self.routers);
        let server = Process::Server(dice.below(self.servers));
        let steps = dice.below(30);
        let crash = dice.pick(&[End::Kill, End::KillAfter(steps)]);
        let outage = |dice: &mut Dice, process| match dice.below(4) {
            0 => What::Pause(process),
            1 => What::Isolate(process, dice.pick(&[Link::Holds, Link::Refuses])),
            _ => What::Restart(
                process,
                dice.pick(&[End::Orderly, crash, End::PowerFailure]),
                Directory::Same,
            ),
        };
        Some(match (self.profile, dice.below(20)) {
            (FaultProfile::Calm, 0..3) => {
                What::Restart(Process::Router(router), End::Orderly, Directory::Same)
            }
            (FaultProfile::Calm, 3..5) => What::Routes(Edit::Harmless),
            (FaultProfile::Calm | FaultProfile::Rolling | FaultProfile::Spike | FaultProfile::Popular, _)
            | (FaultProfile::Bumpy, 0..10) => self.draw_list(dice),
            (FaultProfile::Stalls | FaultProfile::Slow, _) => What::Stall(server),
            (FaultProfile::Bumpy, 10..14) => What::Restart(Process::Router(router), crash, Directory::Same),
            (FaultProfile::Bumpy, _) => What::Cut(router, server, Direction::ToClient, 1 + dice.below(600)),
            (FaultProfile::SickRouter(sick), 0..7) => outage(dice, Process::Router(sick)),
            (FaultProfile::SickRouter(sick), _) => self.draw_network_fault(dice, sick),
            (FaultProfile::ReplicaAway, 0..10) => outage(dice, Process::Coordinator),
            (FaultProfile::ReplicaAway, _) => outage(dice, Process::Server(0)),
            (FaultProfile::ServerAway, 0..5) => What::Pause(Process::Server(0)),
            (FaultProfile::ServerAway, 5..10) => {
                What::Isolate(Process::Server(0), dice.pick(&[Link::Holds, Link::Refuses]))
            }
            (FaultProfile::ServerAway, _) => What::Restart(
                Process::Router(router),
                dice.pick(&[End::Orderly, crash]),
                Directory::Same,
            ),
            (FaultProfile::Storm, 0..3) => match outage(dice, server) {
                What::Restart(_, end, _) => What::Restart(server, end, Self::draw_directory(dice, 2)),
                other => other,
            },
            (FaultProfile::Storm, 3..6) => match outage(dice, Process::Router(router)) {
                What::Restart(router, end, _) => What::Restart(router, end, Self::draw_directory(dice, 6)),
                other => other,
            },
            (FaultProfile::Storm, 6..8) if self.coordinator == Coordinator::Separate => {
                outage(dice, Process::Coordinator)
            }
            (FaultProfile::Storm, 6..8) => outage(dice, server),
            (FaultProfile::Storm, 8) => {
                let slow = DiskState::Slow(dice.millis_up_to(1500));
                What::Disk(router, dice.pick(&[slow, DiskState::Full]))
            }
            (FaultProfile::Storm, 9..15) => self.draw_network_fault(dice, router),
            (FaultProfile::Storm, _) if !self.has_changes() => {
                return dice.one_in(3).then_some(What::Routes(Edit::Harmless));
            }
            (FaultProfile::Storm, 15) => match dice.below(6) {
                0 | 1 => What::Abort(router),
                2 => What::NewAddresses,
                _ => What::Routes(Edit::Harmless),
            },
            (FaultProfile::Storm, 16) if self.extra != Extra::Ejection => What::Routes(Edit::OtherKindOfPool),
            (FaultProfile::Storm, _) => self.draw_list(dice),
        })
    }

    fn draw_directory(dice: &mut Dice, other_one_in: usize) -> Directory {
        match dice.one_in(other_one_in) {
            true => dice.pick(&[Directory::Empty, Directory::Older]),
            false => Directory::Same,
        }
    }

    pub(super) fn draw_list(&self, dice: &mut Dice) -> What {
        What::List {
            router: dice.below(self.routers),
            without: Some(dice.below(self.servers + 1)).filter(|server| *server < self.servers),
            way: dice.pick(&[Way::Api, Way::ApiWithForce, Way::ApiTwice, Way::File]),
        }
    }

    fn draw_network_fault(&self, dice: &mut Dice, router: usize) -> What {
        let keeper = self
            .keeper()
            .filter(|keeper| *keeper != Process::Router(router) && dice.one_in(3));
        let peer = keeper.unwrap_or(Process::Server(dice.below(self.servers)));
        let direction = dice.pick(&[Direction::ToServer, Direction::ToServer, Direction::ToClient]);
        let slow = Link::Slow(Duration::from_millis(dice.pick(&[5, 50, 300])));
        match dice.below(10) {
            0 => What::Links(router, peer, Link::Holds, Link::Open),
            1 => What::Links(router, peer, Link::Open, Link::Holds),
            2 => What::Links(router, peer, Link::Holds, Link::Holds),
            3 => What::Links(router, peer, Link::Refuses, Link::Refuses),
            4 => What::Links(router, peer, slow, slow),
            5 => What::NoServers(router, dice.pick(&[Link::Holds, Link::Refuses])),
            6 | 7 => What::Stick(
                router,
                peer,
                direction,
                dice.pick(&[0b0101_0101, 0b1010_1010, u8::MAX]),
            ),
            _ => What::Cut(router, peer, direction, 1 + dice.below(300)),
        }
    }
}

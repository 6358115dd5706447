//! Gathers what a forecast is based on, from running servers or from a recording, and says what it lacks.

use std::time::Duration;

use placement::HashKind;
use service::number::{percent, whole};

use super::ForecastArgs;
use crate::command::observe::{self, Limits, Observed};
use crate::forecast::{Capacity, Fleet, Member, Share, Traffic};
use crate::program;
use crate::record::about::{About, Server};
use crate::record::file::Recorded;
use crate::record::replicas::{Layout, Replicas};
use crate::record::{self, Found, Seen};
use crate::workload::trace::{Op, Trace};

/// Maximum ratio of lost events to recorded rows. Losing more makes keys look less popular than they are.
const LOST_MAX: f64 = 1e-3;
/// How long to sample the servers' counters: `GLANCE` for their request rate, and `LOOK` for statistics that
/// a recording lacks.
const GLANCE: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_secs(10);
/// How many requests to watch per server to detect which hash function the clients use.
const HASH_ROWS: usize = 400;
/// If only a sample of the keys is recorded, it must cover at least this many of the cached items.
const SAMPLE_ITEMS_MIN: f64 = 50_000.0;
/// The forecast warns of an unstable hit rate if it differs by more than the first value between the
/// recording's halves, or the second between its quarters.
const DRIFT_MAX: (f64, f64) = (0.015, 0.03);
/// With fewer recorded requests than this, a forecast has over one percentage point of noise and gets a
/// warning.
const ROWS_MIN: usize = 10_000;

/// Full servers keep about this power of the replication factor for each key. It only sizes the simulation.
const KEPT_REPLICAS_POWER: f64 = 0.65;

/// The input of a forecast: the servers' statistics and their recorded requests.
pub(super) struct Evidence {
    pub(super) about: About,
    pub(super) trace: Trace,
    /// Whether each recorded request hit or missed. Empty for a trace from another program or an older
    /// release.
    pub(super) seen: Vec<Seen>,
    /// The key prefixes that the group numbers in `seen` refer to. Empty if the recording came from a file.
    pub(super) prefixes: Vec<String>,
    pub(super) replicas: usize,
    pub(super) layout: Layout,
    /// Warnings to print with the forecast, about missing or unreliable input.
    pub(super) warnings: Vec<String>,
}

/// Records requests and statistics from the running servers, as the input of a forecast.
pub(super) async fn live(args: &ForecastArgs, servers: &[Observed]) -> Result<Evidence, String> {
    let limits = Limits {
        length: args.length,
        rows: args.requests,
        keep: share_to_keep(args, servers).await?,
    };
    let mut capture = observe::take(servers, |_| true, limits).await?;
    capture.has_requests()?;
    let mut warnings = Vec::new();
    capture.about.hash = capture.hash(args.client)?;
    let (text, _) = record::trace(&capture.recordings);
    Ok(Evidence {
        trace: Trace::of("the recording", text.as_bytes()).map_err(|error| error.to_string())?,
        seen: text.lines().filter_map(Seen::read).collect(),
        prefixes: record::prefixes(&capture.recordings),
        replicas: replication(capture.replicas, &capture.about, &mut warnings)?,
        layout: capture.layout,
        about: capture.about,
        warnings,
    })
}

/// The replication factor. Only writes show it, so a recording without any gets the usual one, and a warning.
fn replication(replicas: Replicas, about: &About, warnings: &mut Vec<String>) -> Result<usize, String> {
    let least = replicas.least() as usize;
    if least > 1 && (about.servers.len() < least || about.servers.iter().any(|server| !server.is_recorded)) {
        return Err(format!(
            "the servers hold {replicas} replicas of each key, and only some of them were recorded. Record all, or run \
             `{} forecast` on a member",
            program::name()
        ));
    }
    let unknown =
        "The recording has too few writes to show the number of replicas. The forecast assumes two.";
    warnings.extend((replicas == Replicas::Several).then(|| unknown.to_owned()));
    Ok(least)
}

/// Chooses the fraction of keys to record. Recording all keys of a busy fleet would reach the request limit
/// almost at once, and a longer sample gives a better forecast.
async fn share_to_keep(args: &ForecastArgs, servers: &[Observed]) -> Result<f64, String> {
    let sum = |servers: &[Server], of: fn(&Server) -> f64| servers.iter().map(of).sum::<f64>();
    let items = sum(&observe::look(servers, Duration::ZERO).await?, |server| {
        server.items
    });
    if items < 2.0 * SAMPLE_ITEMS_MIN {
        return Ok(1.0);
    }
    let rate = sum(&observe::look(servers, GLANCE).await?, |server| server.gets) / GLANCE.as_secs_f64();
    // Allow 1.5 recorded requests per get: writes are logged too, as is the lookup inside a store after a
    // miss.
    let fitting = args.requests as f64 / (1.5 * rate * args.length.as_secs_f64());
    Ok(fitting.max(SAMPLE_ITEMS_MIN / items).min(1.0))
}

/// Builds a forecast's input from a recording. Queries the running servers if the file does not describe them
/// all.
pub(super) async fn recorded(
    args: &ForecastArgs,
    servers: &[Observed],
    Recorded {
        trace,
        about,
        replicas,
        layout,
        seen,
        ..
    }: Recorded,
) -> Result<Evidence, String> {
    let mut warnings = Vec::new();
    let is_complete = |about: &About| {
        let names = about.servers.iter().map(|server| &server.name);
        servers.is_empty() || names.eq(servers.iter().map(|server| &server.name))
    };
    let about = match about {
        Some(about) if is_complete(&about) => About {
            hash: args.client.or(about.hash),
            ..about
        },
        partial => {
            let mut fleet = fleet_today(args.client, servers).await?;
            match partial {
                Some(partial) => mark_recorded(&mut fleet, &partial)?,
                None => warnings.push(
                    "The recording does not say which servers and which share of their keys it covers. The forecast \
                     takes it for all requests of all servers, and is wrong otherwise. Record again with this release."
                        .to_owned(),
                ),
            }
            fleet
        }
    };
    Ok(Evidence {
        replicas: replication(replicas, &about, &mut warnings)?,
        layout,
        about,
        trace,
        seen,
        prefixes: Vec::new(),
        warnings,
    })
}

/// Reads the servers' current statistics, and watches a few requests to detect the clients' hash function.
async fn fleet_today(client: Option<HashKind>, servers: &[Observed]) -> Result<About, String> {
    let limits = Limits {
        length: LOOK,
        rows: HASH_ROWS * servers.len(),
        keep: 1.0,
    };
    let (looked, watched) = tokio::join!(
        observe::look(servers, LOOK),
        observe::take(servers, |_| true, limits)
    );
    let today = looked?.into_iter().map(|server| Server {
        is_recorded: true,
        hidden_deletes: 0.0,
        lost: 0.0,
        ..server
    });
    Ok(About {
        servers: today.collect(),
        // If servers refuse `watch`, the clients' hash function may stay unknown, and the forecast warns of
        // that.
        hash: watched.map_or(Ok(client), |watched| watched.hash(client))?,
        keep: 1.0,
    })
}

/// Notes in `fleet` which of its servers the recording covers.
fn mark_recorded(fleet: &mut About, recording: &About) -> Result<(), String> {
    fleet.keep = recording.keep;
    fleet
        .servers
        .iter_mut()
        .for_each(|server| server.is_recorded = false);
    for recorded in recording.servers.iter().filter(|server| server.is_recorded) {
        let name = &recorded.name;
        let server = fleet.servers.iter_mut().find(|server| server.name == *name);
        let server = server.ok_or_else(|| {
            format!("the recording is of `{name}`, which is none of --servers. Use that name, or leave out --servers")
        })?;
        server.is_recorded = true;
        server.lost = recorded.lost;
        server.hidden_deletes = recorded.hidden_deletes * server.gets / recorded.gets.max(1.0);
    }
    Ok(())
}

impl Evidence {
    /// Converts the statistics and requests into the forecast model's `Fleet`, and adds warnings about their
    /// quality.
    pub(super) fn fleet(&mut self) -> Result<Fleet, String> {
        let about = &self.about;
        let rows = self.trace.rows.len();
        let lost = about.sum(|server| if server.is_recorded { server.lost } else { 0.0 });
        if lost * about.keep > LOST_MAX * rows as f64 {
            return Err(format!(
                "{} events were lost beside {} recorded ones: the servers were too busy to report them. Record at a \
                 quieter time, or one server only",
                whole(lost),
                whole(rows as f64)
            ));
        }
        let gets = about.sum(|server| server.gets);
        let items = about.sum(|server| server.items);
        if gets * about.recorded_share(|server| server.gets) < 1.0 || gets < 1.0 {
            return Err("the servers get no reads at the moment, so they have no hit rate".to_owned());
        }
        if items * about.recorded_share(|server| server.items) < 1.0 || items < 1.0 {
            return Err("the servers hold no items".to_owned());
        }
        let mut traffic = self
            .traffic()
            .ok_or_else(|| format!("{rows} requests say too little"))?;
        traffic.replicas = self.replicas;
        traffic.layout = self.layout;
        let size = |server: &Server| server.memory + server.flash;
        let member = |server: &Server| Member {
            name: server.name.clone(),
            capacity: match server.is_cache_node {
                true => Capacity::Bytes(size(server)),
                false => Capacity::Slabs(size(server)),
            },
        };
        let evicting = about
            .servers
            .iter()
            .filter(|server| server.evictions > 0.0)
            .count();
        let filled = about.sum(|server| server.used) / about.sum(size);
        let filled = (2 * evicting < about.servers.len()).then_some(filled.min(1.0));
        let replicas = (self.replicas as f64).powf(if filled.is_some() {
            1.0
        } else {
            KEPT_REPLICAS_POWER
        });
        let fleet = Fleet {
            members: about.servers.iter().map(member).collect(),
            hash: about.hash.unwrap_or_default(),
            traffic,
            items: items / replicas,
            hit_rate: about.sum(|server| server.hits) / gets,
            earlier_gets: about.servers.iter().map(|server| server.earlier_gets).sum(),
            filled,
        };
        let has_flash = about.servers.iter().any(|server| server.flash > 0.0);
        self.warnings.extend(self.drift());
        if has_flash {
            self.warnings.push(
                "Flash counts as memory here. It refuses some items, so a change of it has less effect."
                    .to_owned(),
            );
        }
        if rows < ROWS_MIN {
            let rows = whole(rows as f64);
            self.warnings.push(format!(
                "The forecast is based on only {rows} requests, so it is rough. Watch for longer with --for."
            ));
        }
        Ok(fleet)
    }

    fn traffic(&self) -> Option<Traffic> {
        let about = &self.about;
        let servers_gets = about.recorded_share(|server| server.gets);
        let recorded_gets = servers_gets * about.sum(|server| server.gets);
        let mut share = Share {
            keys: about.share_of_keys(),
            gets: servers_gets * about.keep,
        };
        // One popular key can skew how many of the fleet's gets a sample of keys holds. Misses are spread
        // over many keys, so estimate the sample's fraction of the gets from its misses.
        let gets = self
            .trace
            .rows
            .iter()
            .zip(&self.seen)
            .filter(|(row, _)| row.op == Op::Get);
        let (gets, misses) = gets.fold((0.0, 0.0), |(gets, misses), (_, seen)| {
            (gets + 1.0, misses + f64::from(seen.found != Found::Hit))
        });
        let miss_rate = 1.0 - about.sum(|server| server.hits) / about.sum(|server| server.gets);
        if about.keep < 1.0 && misses >= 1_000.0 && miss_rate > 0.0 {
            share.gets = share.keys * gets * miss_rate / misses;
        }
        let deletes = about.sum(|server| server.hidden_deletes);
        Traffic::seen(
            &self.trace,
            &self.seen,
            deletes / (recorded_gets + deletes),
            share,
        )
    }

    /// Returns a warning if the hit rate changed during the recording.
    fn drift(&self) -> Option<String> {
        let gets = self
            .trace
            .rows
            .iter()
            .zip(&self.seen)
            .filter(|(row, _)| row.op == Op::Get);
        let hits: Vec<bool> = gets.map(|(_, seen)| seen.found == Found::Hit).collect();
        let rate = |part: &[bool]| part.iter().filter(|hit| **hit).count() as f64 / part.len() as f64;
        let quarters: Vec<f64> = hits.chunks_exact((hits.len() / 4).max(1)).map(rate).collect();
        let [first, second, third, last] = quarters[..] else {
            return None;
        };
        let lowest = first.min(second).min(third).min(last);
        let highest = first.max(second).max(third).max(last);
        let is_moving =
            (first + second - third - last).abs() / 2.0 > DRIFT_MAX.0 || highest - lowest > DRIFT_MAX.1;
        is_moving.then(|| {
            let quarters = [first, second, third, last].map(|rate| percent(Some(rate)));
            format!(
                "The fleet has not settled: its hit rate was {} in the quarters of the recording. Ask again when it \
                 stays the same.",
                quarters.join(", ")
            )
        })
    }
}

//! A simulated router. It has the parts that `startup` gives a real one, as tasks instead of threads.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use coordination::own::Own;
use coordination::records::Addresses;
use host::disk::Disk;
use host::random;
use host::simulation::{Listener, Machine, without_files};
use placement::transition::Phase;
use serde_json::{Value, json};
use servers::server::SetErrors;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::coordinator::{self, Calls, Host};
use super::member_host::MemberStart;
use super::plan::{Cluster, Coordinator, Extra, Pool};
use ::router::args::{self, Options};
use ::router::startup::assemble::{Assembled, Checked, control_settings};
use ::router::startup::cluster::{Coordination, among_routers};
use ::router::startup::{StartError, ledger};
use control::Control;
use control::member::Membership;
use control::shared::Shared;
use control::tasks::{self, Ending, Tasks};
use proxy::worker::listener::Listeners;
use proxy::worker::{self, Worker, WorkerHandle};

pub(super) const PORT: u16 = 11211;
/// The keys of the clients that send every command. No route keeps their values in the router, or drops their deletes.
pub(super) const CHECKED_PREFIX: &str = "any:";
pub(super) const POOL: &str = "main";
pub(super) const SECOND_POOL: &str = "second";
/// No real directory can have this path, so code that bypasses the simulated disk fails.
pub(super) const STATE: &str = "/dev/null/state";
pub(super) const NEAR_CACHE_TTL: Duration = Duration::from_secs(1);

/// The contents of a simulated router's configuration file.
#[derive(Debug, Clone)]
pub(super) struct File {
    pub servers: Vec<String>,
    /// The servers of the second pool, if there is one.
    pub second: Vec<String>,
    pub pool: Pool,
    /// A counter that is raised to change the configuration file without moving any keys.
    pub edits: u64,
}

impl File {
    pub(super) fn json(&self, cluster: &Cluster) -> Value {
        let mut pools = json!({POOL: {"servers": cluster.in_zones(&self.servers)}});
        if cluster.copies > 1 {
            pools[POOL]["copies"] = cluster.copies.into();
        }
        let route = match self.pool {
            Pool::Sharded => json!({"type": "PoolRoute", "pool": POOL, "hash": "rendezvous"}),
            Pool::Replicated => json!({"type": "ReplicatedPoolRoute", "pool": POOL}),
        };
        if cluster.has_tags {
            let tag = |server: &String| format!("tag of {}", &server[..2]);
            pools[POOL]["tags"] = self.servers.iter().map(tag).collect();
        }
        let route = if cluster.has_second_pool {
            pools[SECOND_POOL] = json!({"servers": self.second});
            let second = json!({"type": "PoolRoute", "pool": SECOND_POOL, "hash": "rendezvous"});
            json!({"type": "PrefixSelectorRoute", "policies": {"row:2": second}, "wildcard": route})
        } else {
            route
        };
        let beside = |other| json!({"type": "PrefixSelectorRoute", "policies": {CHECKED_PREFIX: route}, "wildcard": other});
        let route = match cluster.extra {
            Extra::Nothing => route,
            Extra::NearCache => {
                let ttl_ms = NEAR_CACHE_TTL.as_secs() * 1000;
                beside(json!({"type": "NearCacheRoute", "target": route, "admit": "all", "ttl_ms": ttl_ms}))
            }
            Extra::Failover => {
                let (main, spare) = self.servers.split_at(self.servers.len() - 1);
                pools = json!({POOL: {"servers": main}, "spare": {"servers": spare}});
                json!({"type": "FailoverRoute", "children": [route, "PoolRoute|spare"]})
            }
            Extra::Ejection => {
                pools[POOL]["auto_eject_hosts"] = true.into();
                pools[POOL]["server_failure_limit"] = 2.into();
                pools[POOL]["server_retry_timeout"] = 500.into();
                route
            }
            Extra::Rows => json!({"type": "ModifyKeyRoute", "target": route, "ensure_key_prefix": "app:"}),
            Extra::RowsAndRateLimit => {
                beside(json!({"type": "RateLimitRoute", "target": route, "rates": {"deletes_rate": 1}}))
            }
        };
        let route = cluster.layout.map_or(route, super::layouts::routes);
        pools[POOL]["connect_timeout"] = (1000 + self.edits).into();
        json!({"pools": pools, "route": route})
    }
}

/// A router that has started.
pub(super) struct Running {
    pub shared: Arc<Shared>,
    pub control: Control,
    pub member: Option<Arc<Membership>>,
    /// Notifying this asks the router to shut down gracefully.
    pub terminate: Notify,
}

impl Running {
    pub(super) fn is_ready(&self) -> bool {
        self.shared.proxy.gate.is_ready()
    }

    pub(super) fn has_copies(&self) -> bool {
        !self.shared.change.progress.borrow().replicas.is_empty()
    }

    pub(super) fn is_changing(&self) -> bool {
        self.shared.change.progress.borrow().phase != Phase::Steady
    }

    /// The names of the pool's servers.
    pub(super) fn servers(&self) -> Vec<String> {
        let config = self.shared.proxy.config.load();
        let mut servers: Vec<_> = config
            .servers()
            .filter(|(pool, _)| *pool != SECOND_POOL)
            .map(|(_, server)| format!("{}={}", server.name, server.address))
            .collect();
        servers.sort();
        servers.dedup();
        servers
    }

    /// Describes the router's unfinished work, such as a server list change or pending deletes. `None` if
    /// there is none.
    pub(super) fn unrest(&self) -> Option<String> {
        let progress = self.shared.change.progress.borrow().clone();
        let pending: u64 = self
            .shared
            .pending()
            .iter()
            .map(|server| server.depth + u64::from(server.everything))
            .sum();
        // Another router's write without a reply keeps a memcached from counting as full, for up to 5 minutes.
        let has_notices = self.shared.pending().iter().any(|server| server.is_stale);
        if progress.phase != Phase::Steady || progress.is_waiting || !progress.delays.is_empty() {
            Some(format!(
                "a change waits in phase {:?}: {:?}",
                progress.phase, progress.delays
            ))
        } else if pending > 0 {
            Some(format!("{pending} deletes are pending"))
        } else if let Some(replicas) = progress
            .replicas
            .values()
            .find(|replicas| !has_notices && replicas.full < replicas.wanted.min(self.servers().len()))
        {
            Some(format!("copies are missing: {replicas:?}"))
        } else {
            (!self.is_ready()).then(|| "it is not ready".to_owned())
        }
    }
}

/// The running router, or why it did not start.
type Started = Result<Rc<Running>, String>;

/// The test's handle to one process of a simulated router.
#[derive(Clone, Default)]
pub(super) struct RouterProcess(pub Rc<RefCell<Option<Started>>>);

/// What a router's process is started with.
pub(super) struct Start {
    pub cluster: Cluster,
    pub file: File,
    pub calls: Calls,
    /// The machine that `--coordinator` names.
    pub keeper: Option<Machine>,
    pub edit_options: fn(&mut Options),
    pub member: Option<MemberStart>,
}

impl RouterProcess {
    pub(super) fn start(machine: Machine, start: Start) -> Self {
        let process = Self::default();
        let own = process.clone();
        machine.start(host::ordered(async move {
            if let Err(error) = own.run(machine, start).await {
                own.0.replace(Some(Err(error.to_string())));
            }
            machine.kill();
        }));
        process
    }

    async fn run(&self, machine: Machine, mut start: Start) -> Result<(), StartError> {
        let mut options = options(&start, machine);
        (start.edit_options)(&mut options);
        let mut options = options.for_embedding();
        let mut name = machine.name();
        let mut member = None;
        let mut home = name.clone();
        let own_server = start.member.as_ref().map(|own| own.server.clone());
        if let Some(own) = start.member.take() {
            name = own.name.clone();
            home = format!("{} {}", own.name, machine.address());
            let prepared = own.prepare(&mut options, &start.calls, Path::new(STATE)).await;
            member = Some(prepared.map_err(StartError::Embedded)?);
        }
        let disk = Disk::start().map_err(StartError::Thread)?;
        let checked = Checked::new(&options, start.cluster.workers, &[], &disk)?;
        let listener = Listener::bind(PORT);
        let ledger = ledger::open(&options, &checked.settings, &disk, &home)?;
        let addresses = Addresses {
            admin: start
                .keeper
                .map(|_| (machine.address(), coordinator::PORT).into()),
            ..Addresses::default()
        };
        let identity = control_settings(&options, &ledger, name, addresses);
        let coordination = match start.cluster.coordinator {
            Coordinator::FirstRouter => among_routers(
                (&options, &checked.settings),
                (None, Arc::new(start.calls.clone())),
                (&ledger, &identity),
            )?,
            Coordinator::None | Coordinator::Separate => Coordination {
                store: start.keeper.map(|keeper| start.calls.client(keeper)),
                role: None,
            },
        };
        let Assembled {
            shared,
            common,
            driver,
            membership,
            file,
        } = checked.assemble(&options, Arc::clone(&ledger), disk, coordination, identity)?;
        if let Some(role) = &shared.role {
            host::spawn(start.calls.clone().serve(Host::Router(Arc::clone(role))));
            host::spawn(Arc::clone(role).run());
        }

        let (ledger_ended, has_ledger_ended) = watch::channel(false);
        let ledger_task = host::spawn(Arc::clone(&ledger).run(membership, has_ledger_ended));
        ledger.first_poll().await;

        let (mut tasks, mut workers) = (Vec::new(), Vec::new());
        for number in 0..start.cluster.workers {
            let config = shared.proxy.config.load_full();
            let shared = Arc::clone(&shared.proxy);
            let common = Arc::clone(&common);
            let made = Worker::new(number, Listeners::default(), config, shared, common);
            let (worker, handle) = made.map_err(StartError::Thread)?;
            tasks.push(tokio::task::spawn_local(without_files(worker)));
            workers.push(handle);
        }
        let accepting = host::spawn(accept(listener, workers.clone()));

        let (ended, has_ended) = watch::channel(false);
        let is_draining = Arc::new(AtomicBool::new(false));
        let background = Tasks {
            shared: Arc::clone(&shared),
            workers: workers.clone(),
            driver,
            file,
            config_poll: None,
            member,
            ending: Ending {
                draining: Arc::clone(&is_draining),
                drained_since: Arc::default(),
                drain_timeout: options.drain_timeout,
                ended: has_ended,
            },
        };
        let (tasks::Started { control, member, .. }, until_end) = background.start(move || machine.kill());
        let driver = host::spawn(until_end);
        control.started().await;
        let running = Rc::new(Running {
            shared,
            control,
            member,
            terminate: Notify::new(),
        });
        self.0.replace(Some(Ok(Rc::clone(&running))));

        running.terminate.notified().await;
        if let Some(member) = &running.member {
            member.hand_over().await;
        }
        self.0.replace(None);
        is_draining.store(true, Ordering::Relaxed);
        workers
            .iter()
            .for_each(|worker| worker.send(worker::Control::Drain));
        let drained = async {
            for task in tasks {
                let _ = task.await;
            }
        };
        let _ = timeout(options.drain_timeout, drained).await;
        accepting.abort();
        workers
            .iter()
            .for_each(|worker| worker.send(worker::Control::Stop));
        for (ended, task) in [(ended, driver), (ledger_ended, ledger_task)] {
            ended.send_replace(true);
            let _ = timeout(options.drain_timeout, task).await;
        }
        if let Some(server) = own_server {
            server.finish_stages().await;
        }
        Ok(())
    }
}

/// Opens the store of records on this machine's disk, and serves it to the routers.
pub(super) fn keep_records(calls: &Calls, disk: &Disk) {
    let store = Arc::new(Own::open(Some((disk, Path::new(STATE)))));
    host::spawn(calls.clone().serve(Host::Store(store)));
}

async fn accept(listener: Listener, workers: Vec<WorkerHandle>) {
    loop {
        let client = listener.accept().await;
        workers[random::below(workers.len())].accept_simulated(client);
    }
}

fn options(start: &Start, machine: Machine) -> Options {
    static DEFAULTS: LazyLock<Options> = LazyLock::new(|| {
        Options::read([
            "router",
            "--config",
            "{}",
            "--state",
            STATE,
            "--disable-reload-configs",
        ])
        .unwrap()
    });
    let cluster = &start.cluster;
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/rows.toml");
    Options {
        config: Some(start.file.json(cluster).to_string().into()),
        coordinator: start.keeper.map(|keeper| match keeper == machine {
            true => args::Coordinator::Own,
            false => args::Coordinator::Router(format!("{}:{}", keeper.address(), coordinator::PORT)),
        }),
        zone: cluster
            .zone_of(&machine.name())
            .map(proxy::route::config::zone::OwnZone::Named),
        on_partition: cluster.on_partition,
        server_timeout: cluster.server_timeout,
        lost_router_after: cluster.router_dead_after,
        set_errors: if cluster.hides_errors {
            SetErrors::Miss
        } else {
            DEFAULTS.set_errors
        },
        invalidation_rules: cluster.has_rows().then(|| rules.into()),
        ..DEFAULTS.clone()
    }
}

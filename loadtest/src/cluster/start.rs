//! Starts nodes and routers, as child processes or as threads of this process.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::process::{self, Process, Program};
use super::{Body, Cluster, ClusterError, Router, options, router_name};
use crate::fleet::Fleet;
use crate::scenario::{Mode, Routers, zone_name};

impl Cluster {
    pub(super) async fn bring_up(
        &self,
        name: &str,
        again: Option<SocketAddr>,
    ) -> Result<(SocketAddr, Body), ClusterError> {
        if let Some(members) = &self.members {
            return self.start_member(members, name).await;
        }
        let node = &self.spec.node;
        let listen = again.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
        let options = options::of_server(&self.spec, self.needs.ttl_jitter);
        if self.spec.mode == Mode::Embedded {
            let embedded = |why: String| ClusterError::Embedded {
                what: name.to_owned(),
                why,
            };
            let config = cache_node::embedded::Config {
                listen: vec![listen.into()],
                ..options::server_config(&options).map_err(embedded)?
            };
            let handle = cache_node::embedded::start(config).map_err(|error| embedded(error.to_string()))?;
            return Ok((handle.addr(), Body::Node(handle)));
        }
        let (program, port) = match &node.program {
            Some(path) => {
                let port = match again {
                    Some(address) => address.port(),
                    None => process::free_port().map_err(|source| ClusterError::Node {
                        node: name.to_owned(),
                        source,
                    })?,
                };
                (Program::Memcached(path.clone()), port)
            }
            None => (Program::Own("cache-node"), listen.port()),
        };
        let mut args: Vec<String> = ["-l", "127.0.0.1", "-p", &port.to_string(), "-U", "0"]
            .map(str::to_owned)
            .into();
        if matches!(program, Program::Memcached(_)) && rustix::process::getuid().is_root() {
            // memcached refuses to run as root unless `-u` names a user to switch to.
            args.extend(["-u", "nobody"].map(str::to_owned));
        }
        if self.needs.memory_kept {
            args.extend([
                "--persist".to_owned(),
                self.memory_directory(name).display().to_string(),
            ]);
        }
        args.extend(options);
        let process = Process::start(&program, &args, &self.file_of(name, "log")).await?;
        Ok((process.address, Body::Process(process)))
    }

    /// Returns the directory in which a node persists its memory across restarts.
    pub(super) fn memory_directory(&self, node: &str) -> PathBuf {
        self.file_of(node, "memory")
    }

    pub(super) fn file_of(&self, node: &str, extension: &str) -> PathBuf {
        self.logs.join(match self.replacements.get(node) {
            None => format!("{node}.{extension}"),
            Some(count) => format!("{node}-new{count}.{extension}"),
        })
    }

    pub(super) async fn start_routers(&mut self, fleet: &Fleet, spec: &Routers) -> Result<(), ClusterError> {
        self.write_configuration(fleet)?;
        for place in 0..usize::try_from(spec.processes).unwrap_or(1) {
            let router = self.start_router(&router_name(place), spec).await?;
            self.routers.push(router);
        }
        Ok(())
    }

    /// Returns the `--coordinator` argument for the next router to start. The first router coordinates pool
    /// changes for all routers.
    fn coordinator(&self) -> String {
        let first = self.routers.first().and_then(|router| router.admin);
        first.map_or_else(|| "own".to_owned(), |admin| format!("http://{admin}"))
    }

    async fn start_router(&self, name: &str, spec: &Routers) -> Result<Router, ClusterError> {
        let mut args: Vec<String> = ["-l", "127.0.0.1", "-p", "0", "--admin", "127.0.0.1:0"]
            .map(str::to_owned)
            .into();
        args.extend(["-c".to_owned(), self.configuration_file().display().to_string()]);
        if spec.processes > 1 {
            args.extend(["--coordinator".to_owned(), self.coordinator()]);
        }
        if self.spec.copies > 1 && self.spec.zones > 1 {
            args.extend(["--zone", zone_name(0)].map(str::to_owned));
        }
        // Without this directory, every delete fails while one of its servers is down.
        let state = self.logs.join(format!("{name}.state"));
        args.extend(["--state".to_owned(), state.display().to_string()]);
        args.extend(options::of_router(spec));
        if self.spec.mode != Mode::Embedded {
            let log = self.logs.join(format!("{name}.log"));
            let process = Process::start(&Program::Own("router"), &args, &log).await?;
            return Ok(Router {
                address: process.address,
                admin: process.admin,
                body: Body::Process(process),
            });
        }
        let embedded = |why: String| ClusterError::Embedded {
            what: name.to_owned(),
            why,
        };
        args.insert(0, "router".to_owned());
        let options = router::Options::read(args).map_err(|error| embedded(error.to_string()))?;
        let handle = router::embedded::start(options).map_err(|error| embedded(format!("{error:#}")))?;
        Ok(Router {
            address: handle.addr(),
            admin: handle.admin_addr(),
            body: Body::Router(handle),
        })
    }
}

pub(super) async fn end(body: Body, at_once: bool) {
    match body {
        Body::Process(process) if at_once => process.kill().await,
        Body::Process(process) => process.stop().await,
        // Both shutdowns join threads, so they must not block the runtime.
        Body::Node(handle) => drop(tokio::task::spawn_blocking(|| handle.shutdown()).await),
        Body::Router(handle) => drop(tokio::task::spawn_blocking(|| handle.shutdown()).await),
        Body::Elsewhere | Body::Gone => {}
    }
}

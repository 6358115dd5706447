//! Finds, starts and stops the programs under test, and discovers their ports.
//!
//! A process is killed on drop. If its stderr contains a panic, the test fails.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{eventually, ports};

/// Every router starts with these timeouts, so that a busy machine causes no misses. A test's own flags override them.
const LONG_TIMEOUTS: [&str; 4] = ["--server-timeout", "30s", "--connect-timeout", "30s"];

/// The timeouts that users of replicas get, for tests in which a server stops answering.
pub const DEFAULT_TIMEOUTS: [&str; 4] = ["--server-timeout", "1s", "--connect-timeout", "1s"];

/// Timeouts for tests in which servers stop answering many times.
pub const SHORT_TIMEOUTS: [&str; 4] = ["--server-timeout", "300ms", "--connect-timeout", "300ms"];

/// How long a program may take until it accepts connections, on a machine that is busy with other tests.
const START_DEADLINE: Duration = Duration::from_secs(20);

/// The programs that tests start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    CacheNode,
    Router,
    Loadtest,
    Hearth,
    /// Stock memcached: the one on `PATH` (Debian's).
    Memcached,
    /// Stock memcached of the current release, named by `HEARTH_MEMCACHED_BIN`.
    CurrentMemcached,
}

impl Program {
    /// Returns the path of the program's binary, or the reason why this machine has none.
    pub fn locate(self) -> Result<PathBuf, String> {
        match self {
            Self::CacheNode => ours("cache-node"),
            Self::Router => ours("router"),
            Self::Loadtest => ours("loadtest"),
            Self::Hearth => ours("hearth"),
            Self::Memcached => on_path("memcached"),
            Self::CurrentMemcached => match std::env::var_os("HEARTH_MEMCACHED_BIN") {
                Some(path) if Path::new(&path).is_file() => Ok(path.into()),
                Some(path) => Err(format!("HEARTH_MEMCACHED_BIN={} is not a file", path.display())),
                None => Err("HEARTH_MEMCACHED_BIN is not set".into()),
            },
        }
    }

    /// Whether the program is a stock memcached, which may not be installed.
    pub fn is_stock(self) -> bool {
        matches!(self, Self::Memcached | Self::CurrentMemcached)
    }
}

fn ours(name: &str) -> Result<PathBuf, String> {
    let directory = match std::env::var_os("HEARTH_BIN_DIR") {
        Some(directory) => PathBuf::from(directory),
        None => directory_of_this_build()?,
    };
    let path = directory.join(name);
    path.is_file().then_some(path).ok_or_else(|| {
        format!(
            "no {name} in {directory:?}: run `cargo test --workspace`, which builds it, or set HEARTH_BIN_DIR"
        )
    })
}

/// Cargo puts a test into `DIRECTORY/build/PACKAGE/HASH/out`, and that build's programs into `DIRECTORY`.
fn directory_of_this_build() -> Result<PathBuf, String> {
    let test = std::env::current_exe().map_err(|error| format!("the path of this test: {error}"))?;
    let directory = test.ancestors().nth(5).map(Path::to_owned);
    directory.ok_or_else(|| format!("{test:?} is not in a build folder: set HEARTH_BIN_DIR"))
}

/// Returns the path of a program on `PATH`, or the reason why there is none.
pub fn on_path(name: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|path| path.is_file());
    found.ok_or_else(|| format!("no {name} on PATH"))
}

/// The addresses that a process printed in its `ready` line.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    pub tcp: Option<SocketAddr>,
    pub admin: Option<SocketAddr>,
    pub unix: Option<PathBuf>,
    /// The router's port for clients over TLS.
    pub tls: Option<SocketAddr>,
}

impl Ready {
    /// Reads `ready tcp=127.0.0.1:41234 admin=127.0.0.1:9101`.
    fn parse(line: &str) -> Result<Self, String> {
        let fields = line
            .strip_prefix("ready ")
            .ok_or_else(|| format!("expected `ready …`, got {line:?}"))?;
        let mut ready = Self::default();
        for field in fields.split_whitespace() {
            let (name, value) = field
                .split_once('=')
                .ok_or_else(|| format!("field {field:?} in {line:?}"))?;
            let address = || {
                // A server with several addresses lists them with commas.
                (value.split(',').next().unwrap_or(value))
                    .parse::<SocketAddr>()
                    .map_err(|error| format!("{field}: {error}"))
            };
            match name {
                "tcp" => ready.tcp = Some(address()?),
                "admin" => ready.admin = Some(address()?),
                "tls" => ready.tls = Some(address()?),
                "unix" => ready.unix = Some(PathBuf::from(value)),
                _ => {} // a program may say more than we ask
            }
        }
        Ok(ready)
    }
}

/// A running process and the files it writes.
#[derive(Debug)]
pub struct Process {
    program: Program,
    child: Child,
    ready: Ready,
    scratch: TempDir,
    expect_panic_free: bool,
}

impl Process {
    /// Starts a cache-node on the port of one that was just stopped, as soon as that port is free.
    #[track_caller]
    pub fn restart_node(addr: SocketAddr) -> Self {
        let port = addr.port().to_string();
        let args = [
            "-p",
            &port,
            "-l",
            "127.0.0.1",
            "-m",
            "64",
            "-t",
            "1",
            "--admin",
            "127.0.0.1:0",
        ];
        eventually(Duration::from_secs(20), "the node starts on its old port", || {
            Self::try_start(Program::CacheNode, &args)
        })
    }

    /// Starts `program` on a free port of 127.0.0.1 with `args` added, and waits until it accepts connections.
    #[track_caller]
    pub fn start(program: Program, args: &[&str]) -> Self {
        Self::start_with_env(program, args, &[])
    }

    /// Like [`Self::start`], with these environment variables added.
    #[track_caller]
    pub fn start_with_env(program: Program, args: &[&str], env: &[(&str, &str)]) -> Self {
        let port = ports::unused().to_string();
        let admin = format!("127.0.0.1:{}", ports::unused());
        let listen: &[&str] = match program {
            Program::CacheNode => &["-p", &port, "-l", "127.0.0.1", "--admin", &admin],
            // On port 0, a router stores nothing on its servers at the start, so tests can count their items.
            Program::Router => &["-p", "0", "-l", "127.0.0.1", "--admin", &admin],
            // memcached refuses to run as root without `-u`.
            Program::Memcached | Program::CurrentMemcached => {
                &["-p", &port, "-l", "127.0.0.1", "-U", "0", "-u", "root"]
            }
            Program::Loadtest | Program::Hearth => &[],
        };
        let args: Vec<&str> = listen.iter().chain(args).copied().collect();
        match Self::spawn(program, &args, env) {
            Ok(process) => process,
            Err(error) => panic!("{program:?} {args:?} did not start: {error}"),
        }
    }

    /// Starts a router with the timeouts that it has if no option gives any.
    #[track_caller]
    pub fn start_router_with_defaults(args: &[&str]) -> Self {
        let admin = format!("127.0.0.1:{}", ports::unused());
        let args = [&["-p", "0", "-l", "127.0.0.1", "--admin", &admin], args].concat();
        Self::spawn_exactly(Program::Router, &args, &[]).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Writes `config` to `router.json` in `directory` and starts a router with it.
    #[track_caller]
    pub fn start_router(directory: &Path, config: &str, args: &[&str]) -> Self {
        let path = directory.join("router.json");
        fs::write(&path, config).expect("the config is written");
        let file = path.to_str().expect("a plain path");
        let args: Vec<&str> = ["-c", file].into_iter().chain(args.iter().copied()).collect();
        Self::start(Program::Router, &args)
    }

    /// Starts `program` with `args`, which name its addresses.
    pub fn try_start(program: Program, args: &[&str]) -> Result<Self, String> {
        Self::spawn(program, args, &[])
    }

    fn spawn(program: Program, args: &[&str], env: &[(&str, &str)]) -> Result<Self, String> {
        let timeouts: &[&str] = if program == Program::Router {
            &LONG_TIMEOUTS
        } else {
            &[]
        };
        Self::spawn_exactly(program, &[timeouts, args].concat(), env)
    }

    fn spawn_exactly(program: Program, args: &[&str], env: &[(&str, &str)]) -> Result<Self, String> {
        let scratch = TempDir::new().map_err(|error| format!("scratch folder: {error}"))?;
        let stderr =
            File::create(scratch.path().join("stderr")).map_err(|error| format!("stderr file: {error}"))?;
        let port_file = scratch.path().join("ports");
        let mut command = Command::new(program.locate()?);
        command
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr);
        command
            .env("MEMCACHED_PORT_FILENAME", &port_file)
            // Each process has a default state directory of its own, which ends with it.
            .env("XDG_STATE_HOME", scratch.path())
            .env_remove("STATE_DIRECTORY")
            .envs(env.iter().copied())
            .env_remove("RUST_LOG");
        let child = command.spawn().map_err(|error| format!("spawn: {error}"))?;
        let mut process = Self {
            program,
            child,
            ready: Ready::default(),
            scratch,
            expect_panic_free: !program.is_stock(),
        };
        process.ready = match program {
            Program::Memcached | Program::CurrentMemcached => process.ready_from_port_file(&port_file)?,
            _ => process.ready_from_stdout()?,
        };
        Ok(process)
    }

    fn ready_from_stdout(&mut self) -> Result<Ready, String> {
        let stdout = self.child.stdout.take().ok_or("stdout was taken")?;
        let (lines, first) = mpsc::channel();
        // Keep draining stdout so that the pipe never fills up. The thread ends when the process exits.
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let _ = lines.send(line);
            }
        });
        match first.recv_timeout(START_DEADLINE) {
            Ok(line) => Ready::parse(&line),
            Err(error) => Err(format!(
                "no ready line on stdout ({error}); stderr: {}",
                self.stderr()
            )),
        }
    }

    fn ready_from_port_file(&self, file: &Path) -> Result<Ready, String> {
        let port = eventually(START_DEADLINE, "memcached writes its port file", || {
            let text =
                fs::read_to_string(file).map_err(|error| format!("{error}; stderr: {}", self.stderr()))?;
            let port = text
                .lines()
                .find_map(|line| line.strip_prefix("TCP INET: ")?.parse::<u16>().ok());
            port.ok_or(text)
        });
        Ok(Ready {
            tcp: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
            ..Ready::default()
        })
    }

    pub fn program(&self) -> Program {
        self.program
    }

    /// The address on which the process accepts clients.
    #[track_caller]
    pub fn addr(&self) -> SocketAddr {
        self.ready.tcp.expect("the process announced a tcp address")
    }

    /// The address of the process's admin port, which serves `/healthz` and `/metrics`.
    #[track_caller]
    pub fn admin(&self) -> SocketAddr {
        self.ready.admin.expect("the process announced an admin address")
    }

    /// The address for clients without TLS, unless the program has none.
    pub fn plain(&self) -> Option<SocketAddr> {
        self.ready.tcp
    }

    pub fn tls(&self) -> Option<SocketAddr> {
        self.ready.tls
    }

    pub fn unix(&self) -> Option<&Path> {
        self.ready.unix.as_deref()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Everything the process has written to stderr.
    pub fn stderr(&self) -> String {
        let bytes = fs::read(self.scratch.path().join("stderr")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Sends `signal`. A process that is already gone is not an error.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id())
            .ok()
            .and_then(Pid::from_raw)
            .expect("a pid fits");
        let _ = kill_process(pid, signal);
    }

    /// Sends `SIGSTOP` and waits until every thread has stopped, which can take a moment.
    #[track_caller]
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.child.id());
        eventually(START_DEADLINE, "all threads stand still", || {
            let states = fs::read_dir(&tasks).map_err(|error| error.to_string())?;
            let running = states.flatten().find_map(|task| {
                let stat = fs::read_to_string(task.path().join("stat")).ok()?;
                let state = stat.rsplit_once(") ")?.1.chars().next()?;
                (state != 'T').then_some(stat)
            });
            running.map_or(Ok(()), Err)
        });
    }

    /// Sends `SIGKILL` and waits for the exit. This simulates a crash or an out-of-memory kill.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits until the process has ended by itself.
    #[track_caller]
    pub fn wait(&mut self, deadline: Duration) -> ExitStatus {
        let program = self.program;
        eventually(deadline, &format!("{program:?} exits"), || {
            match self.child.try_wait() {
                Ok(Some(status)) => Ok(status),
                Ok(None) => Err("still running".into()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Reads a memory field of `/proc/PID/status`, such as `VmRSS`, in bytes.
    #[track_caller]
    pub fn memory(&self, field: &str) -> u64 {
        let path = format!("/proc/{}/status", self.child.id());
        let status = fs::read_to_string(&path).expect("the process is alive");
        let fields: BTreeMap<&str, &str> = status.lines().filter_map(|line| line.split_once(':')).collect();
        let kib = fields
            .get(field)
            .and_then(|value| value.trim().strip_suffix(" kB"));
        kib.and_then(|kib| kib.parse::<u64>().ok())
            .expect("a field in kB")
            * 1024
    }

    /// Returns the process's resident memory in bytes.
    pub fn rss(&self) -> u64 {
        self.memory("VmRSS")
    }

    /// Returns the number of file descriptors that the process has open.
    #[track_caller]
    pub fn fds(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.child.id()))
            .expect("the process is alive")
            .count()
    }

    /// The panic message in the process's stderr, if any.
    fn panic_seen(&self) -> Option<String> {
        let stderr = self.stderr();
        let at = stderr.find("panicked at")?;
        let start = stderr.get(..at)?.rfind('\n').map_or(0, |newline| newline + 1);
        Some(
            stderr
                .get(start..)?
                .lines()
                .take(12)
                .collect::<Vec<_>>()
                .join("\n"),
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if self.expect_panic_free
            && let Some(panic) = self.panic_seen()
        {
            if thread::panicking() {
                eprintln!("{:?} also panicked: {panic}", self.program);
            } else {
                panic!("{:?} panicked: {panic}", self.program);
            }
        }
        if thread::panicking() && !self.program.is_stock() {
            let stderr = self.stderr();
            let lines: Vec<&str> = stderr.lines().collect();
            let tail = lines
                .get(lines.len().saturating_sub(20)..)
                .unwrap_or_default()
                .join("\n");
            eprintln!("--- last of {:?}'s stderr ---\n{tail}", self.program);
        }
    }
}

/// Runs a program to completion. Returns its exit code, stdout and stderr.
#[track_caller]
pub fn run_to_end(program: Program, args: &[&str]) -> (Option<i32>, String, String) {
    let binary = program.locate().unwrap_or_else(|error| panic!("{error}"));
    let state = TempDir::new().expect("a scratch folder");
    let output = Command::new(binary)
        .args(args)
        .env("XDG_STATE_HOME", state.path())
        .env_remove("STATE_DIRECTORY")
        .stdin(Stdio::null())
        .output()
        .expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

//! Starts a child process on loopback, waits until it is ready, and stops it. A child never outlives this
//! program: dropping it kills it, and our own services ask the kernel to terminate them if their parent dies.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// How long a process may take to become ready. On a busy machine, startup can take seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a process may take to exit after SIGTERM before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);
/// Environment variable that makes a child service exit when the program that started it dies.
const OWNED: &str = "LOADTEST_OWNS";
/// Number of bytes read from the end of a log to report why a process did not start.
const LOG_TAIL: usize = 2000;

/// A child process that this program started.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    pub pid: u32,
    pub address: SocketAddr,
    pub admin: Option<SocketAddr>,
}

/// The program that a child process runs.
#[derive(Debug, Clone)]
pub(crate) enum Program {
    /// This executable, with the subcommand `cache-node` or `router`. It prints `ready …` to standard output
    /// once it has started.
    Own(&'static str),
    /// Any memcached executable. It counts as ready once its port accepts connections.
    Memcached(PathBuf),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    #[error("{program} could not be started: {source}")]
    Spawn { program: String, source: io::Error },
    #[error("{program} ended before it was ready: {why}")]
    Ended { program: String, why: String },
    #[error("{program} was not ready within {READY_TIMEOUT:?}")]
    Late { program: String },
    #[error("{program} printed {line:?} instead of `ready tcp=HOST:PORT …`")]
    Unready { program: String, line: String },
}

impl Process {
    /// Starts a program and waits until it accepts clients. Its standard error goes to the file `log`.
    pub(crate) async fn start(program: &Program, args: &[String], log: &Path) -> Result<Self, ProcessError> {
        let name = program.name();
        let spawn = |source| ProcessError::Spawn {
            program: name.clone(),
            source,
        };
        let log_file = File::create(log).map_err(spawn)?;
        match program {
            Program::Own(command) => {
                let mut child = Command::new(std::env::current_exe().map_err(spawn)?)
                    .arg(command)
                    .args(args)
                    .env(OWNED, "1")
                    .stdin(Stdio::null())
                    .stdout(Stdio::piped())
                    .stderr(log_file)
                    // Use a separate process group, so that Ctrl-C reaches only loadtest, which then stops
                    // the cluster.
                    .process_group(0)
                    .kill_on_drop(true)
                    .spawn()
                    .map_err(spawn)?;
                let line = tokio::time::timeout(READY_TIMEOUT, first_line(&mut child))
                    .await
                    .map_err(|_elapsed| ProcessError::Late {
                        program: name.clone(),
                    })?
                    .map_err(spawn)?;
                if line.is_empty() {
                    return Err(ProcessError::Ended {
                        program: name,
                        why: tail(log),
                    });
                }
                let found = |key: &str| {
                    line.split(' ')
                        .find_map(|word| word.strip_prefix(key))
                        .and_then(|text| text.trim().parse().ok())
                };
                let address = match found("tcp=") {
                    Some(address) if line.starts_with("ready ") => address,
                    _ => {
                        return Err(ProcessError::Unready {
                            program: name,
                            line: line.trim().to_owned(),
                        });
                    }
                };
                let pid = child.id().unwrap_or_default();
                Ok(Self {
                    child,
                    pid,
                    address,
                    admin: found("admin="),
                })
            }
            Program::Memcached(path) => {
                let child = Command::new(path)
                    .args(args)
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(log_file)
                    // Use a separate process group, so that Ctrl-C reaches only loadtest, which then stops
                    // the cluster.
                    .process_group(0)
                    .kill_on_drop(true)
                    .spawn()
                    .map_err(spawn)?;
                let port = args
                    .iter()
                    .skip_while(|arg| *arg != "-p")
                    .nth(1)
                    .and_then(|port| port.parse().ok());
                let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port.unwrap_or(11211));
                let pid = child.id().unwrap_or_default();
                let mut process = Self {
                    child,
                    pid,
                    address,
                    admin: None,
                };
                tokio::time::timeout(READY_TIMEOUT, process.answers(log))
                    .await
                    .map_err(|_elapsed| ProcessError::Late {
                        program: name.clone(),
                    })?
                    .map_err(|why| ProcessError::Ended { program: name, why })?;
                Ok(process)
            }
        }
    }

    /// Starts a command of `hearth`, whose output is added to the file `log`. Waits until the admin port that it opens or
    /// asks accepts connections.
    pub(super) async fn start_hearth(
        program: &Path,
        args: &[String],
        log: &Path,
        admin: SocketAddr,
    ) -> Result<Self, ProcessError> {
        let name = format!("hearth {}", args[0]);
        let spawn = || {
            let log = File::options().create(true).append(true).open(log)?;
            let mut command = Command::new(program);
            command
                .arg0("hearth")
                .args(args)
                .env(OWNED, "1")
                .stdin(Stdio::null());
            command
                .stdout(log.try_clone()?)
                .stderr(log)
                .process_group(0)
                .kill_on_drop(true)
                .spawn()
        };
        let child = spawn().map_err(|source| ProcessError::Spawn {
            program: name.clone(),
            source,
        })?;
        let mut process = Self {
            pid: child.id().unwrap_or_default(),
            child,
            address: admin,
            admin: Some(admin),
        };
        match tokio::time::timeout(READY_TIMEOUT, process.answers(log)).await {
            Ok(Ok(())) => Ok(process),
            Ok(Err(why)) => Err(ProcessError::Ended { program: name, why }),
            Err(_elapsed) => Err(ProcessError::Late { program: name }),
        }
    }

    /// Whether the process has ended with an error.
    pub(super) fn has_failed(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(status)) if !status.success())
    }

    /// Waits until the process accepts connections on its port, or has exited.
    async fn answers(&mut self, log: &Path) -> Result<(), String> {
        loop {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("{status}: {}", tail(log)));
            }
            if TcpStream::connect(self.address).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub(crate) async fn kill(mut self) {
        // The process may have exited already, so ignore the error.
        let _ = self.child.kill().await;
    }

    /// Sends SIGTERM, and then SIGKILL if the process does not exit in time.
    pub(crate) async fn stop(mut self) {
        if let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw)
            && matches!(self.child.try_wait(), Ok(None))
        {
            // The pid cannot be reused after the check: if the child exits, it stays a zombie until we reap
            // it.
            let _ = rustix::process::kill_process(pid, Signal::TERM);
        }
        if tokio::time::timeout(STOP_TIMEOUT, self.child.wait())
            .await
            .is_err()
        {
            self.kill().await;
        }
    }

    /// Returns whether the process is still running.
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Program {
    fn name(&self) -> String {
        match self {
            Self::Own(command) => (*command).to_owned(),
            Self::Memcached(path) => path.display().to_string(),
        }
    }
}

async fn first_line(child: &mut Child) -> io::Result<String> {
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        let mut reader = BufReader::new(stdout);
        reader.read_line(&mut line).await?;
    }
    Ok(line)
}

/// Returns the last non-empty line of a log file.
fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let end = String::from_utf8_lossy(&text[text.len().saturating_sub(LOG_TAIL)..]).into_owned();
    let line = end
        .lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .unwrap_or("it said nothing")
        .to_owned();
    line.trim().to_owned()
}

/// Returns a port that was free a moment ago, for programs that cannot pick a free port themselves.
pub(crate) fn free_port() -> io::Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}

/// Lets this process end with the run that has started it, if one has.
pub fn end_with_owner() {
    #[cfg(target_os = "linux")]
    if std::env::var_os(OWNED).is_some() {
        // Have the kernel terminate this service if its parent is killed first. If the call fails, only that
        // protection is missing.
        let _ = rustix::process::set_parent_process_death_signal(Some(Signal::TERM));
    }
}

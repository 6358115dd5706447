//! A real PostgreSQL, MariaDB or MySQL on a Unix socket, and a client that sends it SQL.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::eventually;

const START_DEADLINE: Duration = Duration::from_secs(60);
/// The marker that the SQL client prints after each query's output.
const DONE: &str = "=== done";

/// The type of database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Postgres,
    /// Also MySQL, which [`Database::start_mysql`] starts.
    MariaDb,
}

impl Kind {
    /// The system user that the database package creates. The servers refuse to run as root.
    fn user(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mysql",
        }
    }

    fn server(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mariadbd",
        }
    }
}

/// The address at which clients connect to a test database.
#[derive(Clone, Debug)]
pub struct Address {
    kind: Kind,
    /// The directory that contains the database's Unix socket.
    directory: PathBuf,
    mysql: Option<PathBuf>,
}

/// A database server with its data in a directory of its own.
#[derive(Debug)]
pub struct Database {
    kind: Kind,
    directory: TempDir,
    /// Extra command line arguments for the server.
    args: Vec<String>,
    server: Option<Child>,
    /// The directory of MySQL's programs, if they run in place of MariaDB's.
    mysql: Option<PathBuf>,
    /// The directory of PostgreSQL's programs, if they are not the system's.
    postgres: Option<PathBuf>,
}

fn found(program: &str) -> Result<PathBuf, String> {
    let path = std::env::var("PATH").unwrap_or_default();
    let debian = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    let debian = debian.map(|version| version.path().join("bin"));
    let directories = std::env::split_paths(&path);
    let mut places = debian
        .chain(directories)
        .chain(["/usr/sbin".into()])
        .map(|directory| directory.join(program));
    places
        .find(|path| path.is_file())
        .ok_or_else(|| format!("no {program}"))
}

/// Runs a program as this user if the test runs as root.
fn command(program: &Path, user: &str) -> Command {
    if !rustix::process::geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args(["--reuid", user, "--regid", user, "--clear-groups", "--"])
        .arg(program);
    command
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp starts").success(), "{from:?}");
}

/// Finds the programs of a PostgreSQL that `tests/install` has installed. If the user `postgres` cannot reach them,
/// they are copied into the directory `scratch`.
fn postgres_programs(version: u32, scratch: &Path) -> Result<PathBuf, String> {
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../target"),
        PathBuf::from,
    );
    let installed = target.join(format!("postgresql-{version}")).canonicalize();
    // A download that broke can leave the directory without programs.
    let installed = (installed
        .ok()
        .filter(|directory| directory.join("bin/initdb").exists()))
    .ok_or_else(|| format!("no PostgreSQL {version}"))?;
    let reached = command(Path::new("test"), "postgres")
        .arg("-x")
        .arg(installed.join("bin/initdb"))
        .status();
    if reached.is_ok_and(|status| status.success()) {
        return Ok(installed.join("bin"));
    }
    copy(&installed, &scratch.join("programs"));
    Ok(scratch.join("programs/bin"))
}

impl Database {
    /// Starts a database on a Unix socket, or returns why it is not available on this machine.
    pub fn start(kind: Kind) -> Result<Self, String> {
        Self::start_with(kind, &[])
    }

    /// Starts a database with extra server arguments.
    pub fn start_with(kind: Kind, args: &[&str]) -> Result<Self, String> {
        Self::new(kind, args)?.initialized()
    }

    /// Starts one of the versions of PostgreSQL that `tests/install` installs.
    pub fn start_postgres(version: u32, args: &[&str]) -> Result<Self, String> {
        let mut database = Self::new(Kind::Postgres, args)?;
        database.postgres = Some(postgres_programs(version, database.folder())?);
        database.initialized()
    }

    fn program(&self, name: &str) -> Result<PathBuf, String> {
        (self.postgres.as_ref()).map_or_else(|| found(name), |programs| Ok(programs.join(name)))
    }

    fn initialized(self) -> Result<Self, String> {
        let kind = self.kind;
        let mut database = self;
        let user = kind.user();
        let data = database.path("data");
        let made = match kind {
            Kind::Postgres => command(&database.program("initdb")?, user)
                .args([
                    "-A",
                    "trust",
                    "-U",
                    "postgres",
                    "--no-sync",
                    "--no-instructions",
                    "-E",
                    "UTF8",
                    "--locale=C",
                    "-D",
                    &data,
                ])
                .output(),
            Kind::MariaDb => command(&found("mariadb-install-db")?, user)
                .args([
                    "--no-defaults",
                    "--auth-root-authentication-method=normal",
                    "--skip-test-db",
                ])
                .arg(format!("--datadir={data}"))
                // Use a private temporary directory, because a starting MariaDB deletes other instances'
                // temporary tables in a shared one.
                .env("TMPDIR", database.directory.path())
                .output(),
        };
        let made = made.map_err(|error| error.to_string())?;
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        database.restart();
        Ok(database)
    }

    /// Starts MySQL from the directory `MYSQL_BIN`, or from the one in `PATH` that `tests/install` fills.
    pub fn start_mysql(args: &[&str]) -> Result<Self, String> {
        // Debian's `mysqld` is MariaDB, so look for a program that only MySQL has.
        let programs = match std::env::var_os("MYSQL_BIN") {
            Some(directory) => PathBuf::from(directory),
            None => found("ibd2sdi")?.with_file_name(""),
        };
        let mut database = Self::new(Kind::MariaDb, args)?;
        let made = database.mysqld(&programs).arg("--initialize-insecure").output();
        let made = made.map_err(|error| error.to_string())?;
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        database.mysql = Some(programs);
        database.restart();
        Ok(database)
    }

    /// MySQL runs as the test's user, because another user may not reach the directory of its programs.
    fn mysqld(&self, programs: &Path) -> Command {
        let mut command = Command::new(programs.join("mysqld"));
        command.args([
            "--no-defaults",
            "--skip-networking",
            "--mysqlx=OFF",
            "--auto-generate-certs=OFF",
        ]);
        command.args([
            "--innodb-flush-method=nosync",
            "--innodb-doublewrite=OFF",
            "--sync-binlog=0",
        ]);
        command.args(["--innodb-redo-log-capacity=16M", "--innodb-buffer-pool-size=32M"]);
        command.args(rustix::process::geteuid().is_root().then_some("--user=root"));
        command.arg(format!("--datadir={}", self.path("data")));
        command.arg(format!("--socket={}", self.path("mysql.sock")));
        command.env("TMPDIR", self.directory.path());
        command
    }

    /// Prepares a directory for a database without initializing or starting it.
    fn new(kind: Kind, args: &[&str]) -> Result<Self, String> {
        found(kind.server())?;
        let directory = TempDir::new().map_err(|error| error.to_string())?;
        let owned = Command::new("chown")
            .arg(kind.user())
            .arg(directory.path())
            .output();
        if rustix::process::geteuid().is_root() && !owned.is_ok_and(|owned| owned.status.success()) {
            return Err(format!("no user {}", kind.user()));
        }
        Ok(Self {
            kind,
            directory,
            args: args.iter().map(|&arg| arg.to_owned()).collect(),
            server: None,
            mysql: None,
            postgres: None,
        })
    }

    /// A replica of this PostgreSQL. It takes over after `SELECT pg_promote()`.
    pub fn replica(&self) -> Result<Self, String> {
        let mut replica = Self::new(self.kind, &[])?;
        replica.postgres.clone_from(&self.postgres);
        let made = command(&self.program("pg_basebackup")?, self.kind.user())
            .args(["-U", "postgres", "-R", "-X", "stream", "-c", "fast", "--no-sync"])
            .args(["-D", &replica.path("data"), "-h"])
            .arg(self.directory.path())
            .output()
            .map_err(|error| error.to_string())?;
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        replica.restart();
        Ok(replica)
    }

    /// Applies all binary logs of another MariaDB server to this one, as replication would.
    #[track_caller]
    pub fn replicate(&self, from: &Self) {
        let mut client = self.address().client_command();
        let mut client = client.stdin(Stdio::piped()).spawn().expect("the client starts");
        let logs = fs::read_dir(from.folder().join("data")).expect("a folder");
        let mut logs: Vec<PathBuf> = logs.map(|entry| entry.expect("an entry").path()).collect();
        logs.retain(|path| {
            let extension = path
                .extension()
                .map(|extension| extension.to_string_lossy().into_owned());
            path.file_stem().is_some_and(|stem| stem == "log")
                && extension.is_some_and(|extension| extension.parse::<u32>().is_ok())
        });
        logs.sort();
        let log = Command::new("mariadb-binlog")
            .args(logs)
            .output()
            .expect("installed");
        assert!(log.status.success(), "{}", String::from_utf8_lossy(&log.stderr));
        let mut input = client.stdin.take().expect("a pipe");
        input.write_all(&log.stdout).expect("written");
        drop(input);
        assert!(client.wait().expect("it ends").success());
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Kills the server, if it is running, and starts it again.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        let socket = self.directory.path().display().to_string();
        let data = self.path("data");
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .expect("a log");
        let mut server = match self.kind {
            _ if let Some(programs) = &self.mysql => self.mysqld(programs),
            Kind::Postgres => {
                let mut command = command(&self.program("postgres").expect("installed"), "postgres");
                command.args(["-D", &data, "-k", &socket]);
                for setting in [
                    "listen_addresses=",
                    "wal_level=logical",
                    "fsync=off",
                    "max_connections=50",
                ] {
                    command.args(["-c", setting]);
                }
                command
            }
            Kind::MariaDb => {
                let mut command = command(&found("mariadbd").expect("installed"), "mysql");
                command.args([
                    "--no-defaults",
                    "--skip-networking",
                    "--server-id=1",
                    "--log-bin=log",
                    "--binlog-format=ROW",
                ]);
                command.args([
                    "--innodb-flush-log-at-trx-commit=2",
                    "--innodb-buffer-pool-size=32M",
                    "--innodb-log-file-size=16M",
                ]);
                command
                    .arg(format!("--datadir={data}"))
                    .arg(format!("--socket={socket}/mysql.sock"));
                command
            }
        };
        server.args(&self.args).env("TMPDIR", self.directory.path());
        let errors = log.try_clone().expect("a log");
        let server = server.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        self.server = Some(server.expect("the database starts"));
        eventually(START_DEADLINE, "the database answers", || {
            let mut client = self.address().client_command();
            client.args([if self.kind == Kind::Postgres { "-c" } else { "-e" }, "SELECT 1"]);
            let answer = client.output().map_err(|error| error.to_string())?;
            match answer.status.success() {
                true => Ok(()),
                false => Err(String::from_utf8_lossy(&answer.stderr).into_owned()
                    + &fs::read_to_string(self.path("log")).unwrap_or_default()),
            }
        });
    }

    /// Kills the server, takes a snapshot of its disk, and starts it again.
    #[track_caller]
    pub fn snapshot(&mut self) {
        self.kill();
        let _none_yet = fs::remove_dir_all(self.path("snapshot"));
        copy(&self.folder().join("data"), &self.folder().join("snapshot"));
        self.restart();
    }

    /// Kills the server, and starts it on the last snapshot of its disk.
    #[track_caller]
    pub fn restore(&mut self) {
        self.kill();
        fs::remove_dir_all(self.path("data")).expect("removed");
        fs::rename(self.path("snapshot"), self.path("data")).expect("a snapshot");
        self.restart();
    }

    /// Kills the server to simulate a crash.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            let pid = i32::try_from(server.id())
                .ok()
                .and_then(Pid::from_raw)
                .expect("a pid");
            // Use SIGQUIT for PostgreSQL, which stops all its processes at once. Any surviving process would
            // keep the shared memory in use.
            let _ = kill_process(
                pid,
                if self.kind == Kind::Postgres {
                    Signal::QUIT
                } else {
                    Signal::KILL
                },
            );
            let _ = server.wait();
        }
    }

    /// The URL for the router's `--database` flag.
    pub fn url(&self) -> String {
        let directory = self.directory.path().display();
        match self.kind {
            Kind::Postgres => format!("postgres://postgres@/postgres?host={directory}"),
            Kind::MariaDb => format!("mysql://root@/?socket={directory}/mysql.sock"),
        }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The directory that contains the database's Unix socket.
    pub fn folder(&self) -> &Path {
        self.directory.path()
    }

    /// The database's address, which stays valid across restarts.
    pub fn address(&self) -> Address {
        Address {
            kind: self.kind,
            directory: self.directory.path().to_owned(),
            mysql: self.mysql.clone(),
        }
    }

    /// Opens a new client connection to the database.
    #[track_caller]
    pub fn client(&self) -> Sql {
        self.address().client()
    }
}

impl Address {
    fn client_command(&self) -> Command {
        let directory = self.directory.display().to_string();
        let mut command = match self.kind {
            Kind::Postgres => Command::new("psql"),
            Kind::MariaDb => Command::new(
                self.mysql
                    .as_ref()
                    .map_or("mariadb".into(), |programs| programs.join("mysql")),
            ),
        };
        match self.kind {
            Kind::Postgres => command.args([
                "-XqAt",
                "-v",
                "ON_ERROR_STOP=1",
                "-U",
                "postgres",
                "-h",
                &directory,
                "postgres",
            ]),
            Kind::MariaDb => command.args([
                "--no-defaults",
                "--default-character-set=utf8mb4",
                "--comments",
                "-N",
                "-B",
                "-n",
                "-u",
                "root",
                "-S",
                &format!("{directory}/mysql.sock"),
            ]),
        };
        command
    }

    /// Opens a new client connection to the database.
    #[track_caller]
    pub fn client(&self) -> Sql {
        let mut command = self.client_command();
        let client = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut client = client.spawn().expect("the client starts");
        Sql {
            input: client.stdin.take().expect("a pipe"),
            output: BufReader::new(client.stdout.take().expect("a pipe")),
            client,
        }
    }

    /// Connects a client, retrying until the database responds.
    #[track_caller]
    pub fn connected(&self, deadline: Duration) -> Sql {
        eventually(deadline, "the database answers", || {
            let mut sql = self.client();
            match sql.try_query("SELECT 1") {
                Some(_) => Ok(sql),
                None => Err("no answer".to_owned()),
            }
        })
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A connected client of the database.
#[derive(Debug)]
pub struct Sql {
    client: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Sql {
    /// Runs SQL and returns the output lines. After an SQL error the client exits and this returns `None`.
    pub fn try_query(&mut self, sql: &str) -> Option<Vec<String>> {
        let lines = self.try_query_bytes(sql)?.into_iter();
        lines.map(|line| String::from_utf8(line).ok()).collect()
    }

    /// Like [`Sql::try_query`], for output that need not be UTF-8.
    pub fn try_query_bytes(&mut self, sql: &str) -> Option<Vec<Vec<u8>>> {
        writeln!(self.input, "{sql};\nSELECT '{DONE}';").ok()?;
        let mut lines = Vec::new();
        loop {
            let mut line = Vec::new();
            self.output.read_until(b'\n', &mut line).ok()?;
            line.pop_if(|last| *last == b'\n')?;
            if line == DONE.as_bytes() {
                return Some(lines);
            }
            lines.push(line);
        }
    }

    /// Runs SQL and returns the output lines. Panics on an error.
    #[track_caller]
    pub fn query(&mut self, sql: &str) -> Vec<String> {
        self.try_query(sql).unwrap_or_else(|| panic!("failed: {sql}"))
    }
}

impl Drop for Sql {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

//! Runs an etcd on loopback for a test. It is killed on drop.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{eventually, ports, scrape};

#[derive(Debug)]
pub struct Etcd {
    directory: TempDir,
    client: SocketAddr,
    peer: SocketAddr,
    secured: Option<Secured>,
    child: Child,
}

/// The address and certificate of etcd's additional TLS listener.
#[derive(Clone, Debug)]
struct Secured {
    address: SocketAddr,
    cert: String,
    key: String,
}

fn start(
    directory: &TempDir,
    client: SocketAddr,
    peer: SocketAddr,
    secured: Option<&Secured>,
) -> io::Result<Child> {
    let (mut clients, peer) = (format!("http://{client}"), format!("http://{peer}"));
    let mut command = Command::new("etcd");
    if let Some(Secured { address, cert, key }) = secured {
        clients = format!("{clients},https://{address}");
        command.args(["--cert-file", cert, "--key-file", key]);
    }
    command
        .args(["--data-dir", &directory.path().display().to_string()])
        .args(["--listen-client-urls", &clients])
        .args(["--advertise-client-urls", &clients])
        .args(["--listen-peer-urls", &peer])
        .args(["--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

impl Etcd {
    /// Starts etcd without waiting until it is ready. Fails if etcd is not installed.
    pub fn start() -> io::Result<Self> {
        Self::start_as(None)
    }

    /// Starts an etcd that also accepts TLS clients, using this certificate.
    pub fn start_secured(cert: String, key: String) -> io::Result<Self> {
        let address = ports::unused_address();
        Self::start_as(Some(Secured { address, cert, key }))
    }

    fn start_as(secured: Option<Secured>) -> io::Result<Self> {
        let directory = TempDir::new()?;
        let client = ports::unused_address();
        let peer = ports::unused_address();
        Ok(Self {
            child: start(&directory, client, peer, secured.as_ref())?,
            directory,
            client,
            peer,
            secured,
        })
    }

    /// Posts a JSON request to etcd, retrying until it succeeds.
    #[track_caller]
    pub fn ask(&self, path: &str, body: &str) {
        eventually(Duration::from_secs(60), "etcd does it", || {
            // Check that etcd is listening first, because `scrape::post` panics if it cannot connect.
            TcpStream::connect(self.client).map_err(|error| error.to_string())?;
            match scrape::post(self.client, path, body) {
                (200, _) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Stores a value under a key in etcd.
    #[track_caller]
    pub fn put(&self, key: &str, value: &str) {
        let [key, value] = [key, value].map(|text| BASE64.encode(text));
        self.ask(
            "/v3/kv/put",
            &format!(r#"{{"key": "{key}", "value": "{value}"}}"#),
        );
    }

    /// The values of all keys.
    pub fn values(&self) -> Vec<String> {
        let (_, reply) = scrape::post(
            self.client,
            "/v3/kv/range",
            r#"{"key": "AA==", "range_end": "AA=="}"#,
        );
        let reply: serde_json::Value = serde_json::from_str(&reply).expect("etcd answers in JSON");
        let pairs = reply["kvs"].as_array().into_iter().flatten();
        let values = pairs.filter_map(|pair| BASE64.decode(pair["value"].as_str()?).ok());
        values
            .map(|value| String::from_utf8_lossy(&value).into_owned())
            .collect()
    }

    /// The TLS URL for a router's `--coordinator` flag.
    ///
    /// # Panics
    /// Panics if etcd was started without TLS.
    pub fn secured_url(&self) -> String {
        let secured = self.secured.as_ref().expect("started so");
        format!("etcds://{}", secured.address)
    }

    /// The address of etcd's client port.
    pub fn addr(&self) -> SocketAddr {
        self.client
    }

    /// The URL for a router's `--coordinator` flag.
    pub fn url(&self) -> String {
        format!("etcd://{}", self.client)
    }

    /// Sends `signal` to the etcd process.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Kills etcd with `SIGKILL` and waits for it to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Restarts etcd with its data.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        self.child =
            start(&self.directory, self.client, self.peer, self.secured.as_ref()).expect("it starts again");
    }

    /// Stops etcd, copies its data, and starts it again.
    #[track_caller]
    pub fn back_up(&mut self) -> TempDir {
        self.kill();
        let backup = TempDir::new().expect("a scratch folder");
        let copied = Command::new("cp")
            .arg("-a")
            .arg(self.directory.path().join("."))
            .arg(backup.path())
            .status();
        assert!(copied.is_ok_and(|status| status.success()));
        self.restart();
        backup
    }

    #[track_caller]
    pub fn restart_from(&mut self, backup: TempDir) {
        self.kill();
        self.directory = backup;
        self.restart();
    }

    /// Restarts etcd with an empty data directory.
    #[track_caller]
    pub fn restart_empty(&mut self) {
        self.restart_from(TempDir::new().expect("a scratch folder"));
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}

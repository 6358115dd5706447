//! Runs a real Prometheus, with the shipped configuration and rules, that scrapes a test's processes.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{eventually, scrape};

const START_DEADLINE: Duration = Duration::from_secs(60);

/// The path of the repository's `ops/` directory, which has the files shipped to operators.
pub fn ops() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops")
}

/// A running Prometheus; ends when it is dropped.
#[derive(Debug)]
pub struct Prometheus {
    child: Child,
    address: SocketAddr,
    // The directory with Prometheus's configuration, data and log.
    scratch: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with `ops/prometheus/prometheus.yml` and its rules, but with shorter intervals and
    /// the given targets. Returns when it has scraped each of them.
    pub fn start(targets: &[(&str, Vec<SocketAddr>)]) -> Result<Self, String> {
        let targets = targets
            .iter()
            .map(|(job, addresses)| (*job, "main", addresses.clone()));
        Self::shared(&Vec::from_iter(targets), "groups: []")
    }

    /// The same for targets by job and cluster, and with a further file of rules.
    pub fn shared(targets: &[(&str, &str, Vec<SocketAddr>)], other_rules: &str) -> Result<Self, String> {
        let scratch = TempDir::new().map_err(|error| format!("scratch folder: {error}"))?;
        let from = ops().join("prometheus");
        let rules = scratch.path().join("rules");
        fs::create_dir(&rules).map_err(|error| error.to_string())?;
        fs::write(rules.join("others.yml"), other_rules).map_err(|error| error.to_string())?;
        for entry in fs::read_dir(from.join("rules")).map_err(|error| error.to_string())? {
            let path = entry.map_err(|error| error.to_string())?.path();
            if let Some(name) = path.file_name()
                && path.is_file()
            {
                fs::copy(&path, rules.join(name)).map_err(|error| error.to_string())?;
            }
        }
        let text = fs::read_to_string(from.join("prometheus.yml")).map_err(|error| error.to_string())?;
        let config = scratch.path().join("prometheus.yml");
        fs::write(&config, hurried(&text)).map_err(|error| error.to_string())?;
        let directory = scratch.path().join("targets");
        fs::create_dir(&directory).map_err(|error| error.to_string())?;
        for (job, ..) in targets {
            let groups = targets.iter().filter(|(of, ..)| of == job).map(|(_, cluster, addresses)| {
                serde_json::json!({"targets": addresses, "labels": {"cluster": cluster, "namespace": "cache"}})
            });
            // Write the targets file as JSON, which is valid YAML.
            let document = Value::from_iter(groups).to_string();
            fs::write(directory.join(format!("{job}.yml")), document).map_err(|error| error.to_string())?;
        }
        let address = crate::ports::unused_address();
        let log = File::create(scratch.path().join("log")).map_err(|error| error.to_string())?;
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", config.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                scratch.path().join("data").display()
            ))
            .arg(format!("--web.listen-address={address}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .map_err(|error| format!("prometheus: {error}"))?;
        let mut prometheus = Self {
            child,
            address,
            scratch,
        };
        eventually(START_DEADLINE, "prometheus is ready", || prometheus.look());
        // Each target has its own moment for scrapes, so the figures of one say nothing about another.
        let count: usize = targets.iter().map(|(.., addresses)| addresses.len()).sum();
        eventually(START_DEADLINE, "each target was scraped", || {
            let scraped = prometheus
                .query("max_over_time(up{namespace=\"cache\"}[5m]) == 1")?
                .len();
            (scraped == count)
                .then_some(())
                .ok_or(format!("{scraped} of {count}"))
        });
        Ok(prometheus)
    }

    fn look(&mut self) -> Result<(), String> {
        if let Ok(Some(status)) = self.child.try_wait() {
            panic!("prometheus ended with {status}: {}", self.log());
        }
        match std::net::TcpStream::connect(self.address) {
            Ok(_) if scrape::get(self.address, "/-/ready").0 == 200 => Ok(()),
            Ok(_) => Err("not ready".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.scratch.path().join("log")).unwrap_or_default()
    }

    /// Calls the Prometheus API. Returns the response's `data` field, or Prometheus's error message.
    pub fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, String> {
        let parameters: Vec<String> = parameters
            .iter()
            .map(|(name, value)| format!("{}={}", encoded(name), encoded(value)))
            .collect();
        let (_, body) = scrape::get(self.address, &format!("/api/v1/{path}?{}", parameters.join("&")));
        let mut answer: Value = serde_json::from_str(&body).map_err(|error| format!("{error}: {body}"))?;
        match answer["status"].as_str() {
            Some("success") => Ok(answer["data"].take()),
            _ => Err(answer["error"].to_string()),
        }
    }

    /// Runs an instant query in Prometheus, and returns those of its values that are numbers.
    pub fn query(&self, expression: &str) -> Result<Vec<f64>, String> {
        let data = self.ask("query", &[("query", expression)])?;
        let samples = data["result"].as_array().cloned().unwrap_or_default();
        let values = samples
            .iter()
            .filter_map(|sample| sample["value"][1].as_str()?.parse::<f64>().ok());
        Ok(values.filter(|value| !value.is_nan()).collect())
    }

    /// The names of all metrics, including those from recording rules.
    pub fn names(&self) -> Vec<String> {
        self.label("__name__", "{__name__!=\"\"}").unwrap_or_default()
    }

    /// Returns the values that a label has in the matching Prometheus series.
    pub fn label(&self, label: &str, series: &str) -> Result<Vec<String>, String> {
        let values = self.ask(&format!("label/{label}/values"), &[("match[]", series)])?;
        let values = values.as_array().cloned().unwrap_or_default();
        Ok(values
            .iter()
            .filter_map(|value| value.as_str().map(str::to_owned))
            .collect())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sets every interval in a Prometheus configuration to 2 s. That is also the timeout of a scrape, so less would fail
/// on a busy machine.
fn hurried(text: &str) -> String {
    let hurry = |line: &str| match line.split_once("_interval: ") {
        Some((name, _)) => format!("{name}_interval: 2s\n"),
        None => format!("{line}\n"),
    };
    text.lines().map(hurry).collect()
}

/// Percent-encodes every character except letters and digits.
fn encoded(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() {
            out.push(char::from(byte));
        } else {
            out += &format!("%{byte:02X}");
        }
    }
    out
}

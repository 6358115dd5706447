//! Simulates a rolling upgrade of the Helm chart with local processes and the chart's own settings. Each node
//! in turn hands over its items, exits and comes back empty. A fake Kubernetes API lists the nodes.

use std::{fs, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    kubernetes::{Api, Pod},
    process::{Process, Program},
    prometheus::ops,
    scrape,
};

use crate::dns::{TIMEOUT, has_servers};
use crate::rejoining_servers::{read, write};

const NODES: usize = 3;

/// The output of `helm template` for the chart. `None` if helm is not installed.
fn render() -> Option<String> {
    let mut helm = Command::new("helm");
    helm.args(["template", "try"]).arg(ops().join("helm/hearth"));
    let rendered = helm.args(["--namespace", "shop"]).output().ok()?;
    assert!(rendered.status.success(), "{rendered:?}");
    Some(String::from_utf8(rendered.stdout).expect("text"))
}

/// Extracts every `args:` and `command:` list from the rendered chart, in order.
pub(crate) fn lists(rendered: &str) -> Vec<Vec<String>> {
    let mut lists: Vec<Vec<String>> = Vec::new();
    let mut is_open = false;
    for line in rendered.lines().map(str::trim) {
        match (line.strip_prefix("- "), lists.last_mut()) {
            _ if ["args:", "command:"].contains(&line) => {
                lists.push(Vec::new());
                is_open = true;
            }
            (Some(word), Some(list)) if is_open => list.push(word.trim_matches('"').to_owned()),
            _ => is_open = false,
        }
    }
    lists
}

struct Chart {
    lists: Vec<Vec<String>>,
    directory: TempDir,
    api: Api,
}

impl Chart {
    /// The chart's command line that starts with `program` and has an argument beginning with `word`.
    fn list(&self, program: &str, word: &str) -> &[String] {
        let mut lists = self.lists.iter();
        let found = lists.find(|list| list[0] == program && list.iter().any(|known| known.starts_with(word)));
        found.unwrap_or_else(|| panic!("{program} with {word} in {:?}", self.lists))
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Rewrites the addresses and paths in a command line of the chart for running locally.
    fn here(&self, list: &[String], state: &str, router: Option<&Process>) -> Vec<String> {
        let at = router.map_or(String::new(), |router| router.admin().to_string());
        let here = |word: &String| {
            word.replace("[::]:9111", "127.0.0.1:0")
                .replace("[::]:9311", "127.0.0.1:0")
                .replace("--listen=::", "--listen=127.0.0.1")
                .replace("--listen=*", "--listen=127.0.0.1")
                .replace("shop/try-router-admin:9311", "shop/router:memcached")
                .replace("try-router-admin:9311", &at)
                .replace("/etc/hearth-router/router.json", &self.file("router.json"))
                .replace("/etc/hearth/token", &self.file("token"))
                .replace("/var/lib/hearth", &self.file(state))
        };
        list[1..].iter().map(here).collect()
    }

    fn node(&self) -> Process {
        let words = self.here(self.list("cache-node", "--memory-limit"), "", None);
        start(Program::CacheNode, words)
    }

    fn router(&self, state: &str) -> Process {
        let mut words = self.here(self.list("router", "--coordinator=kubernetes"), state, None);
        words.extend(["--kubernetes-api".to_owned(), self.api.url()]);
        start(Program::Router, words)
    }
}

#[track_caller]
fn start(program: Program, mut words: Vec<String>) -> Process {
    words.extend(["-p", "0", "-t", "1"].map(str::to_owned));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Process::try_start(program, &words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

fn pod(number: usize, node: &Process, is_terminating: bool) -> Pod {
    Pod {
        name: format!("try-node-{number}"),
        address: node.addr(),
        is_terminating,
    }
}

#[test]
#[ignore = "needs helm"]
fn a_rolling_upgrade_loses_no_hits_and_returns_no_stale_values() {
    let Some(rendered) = render() else {
        return crate::skipped("the chart", "no helm on PATH");
    };
    let chart = Chart {
        lists: lists(&rendered),
        directory: TempDir::new().expect("a scratch folder"),
        api: Api::start(&[]),
    };
    let mut nodes: Vec<Process> = (0..NODES).map(|_| chart.node()).collect();
    let pods = |nodes: &[Process], leaving: Option<usize>| -> Vec<Pod> {
        let pod = |(number, node)| pod(number, node, leaving == Some(number));
        nodes.iter().enumerate().map(pod).collect()
    };
    chart.api.tell(&pods(&nodes, None));
    let config = rendered
        .split_once("router.json: |")
        .and_then(|(_, rest)| rest.split_once("---"))
        .expect("the router's configuration");
    let config = config.0.replace("shop/try-node:11211", "shop/cache:memcached");
    fs::write(chart.file("router.json"), config).expect("a file");
    fs::write(chart.file("token"), "0123456789abcdef0123456789abcdef").expect("a file");
    chart.api.tell_routers(&[]);
    let routers = [0, 1].map(|number| chart.router(&format!("router-{number}")));
    let names: Vec<String> = (0..NODES).map(|number| format!("try-node-{number}")).collect();
    let hearth: PathBuf = Program::Hearth.locate().expect("a program");
    let mut clients = [&routers[0], &routers[1]].map(|router| Client::connect(router.addr()));
    for router in &routers {
        has_servers(router, names.clone());
        eventually(TIMEOUT, "the router is ready", || {
            match scrape::get(router.admin(), "/readyz") {
                (200, _) => Ok(()),
                (_, why) => Err(why),
            }
        });
    }
    write(&mut clients[0], "first");
    let all = read(&mut clients[1], "first", "at first");
    // Restart the nodes from last to first, like a StatefulSet. Node 0 is skipped, because it would add half
    // a minute and test nothing new.
    for number in (1..NODES).rev() {
        let value = format!("without node {number}");
        write(&mut clients[0], &value);
        chart.api.tell(&pods(&nodes, Some(number)));
        let stop = chart.here(chart.list("/hearth", "leave"), "", Some(&routers[1]));
        let left = Command::new(&hearth).args(&stop).arg(&names[number]).output();
        let left = left.expect("it starts");
        assert!(left.status.success(), "{left:?}");
        for client in &mut clients {
            assert_eq!(read(client, &value, "after a node has left"), all);
        }
        nodes[number] = chart.node();
        chart.api.tell(&pods(&nodes, None));
        for router in &routers {
            has_servers(router, names.clone());
            eventually(TIMEOUT, "the change is over", || {
                let (_, body) = scrape::get(router.admin(), "/change");
                let change: Value = serde_json::from_str(&body).map_err(|error| error.to_string())?;
                match change["phase"] == "steady" {
                    true => Ok(()),
                    false => Err(body),
                }
            });
        }
        for client in &mut clients {
            assert_eq!(read(client, &value, "after the node has come back"), all);
        }
    }
}

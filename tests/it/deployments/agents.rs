//! Debian's monitoring agents read a node with items, and a router in front of such nodes.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use tests::cluster::{Cluster, Layout};
use tests::eventually;
use tests::process::Program;

const ITEMS: u64 = 20;

/// Runs `check` at a node and at a router, each with [`ITEMS`] items that were read once.
fn reads_both(agent: &str, check: impl Fn(SocketAddr, &Path)) {
    if !Path::new(agent).is_file() {
        return crate::skipped(agent, "it is not installed");
    }
    let routed = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    for cluster in [Cluster::single(Program::CacheNode, &["-t", "1"]), routed] {
        let mut client = cluster.client();
        for key in (0..ITEMS).map(|key| format!("k{key}")) {
            client.set(&key, "value");
            client.get(&key);
        }
        // collectd refuses to write into a hidden directory.
        let directory = TempDir::with_prefix("agent").expect("a folder");
        check(cluster.addr(), directory.path());
    }
}

/// Repeats an agent's command until its output has all of `wanted`. Agents have short timeouts of their own.
#[track_caller]
fn prints(command: &mut Command, wanted: &[&str]) -> String {
    eventually(Duration::from_secs(30), "the agent reports", || {
        let output = command.stdin(Stdio::null()).output().expect("the agent starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        match wanted.iter().all(|wanted| text.contains(wanted)) {
            true => Ok(text),
            false => Err(format!("not all of {wanted:?} in {text}")),
        }
    })
}

struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs collectd"]
fn collectd_records_items_and_hits() {
    const COLLECTD: &str = "/usr/sbin/collectd";
    reads_both(COLLECTD, |address, directory| {
        let port = address.port();
        let dir = directory.display();
        let config = format!(
            "Hostname test\nFQDNLookup false\nInterval 1\nBaseDir \"{dir}\"\nLoadPlugin memcached\nLoadPlugin csv\n\
             <Plugin memcached>\n<Instance cache>\nAddress \"127.0.0.1\"\nPort \"{port}\"\n</Instance>\n</Plugin>\n\
             <Plugin csv>\nDataDir \"{dir}\"\n</Plugin>\n"
        );
        fs::write(directory.join("conf"), config).expect("the configuration is written");
        let mut collectd = Command::new(COLLECTD);
        let collectd = collectd.args(["-f", "-C"]).arg(directory.join("conf"));
        let _running = Daemon(collectd.stderr(Stdio::null()).spawn().expect("collectd starts"));
        for series in [
            "memcached_items-current",
            "memcached_ops-hits",
            "memcached_command-set",
        ] {
            eventually(Duration::from_secs(30), series, || {
                let files = fs::read_dir(directory.join("test/memcached-cache"))
                    .map_err(|error| error.to_string())?;
                let files = files
                    .flatten()
                    .filter(|file| file.file_name().to_string_lossy().starts_with(series));
                let rows: String = files
                    .filter_map(|file| fs::read_to_string(file.path()).ok())
                    .collect();
                let mut values = rows.lines().filter_map(|row| row.split([',', '.']).nth(2));
                values
                    .any(|value| value.parse() == Ok(ITEMS))
                    .then_some(())
                    .ok_or(rows.clone())
            });
        }
    });
}

#[test]
#[ignore = "needs a monitoring agent"]
fn munin_has_a_value_for_each_line_of_its_graphs() {
    const PLUGIN: &str = "/usr/share/munin/plugins/memcached_";
    reads_both(PLUGIN, |address, directory| {
        for (graph, line) in [
            ("counters", format!("memcache_curr_items.value {ITEMS}\n")),
            ("rates", format!("memcache_total_items.value {ITEMS}\n")),
            ("bytes", "memcache_bytes_read.value ".to_owned()),
        ] {
            // The name of the link chooses the graph.
            let link = directory.join(format!("memcached_{graph}"));
            std::os::unix::fs::symlink(PLUGIN, &link).expect("a link");
            let mut plugin = Command::new(link);
            plugin
                .env("host", "127.0.0.1")
                .env("port", address.port().to_string());
            eventually(Duration::from_secs(30), "no value is unknown", || {
                let text = prints(&mut plugin, &[&line]);
                if text.contains(".value U") {
                    Err(text)
                } else {
                    Ok(())
                }
            });
        }
    });
}

#[test]
#[ignore = "needs a monitoring agent"]
fn zabbix_reads_each_of_its_groups() {
    const AGENT: &str = "/usr/sbin/zabbix_agent2";
    reads_both(AGENT, |address, directory| {
        let config = directory.join("conf");
        fs::write(&config, "Hostname=test\nLogType=console\nTimeout=30\n")
            .expect("the configuration is written");
        let item = |key: String, wanted: &str| {
            prints(
                Command::new(AGENT).arg("-c").arg(&config).args(["-t", &key]),
                &[wanted],
            )
        };
        item(format!("memcached.ping[tcp://{address}]"), "[s|1");
        for (group, name) in [
            ("", "curr_items"),
            ("items", "items:1:number"),
            ("slabs", "1:used_chunks"),
            ("sizes", "32"),
        ] {
            item(
                format!("memcached.stats[tcp://{address},,,{group}]"),
                &format!("\"{name}\":\"{ITEMS}\""),
            );
        }
        item(
            format!("memcached.stats[tcp://{address},,,settings]"),
            "\"maxconns\":",
        );
    });
}

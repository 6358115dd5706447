//! Checks that the systemd units and Docker Compose files use valid flags and start a working cluster.

use std::{
    fs,
    process::{Command, Stdio},
};

use tests::{
    client::Client,
    process::{Process, Program},
    prometheus::ops,
};

/// Each systemd unit, with the environment variable that holds its flags and the program that it starts.
const UNITS: [(&str, &str, Program); 2] = [
    (
        "hearth-cache-node.service",
        "CACHE_NODE_FLAGS",
        Program::CacheNode,
    ),
    ("hearth-router.service", "ROUTER_FLAGS", Program::Router),
];

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_units() {
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    // All units start the single `hearth` binary. Replace its install path with the test build.
    let binary = Program::Hearth.locate().unwrap_or_else(|error| panic!("{error}"));
    let binary = binary.canonicalize().expect("a path").display().to_string();
    for unit in UNITS.map(|(unit, ..)| unit).into_iter().chain(["hearth.service"]) {
        let text = fs::read_to_string(ops().join("systemd").join(unit)).expect("a unit");
        let installed = "ExecStart=/usr/bin/hearth ";
        assert!(text.contains(installed), "{unit} starts something else");
        let path = scratch.path().join(unit);
        let text = text.replace(installed, &format!("ExecStart={binary} "));
        fs::write(&path, text).expect("written");
        let verify = Command::new("systemd-analyze").arg("verify").arg(&path).output();
        let Ok(output) = verify else {
            return crate::skipped("the units", "no systemd-analyze on PATH");
        };
        let found = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && !found.contains(unit),
            "{unit}: {found}"
        );
    }
}

#[test]
fn the_installed_binary_picks_its_program_by_the_link_name() {
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    let hearth = Program::Hearth.locate().expect("a program");
    let hearth = hearth.canonicalize().expect("a path");
    for name in ["cache-node", "router", "loadtest"] {
        let link = scratch.path().join(name);
        std::os::unix::fs::symlink(&hearth, &link).expect("a link");
        let version = Command::new(&link).arg("--version").output().expect("it starts");
        let version = String::from_utf8_lossy(&version.stdout).into_owned();
        assert!(version.starts_with(&format!("{name} ")), "{name}: {version}");
    }
}

#[test]
fn the_units_flags_start_the_programs() {
    for (unit, variable, program) in UNITS {
        let text = fs::read_to_string(ops().join("systemd").join(unit)).expect("a unit");
        let start = format!("Environment=\"{variable}=");
        let flags = text
            .lines()
            .find_map(|line| line.strip_prefix(&start)?.strip_suffix('"'))
            .unwrap_or_else(|| panic!("{unit} has no {variable}"));
        let config = ops().join("config/router.json").display().to_string();
        let state = tempfile::TempDir::new().expect("a scratch folder");
        let flags = flags
            .replace("/etc/hearth/router.json", &config)
            .replace("/var/lib/hearth-router", &state.path().display().to_string());
        let flags: Vec<String> = flags.split_whitespace().map(here).collect();
        let flags = without_ports(&flags);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        Process::try_start(program, &flags).unwrap_or_else(|error| panic!("{unit}: {error}"));
    }
}

/// Rewrites an argument so that the program listens on loopback only.
fn here(word: impl AsRef<str>) -> String {
    word.as_ref().replace("0.0.0.0", "127.0.0.1")
}

/// Replaces the ports in a command line with 0, so that the program picks free ones.
fn without_ports(words: &[String]) -> Vec<String> {
    let mut out: Vec<String> = Vec::new();
    for word in words {
        let previous = out.last().map(String::as_str);
        out.push(match previous {
            Some("-p") => "0".to_owned(),
            Some("--admin") => "127.0.0.1:0".to_owned(),
            _ => word.clone(),
        });
    }
    out
}

/// The `command: […]` lines of a compose file, in their order.
fn commands(text: &str) -> Vec<Vec<String>> {
    text.lines()
        .filter_map(|line| line.trim().strip_prefix("command: "))
        .map(|list| serde_json::from_str(list).unwrap_or_else(|error| panic!("{list}: {error}")))
        .collect()
}

/// Runs the container image's health check against a local port.
fn ready(port: u16) -> bool {
    let check = Command::new(Program::Hearth.locate().expect("a program"))
        .args(["ask", &format!("127.0.0.1:{port}/readyz")])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    check.expect("it starts").success()
}

#[test]
fn the_health_check_fails_on_a_closed_port() {
    assert!(!ready(1));
}

#[test]
fn a_composed_cluster_serves() {
    for file in ["sharded.yml", "replicated.yml"] {
        let text = fs::read_to_string(ops().join("docker").join(file)).expect("a compose file");
        let commands = commands(&text);
        let [node, router] = commands.as_slice() else {
            panic!("{file}: {commands:?}");
        };
        assert_eq!((node[0].as_str(), router[0].as_str()), ("cache-node", "router"));
        let start = |program, words: &[String]| {
            let words = without_ports(&words.iter().map(here).collect::<Vec<_>>());
            let words: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
            Process::try_start(program, &words).unwrap_or_else(|error| panic!("{file}: {error}"))
        };
        let nodes: Vec<Process> = (0..3).map(|_| start(Program::CacheNode, node)).collect();
        let mut words = router.clone();
        let scratch = tempfile::TempDir::new().expect("a scratch folder");
        fs::write(scratch.path().join("token"), "0123456789abcdef0123456789abcdef").expect("a token");
        for word in &mut words {
            for (index, node) in nodes.iter().enumerate() {
                *word = word.replace(&format!("=node{}:11211", index + 1), &format!("={}", node.addr()));
            }
            assert!(
                !word.contains(":11211"),
                "{file}: the router names a node that is not there: {word}"
            );
        }
        for word in &mut words {
            *word = word.replace("/var/lib/hearth", &scratch.path().display().to_string());
        }
        let router = start(Program::Router, &words);
        for admin in [nodes[0].admin(), router.admin()] {
            assert!(ready(admin.port()), "{file}: its health check");
        }
        let mut client = Client::connect(router.addr());
        for key in ["a", "b", "c", "d"] {
            client.set(key, "v");
            assert_eq!(client.get(key).as_deref(), Some(b"v".as_slice()), "{file}: {key}");
        }
        // Count these keys directly instead of using the nodes' item counts, because a router with a state
        // directory stores its own marker item on them.
        let held: usize = nodes
            .iter()
            .map(|node| {
                let mut client = Client::connect(node.addr());
                let held = ["a", "b", "c", "d"]
                    .into_iter()
                    .filter(|key| client.get(key).is_some());
                held.count()
            })
            .sum();
        assert_eq!(held, if file == "sharded.yml" { 4 } else { 12 }, "{file}");
    }
}

#[test]
fn a_compose_file_builds_its_image_once_and_names_the_version_of_each_other_image() {
    for file in ["sharded.yml", "replicated.yml"] {
        let text = fs::read_to_string(ops().join("docker").join(file)).expect("a compose file");
        // Other services would inherit a `build:` of the first node.
        let (nodes, others) = text.split_once("\n  router:").expect("a router");
        assert_eq!(
            [nodes, others].map(|part| part.matches(" build:").count()),
            [0, 1],
            "{file}"
        );
        for image in text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("image: "))
        {
            let version = image.split_once(':').map(|(_name, version)| version);
            let is_fixed = version.is_some_and(|version| version.split('.').count() == 3);
            assert!(image == "hearth" || is_fixed, "{file}: {image}");
        }
    }
}

#[test]
fn prometheus_in_containers_scrapes_what_the_compose_files_start() {
    for (targets, scraped) in [
        (
            "cache-node.yml",
            ["node1:9111", "node2:9111", "node3:9111"].as_slice(),
        ),
        ("router.yml", &["router:9311"]),
    ] {
        let text = fs::read_to_string(ops().join("docker/targets").join(targets)).expect("targets");
        let list = text
            .lines()
            .find_map(|line| line.strip_prefix("- targets: "))
            .expect("a list of targets");
        assert_eq!(
            serde_json::from_str::<Vec<String>>(list).expect("a list"),
            scraped
        );
        for compose in ["sharded.yml", "replicated.yml"] {
            let text = fs::read_to_string(ops().join("docker").join(compose)).expect("a compose file");
            for target in scraped {
                let (service, port) = target.split_once(':').expect("host:port");
                assert!(
                    text.contains(&format!("\n  {service}:")),
                    "{compose} has no {service}"
                );
                assert!(
                    text.contains(&format!("0.0.0.0:{port}")),
                    "{compose}: nothing on {port}"
                );
            }
        }
    }
}

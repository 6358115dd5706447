//! Runs every command in the runbook, unchanged, against a real cluster.

use std::{
    fs, io,
    process::{Command, Stdio},
};

use tests::{
    client::Client,
    process::{Process, Program},
    prometheus::ops,
};

fn pages() -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = fs::read_dir(ops().join("runbook"))
        .expect("the runbook")
        .map(|entry| {
            let path = entry.expect("an entry").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            (name, fs::read_to_string(path).expect("a page"))
        })
        .collect();
    all.sort();
    all
}

/// Extracts a page's `sh` code blocks and removes their list indentation.
fn blocks(text: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut open: Option<String> = None;
    for line in text.lines() {
        let trimmed = line.trim_start();
        match &mut open {
            Some(block) if trimmed == "```" => {
                blocks.push(std::mem::take(block));
                open = None;
            }
            Some(block) => *block += &format!("{}\n", line.strip_prefix("   ").unwrap_or(line)),
            None if trimmed == "```sh" => open = Some(String::new()),
            None => {}
        }
    }
    assert!(open.is_none(), "a block does not end");
    blocks
}

/// A `PATH` prefix for the test build: a directory with only `hearth`, as packages install it.
fn programs() -> String {
    let binary = Program::Hearth.locate().unwrap_or_else(|error| panic!("{error}"));
    let binary = binary.canonicalize().expect("a path");
    let directory = binary.parent().expect("a folder");
    let installed = directory.join("installed");
    fs::create_dir_all(&installed).expect("a folder");
    let link = installed.join("hearth");
    if fs::read_link(&link).is_ok_and(|target| target != binary) {
        // The link is stale because the build directory was copied or moved.
        fs::remove_file(&link).expect("the old link goes");
    }
    match std::os::unix::fs::symlink(&binary, &link) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => panic!("{}: {error}", link.display()),
        _ => installed.display().to_string(),
    }
}

#[test]
#[ignore = "needs curl"]
fn every_command_runs() {
    if Command::new("curl").arg("--version").output().is_err() {
        return crate::skipped("the runbook", "no curl on PATH");
    }
    let nodes: Vec<Process> = (0..4)
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect();
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    let config = scratch.path().join("router.json");
    let mut text = fs::read_to_string(ops().join("config/router.json")).expect("the configuration");
    for (index, node) in nodes.iter().take(3).enumerate() {
        let stated = format!("127.0.0.1:1121{}", index + 1);
        assert!(text.contains(&stated), "{text}");
        text = text.replace(&stated, &node.addr().to_string());
    }
    fs::write(&config, text).expect("written");
    let router = Process::start(Program::Router, &["-c", &config.display().to_string()]);
    let mut client = Client::connect(router.addr());
    for key in 0..50 {
        client.set(&format!("key{key}"), "value");
        client.get(&format!("key{key}"));
    }
    let path = format!("{}:{}", programs(), std::env::var("PATH").unwrap_or_default());
    let mut ran = 0;
    for (page, text) in pages() {
        for block in blocks(&text) {
            let output = Command::new("bash")
                .args(["-euo", "pipefail", "-c", &block])
                .current_dir(scratch.path())
                .stdin(Stdio::null())
                .env("PATH", &path)
                .env("ROUTER", router.addr().to_string())
                .env("ROUTER_ADMIN", router.admin().to_string())
                .env("CONFIG", &config)
                .env("NODE", nodes[3].addr().to_string())
                .env("NODE_ADMIN", nodes[3].admin().to_string())
                .output()
                .expect("bash starts");
            let found = [output.stdout, output.stderr].concat();
            let found = String::from_utf8_lossy(&found);
            assert!(
                output.status.success(),
                "{page}:\n{block}{}\n{found}",
                output.status
            );
            assert!(
                !found.trim().is_empty() || block.contains('!'),
                "{page}: says nothing:\n{block}"
            );
            ran += 1;
        }
    }
    assert!(ran > 25, "{ran} blocks");
}

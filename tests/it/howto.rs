//! Runs every shell block of the manual, page by page, on the ports that the page names. Each page has its
//! own network namespace, so there are no port conflicts.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use crate::runbook::{blocks, programs};

/// The marker that the shell prints after it finishes a block.
const DONE: &str = "=== done";

#[test]
fn the_first_pages_do_what_they_say() {
    let needed = ["unshare", "ip", "nc", "curl", "memcached"];
    let missing = |program: &str| {
        let found = Command::new("sh")
            .args(["-c", &format!("command -v {program}")])
            .output();
        !found.is_ok_and(|found| found.status.success())
    };
    if let Some(program) = needed.into_iter().find(|program| missing(program)) {
        return crate::skipped("the first pages", &format!("no {program} on PATH"));
    }
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let folders = ["start", "operate", "how-it-works", "reference"];
    let pages = folders.iter().flat_map(|folder| {
        let entries = fs::read_dir(docs.join(folder)).expect("the pages");
        entries.map(|entry| entry.expect("an entry").path())
    });
    let mut ran = 0;
    for page in pages {
        ran += run(&page);
    }
    assert!(ran > 10, "{ran} blocks");
}

/// Runs a page's shell blocks in order. Each must succeed and print some output. Returns the number of
/// blocks.
fn run(page: &Path) -> usize {
    let text = fs::read_to_string(page).expect("a page");
    let blocks = blocks(&text);
    if blocks.is_empty() {
        return 0;
    }
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    let path = format!("{}:{}", programs(), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
            "bash",
            "-eu",
        ])
        .current_dir(scratch.path())
        .env("PATH", path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("unshare starts");
    let mut commands = shell.stdin.take().expect("a pipe");
    let mut output = BufReader::new(shell.stdout.take().expect("a pipe"));
    writeln!(commands, "exec 2>&1; ip link set lo up").expect("written");
    // Count the servers started in the background, and wait for the `ready` line of each before running the
    // next block.
    let mut starting = 0;
    for block in &blocks {
        writeln!(commands, "{block}\necho '{DONE}'").expect("written");
        let serves = |line: &&str| line.ends_with('&') && !line.starts_with("memcached");
        starting += block.lines().filter(serves).count();
        let (mut answer, mut done) = (String::new(), false);
        while !done || starting > 0 {
            let mut line = String::new();
            let length = output.read_line(&mut line).expect("readable");
            assert!(length > 0, "{}: failed:\n{block}{answer}", page.display());
            done |= line.trim() == DONE;
            starting -= usize::from(line.starts_with("ready "));
            answer += &line;
        }
        let said = answer.lines().any(|line| !line.trim().is_empty() && line != DONE);
        assert!(said, "{}: says nothing:\n{block}", page.display());
    }
    drop(commands);
    let status = shell.wait().expect("it ends");
    assert!(status.success(), "{}: {status}", page.display());
    blocks.len()
}

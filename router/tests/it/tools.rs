//! Tests of `--explain`, `--diff` and `--schema`, which print and exit.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

fn output_of(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_router"))
        .args(args)
        .output()
        .expect("the program runs");
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("text")
}

fn file(directory: &TempDir, name: &str, servers: &[&str]) -> PathBuf {
    let path = directory.path().join(name);
    let text = format!(
        r#"{{"pools": {{"A": {{"servers": {servers:?}, "hash": "rendezvous"}}}},
            "route": {{"type": "FailoverRoute", "children": ["PoolRoute|A", "NullRoute"]}}}}"#
    );
    std::fs::write(&path, text).expect("written");
    path
}

#[test]
fn explain_prints_a_requests_route_with_reasons() {
    let directory = TempDir::new().expect("a folder");
    let path = file(&directory, "a.json", &["n1=h:1", "n2=h:2"]);
    let output = output_of(&[
        "--explain",
        "get",
        "user:1|#|x",
        "-c",
        &path.display().to_string(),
    ]);
    let lines: Vec<&str> = output.lines().map(str::trim).collect();
    assert!(lines[0].starts_with("FailoverRoute: "), "{output}");
    assert!(
        lines[1].starts_with("PoolRoute A: rendezvous of \"user:1\" is "),
        "{output}"
    );
    assert!(
        lines[2].starts_with('n') && lines[2].contains(" at h:"),
        "{output}"
    );
    assert!(lines[3].starts_with("NullRoute"), "{output}");
    assert_eq!(lines[4], format!("server: {}", &lines[2][..2]), "{output}");
}

#[test]
fn diff_prints_the_moved_keys_by_pool_and_server() {
    let directory = TempDir::new().expect("a folder");
    let old = file(&directory, "old.json", &["n1=h:1", "n2=h:2", "n3=h:3"]);
    let new = file(&directory, "new.json", &["n1=h:1", "n3=h:3"]);
    let output = output_of(&["--diff", &old.display().to_string(), &new.display().to_string()]);
    let share = output
        .strip_prefix("pool A: ")
        .and_then(|rest| rest.split(' ').next());
    let share: f64 = share.and_then(|share| share.parse().ok()).expect("a share");
    assert!((32.0..35.0).contains(&share), "a third moves, no more: {output}");
    assert!(
        output.contains("n2 (gone)") && output.contains("n1: ") && output.contains("gives 0.0 %"),
        "{output}"
    );
}

#[test]
fn the_schema_is_json_and_knows_the_handles() {
    let schema: serde_json::Value = serde_json::from_str(&output_of(&["--schema"])).expect("JSON");
    let text = schema.to_string();
    assert!(text.contains("NearCacheRoute") && text.contains("split_threshold"));
}

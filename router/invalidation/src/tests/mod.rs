//! Tests of loading pending deletes from the state directory, after a restart and from stored samples.

mod leaving;
mod marks;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordination::own::Own;
use coordination::records::OnPartition;
use coordination::store::Store;
use host::disk::Disk;
use servers::server::Server;
use servers::tls::Tls;
use tempfile::TempDir;
use tokio::runtime::{Builder, LocalOptions};

use crate::disk::record::Record;
use crate::notices::statement::Statement;
use crate::{
    BacklogConfig, Ledger, LedgerConfig, Marks, Membership, OwnKeys, Pattern, Recipients, ReplicatedPool,
    Scope, SpoolError,
};

fn try_open(directory: &Path) -> Result<Arc<Ledger>, SpoolError> {
    open_with(directory, None)
}

fn open_with(directory: &Path, marks: Option<Marks>) -> Result<Arc<Ledger>, SpoolError> {
    Ledger::open(config(directory, marks))
}

fn config(directory: &Path, marks: Option<Marks>) -> LedgerConfig {
    LedgerConfig {
        limits: BacklogConfig {
            limit_bytes: 1 << 20,
            replay_rate: 1,
            quiet_period: Duration::ZERO,
            lease: None,
            marks,
        },
        own_keys: OwnKeys::default(),
        tls: Tls::default(),
        folder: Some(directory.to_owned()),
        disk: Disk::start().expect("a thread"),
    }
}

/// Opens a ledger whose replicated pool `main` has these servers.
fn open(directory: &Path, servers: &[&str]) -> Arc<Ledger> {
    let ledger = try_open(directory).expect("a usable folder");
    let servers = servers.iter().map(|server| Server::for_tests(server)).collect();
    let replicated = vec![ReplicatedPool {
        name: "main".to_owned(),
        servers,
    }];
    ledger.configure(Recipients {
        replicated,
        ..Recipients::default()
    });
    ledger
}

/// Saves the entries and unlocks the directory, without contacting a server.
fn close(ledger: Arc<Ledger>) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    let (_sender, ended) = tokio::sync::watch::channel(true);
    runtime.expect("a runtime").block_on(ledger.run(None, ended));
}

fn pending(ledger: &Ledger, server: &str) -> BTreeSet<String> {
    let number = ledger.replica(&Server::for_tests(server)).number;
    let state = ledger.state.lock();
    state.accounts[number]
        .backlog
        .iter()
        .map(|(_, key)| String::from_utf8_lossy(key).into_owned())
        .collect()
}

fn may_read(ledger: &Ledger, server: &str, key: &str) -> bool {
    ledger.may_read(&Server::for_tests(server), key.as_bytes())
}

/// Writes one server's file in format 1.
fn write_format_1(directory: &Path, server: &str, keys: &[&str]) {
    let mut bytes = Vec::new();
    let replica = server.as_bytes();
    Record::Of { replica }.write(&mut bytes);
    for (sequence, key) in (1..).zip(keys) {
        let since_unix = 1;
        let key = key.as_bytes();
        Record::Enqueued {
            sequence,
            since_unix,
            key,
        }
        .write(&mut bytes);
    }
    let directory = directory.join(server.replace('\0', "."));
    fs::create_dir_all(&directory).expect("a folder");
    fs::write(directory.join("00000001.debt"), bytes).expect("written");
}

/// Copies a state directory that an earlier release wrote into a temporary directory. See
/// `tests/stored/router/README.md`.
fn stored(name: &str) -> TempDir {
    let directory = TempDir::new().expect("a scratch folder");
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/stored/router")
            .join(name),
        directory.path(),
    );
    directory
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("there") {
        let path = entry.expect("an entry").path();
        let to = to.join(path.file_name().expect("a name"));
        match path.is_dir() {
            true => copy(&path, &to),
            false => drop(fs::copy(&path, &to).expect("room")),
        }
    }
}

#[test]
fn keys_patterns_and_all_are_there_after_a_restart() {
    let directory = TempDir::new().expect("a scratch folder");
    let ledger = open(directory.path(), &["h:1", "h:2"]);
    let (first, second) = (Server::for_tests("h:1"), Server::for_tests("h:2"));
    drop(ledger.record(&first, Scope::Key(b"k".as_slice().into())));
    drop(ledger.record(
        &first,
        Scope::Matching(vec![Pattern(vec![b"user:".to_vec(), Vec::new()])]),
    ));
    drop(ledger.record(&second, Scope::All));
    close(ledger);
    let ledger = open(directory.path(), &["h:1", "h:2"]);
    assert_eq!(
        ["k", "user:1", "other"].map(|key| may_read(&ledger, "h:1", key)),
        [false, false, true]
    );
    assert!(!may_read(&ledger, "h:2", "other"));
}

#[test]
fn a_damaged_file_of_doubts_empties_the_servers_once_and_a_newer_one_is_refused() {
    let directory = TempDir::new().expect("a scratch folder");
    let path = directory.path().join("doubts.json");
    fs::write(&path, r#"{"format":1,"serv"#).expect("written");
    close(open(directory.path(), &["h:1"]));
    let ledger = open(directory.path(), &["h:1", "h:2"]);
    assert_eq!(
        ["h:1", "h:2"].map(|server| may_read(&ledger, server, "k")),
        [false, true]
    );
    close(ledger);
    fs::write(&path, r#"{"format":2}"#).expect("written");
    let error = try_open(directory.path()).expect_err("it is not known");
    assert!(error.to_string().contains("format 2"), "{error}");
}

#[test]
fn pending_deletes_of_format_1_are_converted_when_their_server_is_in_a_pool() {
    let directory = TempDir::new().expect("a scratch folder");
    write_format_1(directory.path(), "main\0b", &["k1", "k2", "k3"]);
    write_format_1(directory.path(), "main\0gone", &["k4"]);
    for start in 1..3 {
        let ledger = open(directory.path(), &["a=h:1", "b=h:2"]);
        assert_eq!(
            ["h:1", "h:2"].map(|server| pending(&ledger, server).len()),
            [0, 3],
            "start {start}"
        );
        close(ledger);
        assert!(!directory.path().join("main.b").exists(), "converted");
        assert!(directory.path().join("main.gone").exists(), "it may come back");
    }
    assert_eq!(
        pending(&open(directory.path(), &["a=h:1", "gone=h:3"]), "h:3").len(),
        1
    );
}

#[test]
fn files_of_format_1_stay_while_the_new_ones_cannot_be_written() {
    let directory = TempDir::new().expect("a scratch folder");
    write_format_1(directory.path(), "main\0b", &["k1"]);
    // Make saving fail, by putting a file where the server's directory must be created.
    fs::write(
        directory.path().join(crate::disk::spool::directory_name("h:2")),
        "",
    )
    .expect("written");
    close(open(directory.path(), &["a=h:1", "b=h:2"]));
    assert!(directory.path().join("main.b").exists());
}

#[test]
fn what_earlier_releases_stored_opens_whole() {
    for name in ["format-1", "format-2", "coordinator-records-1"] {
        let directory = stored(name);
        let id = fs::read_to_string(directory.path().join("router-id")).expect("there");
        for start in 1..3 {
            let ledger = open(directory.path(), &["a=127.0.0.1:26001", "b=127.0.0.1:26002"]);
            assert_eq!(ledger.router_id, id, "{name}");
            let expected = [
                BTreeSet::new(),
                (0..20).map(|number| format!("user:{number}")).collect(),
            ];
            let found = ["127.0.0.1:26001", "127.0.0.1:26002"].map(|server| pending(&ledger, server));
            assert_eq!(found, expected, "{name}, start {start}");
            close(ledger);
        }
    }
}

#[test]
fn stored_doubts_open_whole() {
    let directory = stored("doubts-1");
    for start in 1..3 {
        let ledger = open(directory.path(), &[]);
        for server in ["127.0.0.1:26001", "127.0.0.1:26002"] {
            let number = ledger.replica(&Server::for_tests(server)).number;
            let state = ledger.state.lock();
            let account = &state.accounts[number];
            assert!(
                account.contents.own().is_some() && account.late_keys() == 1,
                "{server}, start {start}"
            );
            assert!(
                account.forbids(b"user:7") && !account.forbids(b"other"),
                "{server}, start {start}"
            );
        }
        close(ledger);
    }
}

#[test]
fn late_writes_of_an_earlier_process_close_no_server() {
    let directory = TempDir::new().expect("a scratch folder");
    let late = r#"{"writes": {"connection": null, "keys": ["user:7"]}, "sent_to": null, "since_unix": 0}"#;
    let doubts = format!(r#"{{"format": 1, "servers": {{"127.0.0.1:26001": {{"late": [{late}]}}}}}}"#);
    fs::write(directory.path().join("doubts.json"), doubts).expect("a writable folder");
    let ledger = open_with(directory.path(), Some(Marks::Durable)).expect("a usable folder");
    let store = Arc::new(Own::open(None));
    let membership = Membership {
        store: Arc::clone(&store) as Arc<dyn Store>,
        prefix: String::new(),
        process: "new".to_owned(),
        on_partition: OnPartition::Serve,
        lost_router_after: Duration::ZERO,
    };
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    runtime.expect("a runtime").block_on(async {
        let (_sender, ended) = tokio::sync::watch::channel(true);
        ledger.run(Some(membership), ended).await;
        let stored = store.read("notice/new").await.expect("it is in memory");
        let value = &stored.records[0].value;
        let statement: Statement = serde_json::from_str(value).expect("a statement");
        assert!(value.contains("user:7") && !statement.notices["127.0.0.1:26001"].whole);
    });
}

#[test]
fn a_directory_keeps_its_former_ids_until_they_are_forgotten() {
    let directory = TempDir::new().expect("a scratch folder");
    let boot = |home| {
        Ledger::open_at(
            config(directory.path(), Some(Marks::Durable)),
            Some(home),
            crate::ledger::Lifetime::Lasting,
        )
        .expect("a usable folder")
    };
    let mut ids = Vec::new();
    for home in ["a", "b", "c"] {
        let ledger = boot(home);
        assert_eq!(ledger.former_ids(), ids);
        ids.push(ledger.router_id.clone());
        close(ledger);
    }
    let ledger = boot("c");
    assert_eq!(
        (&ledger.former_ids()[..], &ledger.router_id),
        (&ids[..2], &ids[2])
    );
    ledger.disown(ids[0].clone());
    close(ledger);
    assert_eq!(boot("c").former_ids(), ids[1..2]);
}

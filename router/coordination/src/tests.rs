//! One test suite for all stores, which must behave the same in everything that routers rely on.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use super::etcd::Etcd;
use super::kubernetes::{Kubernetes, api::Api};
use super::own::{Own, served};
use super::peer::Peer;
use super::records::View;
use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped};

/// A generous timeout for every step.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest lease that etcd grants.
const TTL: Duration = Duration::from_secs(2);

fn swap(key: &str, expected: Revision, value: Option<&str>, session: Option<SessionId>) -> Swap {
    Swap {
        key: key.to_owned(),
        expected,
        value: value.map(str::to_owned),
        session,
    }
}

async fn write(store: &impl Store, key: &str, expected: Revision, value: &str) -> Revision {
    match store.swap(swap(key, expected, Some(value), None)).await {
        Ok(Swapped::Done(revision)) => revision,
        other => panic!("{key}: {other:?}"),
    }
}

fn values(found: &Snapshot) -> Vec<(&str, &str)> {
    let told = found
        .records
        .iter()
        .map(|record| (record.key.as_str(), record.value.as_str()));
    told.collect()
}

/// Reads the store again after each change until the condition `is_so` holds.
async fn until(store: &impl Store, prefix: &str, is_so: impl Fn(&Snapshot) -> bool) -> Snapshot {
    let wait = async {
        loop {
            let found = store.read(prefix).await.expect("it answers");
            if is_so(&found) {
                return found;
            }
            store.watch(prefix, found.revision).await.expect("it answers");
        }
    };
    timeout(TIMEOUT, wait).await.expect("it comes to be so")
}

/// Checks the behaviour that every implementation of the coordination store must have. `other` leads to the same
/// records.
async fn check(store: &impl Store, other: &impl Store) {
    // A swap succeeds only with the record's current revision.
    assert_eq!(store.read("/suite/").await.unwrap().records, []);
    let first = write(store, "/suite/a", 0, r#"{"größe": "\"1\""}"#).await;
    let refused = [
        swap("/suite/a", 0, Some("2"), None),
        swap("/suite/b", first, Some("2"), None),
    ];
    for refused in refused {
        assert_eq!(
            store.swap(refused.clone()).await.unwrap(),
            Swapped::Refused,
            "{refused:?}"
        );
    }
    let second = write(store, "/suite/a", first, "3").await;
    assert!(second > first);
    let late = swap("/suite/a", first, None, None);
    assert_eq!(store.swap(late).await.unwrap(), Swapped::Refused);

    // A prefix read returns no neighbouring keys.
    write(store, "/suite0", 0, "beside").await;
    write(store, "/suite/b", 0, "4").await;
    let found = store.read("/suite/").await.unwrap();
    assert_eq!(values(&found), [("/suite/a", "3"), ("/suite/b", "4")]);
    assert_eq!(found.records[0].revision, second);
    assert!(found.revision >= found.records[1].revision);

    // A watch reports future changes, including deletes, and changes that have already happened.
    let watch = timeout(TIMEOUT, store.watch("/suite/", found.revision));
    let delete = store.swap(swap("/suite/a", second, None, None));
    let (watched, deleted) = tokio::join!(watch, delete);
    watched.expect("in time").unwrap();
    assert!(matches!(deleted, Ok(Swapped::Done(_))));
    timeout(TIMEOUT, store.watch("/suite/", first))
        .await
        .expect("at once")
        .unwrap();

    // Each kind of change shows in a read that follows another one, also if the store has kept that.
    let kept = write(store, "/kept/a", 0, "1").await;
    let newest = write(store, "/kept/b", 0, "2").await;
    for _ in 0..2 {
        assert_eq!(store.read("/kept/").await.unwrap().records.len(), 2);
    }
    let kept = write(other, "/kept/a", kept, "3").await;
    until(store, "/kept/", |found| {
        values(found) == [("/kept/a", "3"), ("/kept/b", "2")]
    })
    .await;
    other.swap(swap("/kept/b", newest, None, None)).await.unwrap();
    let found = until(store, "/kept/", |found| values(found) == [("/kept/a", "3")]).await;

    // A watch that was given up misses nothing, and repeats nothing.
    let is_quiet = async |since| timeout(TTL / 20, store.watch("/kept/", since)).await.is_err();
    assert!(is_quiet(found.revision).await);
    let last = write(other, "/kept/a", kept, "4").await;
    let watched = timeout(TIMEOUT, store.watch("/kept/", found.revision)).await;
    watched.expect("in time").unwrap();
    assert!(is_quiet(last).await);

    // A record bound to a session is deleted when the session ends, and not before.
    let session = store.open_session(TTL).await.unwrap();
    let bound = swap("/suite/alive", 0, Some("5"), Some(session));
    assert!(matches!(store.swap(bound).await, Ok(Swapped::Done(_))));
    for _ in 0..5 {
        tokio::time::sleep(TTL / 4).await;
        store.renew(session).await.unwrap();
    }
    assert_eq!(store.read("/suite/alive").await.unwrap().records.len(), 1);
    until(store, "/suite/alive", |found| found.records.is_empty()).await;
    assert!(matches!(
        store.renew(session).await,
        Err(StoreError::SessionEnded)
    ));
    let bound = swap("/suite/alive", 0, Some("6"), Some(session));
    assert!(matches!(store.swap(bound).await, Err(StoreError::SessionEnded)));
    assert_eq!(values(&store.read("/suite/").await.unwrap()), [("/suite/b", "4")]);
}

#[tokio::test]
async fn a_routers_own_store_passes_and_outlives_it() {
    let own = Own::open(None);
    check(&own, &own).await;
    let directory = tempfile::tempdir().unwrap();
    let own = Own::open(Some((&host::disk::Disk::start().unwrap(), directory.path())));
    check(&own, &own).await;
    drop(own);
    let before = Own::open(Some((&host::disk::Disk::start().unwrap(), directory.path())))
        .read("/suite/")
        .await
        .unwrap();
    assert_eq!(values(&before), [("/suite/b", "4")]);

    let file = directory.path().join("coordination.store");
    let text = std::fs::read_to_string(&file).unwrap().replace("\"4\"", "\"5\"");
    std::fs::write(&file, text).unwrap();
    let anew = Own::open(Some((&host::disk::Disk::start().unwrap(), directory.path())))
        .read("/suite/")
        .await
        .unwrap();
    assert_eq!(anew.records, [], "what is damaged is nothing");
    assert!(anew.revision > before.revision);
}

#[tokio::test]
async fn the_own_store_reads_and_renews_while_a_change_waits_for_the_disk() {
    let (directory, disk) = (tempfile::tempdir().unwrap(), host::disk::Disk::start().unwrap());
    let own = Own::open(Some((&disk, directory.path())));
    let session = own.open_session(TIMEOUT).await.unwrap();
    let (release, held) = std::sync::mpsc::channel::<()>();
    let swap = Swap {
        key: "/a".to_owned(),
        expected: 0,
        value: Some("1".to_owned()),
        session: None,
    };
    let meanwhile = async {
        own.renew(session).await.unwrap();
        assert_eq!(
            own.read("/").await.unwrap().records,
            [],
            "an unsaved change is invisible"
        );
        drop(release);
    };
    let (_, swapped, ()) = tokio::join!(biased; disk.run(move |_| held.recv()), own.swap(swap), meanwhile);
    assert!(matches!(swapped, Ok(Swapped::Done(_))));
    assert_eq!(values(&own.read("/").await.unwrap()), [("/a", "1")]);
}

#[tokio::test]
async fn another_routers_store_passes() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let routes = served::routes(Arc::new(Own::open(None)));
    let server = tokio::spawn(service::admin::serve(
        listener,
        routes,
        service::admin::Access::default(),
    ));
    let peer = Peer::new(address.to_string(), None, None);
    check(&peer, &peer).await;
    server.abort();
    let _ = server.await;
    assert!(matches!(peer.read("/").await, Err(StoreError::Unreachable(_))));
}

#[tokio::test]
async fn requests_share_a_connection_and_none_is_sent_during_retry_after() {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::http::{Question, Servers};

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = Servers::new(vec![listener.local_addr().unwrap().to_string()], None);
    // The server accepts one connection, and answers two requests there.
    let server = std::thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        drop(listener);
        let mut lines = BufReader::new(&client).lines();
        for status in ["200 OK", "429 Busy\r\nRetry-After: 60"] {
            while !lines.next().unwrap().unwrap().is_empty() {}
            write!(&client, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").unwrap();
        }
    });
    for status in [200, 429] {
        assert_eq!(
            servers.ask(Question::new("/", None)).await.unwrap().status,
            status
        );
    }
    server.join().unwrap();
    let refused = servers.ask(Question::new("/", None)).await;
    assert!(
        matches!(&refused, Err(StoreError::Unreachable(why)) if why.starts_with("429")),
        "{refused:?}"
    );
}

fn in_kubernetes(api: &::tests::kubernetes::Api) -> Kubernetes {
    let api = Api::new(Some(&api.url()), &servers::tls::Tls::default()).unwrap();
    Kubernetes::open(api, "shop", "cache").unwrap()
}

#[tokio::test]
async fn kubernetes_passes_and_its_revisions_grow_after_it_lost_everything() {
    let api = ::tests::kubernetes::Api::start(&[]);
    let (store, other) = (in_kubernetes(&api), in_kubernetes(&api));
    check(&store, &other).await;
    let before = until(&other, "/suite/", |found| values(found) == [("/suite/b", "4")]).await;
    let session = store.open_session(TIMEOUT).await.unwrap();

    api.lose_config_maps();
    until(&other, "/suite/", |found| found.records.is_empty()).await;
    assert!(matches!(
        store.renew(session).await,
        Err(StoreError::SessionEnded)
    ));
    assert!(write(&store, "/suite/b", 0, "5").await > before.revision);
}

#[tokio::test]
async fn routers_that_write_to_kubernetes_together_lose_no_update() {
    let api = ::tests::kubernetes::Api::start(&[]);
    let count = async || {
        let store = in_kubernetes(&api);
        let mut revisions = Vec::new();
        while revisions.len() < 5 {
            let found = store.read("/count").await.unwrap().records.pop();
            let (expected, marks) =
                found.map_or((0, String::new()), |record| (record.revision, record.value));
            if let Ok(Swapped::Done(revision)) = store
                .swap(swap("/count", expected, Some(&(marks + "x")), None))
                .await
            {
                revisions.push(revision);
            }
        }
        revisions
    };
    let all: [_; 3] = tokio::join!(count(), count(), count()).into();
    assert_eq!(std::collections::BTreeSet::from_iter(all.concat()).len(), 15);
    let found = in_kubernetes(&api).read("/count").await.unwrap();
    // A write that timed out may have been applied too.
    assert!(found.records[0].value.len() >= 15, "{found:?}");
}

#[tokio::test]
async fn kubernetes_gets_one_request_for_a_renewal_and_few_for_reads() {
    let api = ::tests::kubernetes::Api::start(&[]);
    let store = in_kubernetes(&api);
    let session = store.open_session(TIMEOUT).await.unwrap();
    let (writes, lists) = api.requests();
    store.renew(session).await.unwrap();
    for _ in 0..1000 {
        store.read("/").await.unwrap();
    }
    assert_eq!(api.requests().0, writes + 1);
    assert!(api.requests().1 < lists + 100);
}

#[tokio::test]
async fn one_watch_brings_the_changes_of_other_routers_and_is_replaced_when_it_falls_silent() {
    let api = ::tests::kubernetes::Api::start(&[]);
    let (store, other) = (in_kubernetes(&api), in_kubernetes(&api));
    let mut revision = 0;
    let mut change = async || {
        revision = write(&other, "/count", revision, "").await;
        until(&store, "/count", |found| found.revision == revision).await;
    };
    for _ in 0..50 {
        change().await;
    }
    let lists = api.requests().1;
    let watches = api.watches();
    assert!(lists < 25 && watches < 25, "{lists} lists, {watches} watches");
    api.silence_watches();
    change().await;
    while api.watches() == watches {
        change().await;
    }
}

#[tokio::test]
async fn large_records_leave_room_for_small_ones_in_kubernetes() {
    let api = ::tests::kubernetes::Api::start(&[]);
    let store = in_kubernetes(&api);
    let large = "k".repeat(300 << 10);
    let first = write(&store, "/notice/1", 0, &large).await;
    let refused = store.swap(swap("/notice/2", 0, Some(&large), None)).await;
    assert!(matches!(refused, Err(StoreError::Refused(_))), "{refused:?}");
    write(&store, "/ring", 0, "small").await;
    write(&store, "/notice/1", first, "the whole server").await;
    write(&store, "/notice/2", 0, &large).await;
}

/// An etcd process on loopback that is killed on drop.
struct EtcdProcess {
    process: Child,
    client: SocketAddr,
}

impl EtcdProcess {
    fn start(directory: &Path, client: SocketAddr, peer: SocketAddr) -> std::io::Result<Self> {
        let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
        let process = Command::new("etcd")
            .args(["--data-dir", &directory.display().to_string()])
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, client })
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("it runs");
    }

    /// Pauses the process with SIGSTOP and waits until all its threads have stopped. A thread may keep
    /// running briefly after the signal is sent.
    async fn stop(&self) {
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.process.id());
        let is_stopped = |task: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            stat.rsplit_once(") ")
                .is_none_or(|(_, state)| state.starts_with('T'))
        };
        let stopped = async {
            while !std::fs::read_dir(&tasks).unwrap().flatten().all(is_stopped) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, stopped).await.expect("all threads stand still");
    }

    async fn is_ready(&self) {
        let etcd = Etcd::new(vec![self.client.to_string()], None, None);
        let ready = async {
            while etcd.read("/").await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TIMEOUT, ready).await.expect("etcd answers");
    }
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0")
        .and_then(|free| free.local_addr())
        .unwrap()
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn etcd_passes_and_is_the_same_after_it_was_killed_or_stood_still() {
    let directory = tempfile::tempdir().unwrap();
    let (client, peer) = (free_address(), free_address());
    let mut process = match EtcdProcess::start(directory.path(), client, peer) {
        Ok(process) => process,
        Err(error) => return println!("skipped: etcd as a coordination store: {error}"),
    };
    process.is_ready().await;
    // Nothing listens on the first address, and no other test can bind it.
    let etcd = Etcd::new(vec!["127.0.0.1:1".to_owned(), client.to_string()], None, None);
    check(&etcd, &Etcd::new(vec![client.to_string()], None, None)).await;

    process.stop().await;
    assert!(matches!(
        etcd.read("/suite/").await,
        Err(StoreError::Unreachable(_))
    ));
    let unsure = write_unsure(&etcd).await;
    process.signal(Signal::CONT);
    // A swap that timed out may have been applied. With a retry, it is applied exactly once.
    process.is_ready().await;
    let second = etcd.swap(unsure).await.unwrap();
    let found = etcd.read("/unsure").await.unwrap();
    assert_eq!(values(&found), [("/unsure", "1")], "{second:?}");

    let session = etcd.open_session(TIMEOUT).await.unwrap();
    process.signal(Signal::KILL);
    let _ = process.process.wait();
    assert!(matches!(
        etcd.read("/suite/").await,
        Err(StoreError::Unreachable(_))
    ));
    process = EtcdProcess::start(directory.path(), client, peer).unwrap();
    process.is_ready().await;
    assert_eq!(values(&etcd.read("/suite/").await.unwrap()), [("/suite/b", "4")]);
    etcd.renew(session).await.expect("sessions outlive it");
}

/// Sends a swap to a frozen store, so that its outcome is unknown.
async fn write_unsure(store: &impl Store) -> Swap {
    let unsure = swap("/unsure", 0, Some("1"), None);
    let answer = store.swap(unsure.clone()).await;
    assert!(matches!(answer, Err(StoreError::Unreachable(_))), "{answer:?}");
    unsure
}

#[tokio::test]
async fn the_line_and_the_routers_that_members_stored_are_understood() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/stored/router/coordinator-records-5");
    let store = Own::open(Some((&host::disk::Disk::start().unwrap(), &directory)));
    let prefix = "/hearth/default/";
    let found = store.read(prefix).await.unwrap();
    assert_eq!(super::term::line_of(prefix, &found).unwrap().number, 1);
    let view = View::read(prefix, &found).unwrap();
    let protocols = view.routers().map(|router| router.protocol);
    assert_eq!(Vec::from_iter(protocols), [9, 9, 9]);
    assert_eq!(view.rings["main"].record.new.len(), 3);
}

/// The stored records for this compatibility test are described in `tests/stored/router/README.md`.
#[tokio::test]
async fn the_records_that_an_earlier_release_stored_are_understood() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/stored/router/coordinator-records-1");
    let prefix = "/hearth/default/";
    let store = Own::open(Some((&host::disk::Disk::start().unwrap(), &directory)));
    let view = View::read(prefix, &store.read(prefix).await.unwrap()).unwrap();
    let servers: Vec<&str> = view.rings["shards"]
        .record
        .new
        .iter()
        .map(|server| server.name.as_str())
        .collect();
    assert_eq!(servers, ["c", "d"]);
    assert_eq!(view.routers.len(), 1);
}

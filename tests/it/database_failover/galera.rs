//! The router reads only a working member of a Galera cluster, and does not compare the logs of two members.

use std::path::Path;

use tempfile::TempDir;
use tests::{
    database::{Database, Kind},
    ports,
};

use super::{Single, expect_left, expect_log, fill, gaps, has_error, is_current, lead_to, url};

const PROVIDER: &str = "/usr/lib/galera/libgalera_smm.so";

/// Starts a cluster of one member, which needs no slow copy of the data. All have the same `server_id` and GTIDs, as
/// members often do.
fn member() -> Result<Database, String> {
    if !Path::new(PROVIDER).exists() {
        return Err(format!("no {PROVIDER}"));
    }
    let address = format!("127.0.0.1:{}", ports::unused());
    let args = [
        "--wsrep-on",
        "--wsrep-cluster-address=gcomm://",
        &format!("--wsrep-provider={PROVIDER}"),
        &format!("--wsrep-node-address={address}"),
        &format!("--wsrep-provider-options=gmcast.listen_addr=tcp://{address};gcache.size=8M"),
    ];
    Database::start_with(Kind::MariaDb, &args)
}

#[test]
#[ignore = "needs a database"]
fn a_member_outside_its_cluster_is_reported_and_then_left() {
    let (first, second) = match (member(), member()) {
        (Ok(first), Ok(second)) => (first, second),
        (Err(why), _) | (_, Err(why)) => return crate::skipped("Galera", &why),
    };
    for member in [&first, &second] {
        let table = "CREATE DATABASE test; CREATE TABLE test.users (id int PRIMARY KEY)";
        member.client().query(table);
    }
    let directory = TempDir::new().expect("a scratch folder");
    let name = directory.path().join("primary");
    lead_to(&name, &first);
    let Single {
        router,
        node: _node,
        directory: _directory,
        ..
    } = Single::start(&url(Kind::MariaDb, &name));
    expect_log(&router, "the member is read", is_current);
    fill(&router);
    first.client().query("INSERT INTO test.users VALUES (1)");
    expect_left(&router, &["user:1"], &["user:2"]);

    first.client().query("SET GLOBAL wsrep_cluster_address = ''");
    expect_log(&router, "the delay grows", |log| {
        has_error(log, "Galera") && log["behind_seconds"] != 0
    });
    // This transaction has the number of the last one that the router has read.
    second.client().query("INSERT INTO test.users VALUES (2)");
    lead_to(&name, &second);
    expect_log(&router, "the other member is read", is_current);
    expect_left(&router, &["user:2"], &["other:1"]);
    assert_eq!(gaps(&router), 1.0);
}

//! Transactions that are in the log before other sessions can see them.

use std::thread;

use tests::{database::Database, eventually};

use super::{Flavor, Reader, rule, session};
use crate::database_log::TIMEOUT;

pub(super) fn keys_are_deleted_at_xa_commit(database: &Database) {
    session(database).query("CREATE TABLE xa (id int PRIMARY KEY)");
    let mut reader = Reader::start(database, &rule("xa"));
    let [mut committed, mut restarted, mut undone, mut one_phase] = [1, 2, 3, 4].map(|id| {
        reader.client.set(&format!("xa:{id}"), "old");
        let mut sql = session(database);
        sql.query(&format!(
            "XA START 'x {id}'; INSERT INTO xa VALUES ({id}); XA END 'x {id}'"
        ));
        sql
    });
    committed.query("XA PREPARE 'x 1'");
    restarted.query("XA PREPARE 'x 2'");
    undone.query("XA PREPARE 'x 3'; XA ROLLBACK 'x 3'");
    one_phase.query("XA COMMIT 'x 4' ONE PHASE");
    reader.expect_deleted("xa:4");
    reader.expect_kept("xa:1");
    committed.query("XA COMMIT 'x 1'");
    reader.expect_deleted("xa:1");
    reader.restart(|_| {});
    reader.expect_kept("xa:2");
    restarted.query("XA COMMIT 'x 2'");
    reader.expect_deleted("xa:2");
    reader.expect_kept("xa:3");
    assert_eq!(reader.status()["log"]["gaps"], 0);
}

pub(super) fn reads_can_name_a_transaction_with_a_tag(database: &Database) {
    let mut sql = session(database);
    sql.query("CREATE TABLE tagged (id int PRIMARY KEY)");
    let uuid = sql.query("SELECT @@server_uuid").concat();
    let mut reader = Reader::start(database, &rule("tagged"));
    reader.client.set("tagged:1", "old");
    reader.client.set("tagged:2", "current");
    sql.query("SET gtid_next = 'AUTOMATIC:shop'; INSERT INTO tagged VALUES (1)");
    eventually(TIMEOUT, "the transaction is carried out", || {
        let found = reader.client.get(&format!("tagged:2|after={uuid}:shop:1"));
        found.map(drop).ok_or_else(|| reader.router.stderr())
    });
    assert_eq!(reader.client.get("tagged:1"), None);
    reader.catch_up();
    assert_eq!(reader.client.get(&format!("tagged:2|after={uuid}:shop:2")), None);

    // Under another server's name, the router resumes by GTIDs, as it does after a failover.
    reader.client.set("tagged:3", "old");
    let file = reader.directory.path().join("state0/database-position.json");
    reader.restart(|_| {
        let saved = std::fs::read_to_string(&file).expect("a position");
        let saved = saved.replace("\"server\":\"", "\"server\":\"former ");
        std::fs::write(&file, saved).expect("written");
        sql.query("INSERT INTO tagged VALUES (3)");
    });
    reader.expect_deleted("tagged:3");
    reader.expect_kept("tagged:2");
    assert_eq!(reader.status()["log"]["gaps"], 0);
}

/// Group Replication gives each member its own block of numbers.
pub(super) fn gaps_between_the_numbers_of_a_group_are_kept(database: &Database) {
    const GROUP: &str = "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee";
    let mut sql = session(database);
    sql.query("CREATE TABLE member (id int PRIMARY KEY)");
    let mut insert = |id: u32| {
        sql.query(&format!(
            "SET gtid_next = '{GROUP}:{id}'; INSERT INTO member VALUES ({id})"
        ))
    };
    insert(1);
    let mut reader = Reader::start(database, &rule("member"));
    reader.client.set("member:0", "current");
    reader.client.set("member:2", "old");
    insert(1_000_001);
    eventually(TIMEOUT, "both transactions count", || {
        let found = reader.client.get(&format!("member:0|after={GROUP}:1:1000001"));
        found.map(drop).ok_or_else(|| reader.router.stderr())
    });
    for numbers in ["2", "1-2:1000001"] {
        assert_eq!(
            reader.client.get(&format!("member:2|after={GROUP}:{numbers}")),
            None,
            "{numbers}"
        );
    }

    let file = reader.directory.path().join("state0/database-position.json");
    reader.restart(|_| {
        let saved = std::fs::read_to_string(&file).expect("a position");
        std::fs::write(&file, saved.replace("\"server\":\"", "\"server\":\"former ")).expect("written");
        insert(2);
    });
    reader.expect_deleted("member:2");
    reader.expect_kept("member:0");

    // A position of format 1 claims all numbers up to the highest.
    reader.restart(|_| {
        let saved = std::fs::read_to_string(&file).expect("a position");
        let saved = saved
            .replace("1-2:1000001", "1-1000001")
            .replace("\"seen\"", "\"a\"");
        std::fs::write(&file, saved.replace("\"created\"", "\"b\"")).expect("written");
    });
    eventually(TIMEOUT, "the true set is known", || {
        let found = reader.client.get(&format!("member:0|after={GROUP}:1-2:1000001"));
        found.map(drop).ok_or_else(|| reader.router.stderr())
    });
    assert_eq!(reader.client.get(&format!("member:0|after={GROUP}:3")), None);
    assert_eq!(reader.status()["log"]["gaps"], 0);
}

/// The server waits for a semi-synchronous replica that does not exist.
pub(super) fn keys_are_deleted_when_a_commit_stops_waiting(database: &Database, flavor: Flavor) {
    let mut sql = session(database);
    sql.query("CREATE TABLE waits (id int PRIMARY KEY)");
    let (role, settings): (_, &[_]) = match flavor {
        Flavor::MariaDb => (
            "master",
            &["SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC"],
        ),
        Flavor::MySql => (
            "source",
            &[
                "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
                "SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = OFF_PERMISSIVE",
            ],
        ),
    };
    for (id, setting) in settings.iter().enumerate() {
        sql.query(setting);
        let mut reader = Reader::start(database, &rule("waits"));
        let key = format!("waits:{id}");
        reader.client.set(&key, "old");
        let semi_sync = format!("rpl_semi_sync_{role}");
        sql.query(&format!(
            "SET GLOBAL {semi_sync}_timeout = 600000; SET GLOBAL {semi_sync}_enabled = ON"
        ));
        let mut writer = session(database);
        let commit = thread::spawn(move || writer.query(&format!("INSERT INTO waits VALUES ({id})")));
        let mut number = |name: &str| -> u64 {
            let row = sql.query(&format!("SHOW GLOBAL STATUS LIKE '{name}'")).concat();
            row.rsplit('\t')
                .next()
                .and_then(|number| number.parse().ok())
                .expect(name)
        };
        let waiting = format!("{semi_sync}_wait_sessions");
        eventually(TIMEOUT, "the commit waits", || {
            (number(&waiting) > 0).then_some(()).ok_or(String::new())
        });
        // By then, a router that does not wait has had time to delete the key.
        let queries = number("Questions");
        eventually(TIMEOUT, "some queries have passed", || {
            (number("Questions") > queries + 30)
                .then_some(())
                .ok_or(String::new())
        });
        // Without GTIDs, MySQL does not show exactly when the wait begins, so the key may be gone already.
        if !setting.contains("gtid_mode") {
            reader.expect_kept(&key);
        }
        sql.query(&format!("SET GLOBAL {semi_sync}_enabled = OFF"));
        // In MariaDB, the commit goes on waiting until `KILL QUERY` interrupts it.
        if flavor == Flavor::MariaDb {
            for id in
                sql.query("SELECT id FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'")
            {
                // This fails if the session has ended meanwhile.
                session(database).try_query(&format!("KILL QUERY {id}"));
            }
        }
        reader.expect_deleted(&key);
        drop(commit.join());
    }
}

//! Publications do not harm the application, and tables get into them although they are locked.

use tests::{client::Client, database::Database};

use super::{Shop, expect_hit, expect_status, rules};

#[test]
#[ignore = "needs a database"]
fn a_publication_that_makes_updates_fail_is_reported_or_corrected() {
    let Some(mut shop) = Shop::on(Database::start_postgres(18, &[]), &[]) else {
        return;
    };
    let tables = ["stored", "virtual", "keyless"];
    shop.sql.query(
        "CREATE TABLE stored (id int, twice int GENERATED ALWAYS AS (id * 2) STORED); \
         CREATE TABLE virtual (id int, twice int GENERATED ALWAYS AS (id * 2) VIRTUAL); CREATE TABLE keyless (id int); \
         INSERT INTO stored VALUES (7); ALTER TABLE stored REPLICA IDENTITY FULL; ALTER TABLE virtual REPLICA IDENTITY FULL; \
         CREATE PUBLICATION hearth FOR TABLE stored, virtual, keyless; CREATE ROLE cache LOGIN REPLICATION",
    );
    let url = shop.database.url();
    let router = shop.router(&rules("", &tables), &url.replace("postgres@", "cache@"));
    for table in tables {
        assert_eq!(
            shop.database.client().try_query(&format!("DELETE FROM {table}")),
            None
        );
        expect_status(
            &router,
            &format!("{table}: PostgreSQL refuses its UPDATE and DELETE"),
        );
    }
    expect_status(&router, "SET (publish_generated_columns = stored)");
    drop(router);

    // The owner's router corrects the publication, as it must after an upgrade to PostgreSQL 18.
    let router = shop.router(&rules("", &tables), &url);
    shop.wait_for("SELECT 1 FROM pg_publication_tables WHERE pubname = 'hearth' HAVING array_agg(tablename::text) = '{stored}'");
    shop.settle(&router);
    shop.store(&["stored:7"]);
    for table in tables {
        shop.sql.query(&format!("DELETE FROM {table}"));
    }
    expect_hit(&router, "stored:7", false);
}

#[test]
#[ignore = "needs a database"]
fn a_locked_table_is_published_when_it_can_be_and_its_keys_are_misses_until_then() {
    let started = Database::start_postgres(18, &["--autovacuum_naptime=1"]);
    let Some(mut shop) = Shop::on(started, &["locked", "free"]) else {
        return;
    };
    shop.sql.query(
        "CREATE TABLE vacuumed (id int PRIMARY KEY) WITH (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1); \
         INSERT INTO vacuumed SELECT generate_series(1, 100000); DELETE FROM vacuumed WHERE id % 2 = 0; \
         SELECT pg_stat_force_next_flush()",
    );
    shop.wait_for("SELECT 1 FROM pg_stat_activity WHERE query LIKE 'autovacuum: %vacuumed%'");
    let mut holder = shop.database.client();
    holder.query("BEGIN; LOCK locked IN SHARE UPDATE EXCLUSIVE MODE");
    let router = shop.router(&rules("", &["locked", "free", "vacuumed"]), &shop.database.url());
    expect_status(&router, "locked: it is not published yet");
    shop.settle(&router);
    shop.store(&["locked:7", "free:7"]);
    let mut client = Client::connect(router.addr());
    assert_eq!(
        [client.get("locked:7"), client.get("free:7")],
        [None, Some(b"old".to_vec())]
    );
    shop.sql
        .query("UPDATE free SET price = 2; UPDATE locked SET price = 2");
    expect_hit(&router, "free:7", false);
    shop.wait_for("SELECT 1 FROM pg_publication_tables WHERE tablename = 'vacuumed'");

    holder.query("COMMIT");
    shop.wait_for("SELECT 1 FROM pg_publication_tables WHERE tablename = 'locked'");
    shop.settle(&router);
    shop.store(&["locked:8"]);
    expect_hit(&router, "locked:8", true);
    assert_eq!(client.get("locked:7"), None);
}

#[test]
#[ignore = "needs a database"]
fn a_row_that_is_too_large_deletes_the_keys_of_its_table() {
    let Some(mut shop) = Shop::open(&["files", "other"]) else {
        return;
    };
    shop.sql.query("ALTER TABLE files ADD body text");
    let router = shop.router(&rules("", &["files", "other"]), &shop.database.url());
    shop.settle(&router);
    shop.store(&["files:7", "other:7"]);
    let before = router.memory("VmHWM");
    shop.sql.query("UPDATE files SET body = repeat('x', 70 << 20)");
    expect_hit(&router, "files:7", false);
    expect_hit(&router, "other:7", true);
    assert!(router.memory("VmHWM") - before < 50 << 20);
}

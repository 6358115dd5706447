use std::collections::BTreeMap;
use std::sync::Arc;

use coordination::store::Record;

use super::{Entries, Machine, News};
use proxy::route::config::definition::Settings;

const ADDRESS: &str = "cache:11211";

fn machine(last: u8) -> Machine {
    Machine {
        ips: vec![[10, 0, 0, last].into()],
        is_unclean: false,
    }
}

fn news(proposed: Option<u8>) -> News {
    News {
        listed: [ADDRESS.to_owned()].into(),
        machines: BTreeMap::from_iter(proposed.map(|last| (ADDRESS.to_owned(), machine(last)))),
        ..News::default()
    }
}

/// Makes the router's next write, and returns the record.
fn write(router: &mut Entries, news: News) -> Option<Arc<Record>> {
    let write = router.next_write(news)?;
    let value = serde_json::to_string(&write.table).unwrap();
    let record = Some(Arc::new(Record {
        key: String::new(),
        value,
        revision: write.expected + 1,
    }));
    router.learn(record.clone());
    record
}

#[test]
fn a_machine_is_used_only_once_the_record_has_it() {
    let (mut first, mut second) = (Entries::default(), Entries::default());
    assert!(
        second
            .next_write(news(Some(2)))
            .is_some_and(|write| write.is_urgent)
    );
    assert_eq!(second.machine(ADDRESS), None);
    second.learn(write(&mut first, news(Some(1))));
    assert_eq!(second.machine(ADDRESS), Some(&machine(1)));
    assert_eq!(second.next_write(news(Some(1))), None);
}

#[test]
fn a_backup_or_a_damaged_record_gets_the_newer_entry_back() {
    let mut router = Entries::default();
    let backup = write(&mut router, news(Some(1)));
    let settings = Settings {
        tls: Some(true),
        ..Settings::default()
    };
    router.write_as("main", ADDRESS, settings.clone(), 0);
    write(&mut router, news(Some(2)));
    let damaged = Some(Arc::new(Record {
        key: String::new(),
        value: "{".to_owned(),
        revision: 9,
    }));
    for older in [backup, None, damaged] {
        router.learn(older);
        let mut other = Entries::default();
        other.learn(write(&mut router, news(None)));
        assert_eq!(other.machine(ADDRESS), Some(&machine(2)));
        assert_eq!(
            Vec::from_iter(other.settings().into_values()),
            std::slice::from_ref(&settings)
        );
    }
}

#[test]
fn only_the_leader_removes_the_entry_of_a_server_that_has_left() {
    let mut router = Entries::default();
    write(&mut router, news(Some(1)));
    assert_eq!(router.next_write(News::default()), None);
    write(
        &mut router,
        News {
            leads: true,
            ..News::default()
        },
    );
    router.keep(&Default::default());
    assert!(router.known().is_empty());
}

#[tokio::test]
async fn stored_entries_open_whole() {
    use coordination::store::Store as _;

    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/stored/router/coordinator-records-4");
    let store = coordination::own::Own::open(Some((&host::disk::Disk::start().unwrap(), &directory)));
    let records = store.read("/hearth/default/").await.unwrap().records;
    let record = records
        .iter()
        .find(|record| record.key.ends_with(coordination::records::ENTRIES));
    let mut router = Entries::default();
    router.learn(record.cloned().map(Arc::new));
    assert_eq!(router.machines().keys().collect::<Vec<_>>(), ["localhost:26001"]);
    assert_eq!(router.contents().len(), 2);
}

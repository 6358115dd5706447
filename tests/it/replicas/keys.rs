//! A set of keys whose values are known, and checks of where they are.

use tests::{client::Client, eventually};

use super::pool::{Pool, TIMEOUT};

/// The keys in one multiget, or the sets in one pipeline.
const BATCH: usize = 50;

#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub names: Vec<String>,
    /// Each value is the key, followed by this text.
    suffix: String,
}

impl Keys {
    pub(super) fn new(prefix: &str, count: usize) -> Self {
        Self {
            names: (0..count).map(|number| format!("{prefix}:{number}")).collect(),
            suffix: String::new(),
        }
    }

    /// The same keys with other values.
    pub(super) fn with_suffix(&self, suffix: &str) -> Self {
        Self {
            names: self.names.clone(),
            suffix: suffix.to_owned(),
        }
    }

    pub(super) fn value(&self, name: &str) -> String {
        format!("{name}{}", self.suffix)
    }

    #[track_caller]
    pub(super) fn store(&self, client: &mut Client) {
        for batch in self.names.chunks(BATCH) {
            let set = |name: &String| {
                let value = self.value(name);
                format!("set {name} 0 0 {}\r\n{value}\r\n", value.len())
            };
            let sets: String = batch.iter().map(set).collect();
            client.exchange(sets, "STORED\r\n".repeat(batch.len()));
        }
    }

    /// The value of each key, as multigets return it.
    #[track_caller]
    pub(super) fn read(&self, client: &mut Client) -> Vec<Option<String>> {
        let mut values = Vec::new();
        for batch in self.names.chunks(BATCH) {
            let found = client.try_get_all(batch).expect("a reply").expect("no error");
            values.extend(found.into_iter().map(|value| value.map(text)));
        }
        values
    }

    /// Counts the keys that have their value.
    #[track_caller]
    pub(super) fn count(&self, client: &mut Client) -> usize {
        let values = self.names.iter().zip(self.read(client));
        values
            .filter(|(name, value)| *value == Some(self.value(name)))
            .count()
    }

    #[track_caller]
    pub(super) fn assert_hits(&self, client: &mut Client, when: &str) {
        let values = self.names.iter().zip(self.read(client));
        let wrong = Vec::from_iter(values.filter(|(name, value)| *value != Some(self.value(name))));
        assert!(
            wrong.is_empty(),
            "{when}: {} are lost or old: {:?}",
            wrong.len(),
            wrong[0]
        );
    }

    #[track_caller]
    pub(super) fn assert_misses(&self, client: &mut Client, when: &str) {
        let found = Vec::from_iter(self.read(client).into_iter().flatten());
        assert!(
            found.is_empty(),
            "{when}: {} are back: {:?}",
            found.len(),
            found[0]
        );
    }

    /// For each key, the values that the servers hold. The routers are not asked, so nothing gets repaired.
    #[track_caller]
    pub(super) fn replicas(&self, pool: &Pool) -> Vec<Vec<String>> {
        let mut replicas = vec![Vec::new(); self.names.len()];
        for server in &pool.servers {
            for (replicas, value) in replicas.iter_mut().zip(self.read(&mut server.client())) {
                replicas.extend(value);
            }
        }
        replicas
    }

    /// Checks that each key has its value on exactly `count` servers, and no other value anywhere.
    pub(super) fn have_replicas(&self, pool: &Pool, count: usize) -> Result<(), String> {
        let all = self.names.iter().zip(self.replicas(pool));
        let wrong = Vec::from_iter(all.filter(|(name, replicas)| *replicas != vec![self.value(name); count]));
        match wrong.first() {
            None => Ok(()),
            Some(first) => Err(format!("{} keys lack {count} copies: {first:?}", wrong.len())),
        }
    }

    #[track_caller]
    pub(super) fn await_replicas(&self, pool: &Pool, count: usize) {
        eventually(TIMEOUT, "each key has its copies", || {
            self.have_replicas(pool, count)
        });
    }
}

pub(super) fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).expect("text")
}

/// Sends `gets`, and returns the cas unique of the key, which must be a hit.
#[track_caller]
pub(super) fn cas_unique(client: &mut Client, key: &str) -> String {
    let head = client.ask(&format!("gets {key}"));
    let unique = head
        .split(' ')
        .nth(4)
        .unwrap_or_else(|| panic!("gets {key}: {head}"));
    client.read_line();
    client.expect("END\r\n");
    unique.to_owned()
}

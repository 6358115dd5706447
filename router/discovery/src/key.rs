//! Discovery from server lists stored in the etcd cluster that coordinates the routers.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordination::etcd::Etcd;
use coordination::store::Revision;
use parking_lot::Mutex;
use servers::server::{Address, NamedAddress};

use super::error::LookupError;
use super::table::{Answer, DiscoveredServer};

pub(super) struct Keys {
    etcd: Option<Arc<Etcd>>,
    /// The revision at which each key was last read.
    seen: Mutex<BTreeMap<String, Revision>>,
}

impl Keys {
    pub(super) fn new(etcd: Option<Arc<Etcd>>) -> Self {
        let seen = Mutex::default();
        Self { etcd, seen }
    }

    /// The servers listed under `key`. After the first call, blocks until they change or a timeout passes.
    pub(super) async fn members(&self, key: &str) -> Result<Answer, LookupError> {
        let etcd = self.etcd.as_ref();
        let etcd = etcd.ok_or_else(|| {
            LookupError::NotConfigured(
                "etcd+KEY is looked for in the etcd of `--coordinator etcd://…`, and there is none"
                    .to_owned(),
            )
        })?;
        let seen = self.seen.lock().get(key).copied();
        if let Some(seen) = seen {
            etcd.watch_key(key, seen)
                .await
                .map_err(|error| error.to_string())?;
        }
        let (record, revision) = etcd.read_key(key).await.map_err(|error| error.to_string())?;
        let record = record.ok_or_else(|| format!("there is no key {key:?}"))?;
        let members = members(&record.value).map_err(|why| format!("{key}: {why}"))?;
        self.seen.lock().insert(key.to_owned(), revision);
        Ok(members)
    }
}

/// Parses a JSON server list of the form `["[NAME=]HOST:PORT[@ZONE]", …]`.
fn members(list: &str) -> Result<Answer, String> {
    let list: Vec<String> =
        serde_json::from_str(list).map_err(|error| format!("no list of servers in JSON: {error}"))?;
    let member = |written: &String| match NamedAddress::read(written)? {
        NamedAddress {
            name,
            address: Address::Tcp(address),
            tls: None,
            zone,
        } => Ok(DiscoveredServer {
            name,
            zone,
            ..DiscoveredServer::at(address)
        }),
        _ => Err(format!("{written:?} is not [NAME=]HOST:PORT")),
    };
    let members: Vec<DiscoveredServer> = list.iter().map(member).collect::<Result<_, String>>()?;
    Ok(Answer::members(members))
}

#[cfg(test)]
mod tests {
    use super::members;

    #[test]
    fn a_list_is_written_as_in_a_configuration() {
        let described = |text| members(text).map(|found| found.describe().join(" "));
        assert_eq!(described(r#"["n1=h1:1", "h2:2"]"#).as_deref(), Ok("h1:1 h2:2"));
        for (text, complaint) in [
            ("h1:1", "JSON"),
            (r#"["h1"]"#, "HOST:PORT"),
            (r#"["unix:/run/m"]"#, "HOST:PORT"),
        ] {
            let why = described(text).unwrap_err();
            assert!(why.contains(complaint), "{text}: {why}");
        }
    }
}

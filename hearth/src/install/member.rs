//! The installed member's place in its cluster, by its state directory and by what the cluster says.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use admin_api::checks::{Contact, Overview};
use serde::Deserialize;
use service::admin::Token;
use service::admin::client::request_within;

/// Longer than a member waits for a server or a router that is down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Members of 0.6.0 and older have written this format.
const FORMAT_WITHOUT_LINK: u32 = 1;

/// The fields of `member.json` that all releases have.
#[derive(Debug, Deserialize)]
pub(super) struct Saved {
    format: u32,
    id: String,
    admin: SocketAddr,
    join: Vec<String>,
    cluster: Option<String>,
    place: Option<Place>,
}

/// The member's server in the pool.
#[derive(Debug, Deserialize)]
struct Place {
    name: String,
    address: String,
}

impl Saved {
    /// `None` unless the member belongs to a cluster of `hearth init`.
    pub(super) fn in_cluster(state: &Path) -> Result<Option<Self>, String> {
        let path = state.join("member.json");
        let read = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?)),
        };
        let saved = read.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(saved.cluster.is_some().then_some(saved))
    }

    /// Whether it can only restart together with all other members.
    pub(super) const fn predates_link(&self) -> bool {
        self.format == FORMAT_WITHOUT_LINK
    }

    /// Whether its server has ever been in the pool.
    pub(super) const fn has_place(&self) -> bool {
        self.place.is_some()
    }

    pub(super) fn local_admin(&self) -> SocketAddr {
        if self.admin.ip().is_loopback() {
            self.admin
        } else {
            (Ipv4Addr::LOCALHOST, self.admin.port()).into()
        }
    }

    /// Why the cluster still needs this machine, or may need it. It asks this member, and if that is silent, the others.
    pub(super) fn still_needed(&self, token: Option<&Token>) -> Option<String> {
        let place = self.place.as_ref()?;
        let ask = |address: &str| {
            let answer = request_within(ANSWER_TIMEOUT, "GET", address, "/cluster/checks", "", token).ok()?;
            let cluster: Overview = serde_json::from_str(&answer).ok()?;
            let asked = cluster.routers.first()?.report.as_ref()?.member.as_ref()?;
            (asked.cluster == self.cluster).then_some(cluster)
        };
        let mut views = Vec::from_iter(ask(&self.local_admin().to_string()));
        if views.is_empty() {
            thread::scope(|scope| {
                let asking = Vec::from_iter(self.join.iter().map(|address| scope.spawn(|| ask(address))));
                views.extend(asking.into_iter().filter_map(|thread| thread.join().ok()?));
            });
        }
        let name = &place.name;
        if views.is_empty() {
            return Some(format!(
                "no member answers, so others may still list this machine. Start them, and run `hearth remove {name}`"
            ));
        }
        let is_listed = views
            .iter()
            .any(|cluster| self.is_listed_by_others(place, cluster));
        is_listed.then(|| {
            format!(
                "other members still list this machine. First run `hearth remove {name}`, which migrates its items"
            )
        })
    }

    fn is_listed_by_others(&self, place: &Place, cluster: &Overview) -> bool {
        let servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
        let (own, others): (Vec<_>, Vec<_>) = servers.partition(|server| server.address == place.address);
        let answering = (cluster.routers.iter()).filter(|router| router.contact == Contact::Answers);
        let mut members = answering.filter_map(|router| router.report.as_ref()?.member.as_ref());
        !own.is_empty() && (!others.is_empty() || members.any(|member| member.id != self.id))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{from_value, json};

    use super::Saved;

    fn stored(sample: &str) -> Saved {
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored");
        Saved::in_cluster(&samples.join(sample)).unwrap().unwrap()
    }

    #[test]
    fn only_a_member_of_an_earlier_release_must_restart_with_the_others() {
        assert!(stored("member-1").predates_link() && stored("member-5b81bfc").predates_link());
        assert!(!stored("member-2").predates_link() && stored("member-2").has_place());
    }

    #[test]
    fn a_machine_is_needed_while_its_server_is_listed_and_it_is_not_the_last_member() {
        let saved = stored("member-1");
        let place = saved.place.as_ref().unwrap();
        let (own, id) = (place.address.as_str(), saved.id.as_str());
        for (servers, members, expected) in [
            (&[own, "b:1"][..], &[id][..], true),
            (&[own], &[id, "router"], true),
            (&[own], &[id], false),
            (&["b:1"], &[id, "b"], false),
        ] {
            let servers = Vec::from_iter(servers.iter().map(|address| json!({"address": address})));
            let router = |id| json!({"contact": "answers", "report": {"member": {"id": id}}});
            let routers = Vec::from_iter(members.iter().map(router));
            let cluster = from_value(json!({"pools": [{"servers": servers}], "routers": routers})).unwrap();
            assert_eq!(
                saved.is_listed_by_others(place, &cluster),
                expected,
                "{cluster:?}"
            );
        }
    }
}

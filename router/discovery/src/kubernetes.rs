//! Discovery from the Kubernetes API, by watching a service's `EndpointSlice` objects. A router in a pod uses
//! the pod's service account, which needs `list` and `watch` permission on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordination::http::Question;
use coordination::kubernetes::api::{Api, with_port};
use parking_lot::Mutex;
use serde::Deserialize;
use servers::server::{Source, read_zone};
use servers::tls::Tls;

use super::error::LookupError;
use super::table::{Answer, DiscoveredServer};

/// How long a watch request lasts before the Kubernetes API ends it.
const WATCH_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Kubernetes {
    api: Result<Api, String>,
    /// The Kubernetes resource version of each service's last endpoint list.
    versions: Mutex<BTreeMap<Source, String>>,
}

#[derive(Debug, Deserialize)]
struct List {
    metadata: ListMetadata,
    /// The service's EndpointSlices. Kubernetes sends `null` if there are none.
    items: Option<Vec<Slice>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    resource_version: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Slice {
    address_type: String,
    endpoints: Option<Vec<Endpoint>>,
    ports: Option<Vec<Port>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    addresses: Vec<String>,
    #[serde(default)]
    conditions: Conditions,
    hostname: Option<String>,
    target_ref: Option<TargetRef>,
    zone: Option<String>,
}

/// An endpoint's conditions. Missing ones default to ready and not terminating.
#[derive(Debug, Default, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Debug, Deserialize)]
struct TargetRef {
    name: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Port {
    name: Option<String>,
    port: Option<u16>,
}

impl Kubernetes {
    /// A client for the API at `url`. The default is the cluster that this pod runs in.
    pub(super) fn new(url: Option<&str>, tls: &Tls) -> Self {
        Self {
            api: Api::new(url, tls),
            versions: Mutex::default(),
        }
    }

    /// The endpoints of a service. After the first call, blocks until they change or a timeout passes.
    pub(super) async fn members(&self, source: &Source) -> Result<Answer, LookupError> {
        let Source::Endpoints {
            namespace,
            service,
            port,
        } = source
        else {
            return Err(LookupError::NotConfigured(
                "expected k8s+NAMESPACE/SERVICE:PORT".to_owned(),
            ));
        };
        let path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{service}"
        );
        let api = self.api.as_ref();
        let api = api.map_err(|why| LookupError::NotConfigured(why.clone()))?;
        let known = self.versions.lock().get(source).cloned();
        if let Some(version) = known {
            // List the endpoints again, however the watch ends.
            api.watch(&path, &version, WATCH_MAX).await;
        }
        let answer = api.ask(Question::new(&path, None)).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if !answer.status.is_success() {
            return Err(format!("the Kubernetes API returned an error: {}", answer.text()).into());
        }
        let list: List = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
        self.versions
            .lock()
            .insert(source.clone(), list.metadata.resource_version.clone());
        Ok(members(&list, port))
    }
}

/// A Kubernetes endpoint that is serving. A pod may have several, one for each address family.
struct Serving<'l> {
    address: String,
    address_type: &'l str,
    hostname: Option<&'l str>,
    pod: Option<&'l str>,
    zone: Option<&'l str>,
    is_leaving: bool,
}

/// A service's serving endpoints, IPv4 first. `port` is a port number or a port name.
fn serving<'l>(list: &'l List, port: &str) -> Vec<Serving<'l>> {
    let mut slices: Vec<&Slice> = list.items.iter().flatten().collect();
    // A pod with both an IPv4 and an IPv6 address counts as one server, with its IPv4 address.
    slices.sort_by_key(|slice| slice.address_type != "IPv4");
    let mut found = Vec::new();
    for slice in slices {
        let mut ports = slice.ports.iter().flatten();
        let named = || ports.find(|known| known.name.as_deref() == Some(port))?.port;
        let Some(port) = port.parse().ok().or_else(named) else {
            continue;
        };
        for endpoint in slice.endpoints.iter().flatten() {
            let Conditions {
                ready,
                serving,
                terminating,
            } = endpoint.conditions;
            let is_serving = serving.or(ready).unwrap_or(true);
            if !is_serving {
                continue;
            }
            let Some(host) = endpoint.addresses.first() else {
                continue;
            };
            found.push(Serving {
                address: with_port(host, port),
                address_type: &slice.address_type,
                hostname: endpoint.hostname.as_deref().filter(|name| !name.is_empty()),
                pod: endpoint
                    .target_ref
                    .as_ref()
                    .and_then(|target| target.name.as_deref()),
                zone: endpoint.zone.as_deref(),
                is_leaving: terminating.unwrap_or(false),
            });
        }
    }
    found
}

/// Returns the hostnames that several pods share, as the pods of a Deployment do if its template sets one.
/// Terminating pods are ignored, because their replacements have the same hostname.
fn shared_hostnames<'l>(endpoints: &[Serving<'l>]) -> BTreeSet<&'l str> {
    let mut pods: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for endpoint in endpoints.iter().filter(|endpoint| !endpoint.is_leaving) {
        if let Some(hostname) = endpoint.hostname {
            let pods = pods.entry((hostname, endpoint.address_type)).or_default();
            pods.insert(endpoint.pod.unwrap_or(&endpoint.address));
        }
    }
    let shared = pods.into_iter().filter(|(_, pods)| pods.len() > 1);
    shared.map(|((hostname, _), _)| hostname).collect()
}

/// Converts a service's endpoints to servers. Each server is named after its hostname, which stays the same
/// when the pod is replaced. If the hostname is missing or shared, the pod's name is used.
fn members(list: &List, port: &str) -> Answer {
    let endpoints = serving(list, port);
    let shared = shared_hostnames(&endpoints);
    let mut members: BTreeMap<String, DiscoveredServer> = BTreeMap::new();
    for endpoint in endpoints {
        let own_hostname = endpoint.hostname.filter(|name| !shared.contains(name));
        let name = own_hostname
            .or(endpoint.pod)
            .unwrap_or(&endpoint.address)
            .to_owned();
        let member = DiscoveredServer {
            name: name.clone(),
            is_leaving: endpoint.is_leaving,
            zone: endpoint.zone.and_then(|zone| read_zone(zone).ok()),
            ..DiscoveredServer::at(endpoint.address)
        };
        let known = members.entry(name).or_insert_with(|| member.clone());
        if known.is_leaving && !member.is_leaving {
            *known = member;
        }
    }
    Answer::members(members.into_values())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::members;
    use crate::table::Answer;

    #[test]
    fn endpoints_are_servers_by_their_hosts_names() {
        let endpoint = |name: &str, address: &str, conditions| {
            json!({
                "addresses": [address],
                "conditions": conditions,
                "hostname": name,
                "targetRef": {"kind": "Pod", "name": format!("pod-{name}"), "namespace": "shop"},
                "zone": "a",
            })
        };
        let ready = json!({"ready": true, "serving": true, "terminating": false});
        let ending = json!({"ready": false, "serving": true, "terminating": true});
        let starting = json!({"ready": false, "serving": false, "terminating": false});
        let port = json!([{"name": "memcached", "protocol": "TCP", "port": 11211}]);
        let list = json!({
            "kind": "EndpointSliceList",
            "apiVersion": "discovery.k8s.io/v1",
            "metadata": {"resourceVersion": "4711"},
            "items": [
                {"addressType": "IPv6", "ports": port, "endpoints": [endpoint("cache-0", "fd00::1", ready.clone())]},
                {"addressType": "IPv4", "ports": port, "endpoints": [
                    endpoint("cache-0", "10.0.0.1", ready.clone()),
                    endpoint("cache-1", "10.0.0.2", ending),
                    endpoint("cache-2", "10.0.0.3", starting),
                    {"addresses": ["10.0.0.4"], "conditions": {}, "targetRef": {"name": "other"}},
                ]},
                {"addressType": "IPv4", "ports": null, "endpoints": null},
            ],
        });
        let list = serde_json::from_value(list).unwrap();
        let described = |port| match members(&list, port) {
            Answer::Members(members) => {
                let described = members.into_iter().map(|member| {
                    let leaves = if member.is_leaving { " leaves" } else { "" };
                    format!("{}={}{leaves}", member.name, member.address)
                });
                described.collect::<Vec<_>>()
            }
            Answer::Addresses(_) => Vec::new(),
        };
        let expected = [
            "other=10.0.0.4:11211",
            "cache-0=10.0.0.1:11211",
            "cache-1=10.0.0.2:11211 leaves",
        ];
        assert_eq!(described("memcached"), expected);
        assert_eq!(described("7")[0], "other=10.0.0.4:7");
        assert_eq!(described("nobody"), [""; 0]);
    }

    #[test]
    fn pods_that_share_a_hostname_are_servers_by_their_own_names() {
        let slice = |kind: &str, endpoints: &[(&str, &str)]| {
            let endpoint = |(pod, address): &(&str, &str)| {
                let target = (!pod.is_empty()).then(|| json!({"kind": "Pod", "name": pod}));
                json!({"addresses": [address], "hostname": "cache", "targetRef": target})
            };
            let endpoints: Vec<_> = endpoints.iter().map(endpoint).collect();
            json!({"addressType": kind, "ports": [{"name": "memcached", "port": 1}], "endpoints": endpoints})
        };
        let described = |slices: &[serde_json::Value]| {
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": slices});
            let Answer::Members(members) = members(&serde_json::from_value(list).unwrap(), "memcached")
            else {
                return String::new();
            };
            let described = members
                .iter()
                .map(|member| format!("{}={}", member.name, member.address));
            described.collect::<Vec<_>>().join(" ")
        };
        let (four, six) = (
            slice("IPv4", &[("pod-a", "10.0.0.1"), ("pod-b", "10.0.0.2")]),
            slice("IPv6", &[("pod-a", "fd00::1"), ("pod-b", "fd00::2")]),
        );
        assert_eq!(described(&[six, four]), "pod-a=10.0.0.1:1 pod-b=10.0.0.2:1");
        let (four, six) = (
            slice("IPv4", &[("pod-a", "10.0.0.1")]),
            slice("IPv6", &[("pod-a", "fd00::1")]),
        );
        assert_eq!(
            described(&[six, four]),
            "cache=10.0.0.1:1",
            "one pod of two address families"
        );
        let nameless = slice("IPv4", &[("", "10.0.0.1"), ("", "10.0.0.2")]);
        assert_eq!(
            described(&[nameless]),
            "10.0.0.1:1=10.0.0.1:1 10.0.0.2:1=10.0.0.2:1"
        );
    }
}

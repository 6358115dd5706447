//! A fake Kubernetes API that lists and watches a service's `EndpointSlice` objects (`discovery.k8s.io/v1`),
//! following the API documentation. It also keeps `ConfigMap` objects.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::config_maps::ConfigMaps;

/// A watch ends when nothing has changed for this long.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// A pod as the fake API reports it.
#[derive(Clone, Debug)]
pub struct Pod {
    pub name: String,
    pub address: SocketAddr,
    pub is_terminating: bool,
}

#[derive(Debug, Default)]
struct State {
    version: u64,
    /// The pods of each service in the namespace `shop`.
    services: BTreeMap<&'static str, Vec<Pod>>,
    /// The zone of each pod that has one.
    zones: BTreeMap<String, String>,
    config_maps: ConfigMaps,
    /// How many requests have written a `ConfigMap`, and how many have listed one.
    requests: (usize, usize),
    /// How many watches of a `ConfigMap` have begun, and how many of the first ones report nothing any more.
    watches: (usize, usize),
    write_delay: Duration,
}

/// A fake Kubernetes API on loopback without TLS, as `kubectl proxy` offers it.
#[derive(Debug)]
pub struct Api {
    address: SocketAddr,
    state: Arc<(Mutex<State>, Condvar)>,
}

impl Api {
    #[track_caller]
    pub fn start(pods: &[Pod]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it has an address");
        let state = Arc::new((Mutex::default(), Condvar::new()));
        let api = Self {
            address,
            state: Arc::clone(&state),
        };
        api.tell(pods);
        // The accept thread runs until the test process exits.
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(client, &state));
            }
        });
        api
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Replaces the pods of the service `cache`.
    pub fn tell(&self, pods: &[Pod]) {
        self.change(|state| drop(state.services.insert("cache", pods.to_vec())));
    }

    /// Replaces the pods of the service `router`.
    pub fn tell_routers(&self, pods: &[Pod]) {
        self.change(|state| drop(state.services.insert("router", pods.to_vec())));
    }

    /// Puts pods into zones. Each entry has the name of a pod and its zone.
    pub fn set_zones(&self, zones: &[(&str, &str)]) {
        let zones = zones.iter().map(|&(pod, zone)| (pod.to_owned(), zone.to_owned()));
        self.change(|state| state.zones.extend(zones));
    }

    /// Deletes all `ConfigMap` objects.
    pub fn lose_config_maps(&self) {
        self.change(|state| state.config_maps.clear());
    }

    /// How many requests have written a `ConfigMap`, and how many have listed one.
    pub fn requests(&self) -> (usize, usize) {
        self.state.0.lock().expect("no holder panics").requests
    }

    /// How many watches of a `ConfigMap` have begun.
    pub fn watches(&self) -> usize {
        self.state.0.lock().expect("no holder panics").watches.0
    }

    /// Lets the open watches of `ConfigMap` objects fall silent, as behind a firewall that has dropped them.
    pub fn silence_watches(&self) {
        self.change(|state| state.watches.1 = state.watches.0);
    }

    /// Lets each write of a `ConfigMap` wait before it is made.
    pub fn delay_writes(&self, delay: Duration) {
        self.change(|state| state.write_delay = delay);
    }

    /// Changes the state and notifies watchers.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let (state, changed) = &*self.state;
        let mut state = state.lock().expect("no holder panics");
        state.version += 1;
        change(&mut state);
        changed.notify_all();
    }
}

impl State {
    /// Builds one `EndpointSlice` per pod, because a slice has a single port and each test pod listens on a
    /// different one.
    fn slices(&self, service: &str) -> Vec<Value> {
        let slice = |pod: &Pod| {
            json!({
                "metadata": {"name": format!("cache-{}", pod.name), "resourceVersion": self.version.to_string()},
                "addressType": "IPv4",
                "endpoints": [{
                    "addresses": [pod.address.ip().to_string()],
                    "conditions": {
                        "ready": !pod.is_terminating,
                        "serving": true,
                        "terminating": pod.is_terminating,
                    },
                    "hostname": pod.name,
                    "zone": self.zones.get(&pod.name),
                    "targetRef": {"kind": "Pod", "namespace": "shop", "name": pod.name},
                }],
                "ports": [{"name": "memcached", "protocol": "TCP", "port": pod.address.port()}],
            })
        };
        self.services[service].iter().map(slice).collect()
    }
}

/// Sends the changes of a `ConfigMap` after the version `since`, until nothing has changed for a while.
fn send_events(
    mut client: TcpStream,
    (state, changed): &(Mutex<State>, Condvar),
    name: &str,
    mut since: u64,
) {
    let lock = || state.lock().expect("no holder panics");
    let number = {
        let mut state = lock();
        state.watches.0 += 1;
        state.watches.0
    };
    let mut text = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_owned();
    while client.write_all(text.as_bytes()).is_ok() {
        let next = |state: &State| {
            state
                .config_maps
                .event(name, since)
                .filter(|_| number > state.watches.1)
        };
        let waited = changed.wait_timeout_while(lock(), WATCH_TIMEOUT, |state| next(state).is_none());
        let Some((version, event)) = next(&waited.expect("no holder panics").0) else {
            return;
        };
        since = version;
        text = format!("{event}\n");
    }
}

/// Serves a single HTTP request and closes the connection.
fn serve(mut client: TcpStream, shared: &(Mutex<State>, Condvar)) {
    let (state, changed) = shared;
    let Ok(clone) = client.try_clone() else { return };
    let mut input = BufReader::new(clone);
    let head = input.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
    let request = head.first().cloned().unwrap_or_default();
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let body = serde_json::from_reader(input.take(length.unwrap_or(0))).unwrap_or_default();
    let parameter = |name: &str| {
        let query = request.split([' ', '?', '&']);
        query
            .filter_map(|part| part.split_once('='))
            .find_map(|(known, value)| (known == name).then_some(value.to_owned()))
    };
    let path = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices?";
    let labels = parameter("labelSelector").unwrap_or_default();
    let service = labels
        .strip_prefix("kubernetes.io%2Fservice-name%3D")
        .unwrap_or_default();
    let mut state = state.lock().expect("no holder panics");
    if !request.starts_with("GET") {
        let delay = state.write_delay;
        let waited = changed.wait_timeout_while(state, delay, |state| !state.write_delay.is_zero());
        state = waited.expect("no holder panics").0;
    }
    let since: u64 = parameter("resourceVersion").map_or(0, |version| version.parse().unwrap_or(0));
    if let Some((method, rest)) = request.split_once(" /api/v1/namespaces/shop/configmaps") {
        let selected = parameter("fieldSelector").unwrap_or_default();
        let selected = selected.trim_start_matches("metadata.name%3D");
        let (status, answer) = if method != "GET" {
            state.requests.0 += 1;
            changed.notify_all();
            let name = rest.split(['/', ' ']).nth(1).unwrap_or_default();
            state.config_maps.write(method, name, body)
        } else if parameter("watch").is_some() {
            drop(state);
            return send_events(client, shared, selected, since);
        } else {
            state.requests.1 += 1;
            (200, state.config_maps.list(selected))
        };
        drop(state);
        let reply = format!("HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{answer}\n");
        let _ = client.write_all(reply.as_bytes());
        return;
    }
    let body = if !request.starts_with(&format!("GET {path}")) || !state.services.contains_key(service) {
        let _ = client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        return;
    } else if parameter("watch").is_some() {
        let waited = changed.wait_timeout_while(state, WATCH_TIMEOUT, |state| state.version <= since);
        state = waited.expect("no holder panics").0;
        let event = |slice| json!({"type": "MODIFIED", "object": slice}).to_string() + "\n";
        state.slices(service).into_iter().map(event).collect()
    } else {
        let metadata = json!({"resourceVersion": state.version.to_string()});
        json!({
            "kind": "EndpointSliceList",
            "apiVersion": "discovery.k8s.io/v1",
            "metadata": metadata,
            "items": state.slices(service),
        })
        .to_string()
    };
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
    let _ = client.write_all((head.to_owned() + &body).as_bytes());
}

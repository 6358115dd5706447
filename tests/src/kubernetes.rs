//! A fake Kubernetes API that lists and watches a service's `EndpointSlice` objects (`discovery.k8s.io/v1`),
//! following the API documentation.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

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
    pods: Vec<Pod>,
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

    /// Replaces the service's pods and notifies watchers.
    pub fn tell(&self, pods: &[Pod]) {
        let (state, changed) = &*self.state;
        let mut state = state.lock().expect("no holder panics");
        state.version += 1;
        state.pods = pods.to_vec();
        changed.notify_all();
    }
}

impl State {
    /// Builds one `EndpointSlice` per pod, because a slice has a single port and each test pod listens on a
    /// different one.
    fn slices(&self) -> Vec<Value> {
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
                    "targetRef": {"kind": "Pod", "namespace": "shop", "name": pod.name},
                }],
                "ports": [{"name": "memcached", "protocol": "TCP", "port": pod.address.port()}],
            })
        };
        self.pods.iter().map(slice).collect()
    }
}

/// Serves a single HTTP request and closes the connection.
fn serve(mut client: TcpStream, (state, changed): &(Mutex<State>, Condvar)) {
    let Ok(clone) = client.try_clone() else { return };
    let mut lines = BufReader::new(clone).lines().map_while(Result::ok);
    let request = lines.next().unwrap_or_default();
    lines.by_ref().find(String::is_empty);
    let parameter = |name: &str| {
        let query = request.split([' ', '?', '&']);
        query
            .filter_map(|part| part.split_once('='))
            .find_map(|(known, value)| (known == name).then_some(value.to_owned()))
    };
    let path = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices?";
    let is_cache =
        parameter("labelSelector").is_some_and(|labels| labels == "kubernetes.io%2Fservice-name%3Dcache");
    let mut state = state.lock().expect("no holder panics");
    let body = if !request.starts_with(&format!("GET {path}")) || !is_cache {
        let _ = client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        return;
    } else if parameter("watch").is_some() {
        let seen: u64 = parameter("resourceVersion")
            .and_then(|version| version.parse().ok())
            .unwrap_or(0);
        let patience = Duration::from_secs(30);
        let waited = changed.wait_timeout_while(state, patience, |state| state.version <= seen);
        state = waited.expect("no holder panics").0;
        let event = |slice| json!({"type": "MODIFIED", "object": slice}).to_string() + "\n";
        state.slices().into_iter().map(event).collect()
    } else {
        let metadata = json!({"resourceVersion": state.version.to_string()});
        json!({
            "kind": "EndpointSliceList",
            "apiVersion": "discovery.k8s.io/v1",
            "metadata": metadata,
            "items": state.slices(),
        })
        .to_string()
    };
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
    let _ = client.write_all((head.to_owned() + &body).as_bytes());
}

//! The programs start and serve with the command lines that ship: no options, the image's, the systemd units' and the chart's.
//!
//! No argument is replaced. Each program runs in a network namespace of the test, with its own `/etc` and `/var`, so fixed
//! ports and paths are free.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::json;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    network::{Machine, Network},
    process::Program,
    prometheus::ops,
};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs a program with the `/etc` and `/var` of the current directory. The program may itself lie under `/var`.
const ENTER: &str = r#"mkdir -p ".${0%/*}"; mount --bind "${0%/*}" ".${0%/*}"
    mount --bind etc /etc; mount --rbind var /var; exec -a "$1" "$0" "${@:2}""#;

/// Runs a command whose `socket(AF_INET6, …)` fails with `EAFNOSUPPORT`, as on a kernel without IPv6. See seccomp(2).
const WITHOUT_IPV6: &str = r#"
import ctypes, os, struct, sys
socket = {"x86_64": 41, "aarch64": 198}[os.uname().machine]
LOAD, IF_EQUAL, RETURN = 0x20, 0x15, 0x06
steps = [(LOAD, 0, 0, 0), (IF_EQUAL, 0, 3, socket), (LOAD, 0, 0, 16), (IF_EQUAL, 0, 1, 10),
         (RETURN, 0, 0, 0x50000 + 97), (RETURN, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, ctypes.c_ulong(2), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
os.execvp(sys.argv[1], sys.argv[1:])
"#;

/// The Kubernetes API as a pod reaches it, over TLS. It returns its argument for each list, and never ends a watch.
const KUBERNETES_API: &str = r#"
import http.server, ssl, sys, threading
class Api(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if "watch=" in self.path:
            threading.Event().wait()
        self.send_response(200)
        self.send_header("Content-Length", len(sys.argv[1]))
        self.end_headers()
        self.wfile.write(sys.argv[1].encode())
server = http.server.ThreadingHTTPServer(("10.0.0.1", 443), Api)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("api.crt", "api.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ipv6 {
    On,
    /// `net.ipv6.bindv6only=1`: `::` leaves out IPv4 unless the program asks for it.
    Separate,
    /// `net.ipv6.conf.all.disable_ipv6=1`: IPv6 sockets exist, but addresses do not.
    Disabled,
    /// A kernel that was built or booted without IPv6.
    Missing,
}

/// A simulated machine with its own `/etc` and `/var`.
struct Host {
    machine: Machine,
    ipv6: Ipv6,
    root: TempDir,
}

/// A program that runs on a simulated machine. Dropping it ends the program and its children.
struct Running<'h> {
    host: &'h Host,
    child: Child,
    log: tempfile::NamedTempFile,
}

/// Runs `test` for each state of IPv6, with the hosts 10.0.0.1 to 10.0.0.`N`.
fn on_each_kernel<const N: usize>(test: impl Fn(&[Host; N])) {
    let probe = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--mount-proc", "sh", "-c"])
        .arg("echo 1 >/proc/sys/net/ipv6/bindv6only")
        .output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return crate::skipped("shipped command lines", "no namespaces here");
    }
    for ipv6 in [Ipv6::On, Ipv6::Separate, Ipv6::Disabled, Ipv6::Missing] {
        let mut network = Network::new().expect("a network");
        let number = |index| u8::try_from(index + 1).expect("few hosts");
        test(&std::array::from_fn(|index| {
            Host::new(network.machine(number(index), Duration::ZERO), ipv6)
        }));
    }
}

impl Host {
    fn new(machine: Machine, ipv6: Ipv6) -> Self {
        match ipv6 {
            Ipv6::On => {}
            Ipv6::Separate => machine.run("echo 1 >/proc/sys/net/ipv6/bindv6only"),
            Ipv6::Disabled | Ipv6::Missing => machine.run("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6"),
        }
        let root = TempDir::new().expect("a scratch folder");
        let host = Self { machine, ipv6, root };
        host.write("etc/passwd", &shipped("docker/root/etc/passwd"));
        host.write(
            "etc/hosts",
            "::1 localhost\n127.0.0.1 localhost\n10.0.0.2 hearth-coordinator\n",
        );
        host.write("etc/host.conf", "multi on\n");
        for directory in ["var/lib/hearth", "var/lib/hearth-router"] {
            fs::create_dir_all(host.root.path().join(directory)).expect("a folder");
        }
        host
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, text).expect("a file");
    }

    /// Starts `binary` with this command line, whose first word is the name that the binary is installed under.
    fn start(&self, binary: &Path, line: &[impl AsRef<str>]) -> Running<'_> {
        let mut command = Command::new("env");
        if self.ipv6 == Ipv6::Missing {
            command.args(["python3", "-c", WITHOUT_IPV6]);
        }
        command
            .args(["unshare", "--pid", "--kill-child", "--mount-proc", "bash", "-ec"])
            .arg(ENTER)
            .arg(binary)
            .args(line.iter().map(AsRef::as_ref))
            .env("XDG_STATE_HOME", self.root.path().join("state"))
            .env_remove("STATE_DIRECTORY")
            .env("KUBERNETES_SERVICE_HOST", "10.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", "443");
        self.spawn(&mut command)
    }

    fn spawn(&self, command: &mut Command) -> Running<'_> {
        let log = tempfile::NamedTempFile::new().expect("a log");
        let output = || File::options().append(true).open(log.path()).expect("the log");
        command.current_dir(self.root.path()).stdin(Stdio::null());
        command.stdout(output()).stderr(output());
        let child = self.machine.on(|| command.spawn()).expect("it starts");
        Running {
            host: self,
            child,
            log,
        }
    }

    fn program(&self, program: Program, line: &str) -> Running<'_> {
        self.start(&binary(program), &line.split(' ').collect::<Vec<_>>())
    }

    fn hearth(&self, line: &[String]) -> Running<'_> {
        self.start(&binary(Program::Hearth), line)
    }

    /// The loopback addresses of all families that work here.
    fn loopback(&self, port: u16) -> Vec<String> {
        let mut addresses = vec![format!("127.0.0.1:{port}")];
        if matches!(self.ipv6, Ipv6::On | Ipv6::Separate) {
            addresses.push(format!("[::1]:{port}"));
        }
        addresses
    }
}

impl Running<'_> {
    fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("the log")
    }

    /// Waits until `request` gets a first line that begins with `reply`.
    fn answers(&mut self, address: &str, request: &str, reply: &str) {
        let address: SocketAddr = address.parse().expect("an address");
        let what = format!("{address} answers {request:?} with IPv6 {:?}", self.host.ipv6);
        eventually(TIMEOUT, &what, || {
            let ended = self.child.try_wait().expect("a child");
            assert!(ended.is_none(), "{what}: the program ended: {}", self.log());
            let line = self.host.machine.on(|| {
                let mut client = Client::try_connect(address, Duration::from_secs(10))?;
                client.try_send(request.as_bytes())?;
                client.try_read_line()
            });
            match line.map(|line| String::from_utf8_lossy(&line).into_owned()) {
                Ok(line) if line.starts_with(reply) => Ok(()),
                other => Err(format!("{other:?}\n{}", self.log())),
            }
        });
    }

    /// Waits until the program answers a request that increments a counter. A router can do that only if it
    /// reaches a server.
    fn serves(&mut self, address: &str) {
        self.answers(address, "ma counter N0 v\r\n", "VA ");
    }

    fn is_ready(&mut self, admin: &str) {
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {admin}\r\n\r\n");
        self.answers(admin, &request, "HTTP/1.1 200");
    }

    fn serves_everywhere(&mut self, port: u16, admin_port: Option<u16>) {
        for address in self.host.loopback(port) {
            self.serves(&address);
        }
        for admin in admin_port
            .map(|port| self.host.loopback(port))
            .unwrap_or_default()
        {
            self.is_ready(&admin);
        }
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually(TIMEOUT, "the program ends", || {
            let ended = self.child.try_wait().expect("a child");
            ended.ok_or_else(|| self.log())
        })
        .code()
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn binary(program: Program) -> std::path::PathBuf {
    fs::canonicalize(program.locate().expect("a program")).expect("a file")
}

fn shipped(path: &str) -> String {
    fs::read_to_string(ops().join(path)).expect("a file in ops")
}

/// The rest of the first line that begins with `start`.
fn line_after<'t>(text: &'t str, start: &str) -> &'t str {
    let found = text.lines().find_map(|line| line.strip_prefix(start));
    found.unwrap_or_else(|| panic!("no line begins with {start}"))
}

#[test]
#[ignore = "needs namespaces"]
fn each_program_starts_without_options() {
    on_each_kernel(|[host]| {
        let mut node = host.program(Program::CacheNode, "cache-node");
        node.serves_everywhere(11211, None);

        let mut second = host.program(Program::CacheNode, "cache-node");
        assert_ne!(second.exit_code(), Some(0), "two nodes must not share a port");
        assert!(second.log().contains("another process"), "{}", second.log());

        // A router without options must refuse to start, because it has no default servers.
        let mut router = host.program(Program::Router, "router");
        assert_eq!(router.exit_code(), Some(2));
        assert!(router.log().contains("--sharded"), "{}", router.log());

        let mut hearth = host.program(Program::Hearth, "hearth");
        assert_eq!(hearth.exit_code(), Some(0), "{}", hearth.log());
    });
}

#[test]
#[ignore = "needs namespaces"]
fn loadtest_without_options_starts_its_cluster() {
    on_each_kernel(|[host]| {
        let mut loadtest = host.program(Program::Loadtest, "loadtest");
        let socket = eventually(TIMEOUT, "clients have connected", || {
            let sockets = host
                .machine
                .on(|| fs::read_to_string("/proc/thread-self/net/tcp"));
            let sockets = sockets.expect("the list of sockets");
            let established = sockets
                .lines()
                .find(|line| line.split_whitespace().nth(3) == Some("01"));
            established.map(str::to_owned).ok_or_else(|| loadtest.log())
        });
        let ended = loadtest.child.try_wait().expect("a child");
        assert!(ended.is_none(), "{socket}: {}", loadtest.log());
    });
}

#[test]
#[ignore = "needs namespaces"]
fn every_spelling_of_all_addresses_works() {
    let spellings = [
        "*",
        "0.0.0.0,::",
        "::,0.0.0.0",
        "[::],0.0.0.0,::,*",
        "*,127.0.0.1",
    ];
    on_each_kernel(|[host]| {
        // Each start has its own ports, because a killed program releases them a moment later.
        for (port, listen) in (1000..).step_by(10).zip(spellings) {
            let programs = [
                (Program::CacheNode, "cache-node", port),
                (Program::Router, "router --embedded 1", port + 2),
            ];
            for (program, start, port) in programs {
                let line = format!("{start} -t 1 --listen={listen} -p {port} --admin *:{}", port + 1);
                host.program(program, &line)
                    .serves_everywhere(port, Some(port + 1));
                let mut check = host.program(program, &format!("{line} --check-config"));
                assert_eq!(check.exit_code(), Some(0), "{line}: {}", check.log());
            }
        }
        for (port, listen) in (2000..).zip(["localhost", "::1,127.0.0.1"]) {
            let line = format!("cache-node -t 1 -l {listen} -p {port}");
            host.program(Program::CacheNode, &line)
                .serves_everywhere(port, None);
        }
    });
}

#[test]
#[ignore = "needs namespaces"]
fn the_command_of_the_image_serves() {
    let dockerfile = shipped("docker/Dockerfile");
    let words = |start| serde_json::from_str::<Vec<String>>(line_after(&dockerfile, start)).expect("a list");
    let line = [words("ENTRYPOINT "), words("CMD ")].concat();
    on_each_kernel(|[host]| host.hearth(&line).serves_everywhere(11211, Some(9111)));
}

/// Returns the `ExecStart` command line of a systemd unit, with its variable expanded.
fn unit(name: &str) -> Vec<String> {
    let unit = shipped(&format!("systemd/{name}.service"));
    let variable = line_after(&unit, "Environment=").trim_matches('"');
    let (name, value) = variable.split_once('=').expect("a variable");
    let line = line_after(&unit, "ExecStart=").replace(&format!("${name}"), value);
    line.split_whitespace().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs namespaces"]
fn the_command_lines_of_the_units_serve() {
    on_each_kernel(|[host]| {
        host.write("etc/hearth/router.json", &shipped("package/router.json"));
        let mut node = host.hearth(&unit("hearth-cache-node"));
        node.serves("127.0.0.1:11211");
        node.is_ready("127.0.0.1:9111");
        let mut router = host.hearth(&unit("hearth-router"));
        router.serves("127.0.0.1:11311");
        router.is_ready("127.0.0.1:9311");
    });
}

/// The command line of the container that has an argument that begins with `word`.
fn container(rendered: &str, word: &str) -> Vec<String> {
    let lists = crate::chart::lists(rendered);
    let found = lists
        .iter()
        .find(|list| list.iter().any(|known| known.starts_with(word)));
    [&["/hearth".to_owned()], &found.expect("a container")[..]].concat()
}

/// Starts the Kubernetes API, which names `host` as the only node. Returns it with its certificate.
fn kubernetes_api(host: &Host) -> (Running<'_>, String) {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout api.key -out api.crt -subj /CN=api \
                   -addext subjectAltName=IP:10.0.0.1 -addext basicConstraints=critical,CA:FALSE";
    let mut openssl = host.spawn(Command::new("openssl").args(request.split_whitespace()));
    assert_eq!(openssl.exit_code(), Some(0), "{}", openssl.log());
    let slices = json!({"metadata": {"resourceVersion": "1"}, "items": [{
        "metadata": {"name": "hearth-node-1", "resourceVersion": "1"},
        "addressType": "IPv4",
        "endpoints": [{
            "addresses": ["10.0.0.1"],
            "conditions": {"ready": true, "serving": true, "terminating": false},
            "hostname": "hearth-node-0",
        }],
        "ports": [{"name": "memcached", "protocol": "TCP", "port": 11211}],
    }]});
    let api = host.spawn(Command::new("python3").args(["-c", KUBERNETES_API, &slices.to_string()]));
    eventually(TIMEOUT, "the API listens", || {
        let connected = host.machine.on(|| std::net::TcpStream::connect("10.0.0.1:443"));
        connected.map_err(|error| format!("{error}: {}", api.log()))
    });
    let certificate = fs::read_to_string(host.root.path().join("api.crt"));
    (api, certificate.expect("a certificate"))
}

#[test]
#[ignore = "needs namespaces"]
fn the_arguments_of_the_chart_serve() {
    let mut helm = Command::new("helm");
    helm.args(["template", "hearth", "--set", "coordinator.pod=true"])
        .arg(ops().join("helm/hearth"));
    let Ok(helm) = helm.output() else {
        return crate::skipped("the chart", "no helm on PATH");
    };
    assert!(helm.status.success(), "{helm:?}");
    let rendered = String::from_utf8(helm.stdout).expect("text");
    let config = rendered.split_once("router.json: |");
    let (config, _) = config
        .and_then(|(_, rest)| rest.split_once("---"))
        .expect("a configuration");
    on_each_kernel(|hosts: &[Host; 3]| {
        let (_api, certificate) = kubernetes_api(&hosts[0]);
        let containers = [
            ("cache-node", 9111),
            ("--coordinator=own", 9311),
            ("--coordinator=http", 9311),
        ];
        let mut pods = Vec::new();
        for (host, (word, admin_port)) in hosts.iter().zip(containers) {
            host.write("etc/hearth-router/router.json", config);
            host.write("etc/hearth/token", "0123456789abcdef0123456789abcdef");
            host.write(
                "var/run/secrets/kubernetes.io/serviceaccount/ca.crt",
                &certificate,
            );
            let mut pod = host.hearth(&container(&rendered, word));
            pod.serves_everywhere(11211, Some(admin_port));
            pods.push(pod);
        }
    });
}

//! Tests with real TLS handshakes: client verification, server certificates and reloading.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use super::{eventually, stat};
use crate::support::{LOOPBACK, Running, ask};

fn cert(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/sockets/certs")
        .join(name)
}

/// Starts a node with TLS, the test certificate `first.pem`, and further `-o` options.
fn start(options: &str, args: &[&str]) -> Running {
    let ssl = format!(
        "ssl_chain_cert={},ssl_key={}{options}",
        cert("first.pem").display(),
        cert("first.key").display()
    );
    Running::start(&[&LOOPBACK[..], &["-Z", "-o", &ssl], args].concat())
}

/// Builds a TLS client configuration, optionally with the client certificate named `identity`.
fn client(identity: Option<&str>, versions: &[&'static SupportedProtocolVersion]) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(cert("root.pem")).unwrap())
        .unwrap();
    let provider = Arc::new(certificates::provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .unwrap()
        .with_root_certificates(roots);
    match identity {
        None => builder.with_no_client_auth(),
        Some(name) => {
            let chain = CertificateDer::from_pem_file(cert(&format!("{name}.pem"))).unwrap();
            let key = PrivateKeyDer::from_pem_file(cert(&format!("{name}.key"))).unwrap();
            builder.with_client_auth_cert(vec![chain], key).unwrap()
        }
    }
}

type Tls = StreamOwned<ClientConnection, TcpStream>;

fn connect_to(address: &str, config: &Arc<ClientConfig>) -> Tls {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    StreamOwned::new(ClientConnection::new(Arc::clone(config), name).unwrap(), stream)
}

fn connect(node: &Running, config: &Arc<ClientConfig>) -> Tls {
    connect_to(node.address("tcp"), config)
}

/// Whether the node replies to an `mn` request on this TLS connection.
fn is_served(mut stream: Tls) -> bool {
    let mut reply = [0; 4];
    stream.write_all(b"mn\r\n").is_ok() && stream.read_exact(&mut reply).is_ok() && &reply == b"MN\r\n"
}

#[test]
fn the_binary_protocol_is_spoken_on_every_kind_of_socket() {
    let noop = [&b"\x80\x0a"[..], &[0; 22]].concat();
    let answer = [&b"\x81\x0a"[..], &[0; 22]].concat();
    let node = start("", &[]);
    ask(&mut connect(&node, &anonymous()), &noop, &answer);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let _node = start("", &["-s", path.to_str().unwrap()]);
    ask(&mut UnixStream::connect(&path).unwrap(), &noop, &answer);
}

/// The certificate that the server presented.
fn shown(stream: &Tls) -> CertificateDer<'static> {
    stream.conn.peer_certificates().unwrap()[0].clone().into_owned()
}

fn anonymous() -> Arc<ClientConfig> {
    Arc::new(client(None, &[&TLS13, &TLS12]))
}

#[test]
fn a_client_of_tls_is_served_and_one_without_is_not() {
    let node = start("", &[]);
    for version in [&TLS12, &TLS13] {
        let mut stream = connect(&node, &Arc::new(client(None, &[version])));
        ask(
            &mut stream,
            b"set k 0 0 1\r\nx\r\nget k\r\n",
            b"STORED\r\nVALUE k 0 1\r\nx\r\nEND\r\n",
        );
    }
    let mut plain = node.connect();
    plain.write_all(b"version\r\n").unwrap();
    let mut received = Vec::new();
    let _alert = plain.read_to_end(&mut received);
    assert!(!received.starts_with(b"VERSION"), "{}", received.escape_ascii());
    let mut stream = connect(&node, &anonymous());
    eventually("the failed handshake is counted", || {
        stat(&mut stream, "ssl_handshake_errors") == "1"
    });
}

#[test]
fn the_node_sends_close_notify_when_it_closes_a_connection() {
    for version in [&TLS12, &TLS13] {
        let node = start(",idle_timeout=1", &[]);
        let mut silent = connect(&node, &Arc::new(client(None, &[version])));
        ask(&mut silent, b"mn\r\n", b"MN\r\n");
        // Without `close_notify`, this read fails with an unexpected end of file.
        assert_eq!(silent.read(&mut [0; 8]).unwrap(), 0, "let go for its silence");

        let mut waiting = connect(&node, &Arc::new(client(None, &[version])));
        ask(&mut waiting, b"mn\r\n", b"MN\r\n");
        node.signal(Signal::TERM);
        assert_eq!(
            waiting.read(&mut [0; 8]).unwrap(),
            0,
            "let go by a node that stops"
        );
    }
}

#[test]
fn large_values_cross_whole_also_to_a_client_that_reads_late() {
    let node = start("", &["-I", "4m"]);
    let mut stream = connect(&node, &anonymous());
    let value = vec![b'v'; 3 << 20];
    let head = format!("set k 0 0 {}\r\n", value.len());
    let request = [head.as_bytes(), &value, b"\r\n"].concat();
    ask(&mut stream, &request, b"STORED\r\n");
    // Request the value eight times before reading, so that the replies exceed all socket buffers.
    stream.write_all("get k\r\n".repeat(8).as_bytes()).unwrap();
    let reply = [
        format!("VALUE k 0 {}\r\n", value.len()).as_bytes(),
        &value,
        b"\r\nEND\r\n",
    ]
    .concat();
    let mut found = vec![0; reply.len()];
    for _ in 0..8 {
        stream.read_exact(&mut found).unwrap();
        assert!(found == reply);
    }
    ask(&mut stream, b"mn\r\n", b"MN\r\n");
}

#[test]
fn each_listener_says_for_itself_whether_it_speaks_tls_and_wants_certificates() {
    let ca = format!(",ssl_ca_cert={}", cert("root.pem").display());
    let ssl = format!(
        "ssl_chain_cert={},ssl_key={}{ca}",
        cert("first.pem").display(),
        cert("first.key").display()
    );
    let listen = "notls:127.0.0.1:0,127.0.0.1:0,mtls:127.0.0.1:0";
    let node = Running::start(&["-l", listen, "-Z", "-o", &ssl]);
    let addresses: Vec<&str> = node.address("tcp").split(',').collect();
    ask(
        &mut TcpStream::connect(addresses[0]).unwrap(),
        b"mn\r\n",
        b"MN\r\n",
    );
    assert!(is_served(connect_to(addresses[1], &anonymous())));
    assert!(!is_served(connect_to(addresses[2], &anonymous())));
    let known = Arc::new(client(Some("client"), &[&TLS13]));
    assert!(is_served(connect_to(addresses[2], &known)));
}

#[test]
fn clients_must_show_a_certificate_of_the_root_when_that_is_required() {
    let ca = cert("root.pem").display().to_string();
    let required = start(&format!(",ssl_verify_mode=2,ssl_ca_cert={ca}"), &[]);
    let requested = start(&format!(",ssl_verify_mode=1,ssl_ca_cert={ca}"), &[]);
    let known = Arc::new(client(Some("client"), &[&TLS12]));
    let stranger = Arc::new(client(Some("stranger"), &[&TLS13]));
    for (node, who, served) in [
        (&required, &known, true),
        (&required, &anonymous(), false),
        (&required, &stranger, false),
        (&requested, &known, true),
        (&requested, &anonymous(), true),
        (&requested, &stranger, false),
    ] {
        assert_eq!(is_served(connect(node, who)), served);
    }
}

#[test]
fn certificates_are_read_again_on_request_and_a_broken_file_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (chain, key) = (directory.path().join("chain"), directory.path().join("key"));
    let put = |name: &str| {
        std::fs::copy(cert(&format!("{name}.pem")), &chain).unwrap();
        std::fs::copy(cert(&format!("{name}.key")), &key).unwrap();
    };
    put("first");
    let ssl = format!("ssl_chain_cert={},ssl_key={}", chain.display(), key.display());
    let node = Running::start(&[&LOOPBACK[..], &["-Z", "-o", &ssl]].concat());
    let new = || {
        let mut stream = connect(&node, &anonymous());
        ask(&mut stream, b"mn\r\n", b"MN\r\n");
        stream
    };
    let mut old = new();
    let first = shown(&old);
    put("second");
    ask(&mut old, b"refresh_certs\r\n", b"OK\r\n");
    let second = shown(&new());
    assert_ne!(first, second);
    std::fs::write(&chain, "nonsense").unwrap();
    let path = chain.display();
    let refused = format!("SERVER_ERROR {path}: ");
    ask(&mut old, b"refresh_certs\r\n", refused.as_bytes());
    assert_eq!(shown(&new()), second);
    put("first");
    node.signal(Signal::HUP);
    eventually("SIGHUP reads the first certificate again", || {
        shown(&new()) == first
    });
    // A key that does not match the certificate.
    std::fs::copy(cert("second.key"), &key).unwrap();
    let mut stream = new();
    ask(&mut stream, b"refresh_certs\r\n", b"SERVER_ERROR ");
    assert_eq!(shown(&new()), first);
}

#[test]
fn the_oldest_version_and_the_suites_are_settings() {
    let node = start(",ssl_min_version=3", &[]);
    assert!(!is_served(connect(&node, &Arc::new(client(None, &[&TLS12])))));
    assert!(is_served(connect(&node, &anonymous())));
    let node = start(",ssl_ciphers=ECDHE-ECDSA-CHACHA20-POLY1305", &[]);
    let mut stream = connect(&node, &Arc::new(client(None, &[&TLS12])));
    ask(&mut stream, b"mn\r\n", b"MN\r\n");
    let suite = stream.conn.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(
        suite,
        rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
    );
}

#[test]
fn a_session_is_resumed_when_that_is_asked_for_and_only_then() {
    for (options, resumed) in [("", false), (",ssl_session_cache", true)] {
        let node = start(options, &[]);
        for version in [&TLS12, &TLS13] {
            let mut config = client(None, &[version]);
            config.resumption = Resumption::in_memory_sessions(8);
            let config = Arc::new(config);
            let mut stream = connect(&node, &config);
            ask(&mut stream, b"mn\r\n", b"MN\r\n");
            drop(stream);
            let mut stream = connect(&node, &config);
            ask(&mut stream, b"mn\r\n", b"MN\r\n");
            let kind = stream.conn.handshake_kind();
            assert_eq!(
                kind == Some(rustls::HandshakeKind::Resumed),
                resumed,
                "{options} {version:?}"
            );
            if resumed {
                assert!(stat(&mut stream, "ssl_new_sessions").parse::<u64>().unwrap() >= 1);
            }
        }
    }
}

#[test]
fn an_unusable_certificate_is_an_error_at_startup() {
    for (options, word) in [
        ("ssl_chain_cert=/no/such/file", "/no/such/file"),
        (
            &*format!("ssl_chain_cert={}", cert("first.key").display()),
            "first.key",
        ),
        (
            &*format!(
                "ssl_chain_cert={},ssl_key={}",
                cert("first.pem").display(),
                cert("second.key").display()
            ),
            "does not match",
        ),
    ] {
        let output = crate::support::run(&[&LOOPBACK[..], &["-Z", "-o", options]].concat());
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains(word) && error.lines().count() == 1, "{error}");
    }
}

#[test]
fn clients_that_stop_halfway_share_a_bounded_memory_under_tls_too() {
    let node = start("", &["-t", "1", "-m", "16", "--connection-memory", "16MiB"]);
    let config = Arc::new(client(None, &[&TLS13]));
    let mut honest = connect_to(node.address("tcp"), &config);
    let half = [&b"set k 0 0 1000000\r\n"[..], &vec![b'x'; 900_000]].concat();
    let senders: Vec<_> = (0..24)
        .map(|_| {
            let mut greedy = connect_to(node.address("tcp"), &config);
            let half = half.clone();
            // Each client sends from a thread of its own, because the node lets it wait for room.
            std::thread::spawn(move || {
                // The node may already have closed this connection.
                let _closed = greedy.write_all(&half);
                greedy
            })
        })
        .collect();
    eventually("a stalled client is closed", || {
        ask(&mut honest, b"set mine 0 0 1\r\nx\r\n", b"STORED\r\n");
        stat(&mut honest, "read_buf_oom") != "0"
    });
    let greedy: Vec<Tls> = senders.into_iter().map(|sender| sender.join().unwrap()).collect();
    let held: usize = stat(&mut honest, "read_buf_bytes").parse().unwrap();
    assert!(held > 0 && held <= 16 << 20, "{held}");
    drop(greedy);
    eventually("what they held is free again", || {
        stat(&mut honest, "read_buf_bytes") == "0"
    });
}

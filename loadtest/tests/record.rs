//! Tests `loadtest record` against a node with live traffic.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

fn node() -> cache_node::embedded::Handle {
    cache_node::embedded::start(cache_node::embedded::Config {
        listen: vec![SocketAddr::from(([127, 0, 0, 1], 0)).into()],
        ..cache_node::embedded::Config::embedded()
    })
    .expect("the node starts")
}

#[test]
fn the_servers_of_a_running_cluster_are_found() {
    let nodes = [node(), node()];
    let servers = format!("first={},second={}", nodes[0].addr(), nodes[1].addr());
    let flags = "router -p 0 -t 1 --admin 127.0.0.1:0 --server-timeout 30s --sharded";
    let words = Vec::from_iter(flags.split(' ').chain([servers.as_str()]));
    let router = router::embedded::start(router::Options::read(words.iter()).unwrap()).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut recording = Command::new(env!("CARGO_BIN_EXE_loadtest"))
        .args(["record", "--for", "10m", "--rows", "300", "--router"])
        .arg(router.admin_addr().unwrap().to_string())
        .arg("--out")
        .arg(file.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let mut client = BufReader::new(TcpStream::connect(router.addr()).unwrap());
    let mut turn = 0;
    while recording.try_wait().unwrap().is_none() {
        turn += 1;
        let request = format!("get k{}\r\n", turn % 50);
        client.get_mut().write_all(request.as_bytes()).unwrap();
        client.read_line(&mut String::new()).unwrap();
    }

    assert!(recording.wait().unwrap().success());
    let text = std::fs::read_to_string(file.path()).unwrap();
    assert!(text.contains("first") && text.contains("second"), "{text}");
}

#[test]
fn what_clients_ask_for_becomes_a_trace() {
    let node = node();
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut recording = Command::new(env!("CARGO_BIN_EXE_loadtest"))
        .args(["record", "--for", "10m", "--rows", "3000", "--nodes"])
        .arg(node.addr().to_string())
        .arg("--out")
        .arg(file.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    // Send traffic until the recording has enough rows and exits.
    let mut client = BufReader::new(TcpStream::connect(node.addr()).unwrap());
    let mut line = String::new();
    for turn in 0.. {
        if recording.try_wait().unwrap().is_some() {
            break;
        }
        let key = turn * 7 % 50;
        for request in [
            format!("add k{key} 0 300 100\r\n{:100}\r\n", ""),
            format!("touch k{key} 300\r\n"),
            format!("delete k{}\r\n", turn % 50),
        ] {
            client.get_mut().write_all(request.as_bytes()).unwrap();
            line.clear();
            client.read_line(&mut line).unwrap();
        }
    }

    let told = recording.wait_with_output().unwrap();
    let told = String::from_utf8_lossy(&told.stdout).into_owned();
    assert!(told.contains(" requests, "), "{told}");
    let text = std::fs::read_to_string(file.path()).unwrap();
    let mut lines = text.lines().filter(|line| !line.starts_with('#'));
    assert!(lines.next().unwrap().starts_with("time_s,key,size,op,ttl"));
    let rows = Vec::from_iter(lines.map(|line| Vec::from_iter(line.split(','))));
    assert_eq!(BTreeSet::from_iter(rows.iter().map(|row| row[1])).len(), 50);
    for op in ["get", "set", "delete"] {
        assert!(rows.iter().any(|row| row[3] == op), "{op}: {told}");
    }
    let stored = rows.iter().find(|row| row[3] == "set").unwrap();
    assert_eq!(stored[4], "300");
}

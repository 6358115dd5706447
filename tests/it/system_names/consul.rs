//! Compares the tests' name server with a real Consul, and lets a router find its servers there.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read as _, Write as _},
    net::{TcpStream, UdpSocket},
    process::{Child, Command, Stdio},
};

use serde_json::json;
use tempfile::TempDir;
use tests::eventually;

use super::name_server::{A, NameServer, SRV, Transport, Zone, edns, labels, with_length};
use super::{FEW, MANY, TIMEOUT, expect_whole_lists, is_inside};

const ZONE: Zone = &[
    ("two.service.consul", &[1, 2]),
    ("few.service.consul", &FEW),
    ("many.service.consul", &MANY),
];
const REAL: &str = "127.0.0.1";
const STAND_IN: &str = "127.0.0.2";
const AAAA: u8 = 28;

struct Consul(Child);

impl Consul {
    /// Starts an agent with the services of the zone. Its DNS has the default settings.
    fn start(directory: &TempDir) -> Self {
        let services = ZONE.iter().flat_map(|(name, numbers)| {
            let name = name.trim_end_matches(".service.consul");
            numbers.iter().map(move |number| {
                json!({"id": format!("{name}-{number}"), "name": name, "address": format!("127.0.0.{number}"), "port": 1})
            })
        });
        let config =
            json!({"services": Vec::from_iter(services), "ports": {"dns": 53}, "disable_update_check": true});
        let file = directory.path().join("consul.json");
        fs::write(&file, config.to_string()).expect("written");
        let mut agent = Command::new("consul");
        agent.args(["agent", "-dev", "-config-file"]).arg(file);
        let consul = Self(
            agent
                .stdout(Stdio::null())
                .spawn()
                .expect("consul is on the PATH"),
        );
        for (name, numbers) in ZONE {
            eventually(TIMEOUT, name, || {
                let found = ask(REAL, name, A, None, Transport::Tcp).map_err(|error| error.to_string())?;
                let is_whole = found.records.len() == numbers.len();
                is_whole.then_some(()).ok_or(format!("{found:?}"))
            });
        }
        consul
    }
}

impl Drop for Consul {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Debug)]
struct Answer {
    /// They include the mark of a cut answer, and the result code.
    flags: [u8; 2],
    has_edns: bool,
    /// The bytes of each record in the answer section.
    records: Vec<Vec<u8>>,
}

fn ask(ip: &str, name: &str, kind: u8, offered: Option<u16>, transport: Transport) -> io::Result<Answer> {
    let header = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(offered.is_some())];
    let question = [&header[..], &labels(name), &[0, 0, kind, 0, 1]].concat();
    let last = offered.map(edns).unwrap_or_default();
    let query = [&question[..], &last].concat();
    let mut packet = vec![0; usize::from(u16::MAX)];
    let length = match transport {
        Transport::Udp => {
            let socket = UdpSocket::bind("127.0.0.1:0")?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.connect((ip, 53))?;
            socket.send(&query)?;
            socket.recv(&mut packet)?
        }
        Transport::Tcp => {
            let mut stream = TcpStream::connect((ip, 53))?;
            let mut length = [0; 2];
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(&with_length(&query))?;
            stream.read_exact(&mut length)?;
            let length = usize::from(u16::from_be_bytes(length));
            stream.read_exact(&mut packet[..length])?;
            length
        }
    };
    // Each record begins with a pointer to the question's name, so the length of its data is in its bytes 10 and 11.
    let mut rest = &packet[question.len()..length];
    let records = (0..packet[7]).map(|_| {
        let record = rest.split_off(..12 + usize::from(rest[11]));
        record.expect("a whole record").to_vec()
    });
    Ok(Answer {
        records: records.collect(),
        flags: [packet[2], packet[3]],
        has_edns: offered.is_some() && packet[..length].ends_with(&last),
    })
}

#[test]
#[ignore = "needs `consul` on the PATH"]
fn the_name_server_answers_as_consul_does_and_a_router_gets_whole_lists_from_consul() {
    if !is_inside("", &format!("nameserver {REAL}")) {
        return;
    }
    let directory = TempDir::new().expect("a scratch folder");
    let _servers = (Consul::start(&directory), NameServer::start(STAND_IN, ZONE));
    let ways = [None, Some(512), Some(1232), Some(4096)].map(|offered| (offered, Transport::Udp));
    let ways = [&ways[..], &[(None, Transport::Tcp), (Some(1232), Transport::Tcp)]].concat();
    for name in ZONE.iter().map(|(name, _)| *name).chain(["none.service.consul"]) {
        for kind in [A, SRV, AAAA] {
            let records = |ip| {
                BTreeSet::from_iter(
                    ask(ip, name, kind, None, Transport::Tcp)
                        .expect("an answer")
                        .records,
                )
            };
            assert_eq!(records(STAND_IN), records(REAL), "{name}, type {kind}");
            for &(offered, transport) in &ways {
                let shape = |ip| {
                    let answers = Vec::from_iter(
                        (0..40).map(|_| ask(ip, name, kind, offered, transport).expect("an answer")),
                    );
                    let first = &answers[0];
                    let chosen = |answer: &Answer| BTreeSet::from_iter(answer.records.clone());
                    let order_varies = answers.iter().any(|answer| answer.records != first.records);
                    let choice_varies = answers.iter().any(|answer| chosen(answer) != chosen(first));
                    (
                        first.flags,
                        first.has_edns,
                        first.records.len(),
                        order_varies,
                        choice_varies,
                    )
                };
                assert_eq!(
                    shape(STAND_IN),
                    shape(REAL),
                    "{name}, type {kind}, EDNS {offered:?}, {transport:?}"
                );
            }
        }
    }
    for (name, numbers) in ZONE {
        expect_whole_lists(name, numbers.len());
    }
}

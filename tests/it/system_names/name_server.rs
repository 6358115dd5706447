//! A name server that cuts its answers as Consul does, and that a test can silence. `consul.rs` compares the two.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rand::seq::SliceRandom as _;

pub(super) const A: u8 = 1;
pub(super) const SRV: u8 = 33;
const OPT: u8 = 41;
/// The largest UDP packet without EDNS. Consul puts only a few records into it, although more would fit.
const PLAIN_BYTES: usize = 512;
const PLAIN_RECORDS: usize = 3;

/// Each name with the last numbers of its addresses in 127.0.0.0/24. A name has an SRV record for each address too.
pub(super) type Zone = &'static [(&'static str, &'static [u8])];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Its threads end with the test's process.
pub(super) struct NameServer(Arc<AtomicBool>);

impl NameServer {
    pub(super) fn without_tcp(ip: &str, zone: Zone) -> Self {
        let socket = UdpSocket::bind((ip, 53)).expect("port 53");
        let is_silent = Arc::new(AtomicBool::new(false));
        let server = Self(Arc::clone(&is_silent));
        thread::spawn(move || {
            let mut query = [0; 1500];
            while let Ok((length, peer)) = socket.recv_from(&mut query) {
                if !is_silent.load(Ordering::Relaxed) {
                    let _ = socket.send_to(&answer(zone, &query[..length], Transport::Udp), peer);
                }
            }
        });
        server
    }

    pub(super) fn start(ip: &str, zone: Zone) -> Self {
        let listener = TcpListener::bind((ip, 53)).expect("port 53");
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                thread::spawn(move || -> std::io::Result<()> {
                    loop {
                        let mut length = [0; 2];
                        stream.read_exact(&mut length)?;
                        let mut query = vec![0; u16::from_be_bytes(length).into()];
                        stream.read_exact(&mut query)?;
                        stream.write_all(&with_length(&answer(zone, &query, Transport::Tcp)))?;
                    }
                });
            }
        });
        Self::without_tcp(ip, zone)
    }

    /// Drops all UDP queries from now on.
    pub(super) fn silence(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) fn with_length(data: &[u8]) -> Vec<u8> {
    [&u16::try_from(data.len()).expect("short").to_be_bytes(), data].concat()
}

/// A name as it stands in a packet, without its end.
pub(super) fn labels(name: &str) -> Vec<u8> {
    let label = |label: &str| [&[u8::try_from(label.len()).expect("short")], label.as_bytes()].concat();
    name.split('.').flat_map(label).collect()
}

/// The record of EDNS, which names the largest UDP packet (RFC 6891, section 6.1.2).
pub(super) fn edns(bytes: u16) -> Vec<u8> {
    [&[0, 0, OPT][..], &bytes.to_be_bytes(), &[0; 6]].concat()
}

/// A record with a TTL of 0, for the name that stands at the offset `name` of the packet.
fn record(name: usize, kind: u8, data: &[u8]) -> Vec<u8> {
    let pointer = 0xc000 | u16::try_from(name).expect("a short packet");
    [
        &pointer.to_be_bytes()[..],
        &[0, kind, 0, 1, 0, 0, 0, 0],
        &with_length(data),
    ]
    .concat()
}

/// Builds the answer to a query (RFC 1035, section 4.1). An answer that is cut is not marked so.
fn answer(zone: Zone, query: &[u8], transport: Transport) -> Vec<u8> {
    let mut end = 12;
    let mut name = Vec::new();
    while let length @ 1.. = usize::from(query[end]) {
        name.push(String::from_utf8_lossy(&query[end + 1..=end + length]).to_lowercase());
        end += 1 + length;
    }
    let name = name.join(".");
    let kind = query[end + 2];
    let question = &query[12..end + 5];
    let offered = (query[11] > 0).then(|| u16::from_be_bytes([query[end + 8], query[end + 9]]));
    let (most_records, most_bytes) = match (transport, offered.map(usize::from)) {
        (Transport::Tcp, _) => (usize::MAX, usize::from(u16::MAX)),
        (Transport::Udp, Some(bytes)) if bytes > PLAIN_BYTES => (usize::MAX, bytes),
        (Transport::Udp, _) => (PLAIN_RECORDS, PLAIN_BYTES),
    };
    let found = zone.iter().find(|(known, _)| *known == name);
    let mut numbers = found.map_or(Vec::new(), |(_, numbers)| numbers.to_vec());
    // Other names keep the order that their test has chosen.
    if name.ends_with(".consul") {
        numbers.shuffle(&mut rand::rng());
    }

    let last = offered.map(edns).unwrap_or_default();
    let mut packet = [
        &query[..2],
        &[0x85, 3 * u8::from(found.is_none()), 0, 1],
        &[0; 6],
        question,
    ]
    .concat();
    let mut additional = Vec::new();
    for number in numbers.into_iter().take(most_records) {
        let address = [127, 0, 0, number];
        let (next, glue) = match kind {
            A => (record(12, A, &address), Vec::new()),
            SRV => {
                // Priority, weight and port are 1. The target begins 18 bytes into the record.
                let target = labels(&format!("7f0000{number:02x}.addr.dc1.consul"));
                let data = [&[0, 1, 0, 1, 0, 1][..], &target, &[0]].concat();
                (record(12, SRV, &data), record(packet.len() + 18, A, &address))
            }
            _ => break,
        };
        if packet.len() + next.len() + additional.len() + glue.len() + last.len() > most_bytes {
            break;
        }
        packet[7] += 1;
        packet[11] += u8::from(!glue.is_empty());
        packet.extend(next);
        additional.extend(glue);
    }
    packet[11] += u8::from(offered.is_some());
    [packet, additional, last].concat()
}

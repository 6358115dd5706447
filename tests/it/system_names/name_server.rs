//! A name server that cuts its answers as Consul does, and that a test can silence.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

const A: u8 = 1;
const SRV: u8 = 33;
/// The most records in a UDP answer without EDNS, and with it. The second stands for a full packet.
const PLAIN_RECORDS: usize = 3;
pub(super) const EDNS_RECORDS: usize = 8;

/// Each name with the last numbers of its addresses in 127.0.0.0/24. A name has an SRV record for each address too.
pub(super) type Zone = &'static [(&'static str, &'static [u8])];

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
                let has_edns = query[11] > 0;
                let most = if has_edns { EDNS_RECORDS } else { PLAIN_RECORDS };
                if !is_silent.load(Ordering::Relaxed) {
                    let _ = socket.send_to(&answer(zone, &query[..length], most), peer);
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
                        stream.write_all(&with_length(&answer(zone, &query, usize::MAX)))?;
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

fn with_length(data: &[u8]) -> Vec<u8> {
    [&u16::try_from(data.len()).expect("short").to_be_bytes(), data].concat()
}

/// Builds an answer with at most `most` records, which is not marked as cut (RFC 1035, section 4.1).
fn answer(zone: Zone, query: &[u8], most: usize) -> Vec<u8> {
    let (mut end, mut labels) = (12, Vec::new());
    while let length @ 1.. = usize::from(query[end]) {
        labels.push(String::from_utf8_lossy(&query[end + 1..=end + length]).to_lowercase());
        end += 1 + length;
    }
    let (found, kind) = (
        zone.iter().find(|(name, _)| *name == labels.join(".")),
        query[end + 2],
    );
    let data = |number: &u8| match kind {
        A => Some(vec![127, 0, 0, *number]),
        SRV => Some(
            [
                &[0, 1, 0, 1, 0, 1, 4][..],
                format!("n{number:03}\x04test\0").as_bytes(),
            ]
            .concat(),
        ),
        _ => None,
    };
    let records = found
        .into_iter()
        .flat_map(|(_, numbers)| *numbers)
        .filter_map(data);
    let records = Vec::from_iter(records.take(most));
    let (code, count) = (
        3 * u8::from(found.is_none()),
        u8::try_from(records.len()).expect("few"),
    );
    let mut answer = vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0];
    answer.extend(&query[12..end + 5]);
    for data in records {
        answer.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 0]);
        answer.extend(with_length(&data));
    }
    answer
}

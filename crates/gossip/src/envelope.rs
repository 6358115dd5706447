//! The envelope of each gossip packet: the cluster name, the send time, the sender's network coordinate, and
//! an HMAC that authenticates the packet with the cluster's key.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BufMut};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::coordinate::Coordinate;

/// Maximum packet size, chosen to avoid IP fragmentation.
pub(crate) const PACKET_MAX: usize = 1400;
/// Maximum length of a cluster name.
const NAME_MAX: usize = 64;
/// The first bytes of every gossip packet. They include the version of the packet format.
const MAGIC: [u8; 3] = *b"HG\x01";
/// Length of a packet's authentication tag: HMAC-SHA256 truncated to half, as RFC 2104 allows.
const TAG_BYTES: usize = 16;
const COORDINATE_BYTES: usize = 16;
/// Maximum bytes that the envelope adds to a message.
const WRAPPING_BYTES: usize = MAGIC.len() + 1 + NAME_MAX + 8 + 8 + COORDINATE_BYTES + TAG_BYTES;
/// Maximum size of the message inside a gossip packet, in bytes.
pub(crate) const MESSAGE_MAX: usize = PACKET_MAX - WRAPPING_BYTES;

/// Maximum number of addresses tracked, for current and former members.
pub(crate) const MEMBERS_MAX: usize = 10_000;

/// Maximum clock skew between two members. An older packet may be a replay.
pub(crate) const CLOCKS_APART_MAX: Duration = Duration::from_secs(60);

/// A gossip packet is dropped as a possible replay if this many later packets of its sender have already
/// arrived.
const OVERTAKEN_MAX: usize = 8;

/// Why a packet is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    /// The packet is not a valid gossip packet.
    #[error("it is no gossip")]
    Garbage,
    /// The packet belongs to the named other cluster.
    #[error("it is of the cluster {0:?}: --cluster is not the same there")]
    OtherCluster(String),
    /// The packet's sender does not have this cluster's secret key.
    #[error("its sender has another key: --cluster-key is not the same there")]
    OtherKey,
    /// The packet's timestamp is this many seconds off, more than clock skew allows.
    #[error("it is {0} s off: is one of the clocks wrong?")]
    OtherTime(u64),
    /// The packet is a duplicate, or older than the replay window.
    #[error("it has been here before")]
    Replayed,
    /// The packet's source address is not the address that its sender claims.
    #[error("its sender says that it is at another address")]
    WrongSource,
    /// The cluster already has the maximum number of members.
    #[error("there are too many members")]
    Full,
}

impl Refused {
    /// The metric label of each reason.
    pub(crate) const REASONS: [&str; 7] = [
        "garbage",
        "other_cluster",
        "other_key",
        "other_time",
        "replayed",
        "stranger",
        "full",
    ];

    /// This reason's index in `REASONS`.
    #[must_use]
    pub(crate) const fn reason(&self) -> usize {
        match self {
            Self::Garbage => 0,
            Self::OtherCluster(_) => 1,
            Self::OtherKey => 2,
            Self::OtherTime(_) => 3,
            Self::Replayed => 4,
            Self::WrongSource => 5,
            Self::Full => 6,
        }
    }
}

/// Validates a cluster name, which appears in packets, paths and logs.
///
/// # Errors
/// Returns a description of valid names if the name is invalid.
pub fn cluster_name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match (1..=NAME_MAX).contains(&text.len()) && text.bytes().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a name has letters, digits, '-', '_' and '.', {NAME_MAX} at most"
        )),
    }
}

/// A verified packet: its message and envelope fields.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Opened<'p> {
    /// When the packet was sent, by its sender's clock.
    pub sent: Stamp,
    /// The timestamp of the packet that this packet replies to, or 0 if it is not a reply.
    pub answers: Stamp,
    pub coordinate: Coordinate,
    pub message: &'p [u8],
}

impl Opened<'_> {
    /// Whether the packet was certainly sent after `then`, by our clock. That holds if it answers a packet
    /// that we sent since, or if its timestamp is later than clock skew can explain.
    pub(crate) fn is_since(&self, then: Stamp) -> bool {
        self.answers >= then || self.sent > then + stamp(CLOCKS_APART_MAX)
    }
}

/// A timestamp in Unix microseconds, unique per sender.
pub(crate) type Stamp = u64;

pub(crate) fn stamp(unix: Duration) -> Stamp {
    Stamp::try_from(unix.as_micros()).unwrap_or(Stamp::MAX)
}

/// Signs outgoing packets and verifies incoming ones.
pub(crate) struct Envelope {
    cluster: String,
    keyed: Hmac<Sha256>,
    last_sent: Stamp,
    /// Replay state per sender, kept as long as its packets could be replayed.
    senders: HashMap<SocketAddr, Sender>,
}

/// A sender's latest packet timestamps and its network coordinate.
struct Sender {
    stamps: [Stamp; OVERTAKEN_MAX],
    coordinate: Coordinate,
}

impl Envelope {
    /// Creates the envelope of a cluster. With an empty key, any host can sign packets.
    pub(crate) fn new(cluster: &str, key: &[u8]) -> Self {
        Self {
            cluster: cluster.to_owned(),
            keyed: Hmac::new_from_slice(key).expect("HMAC takes a key of any length"),
            last_sent: 0,
            senders: HashMap::new(),
        }
    }

    pub(crate) fn seal(
        &mut self,
        message: &[u8],
        answers: Stamp,
        coordinate: &Coordinate,
        unix: Duration,
    ) -> Vec<u8> {
        self.last_sent = stamp(unix).max(self.last_sent + 1);
        let mut packet = Vec::with_capacity(WRAPPING_BYTES + message.len());
        packet.put_slice(&MAGIC);
        packet.put_u8(u8::try_from(self.cluster.len()).expect("a name is short"));
        packet.put_slice(self.cluster.as_bytes());
        packet.put_u64(self.last_sent);
        packet.put_u64(answers);
        let [x, y] = coordinate.place;
        for part in [x, y, coordinate.height, coordinate.error] {
            packet.put_f32(part);
        }
        packet.put_slice(message);
        let tag = self.keyed.clone().chain_update(&packet).finalize().into_bytes();
        packet.put_slice(&tag[..TAG_BYTES]);
        packet
    }

    /// Verifies a packet's cluster name, HMAC and timestamp, and returns its contents.
    pub(crate) fn open<'p>(&self, packet: &'p [u8], unix: Duration) -> Result<Opened<'p>, Refused> {
        let garbage = |_| Refused::Garbage;
        let (signed, tag) = packet.split_last_chunk::<TAG_BYTES>().ok_or(Refused::Garbage)?;
        let mut rest = signed.strip_prefix(&MAGIC).ok_or(Refused::Garbage)?;
        let length = rest.try_get_u8().map_err(garbage)?;
        let (name, mut rest) = rest.split_at_checked(length.into()).ok_or(Refused::Garbage)?;
        if name != self.cluster.as_bytes() {
            // The cluster name in the packet will be logged, so accept it only if it is short and printable.
            let is_name = name.len() <= NAME_MAX && name.iter().all(u8::is_ascii_graphic);
            return Err(match str::from_utf8(name) {
                Ok(name) if is_name => Refused::OtherCluster(name.to_owned()),
                _ => Refused::Garbage,
            });
        }
        let is_true = self.keyed.clone().chain_update(signed).verify_truncated_left(tag);
        is_true.map_err(|_forged| Refused::OtherKey)?;
        let [sent, answers] = [
            rest.try_get_u64().map_err(garbage)?,
            rest.try_get_u64().map_err(garbage)?,
        ];
        let mut parts = [0.0; 4];
        for part in &mut parts {
            *part = rest.try_get_f32().map_err(garbage)?;
        }
        let [x, y, height, error] = parts;
        let coordinate = Coordinate {
            place: [x, y],
            height,
            error,
        }
        .checked()
        .ok_or(Refused::Garbage)?;
        let now = stamp(unix);
        let apart = Duration::from_micros(now.abs_diff(sent));
        if apart > CLOCKS_APART_MAX {
            return Err(Refused::OtherTime(apart.as_secs()));
        }
        Ok(Opened {
            sent,
            answers,
            coordinate,
            message: rest,
        })
    }

    /// Records a packet from the member at `from`, and rejects replays.
    pub(crate) fn record_packet(&mut self, from: SocketAddr, opened: &Opened<'_>) -> Result<(), Refused> {
        if self.senders.len() >= MEMBERS_MAX && !self.senders.contains_key(&from) {
            return Err(Refused::Full);
        }
        let sender = self.senders.entry(from).or_insert(Sender {
            stamps: [0; OVERTAKEN_MAX],
            coordinate: opened.coordinate,
        });
        let is_new = !sender.stamps.contains(&opened.sent);
        match sender.stamps.iter_mut().min() {
            Some(oldest) if is_new && *oldest < opened.sent => *oldest = opened.sent,
            _ => return Err(Refused::Replayed),
        }
        sender.coordinate = opened.coordinate;
        Ok(())
    }

    /// The network coordinate of a member that sent a packet recently.
    pub(crate) fn coordinate(&self, address: SocketAddr) -> Option<&Coordinate> {
        self.senders.get(&address).map(|sender| &sender.coordinate)
    }

    /// Drops the replay state of senders whose packets would now be rejected as too old.
    pub(crate) fn forget(&mut self, unix: Duration) {
        let oldest = stamp(unix.saturating_sub(2 * CLOCKS_APART_MAX));
        let is_young = |sender: &Sender| sender.stamps.iter().any(|stamp| *stamp >= oldest);
        self.senders.retain(|_, sender| is_young(sender));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Coordinate, Envelope, Refused};

    const NOW: Duration = Duration::from_secs(1_700_000_000);

    #[test]
    fn only_fresh_authentic_packets_are_accepted() {
        let coordinate = Coordinate::default();
        let sealed = |cluster, key: &[u8]| Envelope::new(cluster, key).seal(b"message", 5, &coordinate, NOW);
        let packet = sealed("shop", b"secret");
        let open = |packet: &[u8], now| {
            let opened = Envelope::new("shop", b"secret").open(packet, now)?;
            Ok((opened.message.to_vec(), opened.answers))
        };
        assert_eq!(open(&packet, NOW), Ok((b"message".to_vec(), 5)));
        assert_eq!(open(&sealed("shop", b""), NOW), Err(Refused::OtherKey));
        assert_eq!(
            open(&sealed("bank", b"secret"), NOW),
            Err(Refused::OtherCluster("bank".to_owned()))
        );
        assert_eq!(open(&sealed("two\nlines", b"secret"), NOW), Err(Refused::Garbage));
        assert_eq!(
            open(&packet, NOW + Duration::from_secs(90)),
            Err(Refused::OtherTime(90))
        );
        for end in 0..packet.len() {
            assert!(open(&packet[..end], NOW).is_err(), "cut at {end}");
        }
        for at in 0..packet.len() {
            let mut wrong = packet.clone();
            wrong[at] ^= 1;
            assert!(open(&wrong, NOW).is_err(), "byte {at} is another");
        }
    }

    #[test]
    fn a_replayed_packet_is_refused() {
        let from = "10.0.0.1:21211".parse().unwrap();
        let [mut here, mut there] = [(); 2].map(|()| Envelope::new("shop", b""));
        let mut seal = || there.seal(b"", 0, &Coordinate::default(), NOW);
        let packets: Vec<Vec<u8>> = (0..10).map(|_| seal()).collect();
        let mut open = |packet: &[u8]| {
            let opened = here.open(packet, NOW)?;
            here.record_packet(from, &opened)
        };
        for packet in packets[2..].iter().rev() {
            assert_eq!(open(packet), Ok(()), "some were overtaken");
            assert_eq!(open(packet), Err(Refused::Replayed));
        }
        assert_eq!(
            open(&packets[0]),
            Err(Refused::Replayed),
            "late is as good as lost"
        );
        here.forget(NOW + Duration::from_secs(60));
        assert_eq!(here.senders.len(), 1, "they could still come again");
        here.forget(NOW + Duration::from_secs(180));
        assert!(here.senders.is_empty());
    }
}

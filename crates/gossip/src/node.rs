//! A member's identity and its wire encoding.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;

use bytes::{Buf, BufMut, TryGetError};
use foca::{Header, Identity, Member, Message, State};

/// Offset from a server's or router's TCP port to its UDP gossip port, as in Redis Cluster.
const PORT_DISTANCE: u16 = 10_000;

/// The gossip port for the client port `port`. The offset is subtracted if adding it would overflow.
#[must_use]
pub(crate) const fn gossip_port(port: u16) -> u16 {
    match port.checked_add(PORT_DISTANCE) {
        Some(above) => above,
        None => port - PORT_DISTANCE,
    }
}

/// A member's identity. Of two identities with the same address, the later generation wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Node {
    ip: IpAddr,
    port: NonZeroU16,
    /// Increases at each start, each time the member is marked dead, and when it begins to leave.
    pub(crate) generation: u32,
    /// The client port of this member's memcached server. `None` for a router.
    server: Option<NonZeroU16>,
    is_leaving: bool,
}

impl Node {
    /// Creates a member that gossips at `address`. `generation` is its start time in Unix seconds.
    pub(crate) fn new(address: SocketAddr, server: Option<NonZeroU16>, generation: u32) -> Option<Self> {
        Some(Self {
            ip: address.ip(),
            port: NonZeroU16::new(address.port())?,
            generation,
            server,
            is_leaving: false,
        })
    }

    /// A placeholder identity for a member, such as a seed, of which only the address is known.
    pub(crate) fn unknown(address: SocketAddr) -> Option<Self> {
        Self::new(address, None, 0)
    }

    /// The member's gossip address.
    #[must_use]
    pub(crate) const fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port.get())
    }

    /// The address of the member's cache server. `None` for a router.
    #[must_use]
    pub(crate) fn server(&self) -> Option<SocketAddr> {
        self.server.map(|port| SocketAddr::new(self.ip, port.get()))
    }

    /// Whether the member will stop soon but still serves requests.
    #[must_use]
    pub(crate) const fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Returns this member's identity, marked as leaving.
    pub(crate) const fn leaving(self) -> Self {
        Self {
            is_leaving: true,
            generation: self.generation + 1,
            ..self
        }
    }
}

impl Identity for Node {
    type Addr = (IpAddr, NonZeroU16);

    fn renew(&self) -> Option<Self> {
        let generation = self.generation.checked_add(1)?;
        Some(Self { generation, ..*self })
    }

    fn addr(&self) -> Self::Addr {
        (self.ip, self.port)
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.generation > other.generation
    }
}

/// Why a message cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("it ends too early")]
    Short(#[from] TryGetError),
    #[error("there is no {0} of this kind")]
    Unknown(&'static str),
    #[error("it does not fit")]
    Full,
}

/// The wire format of messages. It is big-endian, and a member with an IPv4 address takes 13 bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Codec;

const IS_IPV6: u8 = 1;
const IS_SERVER: u8 = 2;
const IS_LEAVING: u8 = 4;

fn put_node(node: &Node, bytes: &mut Vec<u8>) {
    let flag = |is_set: bool, flag| if is_set { flag } else { 0 };
    bytes.put_u8(
        flag(node.ip.is_ipv6(), IS_IPV6)
            | flag(node.server.is_some(), IS_SERVER)
            | flag(node.is_leaving, IS_LEAVING),
    );
    match node.ip {
        IpAddr::V4(ip) => bytes.put_slice(&ip.octets()),
        IpAddr::V6(ip) => bytes.put_slice(&ip.octets()),
    }
    bytes.put_u16(node.port.get());
    bytes.put_u32(node.generation);
    if let Some(port) = node.server {
        bytes.put_u16(port.get());
    }
}

fn get_node(bytes: &mut impl Buf) -> Result<Node, CodecError> {
    let flags = bytes.try_get_u8()?;
    if flags & !(IS_IPV6 | IS_SERVER | IS_LEAVING) != 0 {
        return Err(CodecError::Unknown("member"));
    }
    let ip = match flags & IS_IPV6 {
        0 => IpAddr::V4(Ipv4Addr::from_bits(bytes.try_get_u32()?)),
        _ => IpAddr::V6(Ipv6Addr::from_bits(bytes.try_get_u128()?)),
    };
    let port = |bytes: &mut _| NonZeroU16::new(Buf::try_get_u16(bytes)?).ok_or(CodecError::Unknown("port"));
    Ok(Node {
        ip,
        port: port(bytes)?,
        generation: bytes.try_get_u32()?,
        server: (flags & IS_SERVER != 0).then(|| port(bytes)).transpose()?,
        is_leaving: flags & IS_LEAVING != 0,
    })
}

/// Writes all bytes or none, because a truncated member would be misread.
fn put_whole(written: &[u8], mut buffer: impl BufMut) -> Result<(), CodecError> {
    if buffer.remaining_mut() < written.len() {
        return Err(CodecError::Full);
    }
    buffer.put_slice(written);
    Ok(())
}

impl foca::Codec<Node> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Node>, buffer: impl BufMut) -> Result<(), CodecError> {
        let mut bytes = Vec::with_capacity(64);
        put_node(&header.src, &mut bytes);
        bytes.put_u16(header.src_incarnation);
        put_node(&header.dst, &mut bytes);
        let (kind, number, other) = match &header.message {
            Message::Ping(number) => (0, Some(*number), None),
            Message::Ack(number) => (1, Some(*number), None),
            Message::PingReq { target, probe_number } => (2, Some(*probe_number), Some(target)),
            Message::IndirectPing { origin, probe_number } => (3, Some(*probe_number), Some(origin)),
            Message::IndirectAck { target, probe_number } => (4, Some(*probe_number), Some(target)),
            Message::ForwardedAck { origin, probe_number } => (5, Some(*probe_number), Some(origin)),
            Message::Announce => (6, None, None),
            Message::Feed => (7, None, None),
            Message::Gossip => (8, None, None),
            Message::Broadcast => (9, None, None),
            Message::TurnUndead => (10, None, None),
        };
        bytes.put_u8(kind);
        bytes.extend(number);
        other.into_iter().for_each(|other| put_node(other, &mut bytes));
        put_whole(&bytes, buffer)
    }

    fn decode_header(&mut self, mut bytes: impl Buf) -> Result<Header<Node>, CodecError> {
        let bytes = &mut bytes;
        let src = get_node(bytes)?;
        let src_incarnation = bytes.try_get_u16()?;
        let dst = get_node(bytes)?;
        let kind = bytes.try_get_u8()?;
        let probe_number = if kind < 6 { bytes.try_get_u8()? } else { 0 };
        let message = match kind {
            0 => Message::Ping(probe_number),
            1 => Message::Ack(probe_number),
            2 => Message::PingReq {
                target: get_node(bytes)?,
                probe_number,
            },
            3 => Message::IndirectPing {
                origin: get_node(bytes)?,
                probe_number,
            },
            4 => Message::IndirectAck {
                target: get_node(bytes)?,
                probe_number,
            },
            5 => Message::ForwardedAck {
                origin: get_node(bytes)?,
                probe_number,
            },
            6 => Message::Announce,
            7 => Message::Feed,
            8 => Message::Gossip,
            9 => Message::Broadcast,
            10 => Message::TurnUndead,
            _ => return Err(CodecError::Unknown("message")),
        };
        Ok(Header {
            src,
            src_incarnation,
            dst,
            message,
        })
    }

    fn encode_member(&mut self, member: &Member<Node>, buffer: impl BufMut) -> Result<(), CodecError> {
        let mut bytes = Vec::with_capacity(32);
        put_node(member.id(), &mut bytes);
        bytes.put_u16(member.incarnation());
        bytes.put_u8(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        put_whole(&bytes, buffer)
    }

    fn decode_member(&mut self, mut bytes: impl Buf) -> Result<Member<Node>, CodecError> {
        let node = get_node(&mut bytes)?;
        let incarnation = bytes.try_get_u16()?;
        let state = match bytes.try_get_u8()? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(CodecError::Unknown("state")),
        };
        Ok(Member::new(node, incarnation, state))
    }
}

#[cfg(test)]
mod tests {
    use foca::{Codec as _, Header, Member, Message, State};

    use super::{Codec, Node, gossip_port};

    fn node(address: &str, server: u16) -> Node {
        Node::new(address.parse().unwrap(), server.try_into().ok(), 1_700_000_000).unwrap()
    }

    #[test]
    fn messages_round_trip_and_truncated_ones_are_refused() {
        let (here, there) = (node("10.0.0.1:21211", 11211), node("[fd00::1]:21212", 0));
        let probe_number = 7;
        let messages = [
            Message::Ping(7),
            Message::Ack(7),
            Message::PingReq {
                target: there,
                probe_number,
            },
            Message::IndirectPing {
                origin: there,
                probe_number,
            },
            Message::IndirectAck {
                target: here.leaving(),
                probe_number,
            },
            Message::ForwardedAck {
                origin: there,
                probe_number,
            },
            Message::Announce,
            Message::Feed,
            Message::Gossip,
            Message::Broadcast,
            Message::TurnUndead,
        ];
        for message in messages {
            let header = Header {
                src: here,
                src_incarnation: 3,
                dst: there,
                message,
            };
            let mut bytes = Vec::new();
            Codec.encode_header(&header, &mut bytes).unwrap();
            assert_eq!(Codec.decode_header(&bytes[..]).unwrap(), header);
            for end in 0..bytes.len() {
                assert!(
                    Codec.decode_header(&bytes[..end]).is_err(),
                    "{header:?} up to {end}"
                );
            }
        }
        for state in [State::Alive, State::Suspect, State::Down] {
            let member = Member::new(here, 9, state);
            let mut bytes = Vec::new();
            Codec.encode_member(&member, &mut bytes).unwrap();
            assert_eq!(bytes.len(), 16);
            assert_eq!(Codec.decode_member(&bytes[..]).unwrap(), member);
            let mut short = [0; 15];
            assert!(Codec.encode_member(&member, &mut short[..]).is_err());
            assert_eq!(short, [0; 15], "nothing is written by halves");
        }
    }

    #[test]
    fn every_port_has_one_for_gossip() {
        assert_eq!(
            [11211, 55_535, 55_536, 65_535].map(gossip_port),
            [21_211, 65_535, 45_536, 55_535]
        );
    }
}

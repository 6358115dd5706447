//! The binary protocol. A get of several keys is a quiet get for each, and a no-op.

use crate::command::{CREATED_TTL, Command, Hit, Mode, Outcome, Parsed, Reply, Request, Ttl};

const HEADER_LEN: usize = 24;
const NOOP: u8 = 0x0A;
const QUIET_GET: u8 = 0x09;
/// An expiration that is a Unix time in the past.
const LONG_AGO: u32 = 3_000_000;

fn expiration(ttl: Ttl) -> [u8; 4] {
    u32::try_from(ttl).unwrap_or(LONG_AGO).to_be_bytes()
}

fn frame(opcode: u8, (opaque, unique): (usize, u64), [extras, key, value]: [&[u8]; 3]) -> Vec<u8> {
    let number = |length: usize| u32::try_from(length).expect("a short frame").to_be_bytes();
    let header: [&[u8]; 7] = [
        &[0x80, opcode],
        &number(key.len())[2..],
        &[number(extras.len())[3], 0, 0, 0],
        &number(extras.len() + key.len() + value.len()),
        &number(opaque),
        &unique.to_be_bytes(),
        &[extras, key, value].concat(),
    ];
    header.concat()
}

pub(crate) fn encode(request: &Request) -> Vec<u8> {
    let key = request.keys[0].as_bytes();
    let (opcode, extras, data, unique): (u8, Vec<u8>, &str, _) = match &request.command {
        Command::Get if request.keys.len() > 1 => {
            let get =
                |(place, key): (usize, &String)| frame(QUIET_GET, (place, 0), [&[], key.as_bytes(), &[]]);
            let gets = request.keys.iter().enumerate().flat_map(get);
            return gets.chain(frame(NOOP, (0, 0), [&[]; 3])).collect();
        }
        Command::Get | Command::Lease => (0x00, Vec::new(), "", None),
        Command::GetAndTouch(ttl) => (0x1D, expiration(*ttl).into(), "", None),
        Command::Touch(ttl) => (0x1C, expiration(*ttl).into(), "", None),
        Command::Store(mode, value) => {
            let extras = [value.flags.to_be_bytes(), expiration(value.ttl)].concat();
            match mode {
                Mode::Set => (0x01, extras, &value.data, None),
                Mode::Cas(unique) => (0x01, extras, &value.data, Some(*unique)),
                Mode::Add => (0x02, extras, &value.data, None),
                Mode::Replace => (0x03, extras, &value.data, None),
                Mode::Append => (0x0E, Vec::new(), &value.data, None),
                Mode::Prepend => (0x0F, Vec::new(), &value.data, None),
            }
        }
        Command::Delete(unique) => (0x04, Vec::new(), "", *unique),
        Command::Invalidate => (0x04, Vec::new(), "", None),
        Command::Count { delta, initial } => {
            let creates = initial.map_or([0xFF; 4], |_| expiration(CREATED_TTL));
            let numbers = [delta.unsigned_abs(), initial.unwrap_or(0)].map(u64::to_be_bytes);
            let opcode = if *delta < 0 { 0x06 } else { 0x05 };
            (opcode, [numbers.as_flattened(), &creates].concat(), "", None)
        }
    };
    let unique = unique.map_or(0, |unique| unique.number);
    frame(opcode, (0, unique), [&extras, key, data.as_bytes()])
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

pub(crate) fn parse(request: &Request, input: &[u8]) -> Parsed {
    let mut replies = vec![Reply::from(Outcome::Absent); request.keys.len()];
    let mut used = 0;
    loop {
        let header = input.get(used..used + HEADER_LEN)?;
        let number = |from: usize, to: usize| usize::try_from(big_endian(&header[from..to])).ok();
        let body = input.get(used + HEADER_LEN..used + HEADER_LEN + number(8, 12)?)?;
        used += HEADER_LEN + body.len();
        let (extras, data) = (&body[..number(4, 5)?], &body[number(4, 5)? + number(2, 4)?..]);
        if header[1] != NOOP {
            replies[number(12, 16)?] = Reply {
                outcome: outcome(&request.command, number(6, 8)?, extras, data),
                unique: Some(big_endian(&header[16..])),
            };
        }
        if header[1] != QUIET_GET {
            return Some((replies, used));
        }
    }
}

fn outcome(command: &Command, status: usize, extras: &[u8], data: &[u8]) -> Outcome {
    match (status, command) {
        (0, Command::Get | Command::GetAndTouch(_)) => Outcome::Hit(Hit {
            data: String::from_utf8_lossy(data).into_owned(),
            flags: u32::try_from(big_endian(extras)).unwrap_or(u32::MAX),
            ..Hit::default()
        }),
        (0, Command::Count { .. }) => Outcome::Number(big_endian(data)),
        (0, _) => Outcome::Done,
        (1 | 5, _) => Outcome::Absent,
        (2, _) => Outcome::Conflict,
        (6, _) => Outcome::NotNumeric,
        _ => Outcome::Error(format!("status {status}: {}", String::from_utf8_lossy(data))),
    }
}

//! Turns the column values of binlog rows into the text that `SELECT` prints to a client that uses UTF-8.

use std::net::Ipv4Addr;

use super::bytes::Bytes;
use super::kind::{Column, Kind, code};
use super::{compressed, json, number, sql};

/// Values are cut at this length. In every encoding, they are then still too long for a key.
const VALUE_MAX_BYTES: usize = 1024;

/// The text of a value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Printed {
    Text(Vec<u8>),
    /// An SQL expression with the value's text as its result. Only the database has the tables of its encodings
    /// and time zones.
    Sql(String),
}

/// Prints a value that [`Kind::take`] has returned. Returns `None` if its text cannot be known.
pub(super) fn printed(kind: Kind, raw: &[u8], column: &Column) -> Option<Printed> {
    let [high, low] = kind.metadata.to_be_bytes().map(usize::from);
    let mut bytes = Bytes(raw);
    let text = match kind.code {
        code::TINY | code::SHORT | code::INT24 | code::LONG | code::LONGLONG => {
            let number = bytes.uint(raw.len())?;
            let shift = 64 - 8 * raw.len();
            let is_unsigned = match column.column_type.as_str() {
                "" => kind.is_unsigned,
                known => known.contains("unsigned"),
            };
            match is_unsigned {
                true => filled(number.to_string(), column, column.sizes()[0].unwrap_or(0)),
                false => ((number << shift).cast_signed() >> shift).to_string(),
            }
        }
        code::FLOAT => {
            let value = f32::from_le_bytes(raw.try_into().ok()?);
            match column.sizes() {
                [Some(width), Some(places)] => filled(number::fixed(value.into(), places), column, width),
                _ => filled(number::float(value)?, column, 12),
            }
        }
        code::DOUBLE => {
            let value = f64::from_le_bytes(raw.try_into().ok()?);
            match column.sizes() {
                [Some(width), Some(places)] => filled(number::fixed(value, places), column, width),
                _ => filled(number::double(value)?, column, 22),
            }
        }
        code::NEWDECIMAL => filled(
            number::decimal(raw, high, low)?,
            column,
            high + usize::from(low > 0),
        ),
        code::YEAR => {
            let year = Some(u16::from(bytes.u8()?)).filter(|year| *year > 0);
            let year = year.map_or(0, |year| 1900 + year);
            match column.sizes() {
                [Some(2), _] => format!("{:02}", year % 100),
                _ => format!("{year:04}"),
            }
        }
        code::DATE | code::NEWDATE => {
            let date = bytes.uint(3)?;
            format!("{:04}-{:02}-{:02}", date >> 9, date >> 5 & 15, date & 31)
        }
        code::DATETIME2 => {
            let time = bytes.big(5)?.checked_sub(0x80_0000_0000)?;
            let months = time >> 22;
            let day = time >> 17 & 31;
            let clock = clock(time & 0x1_FFFF);
            let fraction = fraction(bytes.big(raw.len() - 5)?, low)?;
            format!("{:04}-{:02}-{day:02} {clock}{fraction}", months / 13, months % 13)
        }
        code::DATETIME => {
            let time = bytes.uint(8)?;
            let date = time / 1_000_000;
            let clock = decimal_clock(time % 1_000_000);
            format!(
                "{:04}-{:02}-{:02} {clock}",
                date / 10_000,
                date / 100 % 100,
                date % 100
            )
        }
        // The clock and its fraction are one number, to which half of its range was added.
        code::TIME2 if low <= 6 => {
            let stored = bytes.big(raw.len())?;
            let zero = 1 << (8 * raw.len() - 1);
            let time = stored.abs_diff(zero);
            let shift = 8 * (raw.len() - 3);
            let sign = if stored < zero { "-" } else { "" };
            format!(
                "{sign}{}{}",
                clock(time >> shift),
                fraction(time & ((1 << shift) - 1), low)?
            )
        }
        code::TIME => {
            let time = (bytes.uint(3)? << 40).cast_signed() >> 40;
            let sign = if time < 0 { "-" } else { "" };
            format!("{sign}{}", decimal_clock(time.unsigned_abs()))
        }
        code::TIMESTAMP | code::TIMESTAMP2 => {
            let seconds = if kind.code == code::TIMESTAMP {
                bytes.uint(4)?
            } else {
                bytes.big(4)?
            };
            let fraction = fraction(bytes.big(raw.len() - 4)?, low)?;
            if raw.iter().any(|byte| *byte != 0) {
                return Some(Printed::Sql(format!("FROM_UNIXTIME({seconds}{fraction})")));
            }
            format!("0000-00-00 00:00:00{fraction}")
        }
        code::ENUM | code::SET => chosen(kind, bytes.uint(raw.len())?, column)?,
        code::JSON => json::printed(raw, VALUE_MAX_BYTES)?,
        code::VARCHAR_COMPRESSED | code::BLOB_COMPRESSED => {
            return text(&compressed::column(raw, VALUE_MAX_BYTES as u64)?, column);
        }
        code::STRING if matches!(column.type_name(), "binary" | "uuid" | "inet4" | "inet6") => {
            // The log leaves out the zero bytes at the end.
            let mut whole = raw.to_vec();
            whole.resize(usize::from(kind.metadata), 0);
            match column.type_name() {
                "uuid" => uuid(u128::from_be_bytes(whole.try_into().ok()?)),
                "inet4" => Ipv4Addr::from_octets(whole.try_into().ok()?).to_string(),
                "inet6" => return Some(Printed::Sql(format!("CAST(X'{}' AS INET6)", hex(&whole)))),
                _ => return Some(Printed::Text(whole)),
            }
        }
        _ => return text(raw.get(..VALUE_MAX_BYTES).unwrap_or(raw), column),
    };
    Some(Printed::Text(text.into_bytes()))
}

/// Puts zeros in front of the number if the column has `ZEROFILL`.
fn filled(number: String, column: &Column, width: usize) -> String {
    match column.column_type.contains("zerofill") {
        true => format!("{number:0>width$}"),
        false => number,
    }
}

/// Prints a time of day that has six bits each for its minutes and seconds.
fn clock(time: u64) -> String {
    format!("{:02}:{:02}:{:02}", time >> 12, time >> 6 & 63, time & 63)
}

/// Prints a time of day that is stored as the number HHMMSS.
fn decimal_clock(time: u64) -> String {
    format!("{:02}:{:02}:{:02}", time / 10_000, time / 100 % 100, time % 100)
}

/// Prints fractional seconds with their point. They are stored with an even number of digits.
fn fraction(number: u64, digits: usize) -> Option<String> {
    if digits == 0 {
        return Some(String::new());
    }
    let all = format!("{number:0width$}", width = digits.next_multiple_of(2));
    Some(format!(".{}", all.get(..digits)?))
}

pub(super) fn uuid(number: u128) -> String {
    let hex = format!("{number:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Converts text to UTF-8. Binary strings stay as they are.
fn text(bytes: &[u8], column: &Column) -> Option<Printed> {
    let charset = column.charset.as_str();
    let extends_ascii = !matches!(charset, "ucs2" | "utf16" | "utf16le" | "utf32" | "swe7");
    let is_utf8 = matches!(charset, "" | "binary" | "utf8" | "utf8mb3" | "utf8mb4");
    if is_utf8 || bytes.len() >= VALUE_MAX_BYTES || extends_ascii && bytes.is_ascii() {
        return Some(Printed::Text(bytes.to_vec()));
    }
    if charset == "latin1" {
        // MySQL's latin1 is Windows-1252.
        let (text, _) = encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes);
        return Some(Printed::Text(text.into_owned().into_bytes()));
    }
    let is_name = charset.bytes().all(|letter| letter.is_ascii_alphanumeric());
    is_name.then(|| Printed::Sql(format!("CONVERT(X'{}' USING {charset})", hex(bytes))))
}

/// Prints the choice of an `ENUM`, which has its number, or those of a `SET`, which has a bit for each.
fn chosen(kind: Kind, stored: u64, column: &Column) -> Option<String> {
    let mut list = column.column_type.split_once('(')?.1;
    let choices = std::iter::from_fn(|| {
        list = list.trim_start_matches(',').strip_prefix('\'')?;
        Some(sql::quoted(&mut list, '\'', Some('\\')))
    });
    let is_chosen = |place: u64| match kind.code {
        code::ENUM => place + 1 == stored,
        _ => place < 64 && stored >> place & 1 == 1,
    };
    let chosen: Vec<String> = (0..)
        .zip(choices)
        .filter(|(place, _)| is_chosen(*place))
        .map(|(_, choice)| choice)
        .collect();
    let expected = if kind.code == code::ENUM {
        u32::from(stored > 0)
    } else {
        stored.count_ones()
    };
    let text = chosen.join(",");
    // The catalog shows `?` in place of a letter that has four bytes in UTF-8.
    let is_wide = matches!(
        column.charset.as_str(),
        "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030"
    );
    (u32::try_from(chosen.len()) == Ok(expected) && !(is_wide && text.contains('?'))).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::code::{
        BIT, DATE, DATETIME2, ENUM, LONG, NEWDECIMAL, SET, STRING, TIME2, TINY, VARCHAR, YEAR,
    };
    use super::{Bytes, Column, Kind, Printed, printed};

    #[test]
    fn values_are_printed_as_the_database_prints_them() {
        let decimal = [14, 4];
        for (code, metadata, column_type, bytes, text) in [
            (TINY, &[][..], "", &[0xFF][..], "-1"),
            (TINY, &[], "tinyint(3) unsigned", &[0xFF], "255"),
            (LONG, &[], "int(11)", &[0xFE, 0xFF, 0xFF, 0xFF], "-2"),
            (YEAR, &[], "", &[124], "2024"),
            (DATE, &[], "", &[0x5D, 0xD0, 0x0F], "2024-02-29"),
            (VARCHAR, &[10, 0], "", b"\x03a'b", "a'b"),
            (VARCHAR, &[0, 4], "", b"\x01\0x", "x"),
            (STRING, &[0xFE, 40], "", b"\x02ab", "ab"),
            // These decimals are the examples from MySQL's `decimal2bin`.
            (
                NEWDECIMAL,
                &decimal,
                "",
                &[0x81, 0x0D, 0xFB, 0x38, 0xD2, 0x04, 0xD2],
                "1234567890.1234",
            ),
            (
                NEWDECIMAL,
                &decimal,
                "",
                &[0x7E, 0xF2, 0x04, 0xC7, 0x2D, 0xFB, 0x2D],
                "-1234567890.1234",
            ),
            (STRING, &[ENUM, 1], "enum('a','it''s')", &[2], "it's"),
            (STRING, &[SET, 1], "set('a','b','c')", &[5], "a,c"),
            (BIT, &[3, 0], "", &[5], "\x05"),
            (TINY, &[], "tinyint(3) unsigned zerofill", &[7], "007"),
            (STRING, &[0xFE, 3], "binary(3)", b"\x01a", "a\0\0"),
            (
                STRING,
                &[0xFE, 16],
                "uuid",
                b"\x01\xAB",
                "ab000000-0000-0000-0000-000000000000",
            ),
            (STRING, &[ENUM, 1], r"enum('x'',''y','a\\b')", &[2], r"a\b"),
            (TIME2, &[2], "", &[0x7F, 0xFF, 0xFE, 0xF6], "-00:00:01.10"),
            (
                DATETIME2,
                &[3],
                "",
                &[0x99, 0xB2, 0xBA, 0xC8, 0xB8, 0x1E, 0xC8],
                "2024-02-29 12:34:56.788",
            ),
        ] {
            let kind = Kind::read(code, &mut Bytes(metadata)).expect("a type");
            let column = Column {
                column_type: column_type.to_owned(),
                ..Column::default()
            };
            let mut rest = Bytes(bytes);
            let raw = kind.take(&mut rest).expect(text);
            assert_eq!(
                printed(kind, raw, &column),
                Some(Printed::Text(text.into())),
                "{text}"
            );
            assert!(rest.0.is_empty(), "{text}");
        }
    }
}

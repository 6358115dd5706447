//! Decodes the column values of binlog rows into the text that the database prints for them.

use super::Column;
use super::bytes::Bytes;
use crate::row::Value;

/// A column's type, as a binlog table map describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    code: u8,
    /// Type parameters: lengths, or the precision of a number.
    metadata: u16,
    pub is_unsigned: bool,
}

// Column type codes, named as in MySQL's `field_types.h`.
const TINY: u8 = 1;
const SHORT: u8 = 2;
const LONG: u8 = 3;
const FLOAT: u8 = 4;
const DOUBLE: u8 = 5;
const TIMESTAMP: u8 = 7;
const LONGLONG: u8 = 8;
const INT24: u8 = 9;
const DATE: u8 = 10;
const TIME: u8 = 11;
const DATETIME: u8 = 12;
const YEAR: u8 = 13;
const NEWDATE: u8 = 14;
const VARCHAR: u8 = 15;
const BIT: u8 = 16;
const TIMESTAMP2: u8 = 17;
const DATETIME2: u8 = 18;
const TIME2: u8 = 19;
/// The type codes of MariaDB's compressed columns.
const BLOB_COMPRESSED: u8 = 140;
const VARCHAR_COMPRESSED: u8 = 141;
const VECTOR: u8 = 242;
const JSON: u8 = 245;
const NEWDECIMAL: u8 = 246;
const ENUM: u8 = 247;
const SET: u8 = 248;
const BLOB: u8 = 252;
const VAR_STRING: u8 = 253;
const STRING: u8 = 254;
const GEOMETRY: u8 = 255;

/// Bytes that a group of decimal digits takes, indexed by the number of digits.
const DIGITS_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

impl Kind {
    /// Builds a column type from its code, and reads the type's metadata from the table map.
    pub(super) fn read(code: u8, metadata: &mut Bytes<'_>) -> Option<Self> {
        let is_unsigned = false;
        let (code, metadata) = match code {
            FLOAT | DOUBLE | BLOB | BLOB_COMPRESSED | JSON | GEOMETRY | VECTOR | TIMESTAMP2 | DATETIME2
            | TIME2 => (code, u16::from(metadata.u8()?)),
            VARCHAR | VARCHAR_COMPRESSED | VAR_STRING | BIT => (code, metadata.u16()?),
            NEWDECIMAL | ENUM | SET => (code, u16::from_be_bytes([metadata.u8()?, metadata.u8()?])),
            STRING => {
                let (real, length) = (metadata.u8()?, u16::from(metadata.u8()?));
                match real {
                    ENUM | SET => (real, length),
                    // For long strings, MySQL stores the two high bits of the length in the type byte.
                    _ => (STRING, length | u16::from((real & 0x30) ^ 0x30) << 4),
                }
            }
            _ => (code, 0),
        };
        Some(Self {
            code,
            metadata,
            is_unsigned,
        })
    }

    /// Whether the type is numeric, and so has a bit in the table map's signedness bitmap.
    pub(super) const fn is_number(self) -> bool {
        matches!(
            self.code,
            TINY | SHORT | INT24 | LONG | LONGLONG | FLOAT | DOUBLE | NEWDECIMAL
        )
    }

    /// Decodes the next column value of a row.
    pub(super) fn value(self, bytes: &mut Bytes<'_>, column: &Column) -> Option<Value> {
        let printed = match self.code {
            TINY => self.int(bytes, 1, column)?,
            SHORT => self.int(bytes, 2, column)?,
            INT24 => self.int(bytes, 3, column)?,
            LONG => self.int(bytes, 4, column)?,
            LONGLONG => self.int(bytes, 8, column)?,
            FLOAT => f32::from_le_bytes(bytes.take(4)?.try_into().ok()?).to_string(),
            DOUBLE => f64::from_le_bytes(bytes.take(8)?.try_into().ok()?).to_string(),
            YEAR => match bytes.u8()? {
                0 => "0000".to_owned(),
                year => (1900 + u16::from(year)).to_string(),
            },
            DATE | NEWDATE => {
                let date = bytes.uint(3)?;
                format!("{:04}-{:02}-{:02}", date >> 9, date >> 5 & 15, date & 31)
            }
            DATETIME2 => {
                let time = bytes.big(5)?.checked_sub(0x80_0000_0000)?;
                let (months, day, clock) = (time >> 22, time >> 17 & 31, time & 0x1_FFFF);
                let (hours, minutes, seconds) = (clock >> 12, clock >> 6 & 63, clock & 63);
                let date = format!("{:04}-{:02}-{day:02}", months / 13, months % 13);
                format!(
                    "{date} {hours:02}:{minutes:02}:{seconds:02}{}",
                    self.fraction(bytes)?
                )
            }
            // Skip values of these time types, because it is unknown here how the application's database
            // session would print them.
            TIMESTAMP2 => return self.skip(bytes, 4 + self.fraction_bytes()),
            TIME2 => return self.skip(bytes, 3 + self.fraction_bytes()),
            TIMESTAMP => return self.skip(bytes, 4),
            TIME => return self.skip(bytes, 3),
            DATETIME => return self.skip(bytes, 8),
            BIT => {
                let [whole, rest] = self.metadata.to_be_bytes();
                bytes.big(usize::from(whole) + usize::from(rest > 0))?.to_string()
            }
            NEWDECIMAL => self.decimal(bytes)?,
            ENUM => {
                let number = usize::try_from(bytes.uint(usize::from(self.metadata & 0xFF))?).ok()?;
                match choices(&column.column_type).get(number.wrapping_sub(1)) {
                    Some(choice) => choice.clone(),
                    None => return Some(Value::NotLogged),
                }
            }
            SET => {
                let bits = bytes.uint(usize::from(self.metadata & 0xFF))?;
                let choices = choices(&column.column_type);
                let chosen = choices
                    .iter()
                    .enumerate()
                    .filter(|(number, _)| bits >> number & 1 == 1);
                chosen
                    .map(|(_, choice)| choice.as_str())
                    .collect::<Vec<_>>()
                    .join(",")
            }
            VARCHAR | VAR_STRING | STRING => {
                let length = bytes.uint(if self.metadata > 255 { 2 } else { 1 })?;
                return Some(text(bytes.take(usize::try_from(length).ok()?)?, column));
            }
            BLOB => {
                let length = bytes.uint(usize::from(self.metadata))?;
                return Some(text(bytes.take(usize::try_from(length).ok()?)?, column));
            }
            VARCHAR_COMPRESSED => {
                let length = bytes.uint(if self.metadata > 255 { 2 } else { 1 })?;
                return self.skip(bytes, usize::try_from(length).ok()?);
            }
            JSON | GEOMETRY | VECTOR | BLOB_COMPRESSED => {
                let length = bytes.uint(usize::from(self.metadata))?;
                return self.skip(bytes, usize::try_from(length).ok()?);
            }
            _ => return None,
        };
        Some(Value::Text(printed.into_bytes()))
    }

    /// Skips a value that cannot be used in a key.
    fn skip(self, bytes: &mut Bytes<'_>, length: usize) -> Option<Value> {
        bytes.take(length)?;
        Some(Value::NotLogged)
    }

    fn int(self, bytes: &mut Bytes<'_>, length: usize, column: &Column) -> Option<String> {
        let number = bytes.uint(length)?;
        if self.is_unsigned || column.column_type.contains("unsigned") {
            return Some(number.to_string());
        }
        let shift = 64 - 8 * length;
        Some(((number << shift).cast_signed() >> shift).to_string())
    }

    fn fraction_bytes(self) -> usize {
        usize::from(self.metadata).div_ceil(2)
    }

    /// Decodes the fractional seconds of a time value, formatted with the leading decimal point.
    fn fraction(self, bytes: &mut Bytes<'_>) -> Option<String> {
        let digits = usize::from(self.metadata);
        let number = bytes.big(self.fraction_bytes())?;
        if digits == 0 {
            return Some(String::new());
        }
        let all = format!("{number:0width$}", width = 2 * self.fraction_bytes());
        Some(format!(".{}", all.get(..digits)?))
    }

    /// Decodes a MySQL `DECIMAL`, which stores each group of nine digits in four bytes. The highest bit is
    /// set unless the number is negative. All bits of a negative number are inverted.
    fn decimal(self, bytes: &mut Bytes<'_>) -> Option<String> {
        let [precision, scale] = self.metadata.to_be_bytes().map(usize::from);
        let whole = precision.checked_sub(scale)?;
        let size = |digits: usize| digits / 9 * 4 + DIGITS_BYTES[digits % 9];
        let mut raw = bytes.take(size(whole) + size(scale))?.to_vec();
        let first = raw.first_mut()?;
        let is_negative = *first & 0x80 == 0;
        *first ^= 0x80;
        if is_negative {
            raw.iter_mut().for_each(|byte| *byte = !*byte);
        }
        let mut raw = Bytes(&raw);
        let mut digits = String::new();
        let mut group = |count: usize| {
            let number = raw.big(DIGITS_BYTES[count])?;
            digits.push_str(&format!("{number:0count$}"));
            Some(())
        };
        if whole % 9 > 0 {
            group(whole % 9)?;
        }
        (0..whole / 9 + scale / 9).try_for_each(|_| group(9))?;
        if scale % 9 > 0 {
            group(scale % 9)?;
        }
        let (before, after) = digits.split_at_checked(whole)?;
        let before = before.trim_start_matches('0');
        let sign = if is_negative { "-" } else { "" };
        let before = if before.is_empty() { "0" } else { before };
        let point = if after.is_empty() { "" } else { "." };
        Some(format!("{sign}{before}{point}{after}"))
    }
}

/// Converts a text column to UTF-8, which clients use in keys.
fn text(bytes: &[u8], column: &Column) -> Value {
    Value::Text(match column.charset.as_str() {
        _ if column.column_type == "uuid" && bytes.len() == 16 => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let parts = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
            parts.join("-").into_bytes()
        }
        "latin1" => bytes
            .iter()
            .map(|byte| char::from(*byte))
            .collect::<String>()
            .into_bytes(),
        _ => bytes.to_vec(),
    })
}

/// Returns the allowed values of a column type such as `enum('a','b')`.
fn choices(column_type: &str) -> Vec<String> {
    let list = column_type
        .split_once('(')
        .and_then(|(_, list)| list.strip_suffix(')'));
    let Some(list) = list.and_then(|list| list.strip_prefix('\'')?.strip_suffix('\'')) else {
        return Vec::new();
    };
    list.split("','")
        .map(|choice| choice.replace("''", "'"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{
        BIT, Bytes, Column, DATE, DATETIME2, ENUM, Kind, LONG, NEWDECIMAL, SET, STRING, TINY, VARCHAR, YEAR,
    };
    use crate::row::Value;

    #[test]
    fn values_are_printed_as_the_database_prints_them() {
        let decimal = [14, 4];
        for (code, metadata, column_type, bytes, printed) in [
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
            (BIT, &[3, 0], "", &[5], "5"),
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
            assert_eq!(
                kind.value(&mut rest, &column),
                Some(Value::from(printed)),
                "{printed}"
            );
            assert!(rest.0.is_empty(), "{printed}");
        }
    }
}

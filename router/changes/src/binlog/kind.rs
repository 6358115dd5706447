//! The types of columns, as the log and the catalog describe them.

use super::bytes::Bytes;
use super::number::decimal_bytes;

/// A column as `information_schema` describes it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Column {
    /// The column's name.
    pub name: String,
    /// The column's SQL type, such as `int(10) unsigned`.
    pub column_type: String,
    /// The character set of a text column.
    pub charset: String,
}

impl Column {
    /// The first word of the type, such as `int`. It is empty if the type is unknown.
    #[must_use]
    pub fn type_name(&self) -> &str {
        self.column_type.split(['(', ' ']).next().unwrap_or_default()
    }

    /// The numbers in the parentheses of the type, such as 7 and 3 of `float(7,3)`.
    pub(super) fn sizes(&self) -> [Option<usize>; 2] {
        let list = self.column_type.split(['(', ')']).nth(1).unwrap_or_default();
        let mut sizes = list
            .split(',')
            .map(|size| size.parse::<u8>().ok().map(usize::from));
        [sizes.next().flatten(), sizes.next().flatten()]
    }
}

/// A column's type, as a binlog table map describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    pub code: u8,
    /// Type parameters: lengths, or the precision of a number.
    pub metadata: u16,
    pub is_unsigned: bool,
}

/// Column type codes, named as in MySQL's `field_types.h`.
pub(super) mod code {
    pub(crate) const TINY: u8 = 1;
    pub(crate) const SHORT: u8 = 2;
    pub(crate) const LONG: u8 = 3;
    pub(crate) const FLOAT: u8 = 4;
    pub(crate) const DOUBLE: u8 = 5;
    pub(crate) const TIMESTAMP: u8 = 7;
    pub(crate) const LONGLONG: u8 = 8;
    pub(crate) const INT24: u8 = 9;
    pub(crate) const DATE: u8 = 10;
    pub(crate) const TIME: u8 = 11;
    pub(crate) const DATETIME: u8 = 12;
    pub(crate) const YEAR: u8 = 13;
    pub(crate) const NEWDATE: u8 = 14;
    pub(crate) const VARCHAR: u8 = 15;
    pub(crate) const BIT: u8 = 16;
    pub(crate) const TIMESTAMP2: u8 = 17;
    pub(crate) const DATETIME2: u8 = 18;
    pub(crate) const TIME2: u8 = 19;
    /// The type codes of MariaDB's compressed columns.
    pub(crate) const BLOB_COMPRESSED: u8 = 140;
    pub(crate) const VARCHAR_COMPRESSED: u8 = 141;
    pub(crate) const VECTOR: u8 = 242;
    pub(crate) const JSON: u8 = 245;
    pub(crate) const NEWDECIMAL: u8 = 246;
    pub(crate) const ENUM: u8 = 247;
    pub(crate) const SET: u8 = 248;
    pub(crate) const BLOB: u8 = 252;
    pub(crate) const VAR_STRING: u8 = 253;
    pub(crate) const STRING: u8 = 254;
    pub(crate) const GEOMETRY: u8 = 255;
}

impl Kind {
    /// Builds a column type from its code, and reads the type's metadata from the table map.
    pub(super) fn read(code: u8, metadata: &mut Bytes<'_>) -> Option<Self> {
        let is_unsigned = false;
        let (code, metadata) = match code {
            code::FLOAT
            | code::DOUBLE
            | code::BLOB
            | code::BLOB_COMPRESSED
            | code::JSON
            | code::GEOMETRY
            | code::VECTOR
            | code::TIMESTAMP2
            | code::DATETIME2
            | code::TIME2 => (code, u16::from(metadata.u8()?)),
            code::VARCHAR | code::VARCHAR_COMPRESSED | code::VAR_STRING | code::BIT => {
                (code, metadata.u16()?)
            }
            code::NEWDECIMAL | code::ENUM | code::SET => {
                (code, u16::from_be_bytes([metadata.u8()?, metadata.u8()?]))
            }
            code::STRING => {
                let real = metadata.u8()?;
                let length = u16::from(metadata.u8()?);
                match real {
                    code::ENUM | code::SET => (real, length),
                    // For long strings, MySQL stores the two high bits of the length in the type byte.
                    _ => (code::STRING, length | u16::from((real & 0x30) ^ 0x30) << 4),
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
        use code::{DOUBLE, FLOAT, INT24, LONG, LONGLONG, NEWDECIMAL, SHORT, TINY, YEAR};
        matches!(
            self.code,
            TINY | SHORT | INT24 | LONG | LONGLONG | FLOAT | DOUBLE | NEWDECIMAL | YEAR
        )
    }

    /// Whether the log writes values of `column` with this type. An unknown column fits every type.
    pub(super) fn fits(self, column: &Column) -> bool {
        // The log lacks the size of times with fractions in the format of MariaDB 5.3.
        let is_whole_seconds = || column.sizes()[0].is_none();
        let codes: &[u8] = match column.type_name() {
            "tinyint" => &[code::TINY],
            "smallint" => &[code::SHORT],
            "mediumint" => &[code::INT24],
            "int" => &[code::LONG],
            "bigint" => &[code::LONGLONG],
            "float" => &[code::FLOAT],
            "double" => &[code::DOUBLE],
            "decimal" => &[code::NEWDECIMAL],
            "bit" => &[code::BIT],
            "year" => &[code::YEAR],
            "date" => &[code::DATE, code::NEWDATE],
            "time" if is_whole_seconds() => &[code::TIME2, code::TIME],
            "time" => &[code::TIME2],
            "datetime" if is_whole_seconds() => &[code::DATETIME2, code::DATETIME],
            "datetime" => &[code::DATETIME2],
            "timestamp" if is_whole_seconds() => &[code::TIMESTAMP2, code::TIMESTAMP],
            "timestamp" => &[code::TIMESTAMP2],
            "enum" => &[code::ENUM],
            "set" => &[code::SET],
            "char" | "binary" | "uuid" | "inet4" | "inet6" => &[code::STRING],
            "varchar" | "varbinary" => &[code::VARCHAR, code::VAR_STRING, code::VARCHAR_COMPRESSED],
            name if name.ends_with("text") || name.ends_with("blob") => &[code::BLOB, code::BLOB_COMPRESSED],
            _ => return true,
        };
        codes.contains(&self.code)
    }

    /// Takes the next value of a row, without its length.
    pub(super) fn take<'b>(self, bytes: &mut Bytes<'b>) -> Option<&'b [u8]> {
        let [high, low] = self.metadata.to_be_bytes().map(usize::from);
        let length = match self.code {
            code::TINY | code::YEAR => 1,
            code::SHORT => 2,
            code::INT24 | code::DATE | code::NEWDATE | code::TIME => 3,
            code::LONG | code::FLOAT | code::TIMESTAMP => 4,
            code::LONGLONG | code::DOUBLE | code::DATETIME => 8,
            code::TIME2 => 3 + low.div_ceil(2),
            code::TIMESTAMP2 => 4 + low.div_ceil(2),
            code::DATETIME2 => 5 + low.div_ceil(2),
            code::BIT => high + usize::from(low > 0),
            code::NEWDECIMAL => decimal_bytes(high.checked_sub(low)?) + decimal_bytes(low),
            code::ENUM | code::SET => low,
            code::VARCHAR | code::VAR_STRING | code::STRING | code::VARCHAR_COMPRESSED => {
                usize::try_from(bytes.uint(if high > 0 { 2 } else { 1 })?).ok()?
            }
            code::BLOB | code::BLOB_COMPRESSED | code::JSON | code::GEOMETRY | code::VECTOR => {
                usize::try_from(bytes.uint(low)?).ok()?
            }
            _ => return None,
        };
        bytes.take(length)
    }
}

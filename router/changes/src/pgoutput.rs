//! The messages of PostgreSQL's output plugin `pgoutput`, in version 1 of its protocol.
//!
//! Values arrive as the text that `SELECT` prints.
//! Source: "Logical Replication Message Formats" in PostgreSQL's manual.

use std::collections::HashMap;

use crate::row::{Change, Row, Table, Value};

/// PostgreSQL counts time from 2000-01-01.
const EPOCH_UNIX_US: u64 = 946_684_800_000_000;
/// Longer values are cut. They stay too long for a key.
const VALUE_MAX_BYTES: usize = 1024;

/// One message of `pgoutput`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A transaction begins.
    Begin {
        /// The transaction's ID.
        xid: u32,
    },
    /// The transaction ends.
    Commit {
        /// The commit time, in microseconds of Unix time.
        at_us: Option<u64>,
    },
    /// One row change, or one change for each table of a `TRUNCATE`. Messages that describe tables and types
    /// have none.
    Changes(Vec<Change>),
}

#[derive(Debug)]
struct Column {
    name: String,
    /// Whether the column belongs to the replica identity.
    is_key: bool,
}

/// Decodes the messages of one connection. The server describes each table before its first row.
#[derive(Debug, Default)]
pub struct Decoder {
    tables: HashMap<u32, (Table, Vec<Column>)>,
}

impl Decoder {
    /// Decodes one message. Returns `None` if it is malformed or unknown.
    pub fn message(&mut self, bytes: &[u8]) -> Option<Message> {
        let mut input = Input(bytes);
        let mut changes = Vec::new();
        match input.byte()? {
            b'B' => {
                input.take(16)?;
                return Some(Message::Begin { xid: input.u32()? });
            }
            b'C' => {
                input.take(17)?;
                let at_us = EPOCH_UNIX_US.checked_add_signed(i64::from_be_bytes(input.array()?));
                return Some(Message::Commit { at_us });
            }
            b'R' => self.relation(&mut input)?,
            b'I' | b'U' | b'D' => changes.push(self.row_change(&mut input)?),
            b'T' => {
                let count = input.u32()?;
                input.byte()?;
                for _ in 0..count {
                    let table = self.tables.get(&input.u32()?)?.0.clone();
                    changes.push(Change::Truncate { table });
                }
            }
            // The origin of a transaction, and the name of a type.
            b'O' | b'Y' => {}
            _ => return None,
        }
        Some(Message::Changes(changes))
    }

    fn relation(&mut self, input: &mut Input<'_>) -> Option<()> {
        let oid = input.u32()?;
        let parts = vec![input.text()?, input.text()?];
        input.byte()?;
        let mut columns = Vec::new();
        for _ in 0..u16::from_be_bytes(input.array()?) {
            let is_key = input.byte()? & 1 == 1;
            let name = input.text()?;
            input.take(8)?;
            columns.push(Column { name, is_key });
        }
        self.tables.insert(oid, (Table { parts }, columns));
        Some(())
    }

    fn row_change(&self, input: &mut Input<'_>) -> Option<Change> {
        let (table, columns) = self.tables.get(&input.u32()?)?;
        let mut old = None;
        let mut new = None;
        while let Some(kind) = input.byte() {
            let row = Some(row(input, kind, columns)?);
            match kind {
                b'K' | b'O' => old = row,
                b'N' => new = row,
                _ => return None,
            }
        }
        let table = table.clone();
        Some(Change::Row { table, old, new })
    }
}

/// Decodes a row. In a row of kind `K`, the columns outside the replica identity are sent as NULL, and are left
/// out here.
fn row(input: &mut Input<'_>, kind: u8, columns: &[Column]) -> Option<Row> {
    let is_whole = kind != b'K';
    if usize::from(u16::from_be_bytes(input.array()?)) != columns.len() {
        return None;
    }
    let mut values = Vec::with_capacity(columns.len());
    for column in columns {
        let value = match input.byte()? {
            b'n' => Value::Null,
            b'u' => Value::NotLogged,
            b't' => {
                let length = usize::try_from(input.u32()?).ok()?;
                Value::Text(input.take(length)?[..length.min(VALUE_MAX_BYTES)].to_vec())
            }
            _ => return None,
        };
        if is_whole || column.is_key {
            values.push((column.name.clone(), value));
        }
    }
    Some(Row {
        columns: values,
        is_whole,
    })
}

/// The unread rest of a message. Numbers are big-endian.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a string up to its zero byte.
    fn text(&mut self) -> Option<String> {
        let text = self.take(self.0.iter().position(|byte| *byte == 0)?)?;
        self.byte()?;
        Some(String::from_utf8_lossy(text).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Decoder, Message};
    use crate::row::{Change, Value};

    const USERS: &[u8] =
        b"R\0\0\0\x07public\0users\0d\0\x02\x01id\0\0\0\0\x17\0\0\0\0\0bio\0\0\0\0\x19\0\0\0\0";
    const UPDATE: &[u8] = b"U\0\0\0\x07K\0\x02t\0\0\0\x017nN\0\x02t\0\0\0\x018u";

    #[test]
    fn an_old_row_has_only_the_columns_of_the_replica_identity() {
        let mut decoder = Decoder::default();
        assert_eq!(decoder.message(UPDATE), None, "the table is not described");
        decoder.message(USERS).expect("valid");
        let Some(Message::Changes(changes)) = decoder.message(UPDATE) else {
            panic!("no changes")
        };
        let [
            Change::Row {
                table,
                old: Some(old),
                new: Some(new),
            },
        ] = &changes[..]
        else {
            panic!("{changes:?}")
        };
        assert_eq!(table.to_string(), "public.users");
        assert_eq!((old.get("id"), old.get("bio")), (Some(&"7".into()), None));
        assert_eq!(
            (new.get("id"), new.get("bio")),
            (Some(&"8".into()), Some(&Value::NotLogged))
        );
    }

    proptest! {
        #[test]
        fn damaged_messages_cause_no_panic(at in 0..USERS.len(), byte: u8) {
            let mut decoder = Decoder::default();
            for message in [USERS, UPDATE] {
                let (mut damaged, at) = (message.to_vec(), at % message.len());
                damaged[at] = byte;
                for bytes in [&message[..at], message, &damaged] {
                    decoder.message(bytes);
                }
            }
        }
    }
}

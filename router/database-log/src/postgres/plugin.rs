//! The output plugin of the replication slot, which determines the format of the log.

use std::io;

use changes::pgoutput::{Decoder, Message};
use changes::test_decoding;

use super::connection::Connection;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plugin {
    /// Sends the tables of the router's publications.
    PgOutput,
    /// Sends all tables, and needs no publication.
    TestDecoding,
}

/// The router's two publications: for tables with a replica identity, and for the others.
pub(super) fn publications(slot: &str) -> [String; 2] {
    // PostgreSQL cuts names after 63 bytes.
    [slot.to_owned(), format!("{slot:.55}_inserts")]
}

impl Plugin {
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::PgOutput, Self::TestDecoding]
            .into_iter()
            .find(|plugin| plugin.name() == name)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::PgOutput => "pgoutput",
            Self::TestDecoding => "test_decoding",
        }
    }

    /// Starts to stream the slot's changes over `log`.
    pub(super) async fn start(
        self,
        log: &mut Connection,
        slot: &str,
        publications: &[String],
    ) -> io::Result<()> {
        let options = match self {
            Self::PgOutput => {
                // Such a database may contain bytes that are not UTF-8, and cannot convert them.
                if log.value("SHOW server_encoding").await? == "SQL_ASCII" {
                    log.query("SET client_encoding = 'SQL_ASCII'").await?;
                }
                let names = publications.join("\",\"");
                format!("proto_version '1', publication_names '\"{names}\"'")
            }
            Self::TestDecoding => {
                // The parser of commit times needs these settings.
                log.query("SET timezone = 'UTC'; SET datestyle = 'ISO'").await?;
                r#""include-xids" '1', "include-timestamp" '1', "skip-empty-xacts" '1'"#.to_owned()
            }
        };
        log.start_replication(slot, &options).await
    }

    /// Builds the message that truncates the table of a row. `start` is the start of the row's message.
    pub(super) fn truncate_in_place_of(self, start: &[u8]) -> Option<Vec<u8>> {
        match (self, start) {
            (Self::PgOutput, [b'I' | b'U' | b'D', rest @ ..]) => {
                Some([b"T\0\0\0\x01\0", rest.get(..4)?].concat())
            }
            (Self::PgOutput, _) => None,
            (Self::TestDecoding, _) if start.starts_with(b"message: ") => Some(start.to_vec()),
            (Self::TestDecoding, _) => {
                let text = String::from_utf8_lossy(start);
                let ends = [": INSERT: ", ": UPDATE: ", ": DELETE: "].map(|command| text.find(command));
                let table = &text[..ends.into_iter().flatten().min()?];
                Some(format!("{table}: TRUNCATE: (no-flags)").into_bytes())
            }
        }
    }

    /// Decodes one message. Returns `None` if it is not understood.
    pub(super) fn message(self, decoder: &mut Decoder, bytes: &[u8]) -> Option<Message> {
        if self == Self::PgOutput {
            return decoder.message(bytes);
        }
        let text = String::from_utf8_lossy(bytes);
        // Applications write these with `pg_logical_emit_message`.
        if text.starts_with("message: ") {
            return Some(Message::Changes(Vec::new()));
        }
        Some(match test_decoding::message(&text)? {
            test_decoding::Message::Begin => Message::Begin {
                xid: text.strip_prefix("BEGIN ")?.parse().ok()?,
            },
            test_decoding::Message::Commit { at_us } => Message::Commit { at_us },
            test_decoding::Message::Changes(changes) => Message::Changes(changes),
        })
    }
}

#[cfg(test)]
mod tests {
    use changes::{Change, Table};

    use super::{Decoder, Message, Plugin};

    #[test]
    fn the_start_of_a_row_names_its_table() {
        let mut decoder = Decoder::default();
        decoder
            .message(b"R\0\0\0\x07public\0files\0d\0\0")
            .expect("valid");
        for (plugin, start) in [
            (Plugin::PgOutput, &b"U\0\0\0\x07N\0"[..]),
            (
                Plugin::TestDecoding,
                b"table public.files: UPDATE: body[text]:': INSERT: ",
            ),
        ] {
            let truncate = plugin.truncate_in_place_of(start).expect("a row");
            let table = Table::new(["public", "files"]);
            let expected = Message::Changes(vec![Change::Truncate { table }]);
            assert_eq!(plugin.message(&mut decoder, &truncate), Some(expected));
        }
    }
}

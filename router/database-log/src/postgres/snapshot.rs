//! Shows which transactions other sessions can see.
//!
//! PostgreSQL sends a transaction as soon as its commit is in the log. It becomes visible later, above all if
//! it waits for a synchronous replica. A client that misses a key meanwhile reads the old row.

use std::io;

use super::connection::Connection;

/// The transactions that had ended at one moment. IDs have 32 bits and wrap around.
#[derive(Debug)]
pub(super) struct Snapshot {
    /// No transaction from this one on had ended.
    end: u32,
    running: Vec<u32>,
}

impl Snapshot {
    pub(super) async fn read(queries: &mut Connection) -> io::Result<Self> {
        let text = queries.value("SELECT txid_current_snapshot()").await?;
        Self::parse(&text).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Parses `xmin:xmax:running,running`.
    fn parse(text: &str) -> Option<Self> {
        let xid = |text: &str| u32::try_from(text.parse::<u64>().ok()? & u64::from(u32::MAX)).ok();
        let (end, running) = text.split_once(':')?.1.split_once(':')?;
        Some(Self {
            end: xid(end)?,
            running: running.split_terminator(',').map(xid).collect::<Option<_>>()?,
        })
    }

    pub(super) fn has_ended(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.end).cast_signed() < 0 && !self.running.contains(&xid)
    }

    pub(super) fn running(&self) -> &[u32] {
        &self.running
    }
}

#[cfg(test)]
mod tests {
    use super::Snapshot;

    #[test]
    fn transaction_ids_wrap_around() {
        let snapshot = Snapshot::parse("4294967290:4294967301:4294967290,4294967299").expect("valid");
        for (xid, has_ended) in [
            (u32::MAX - 5, false),
            (u32::MAX, true),
            (3, false),
            (4, true),
            (5, false),
        ] {
            assert_eq!(snapshot.has_ended(xid), has_ended, "{xid}");
        }
        assert!(Snapshot::parse("7:7:").expect("valid").has_ended(6));
    }
}

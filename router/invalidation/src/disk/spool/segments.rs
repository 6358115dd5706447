//! The append-only files (segments) with one server's pending deletes. A file is removed when all its deletes
//! are applied.

use std::io;
use std::path::PathBuf;

use host::disk::{Files, Survives};

use crate::disk::record::{HEAD_BYTES, Record};

/// A segment of this size takes no more records.
const SEGMENT_MAX_BYTES: u64 = 8 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Segments {
    directory: PathBuf,
    header: Vec<u8>,
    /// The server's segment files, oldest first.
    all: Vec<Segment>,
    /// Whether this process created the newest segment file, and so may append to it.
    is_open: bool,
    next_number: u64,
}

#[derive(Debug)]
pub(super) struct Segment {
    pub path: PathBuf,
    pub length: u64,
    /// The highest sequence number in this segment file.
    pub highest: u64,
}

impl Segments {
    pub(super) fn new(directory: PathBuf, server: &str) -> Self {
        let mut header = Vec::new();
        let replica = server.as_bytes();
        Record::Of { replica }.write(&mut header);
        Self {
            directory,
            header,
            all: Vec::new(),
            is_open: false,
            next_number: 1,
        }
    }

    pub(crate) fn are_of(&self, server: &str) -> bool {
        self.header[HEAD_BYTES..] == *server.as_bytes()
    }

    /// Adopts the segment files that an earlier router process left.
    pub(super) fn found(self, all: Vec<Segment>, next_number: u64) -> Self {
        Self {
            all,
            next_number,
            ..self
        }
    }

    /// Appends records whose highest sequence number is `highest`. After an error, none of them is there.
    pub(crate) fn append(&mut self, files: &dyn Files, records: &[u8], highest: u64) -> io::Result<()> {
        if let Some(newest) = self.all.last_mut()
            && self.is_open
            && newest.length < SEGMENT_MAX_BYTES
        {
            files.append(&newest.path, records, Survives::PowerFailure)?;
            newest.length += records.len() as u64;
            newest.highest = newest.highest.max(highest);
            return Ok(());
        }
        files.create_folder(&self.directory)?;
        let path = self.directory.join(format!("{:08}.debt", self.next_number));
        let bytes = [&self.header, records].concat();
        files.append(&path, &bytes, Survives::PowerFailure)?;
        let length = bytes.len() as u64;
        self.all.push(Segment {
            path,
            length,
            highest,
        });
        self.is_open = true;
        self.next_number += 1;
        Ok(())
    }

    /// Removes the segments that hold no entry after `sequence`.
    pub(crate) fn replayed(&mut self, files: &dyn Files, sequence: u64) {
        // Remove the oldest file first. Otherwise a crash could keep a pending delete and lose the later record
        // that marks it as applied.
        while let Some(oldest) = self.all.first() {
            if oldest.highest > sequence || files.remove(&oldest.path).is_err() {
                return;
            }
            self.all.remove(0);
        }
    }

    /// The highest sequence number in the files.
    pub(crate) fn highest(&self) -> u64 {
        self.all.iter().map(|segment| segment.highest).max().unwrap_or(0)
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.all.iter().map(|segment| segment.length).sum()
    }
}

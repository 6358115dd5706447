//! What the reasons of misses need from a `cache-node`: what its sample of keys knows.

use std::fmt::Write as _;
use std::io;

use miss_reason::{Finding, KeyHash, Note, Tick};

use control::observer::Line;

/// The most hashes in one question. Its line then stays below the 2,048 bytes that servers take.
const HASHES_PER_LINE: usize = 100;

/// How far a router has read the sample of a node, on the node's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Bookmark {
    /// The notes from before this time were read.
    since: Tick,
    /// The place at which an unfinished pass goes on, and when that pass began.
    rest: Option<(u64, Tick)>,
}

impl Bookmark {
    /// Whether the whole sample was read once.
    pub(crate) fn has_read_all(&self) -> bool {
        self.since > Tick(0)
    }

    pub(crate) const fn has_rest(&self) -> bool {
        self.rest.is_some()
    }
}

fn hexadecimal(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// What a node has found at the last miss of each key.
pub(super) async fn findings(line: &mut Line, hashes: &[KeyHash]) -> io::Result<Vec<Finding>> {
    let mut questions = String::new();
    let mut findings = Vec::new();
    for some in hashes.chunks(HASHES_PER_LINE) {
        questions += "stats findings";
        some.iter()
            .for_each(|hash| _ = write!(questions, " {:x}", hash.bits()));
        questions += "\r\n";
    }
    line.ask(questions.as_bytes()).await?;
    for _ in hashes.chunks(HASHES_PER_LINE) {
        let read = |digit: u8| Finding::from_number(digit.wrapping_sub(b'0').into());
        line.reply(|_, digits| findings.extend(digits.bytes().map(read)))
            .await?;
    }
    Ok(findings)
}

/// Reads the next part of the notes that a node has made since `bookmark`, and passes them to `each` on the clock
/// that shows `now`. Returns their number.
pub(super) async fn notes(
    line: &mut Line,
    bookmark: &mut Bookmark,
    level: u32,
    now: Tick,
    mut each: impl FnMut(KeyHash, Note),
) -> io::Result<usize> {
    let first = bookmark.rest.map_or(0, |(place, _)| place);
    let question = format!("stats sample {:x} {level:x} {first:x}\r\n", bookmark.since.0);
    line.ask(question.as_bytes()).await?;
    let mut theirs = Tick(0);
    let mut next = None;
    let mut count = 0;
    line.reply(
        |name, value| match (name, hexadecimal(name), hexadecimal(value)) {
            ("now", _, Some(tick)) => theirs = Tick(u32::try_from(tick).unwrap_or(u32::MAX)),
            ("next", _, place) => next = place,
            (_, Some(hash), Some(note)) => {
                count += 1;
                // The node counts whole seconds. A note must not seem younger than it is.
                each(
                    KeyHash::from_bits(hash),
                    Note::from_bits(note).shifted(theirs, now.minus(1)),
                );
            }
            _ => {}
        },
    )
    .await?;
    let began = bookmark.rest.map_or(theirs, |(_, began)| began);
    bookmark.rest = next.map(|place| (place, began));
    if next.is_none() {
        bookmark.since = began;
    }
    Ok(count)
}

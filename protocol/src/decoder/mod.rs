//! Incremental decoders for text protocol requests and replies. The input may arrive in pieces of any size.

mod request;
mod response;

pub use request::{RequestDecoder, Step, request};
pub use response::{ResponseDecoder, ResponseStep, responses};

/// A line at the start of some input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Line<'a> {
    /// The line without its line ending.
    text: &'a [u8],
    /// The length of the line, including its line ending.
    wire_len: usize,
}

/// Finds the first line in `input`, which ends in CR LF or a bare LF. The first `searched` bytes are known to
/// contain no LF.
#[inline]
fn line(input: &[u8], searched: usize) -> Option<Line<'_>> {
    let lf = searched + memchr::memchr(b'\n', input.get(searched..)?)?;
    let text = input.get(..lf)?;
    Some(Line {
        text: text.strip_suffix(b"\r").unwrap_or(text),
        wire_len: lf + 1,
    })
}

/// The result of looking for a data block and its closing CR LF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Block<'a> {
    /// The data block has arrived completely.
    Whole { data: &'a [u8], end: usize },
    /// The data block is not followed by CR LF at its declared length.
    Bad { end: usize },
    /// This many bytes of the data block have not arrived yet.
    Missing(usize),
}

/// Looks for a data block of `len` bytes and its closing CR LF, starting at offset `start` of the input.
#[inline]
fn block(input: &[u8], start: usize, len: usize) -> Block<'_> {
    let end = start + len + 2;
    match input.get(start..end) {
        Some([data @ .., b'\r', b'\n']) => Block::Whole { data, end },
        Some(_) => Block::Bad { end },
        None => Block::Missing(end - input.len()),
    }
}

//! Takes the first values from a long reply before its end has arrived.

use super::{Pipeline, Tag, ValueAt};

/// The beginning of the reply to a get of several keys.
#[derive(Debug)]
pub struct FirstValues<T> {
    /// The request's tag from before the split.
    pub tag: T,
    pub is_given_up: bool,
    /// How many of its keys are answered, and these keys with spaces between them.
    pub keys: usize,
    pub note: Vec<u8>,
    pub values: Vec<ValueAt>,
    /// The caller must drop this many bytes of its input.
    pub len_bytes: usize,
}

/// Call it after [`ParsedReply::NeedMore`](super::ParsedReply::NeedMore). The request stays outstanding with its other
/// keys, and `shorten` gets its tag and the number of keys that it loses.
pub fn split_reply<T: Tag, At>(
    pipeline: &mut Pipeline<T, At>,
    shorten: impl FnOnce(&mut T, usize),
) -> Option<FirstValues<T>> {
    let entry = pipeline.entries.front_mut()?;
    let note_len = u32::try_from(pipeline.note_at).ok();
    let note_len = note_len.filter(|note_len| (1..entry.note_len).contains(note_len))?;
    let first = FirstValues {
        tag: entry.tag,
        is_given_up: pipeline.given_up > 0,
        keys: std::mem::take(&mut pipeline.keys_passed) as usize,
        note: pipeline.notes.head(note_len - 1).to_vec(),
        values: std::mem::take(&mut pipeline.values),
        len_bytes: std::mem::take(&mut pipeline.scanned),
    };
    shorten(&mut entry.tag, first.keys);
    entry.note_len -= note_len;
    pipeline.notes.drop_head(note_len);
    pipeline.note_at = 0;
    if first.is_given_up {
        pipeline.given_up_notes -= note_len as usize;
    }
    Some(first)
}

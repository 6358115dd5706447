//! Invariant checks for the binary protocol's request decoder.

use super::Cut;
use crate::binary::{RequestDecoder, Step};
use crate::limits::RequestLimits;

/// Decodes `input` and returns a description of each step except skipped data. Also returns whether the input
/// ends inside a request.
fn frames(input: &[u8], limits: RequestLimits, cut: Cut) -> (Vec<String>, bool) {
    let mut decoder = RequestDecoder::new(limits);
    let mut found = Vec::new();
    let mut start = 0;
    let mut awaited = 0;
    for end in cut.ends(input.len()) {
        loop {
            let bytes = &input[start..end];
            let step = decoder.next(bytes);
            let consumed = match step {
                Step::NeedMore { additional } => {
                    assert!(additional > 0, "asked for nothing more at {start}");
                    assert!(
                        additional <= limits.value_len_bytes + 8192,
                        "asked for {additional}"
                    );
                    awaited = end + additional;
                    break;
                }
                Step::Close { answer } => {
                    found.push(format!("close {answer:?}"));
                    return (found, false);
                }
                Step::Skipped { consumed } => consumed,
                Step::Request { request, consumed } => {
                    found.push(format!("{request:?}"));
                    consumed
                }
                Step::Reject {
                    tag,
                    status,
                    outdated,
                    consumed,
                } => {
                    found.push(format!("{tag:?} {status:?} {outdated:?}"));
                    consumed
                }
            };
            assert!(
                end >= awaited,
                "something at {end} although {awaited} was awaited"
            );
            assert!(
                consumed > 0 && consumed <= bytes.len(),
                "consumed {consumed} of {}",
                bytes.len()
            );
            start += consumed;
        }
    }
    (found, start < input.len())
}

/// Checks that the decoder does not panic on `input`, and gives the same results however the input is split.
///
/// # Panics
/// Panics if a check fails.
pub fn check_frames(input: &[u8]) {
    let small = RequestLimits {
        value_len_bytes: 10,
        ..RequestLimits::default()
    };
    for limits in [RequestLimits::default(), small] {
        let whole = frames(input, limits, Cut::Whole);
        let seed = input.iter().fold(input.len() as u64, |seed, byte| {
            seed.rotate_left(5) ^ u64::from(*byte)
        });
        for cut in [Cut::Bytes, Cut::Random(seed)] {
            assert_eq!(whole, frames(input, limits, cut), "{cut:?}, {limits:?}");
        }
    }
}

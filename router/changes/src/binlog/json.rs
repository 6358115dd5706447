//! Prints MySQL's binary JSON. The format is described in `json_binary.h` of MySQL's source.

use super::bytes::Bytes;
use super::number;

/// MySQL's limit for the nesting of arrays and objects.
const DEPTH_MAX: usize = 100;

/// Prints a document, and stops soon after `limit` bytes. Returns `None` if it contains a value of an SQL type,
/// such as a date.
pub(super) fn printed(raw: &[u8], limit: usize) -> Option<String> {
    let Some((kind, value)) = raw.split_first() else {
        return Some("null".to_owned());
    };
    let out = String::new();
    let mut printer = Printer { out, limit };
    printer.value(*kind, Bytes(value), 0)?;
    Some(printer.out)
}

struct Printer {
    out: String,
    limit: usize,
}

impl Printer {
    fn value(&mut self, kind: u8, mut bytes: Bytes<'_>, depth: usize) -> Option<()> {
        let text = match kind {
            0..=3 if depth < DEPTH_MAX => return self.members(kind, bytes, depth),
            4 => (*["null", "true", "false"].get(usize::from(bytes.u8()?))?).to_owned(),
            5 => bytes.u16()?.cast_signed().to_string(),
            6 => bytes.u16()?.to_string(),
            7 => bytes.u32()?.cast_signed().to_string(),
            8 => bytes.u32()?.to_string(),
            9 => bytes.uint(8)?.cast_signed().to_string(),
            10 => bytes.uint(8)?.to_string(),
            11 => {
                let text = number::double(f64::from_bits(bytes.uint(8)?))?;
                if text.contains(['.', 'e']) {
                    text
                } else {
                    text + ".0"
                }
            }
            12 => {
                // The length has seven bits in each byte. The top bit is set if another byte follows.
                let count = bytes.0.iter().take(4).position(|byte| *byte < 0x80)? + 1;
                let digits = bytes.take(count)?.iter().rev();
                let length = digits.fold(0, |length, byte| length << 7 | usize::from(byte & 0x7F));
                string(bytes.take(length)?)?
            }
            _ => return None,
        };
        self.out.push_str(&text);
        Some(())
    }

    /// Prints an object (0, 1) or an array (2, 3). The odd kinds have offsets of four bytes, the others of two.
    fn members(&mut self, kind: u8, whole: Bytes<'_>, depth: usize) -> Option<()> {
        let is_object = kind < 2;
        let width = if kind & 1 == 1 { 4 } else { 2 };
        let at = |offset: u64| Some(Bytes(whole.0.get(usize::try_from(offset).ok()?..)?));
        let mut entries = whole;
        let count = usize::try_from(entries.uint(width)?).ok()?;
        entries.take(width)?;
        let mut keys = Bytes(entries.take(if is_object {
            count.checked_mul(width + 2)?
        } else {
            0
        })?);
        self.out.push(if is_object { '{' } else { '[' });
        for place in 0..count {
            if self.out.len() > self.limit {
                break;
            }
            self.out.push_str(if place > 0 { ", " } else { "" });
            if is_object {
                let key = at(keys.uint(width)?)?.take(usize::from(keys.u16()?))?;
                self.out.push_str(&(string(key)? + ": "));
            }
            let kind = entries.u8()?;
            let mut entry = Bytes(entries.take(width)?);
            let is_in_entry = matches!(kind, 4..=6) || width == 4 && matches!(kind, 7 | 8);
            let value = if is_in_entry {
                entry
            } else {
                at(entry.uint(width)?)?
            };
            self.value(kind, value, depth + 1)?;
        }
        self.out.push(if is_object { '}' } else { ']' });
        Some(())
    }
}

fn string(text: &[u8]) -> Option<String> {
    serde_json::to_string(std::str::from_utf8(text).ok()?).ok()
}

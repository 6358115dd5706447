//! Writes keys as text that a person can read and paste, and reads that text back.
//!
//! A byte that is no visible letter becomes `\xNN`. So does a backslash that would look like the start of such an
//! escape. All other backslashes stay, because PHP's class names have many.

/// Whether a terminal would obey the character, hide it, or reorder the text around it.
#[must_use]
pub fn is_unsafe(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// The byte of the escape with which `text` begins.
fn escaped(text: &[u8]) -> Option<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let [b'\\', b'x', high, low, ..] = text else {
        return None;
    };
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// The text of a key.
#[must_use]
pub fn write(key: &[u8]) -> String {
    let mut out = String::new();
    let escape =
        |out: &mut String, bytes: &[u8]| out.extend(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
    for chunk in key.utf8_chunks() {
        let text = chunk.valid();
        for (at, letter) in text.char_indices() {
            let rest = &text.as_bytes()[at..];
            // `hearth delete` would take a star at the end for a wildcard.
            let is_last_star = rest == b"*" && chunk.invalid().is_empty();
            match is_unsafe(letter) || letter.is_whitespace() || escaped(rest).is_some() || is_last_star {
                true => escape(&mut out, &rest[..letter.len_utf8()]),
                false => out.push(letter),
            }
        }
        escape(&mut out, chunk.invalid());
    }
    out
}

/// The key that a text stands for.
#[must_use]
pub fn read(text: &str) -> Vec<u8> {
    let mut key = Vec::new();
    let mut rest = text.as_bytes();
    while let Some(first) = rest.first() {
        let (byte, length) = escaped(rest).map_or((*first, 1), |byte| (byte, 4));
        key.push(byte);
        rest = &rest[length..];
    }
    key
}

#[cfg(test)]
mod tests {
    use super::{read, write};

    #[test]
    fn a_key_is_shown_as_typed_where_that_is_safe() {
        for (key, text) in [
            ("café:メニュー".as_bytes(), "café:メニュー"),
            (br#"App\Models\User:"1""#, r#"App\Models\User:"1""#),
            (b"a b\x1b\xff", r"a\x20b\x1b\xff"),
            (br"\x41", r"\x5cx41"),
            (b"a*b*", r"a*b\x2a"),
        ] {
            assert_eq!(write(key), text);
        }
        assert_eq!(read(r"caf\xC3\xa9"), "café".as_bytes());
    }

    #[test]
    fn every_key_is_read_back() {
        let parts: [&[u8]; 9] = [
            b"\\",
            b"x",
            b"4",
            b"c",
            b"\xc3",
            b"\xa9",
            b" ",
            b"*",
            "\u{202e}".as_bytes(),
        ];
        for number in 0..parts.len().pow(5) {
            let digits = (0..5).map(|place| number / parts.len().pow(place) % parts.len());
            let key = Vec::from_iter(digits.flat_map(|digit| parts[digit]).copied());
            assert_eq!(read(&write(&key)), key);
        }
    }
}

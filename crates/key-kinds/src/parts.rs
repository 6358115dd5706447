//! Divides one key into parts, and tells words from identifiers by their looks.

/// The bytes that end a part, beside the delimiter.
const fn is_separator(byte: u8) -> bool {
    matches!(byte, b':' | b'/' | b'_' | b'-' | b'.' | b'|' | b'#' | b'@')
}

/// A longer part is an identifier.
const WORD_LEN_MAX: usize = 40;
/// From this length on, the vowels of a part show whether it consists of words.
const LONG_PART_LEN: usize = 20;

/// The end of the part that begins at `from`, with its separator. `None` for the last part of a key.
pub(crate) fn part_end(key: &[u8], from: usize, delimiter: u8) -> Option<usize> {
    let ends = |byte: &u8| *byte == delimiter || is_separator(*byte);
    Some(from + key.get(from..)?.iter().position(ends)? + 1)
}

/// Whether vowels make up less than a quarter of a text, or it has seven other bytes in a row.
fn lacks_vowels(text: &[u8]) -> bool {
    let is_vowel = |byte: &u8| b"aeiouy".contains(&byte.to_ascii_lowercase());
    4 * text.iter().copied().filter(is_vowel).count() < text.len()
        || text.split(is_vowel).any(|others| others.len() >= 7)
}

/// Whether a part is a number, a hash or a random text. `v2`, `oauth2` and `sha256` are words.
fn is_identifier(part: &[u8]) -> bool {
    let digits = part.iter().filter(|byte| byte.is_ascii_digit()).count();
    let turns = || {
        let pairs = part.windows(2);
        pairs
            .filter(|pair| pair[0].is_ascii_digit() != pair[1].is_ascii_digit())
            .count()
    };
    let is_hex = || part.iter().all(u8::is_ascii_hexdigit);
    match digits {
        _ if part.len() > WORD_LEN_MAX => true,
        _ if part.len() >= LONG_PART_LEN && part.is_ascii() && lacks_vowels(part) => true,
        0 => part.len() >= 8 && is_hex(),
        1..=3 => digits == part.len() || part.len() >= 4 && is_hex() || turns() >= 3,
        _ => true,
    }
}

/// The length of the word in a part such as `user17`.
fn word_before_number(part: &[u8]) -> Option<usize> {
    let (word, number) = part.split_at(part.iter().position(|byte| !byte.is_ascii_alphabetic())?);
    let is_word = word.len() >= 3 && !word.iter().all(u8::is_ascii_hexdigit);
    (is_word && number.iter().all(u8::is_ascii_digit)).then_some(word.len())
}

/// Where the first e-mail address of a key may begin. That is after the last byte which addresses do not have.
fn address_start(key: &[u8]) -> Option<usize> {
    let is_in_domain = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let is_domain = |rest: &[u8]| {
        let domain = &rest[..rest.iter().take_while(is_in_domain).count()];
        (domain.windows(2)).any(|pair| pair[0] == b'.' && pair[1].is_ascii_alphabetic())
    };
    let at = (1..key.len()).find(|at| match &key[*at..] {
        [b'@', rest @ ..] | [b'%', b'4', b'0', rest @ ..] => is_domain(rest),
        _ => false,
    })?;
    let before = key[..at]
        .iter()
        .rposition(|byte| matches!(byte, b':' | b'/' | b'|' | b'#'));
    Some(before.map_or(0, |place| place + 1))
}

/// The part of a key before its first e-mail address.
pub(crate) fn without_address(key: &[u8]) -> &[u8] {
    &key[..address_start(key).unwrap_or(key.len())]
}

/// The end of the name that begins at `from`: the next delimiter, or without one the next separator. The name ends
/// earlier before an identifier. `None` if it would have no word.
pub(crate) fn name_end(key: &[u8], from: usize, delimiter: u8) -> Option<usize> {
    // One person can have many keys, so their number does not keep an address out of the names.
    let key = Some(without_address(key)).filter(|key| key.len() > from)?;
    let mut start = from;
    let mut named = None;
    loop {
        let end = part_end(key, start, delimiter);
        let part = &key[start..end.map_or(key.len(), |end| end - 1)];
        // An empty part or a version, as in Django's `:1:`, says nothing about the kind.
        let is_blank = matches!(part, [] | [b'0'..=b'9']) && named.is_none();
        match end {
            Some(end) if is_blank => start = end,
            Some(end) if !is_identifier(part) => {
                if key[end - 1] == delimiter || !key[end..].contains(&delimiter) {
                    return Some(end);
                }
                start = end;
                named = Some(end);
            }
            _ => return named.or_else(|| Some(start + word_before_number(part)?)),
        }
    }
}

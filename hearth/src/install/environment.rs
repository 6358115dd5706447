//! The member's options in the service's environment file.
//!
//! systemd decodes them twice: it reads the value of `SERVE_FLAGS` by the rules of `EnvironmentFile=` (systemd.exec(5)),
//! and then splits it into words by those of "Command lines" (systemd.service(5)). It expands nothing in either step. A
//! shell that reads the file gets the same value.

use std::ffi::OsString;
use std::iter::Peekable;
use std::ops::Range;
use std::str::CharIndices;

const VARIABLE: &str = "SERVE_FLAGS";
/// A backslash escapes only these between the double quotes of a value.
const ESCAPED_IN_VALUE: [char; 4] = ['"', '\\', '`', '$'];

type Characters<'t> = Peekable<CharIndices<'t>>;

/// The words of a command line, unless the file cannot hold one of them.
pub(super) fn storable(args: &[OsString]) -> Result<Vec<String>, String> {
    // systemd also refuses Unicode's noncharacters.
    let is_text = |letter: char| {
        !letter.is_control()
            && !matches!(letter, '\u{fdd0}'..='\u{fdef}')
            && u32::from(letter) & 0xfffe != 0xfffe
    };
    let word = |arg: &OsString| match arg.to_str() {
        Some(word) if word.chars().all(is_text) => Ok(word.to_owned()),
        _ => Err(format!(
            "the service's options must be printable text on one line, and {arg:?} is not"
        )),
    };
    args.iter().map(word).collect()
}

/// The arguments that `hearth serve` gets from the file `text`.
pub(super) fn words(text: &str) -> Vec<String> {
    assignments(text)
        .last()
        .map(|(_, value)| split(value))
        .unwrap_or_default()
}

/// The file `text` with these arguments. Its comments and other variables stay.
pub(super) fn with_words(text: &str, words: &[String]) -> String {
    let mut rest = without_words(text);
    if !rest.is_empty() && !rest.ends_with('\n') {
        rest.push('\n');
    }
    let value = Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ");
    format!("{rest}{VARIABLE}=\"{}\"\n", escaped(&value, &ESCAPED_IN_VALUE))
}

pub(super) fn without_words(text: &str) -> String {
    let mut text = text.to_owned();
    for (lines, _) in assignments(&text).into_iter().rev() {
        text.replace_range(lines, "");
    }
    text
}

fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/=@%+".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", escaped(word, &['\'', '\\']))
    }
}

fn escaped(text: &str, special: &[char]) -> String {
    let mut result = String::new();
    for letter in text.chars() {
        if special.contains(&letter) {
            result.push('\\');
        }
        result.push(letter);
    }
    result
}

/// The lines and the value of each assignment to [`VARIABLE`]. The last one counts.
fn assignments(text: &str) -> Vec<(Range<usize>, String)> {
    let mut found = Vec::new();
    let mut letters = text.char_indices().peekable();
    while let Some(&(start, _)) = letters.peek() {
        let line = text[start..].split('\n').next().unwrap_or_default();
        let is_comment = line.trim_start().starts_with(['#', ';']);
        let Some((name, _)) = line.split_once('=').filter(|_| !is_comment) else {
            letters.find(|(_, letter)| *letter == '\n');
            continue;
        };
        letters.find(|(_, letter)| *letter == '=');
        let value = value(&mut letters);
        if name.trim() == VARIABLE {
            let end = letters.peek().map_or(text.len(), |(end, _)| *end);
            found.push((start..end, value));
        }
    }
    found
}

/// Reads a value and the end of its line. Quotes are special only until the first letter outside them.
fn value(letters: &mut Characters<'_>) -> String {
    let mut next = || letters.next().map(|(_, letter)| letter);
    let mut value = String::new();
    let mut quote = None;
    let mut is_bare = false;
    while let Some(letter) = next() {
        match (quote, letter) {
            (None, '\n') => break,
            (None, ' ' | '\t' | '\r') if !is_bare => {}
            (None, '"' | '\'') if !is_bare => quote = Some(letter),
            (None, '\\') => {
                is_bare = true;
                value.extend(next().filter(|next| *next != '\n'));
            }
            (None, _) => {
                is_bare = true;
                value.push(letter);
            }
            (Some(open), _) if letter == open => quote = None,
            (Some('"'), '\\') => match next() {
                None | Some('\n') => {}
                Some(next) if ESCAPED_IN_VALUE.contains(&next) => value.push(next),
                Some(next) => value.extend(['\\', next]),
            },
            (Some(_), _) => value.push(letter),
        }
    }
    value
}

/// Unlike in a shell, a backslash also escapes between single quotes.
fn split(value: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = value.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (_, '\\') => word.get_or_insert_default().extend(letters.next()),
            (None, ' ' | '\t' | '\n' | '\r') => words.extend(word.take()),
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (Some(open), _) if letter == open => quote = None,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt as _;

    use super::{storable, with_words, without_words, words};

    #[test]
    fn any_printable_word_comes_back_unchanged() {
        let given = [
            "-m",
            "",
            "a  b",
            "it's",
            "\"",
            "\\",
            "\\'",
            "$HOME ${A} `id` %n; #ü",
        ]
        .map(str::to_owned);
        assert_eq!(words(&with_words("", &given)), given);
        let usual = ["--join", "a,b", "--router-args", "-t 2"].map(str::to_owned);
        assert_eq!(
            with_words("", &usual),
            "SERVE_FLAGS=\"--join a,b --router-args '-t 2'\"\n"
        );
    }

    #[test]
    fn a_file_that_was_written_by_hand_is_read_as_systemd_reads_it() {
        for (text, expected) in [
            (include_str!("../../../ops/package/hearth.default"), ""),
            (
                "SERVE_FLAGS=-m 5 --router-args '-t 2'\r\n",
                "-m|5|--router-args|-t 2",
            ),
            ("  SERVE_FLAGS = '-m 5 \"a b\"'", "-m|5|a b"),
            ("SERVE_FLAGS=\"-m \\\n  5\n-t 1\"\nA=b", "-m|5|-t|1"),
            ("SERVE_FLAGS=-m \\\n5", "-m|5"),
            ("SERVE_FLAGS=a\n# it's\nSERVE_FLAGS=b\n;SERVE_FLAGS=c", "b"),
            ("A='\nSERVE_FLAGS=a\n'\nMY_SERVE_FLAGS=b", ""),
        ] {
            assert_eq!(words(text).join("|"), expected, "{text}");
        }
    }

    #[test]
    fn comments_and_other_variables_stay() {
        let text = "# mine\nSERVE_FLAGS=\"-m\n1\"\nPGPASSWORD='a\"b'\nSERVE_FLAGS=x\nB=ü";
        let rest = "# mine\nPGPASSWORD='a\"b'\nB=ü";
        assert_eq!(without_words(text), rest);
        assert_eq!(
            with_words(text, &["-m2".to_owned()]),
            format!("{rest}\nSERVE_FLAGS=\"-m2\"\n")
        );
    }

    #[test]
    fn a_word_that_the_file_cannot_hold_is_refused() {
        assert!(storable(&["ü '\"".into()]).is_ok());
        for word in ["a\nB=c".into(), "\u{ffff}".into(), OsString::from_vec(vec![0xff])] {
            assert!(storable(&[word]).unwrap_err().contains("printable"));
        }
    }
}

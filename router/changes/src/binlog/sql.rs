//! Splits an SQL statement into words, names and signs, and drops its comments.

use crate::row::Table;

/// The parts of `sql_mode` that change how a statement is split.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Mode(pub u64);

impl Mode {
    const ANSI_QUOTES: u64 = 1 << 2;
    /// MariaDB then takes `[name]` as a name.
    const MSSQL: u64 = 1 << 10;
    const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

    const fn has(self, bit: u64) -> bool {
        self.0 & bit != 0
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Token<'t> {
    /// A keyword, a number, or a name without quotes.
    Word(&'t str),
    /// A name in quotes.
    Name(String),
    /// A string. Its content does not matter here.
    Text,
    Sign(char),
}

impl Token<'_> {
    /// Whether the token is one of these keywords, which are separated by spaces.
    pub(super) fn is(&self, keywords: &str) -> bool {
        matches!(self, Self::Word(word) if keywords.split(' ').any(|known| known.eq_ignore_ascii_case(word)))
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii()
}

/// Returns the tokens of a statement. The server executes the content of `/*! … */`, so it counts as code.
pub(super) fn tokens(mut text: &str, mode: Mode) -> impl Iterator<Item = Token<'_>> {
    let mut is_in_code_comment = false;
    std::iter::from_fn(move || {
        loop {
            text = text.trim_start_matches(|letter: char| letter.is_ascii() && letter <= ' ');
            let first = text.chars().next()?;
            let is_dashes = text.starts_with("--") && text.as_bytes().get(2).is_none_or(|next| *next <= b' ');
            if let Some(code) = text.strip_prefix("/*!").or_else(|| text.strip_prefix("/*M!")) {
                is_in_code_comment = true;
                let version = code.bytes().take(6).take_while(u8::is_ascii_digit).count();
                text = &code[if version >= 5 { version } else { 0 }..];
            } else if let Some(comment) = text.strip_prefix("/*") {
                text = comment.split_once("*/").map_or("", |(_, rest)| rest);
            } else if is_in_code_comment && let Some(rest) = text.strip_prefix("*/") {
                text = rest;
                is_in_code_comment = false;
            } else if first == '#' || is_dashes {
                text = text.split_once('\n').map_or("", |(_, rest)| rest);
            } else if is_in_word(first) {
                let end = text.find(|letter| !is_in_word(letter)).unwrap_or(text.len());
                let word;
                (word, text) = text.split_at(end);
                return Some(Token::Word(word));
            } else {
                text = &text[1..];
                return Some(match first {
                    '`' => Token::Name(quoted(&mut text, '`', None)),
                    '"' if mode.has(Mode::ANSI_QUOTES) => Token::Name(quoted(&mut text, '"', None)),
                    '[' if mode.has(Mode::MSSQL) => Token::Name(quoted(&mut text, ']', None)),
                    '\'' | '"' => {
                        let escape = (!mode.has(Mode::NO_BACKSLASH_ESCAPES)).then_some('\\');
                        quoted(&mut text, first, escape);
                        Token::Text
                    }
                    sign => Token::Sign(sign),
                });
            }
        }
    })
}

/// Takes the text up to the quote `end`. A doubled quote stands for itself.
pub(super) fn quoted(text: &mut &str, end: char, escape: Option<char>) -> String {
    let mut letters = text.chars();
    let mut content = String::new();
    while let Some(letter) = letters.next() {
        if Some(letter) == escape {
            content.extend(letters.next().map(|escaped| match escaped {
                '0' => '\0',
                'n' => '\n',
                'r' => '\r',
                other => other,
            }));
        } else if letter != end {
            content.push(letter);
        } else if letters.as_str().starts_with(end) {
            content.extend(letters.next());
        } else {
            break;
        }
    }
    *text = letters.as_str();
    content
}

/// The tokens that are not read yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor<'c> {
    pub rest: &'c [Token<'c>],
    /// The default database of the session.
    pub schema: &'c str,
}

impl Cursor<'_> {
    /// Takes the next token if it is one of these keywords.
    pub(super) fn take(&mut self, keywords: &str) -> bool {
        let found = self.rest.first().is_some_and(|token| token.is(keywords));
        self.rest = &self.rest[usize::from(found)..];
        found
    }

    pub(super) fn skip(&mut self, keywords: &str) {
        while self.take(keywords) {}
    }

    pub(super) fn take_sign(&mut self, sign: char) -> bool {
        let found = self.rest.first() == Some(&Token::Sign(sign));
        self.rest = &self.rest[usize::from(found)..];
        found
    }

    pub(super) fn has(&self, keywords: &str) -> bool {
        self.rest.iter().any(|token| token.is(keywords))
    }

    /// Splits the tokens around the first of these keywords that stands outside of parentheses.
    pub(super) fn around(self, keywords: &str) -> (Self, Option<Self>) {
        self.split(|token| token.is(keywords))
    }

    /// The parts between the commas that stand outside of parentheses.
    pub(super) fn list(self) -> impl Iterator<Item = Self> {
        let mut rest = Some(self);
        std::iter::from_fn(move || {
            let part;
            (part, rest) = rest?.split(|token| *token == Token::Sign(','));
            Some(part)
        })
    }

    fn split(self, is_border: impl Fn(&Token<'_>) -> bool) -> (Self, Option<Self>) {
        let mut depth = 0_i64;
        let at = self.rest.iter().position(|token| {
            depth += i64::from(*token == Token::Sign('(')) - i64::from(*token == Token::Sign(')'));
            depth == 0 && is_border(token)
        });
        let part = |rest| Self { rest, ..self };
        match at {
            Some(at) => (part(&self.rest[..at]), Some(part(&self.rest[at + 1..]))),
            None => (self, None),
        }
    }

    pub(super) fn name(&mut self) -> Option<String> {
        let (first, rest) = self.rest.split_first()?;
        let name = match first {
            Token::Word(word) => (*word).to_owned(),
            Token::Name(name) => name.clone(),
            Token::Text | Token::Sign(_) => return None,
        };
        self.rest = rest;
        // The client has sent this name in another encoding than UTF-8.
        (!name.contains(char::REPLACEMENT_CHARACTER)).then_some(name)
    }

    /// Takes `table` or `database.table`.
    pub(super) fn table(&mut self) -> Option<Table> {
        self.take_sign('.');
        let first = self.name()?;
        let parts = match self.take_sign('.') {
            true => vec![first, self.name()?],
            false => vec![self.schema.to_owned(), first],
        };
        Some(Table { parts })
    }
}

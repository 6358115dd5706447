//! Repairs command lines from people, Helm charts and systemd units so that clap can parse them. It handles:
//!
//! - A flag and its value in one argument: `"-m 256"`, `"--extended=modern,track_sizes"`, `"-m 64 -c 1024"`.
//! - An empty argument, such as one from an unset variable.
//! - A value surrounded by spaces, a carriage return or one pair of quotes.
//!
//! A value that is a separate argument is never split, so JSON and lists with spaces stay intact.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Returns the command line in a form that clap accepts. `command` comes from the program's
/// `CommandFactory::command()`. `arguments` starts with the program name.
#[must_use]
pub fn normalize(command: Command, arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    normalize_with(command, arguments, |_flag| false)
}

/// Like [`normalize`], for a program that translates further flags before clap reads them.
///
/// `takes_value` returns whether an argument is such a flag and needs a value. An empty argument behind it is kept.
/// Otherwise the flag would take the next option as its value.
#[must_use]
pub fn normalize_with(
    mut command: Command,
    arguments: impl IntoIterator<Item = OsString>,
    takes_value: fn(&str) -> bool,
) -> Vec<OsString> {
    command.build();
    let mut arguments = arguments.into_iter();
    let mut reader = Reader {
        command: &command,
        read: arguments.next().into_iter().collect(),
        values_expected: 0,
        takes_rest: false,
    };
    for argument in arguments {
        let last = reader.read.last().and_then(|last| last.to_str());
        if argument.to_str().is_some_and(|text| text.trim().is_empty()) && last.is_some_and(takes_value) {
            reader.values_expected = reader.values_expected.max(1);
        }
        match argument.to_str() {
            Some(text) if !reader.takes_rest => reader.argument(text),
            _other => reader.read.push(argument),
        }
    }
    reader.read
}

struct Reader<'a> {
    /// The command whose flags apply: the program, or the current subcommand.
    command: &'a Command,
    read: Vec<OsString>,
    /// How many more arguments may be values of the last flag.
    values_expected: usize,
    /// Whether the remaining arguments pass through unchanged, because they follow `--` or are another
    /// program's command line.
    takes_rest: bool,
}

impl Reader<'_> {
    fn argument(&mut self, text: &str) {
        let trimmed = text.trim();
        if trimmed == "--" {
            self.takes_rest = true;
            return self.read.push(trimmed.into());
        }
        if trimmed.len() > 1 && trimmed.starts_with('-') {
            match self.flags(trimmed) {
                Some((words, values_expected)) => {
                    self.values_expected = values_expected;
                    self.read.extend(words.into_iter().map(OsString::from));
                }
                // Not a known flag: either a negative number, or a mistake that clap will report.
                None => self.value(trimmed),
            }
            return;
        }
        self.value(trimmed);
    }

    /// Handles an argument that is not a flag: a flag's value, a subcommand or a positional argument.
    fn value(&mut self, trimmed: &str) {
        if self.values_expected > 0 {
            self.values_expected -= 1;
            return self.read.push(unquoted(trimmed).into());
        }
        if trimmed.is_empty() {
            return;
        }
        if let Some(subcommand) = self.command.find_subcommand(trimmed) {
            self.command = subcommand;
        } else {
            let mut positionals = self.command.get_positionals();
            self.takes_rest = positionals.any(Arg::is_trailing_var_arg_set);
        }
        self.read.push(unquoted(trimmed).into());
    }

    /// Splits an argument that starts with a flag into words. Also returns how many values the last flag
    /// still expects. `None` for an unknown flag.
    fn flags(&self, text: &str) -> Option<(Vec<String>, usize)> {
        let (flag, name, value) = self.split(text)?;
        let Some(value) = value else {
            return Some((vec![name.to_owned()], values(flag)));
        };
        if let Some(several) = self.several(text) {
            return Some(several);
        }
        if values(flag) == 0 {
            // A value for a flag that takes none, such as `--daemon=yes`. Leave it for clap to report.
            return (!text.contains(char::is_whitespace)).then(|| (vec![text.to_owned()], 0));
        }
        if flag.get_num_args().is_some_and(|count| count.min_values() > 1) {
            let words = value.split_whitespace().map(str::to_owned);
            return Some((std::iter::once(name.to_owned()).chain(words).collect(), 0));
        }
        Some((vec![format!("{name}={}", unquoted(value))], 0))
    }

    /// Splits one argument that holds several flags, such as `-m 64 -c 1024`. Each word must be a known flag
    /// or a flag's value.
    fn several(&self, text: &str) -> Option<(Vec<String>, usize)> {
        let mut words = Vec::new();
        let mut flags = 0;
        let mut expected = 0;
        for word in text.split_whitespace() {
            if let Some((flag, name, value)) = self.split(word) {
                flags += 1;
                expected = value.map_or_else(|| values(flag), |_given| 0);
                words.push(
                    value.map_or_else(|| name.to_owned(), |value| format!("{name}={}", unquoted(value))),
                );
            } else if expected > 0 {
                expected -= 1;
                words.push(unquoted(word).to_owned());
            } else {
                return None;
            }
        }
        (flags > 1).then_some((words, expected))
    }

    /// Splits an argument into the flag it starts with, the flag's name as written, and the attached value.
    fn split<'t>(&self, text: &'t str) -> Option<(&Arg, &'t str, Option<&'t str>)> {
        if text.starts_with("--") {
            let end = name_end(text);
            let flag = self.long(text.get(2..end)?)?;
            return Some((flag, &text[..end], value_in(&text[end..])));
        }
        if !text.starts_with('-') {
            return None;
        }
        // In combined short flags such as `-vvm64`, the first flag that takes a value uses the rest of the
        // argument.
        let mut last = None;
        for (at, letter) in text.char_indices().skip(1) {
            if letter.is_whitespace() || letter == '=' {
                return Some((last?, &text[..at], value_in(&text[at..])));
            }
            let flag = self.short(letter)?;
            let end = at + letter.len_utf8();
            if values(flag) > 0 {
                return Some((flag, &text[..end], value_in(&text[end..])));
            }
            last = Some(flag);
        }
        Some((last?, text, None))
    }

    fn short(&self, letter: char) -> Option<&Arg> {
        self.command.get_arguments().find(|flag| {
            let aliases = flag.get_all_short_aliases().unwrap_or_default();
            flag.get_short() == Some(letter) || aliases.contains(&letter)
        })
    }

    /// Finds a long flag by its full name, an alias or an unambiguous prefix.
    fn long(&self, name: &str) -> Option<&Arg> {
        let names = |flag: &Arg| {
            let aliases = flag.get_all_aliases().unwrap_or_default();
            flag.get_long()
                .into_iter()
                .chain(aliases)
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let mut flags = self.command.get_arguments();
        if let Some(flag) = flags.find(|flag| names(flag).iter().any(|known| known == name)) {
            return Some(flag);
        }
        let begins = |flag: &&Arg| names(flag).iter().any(|known| known.starts_with(name));
        let mut flags = self.command.get_arguments().filter(begins);
        flags
            .next()
            .filter(|_first| !name.is_empty() && flags.next().is_none())
    }
}

/// How many values a flag takes at most.
fn values(flag: &Arg) -> usize {
    if matches!(flag.get_action(), ArgAction::Set | ArgAction::Append) {
        return flag.get_num_args().map_or(1, |count| count.max_values());
    }
    0
}

/// Returns the offset in an argument at which the flag's name ends.
fn name_end(text: &str) -> usize {
    text.find(|c: char| c == '=' || c.is_whitespace())
        .unwrap_or(text.len())
}

/// Extracts the value from the text after a flag's name: `=VALUE`, ` VALUE`, ` = VALUE` or `VALUE`.
fn value_in(rest: &str) -> Option<&str> {
    let rest = rest.trim();
    let value = rest.strip_prefix('=').map(str::trim_start);
    (!rest.is_empty()).then(|| value.unwrap_or(rest))
}

/// Strips one pair of surrounding quotes, which Helm charts and systemd units often leave in.
fn unquoted(value: &str) -> &str {
    let inner = ['"', '\''].into_iter().find_map(|quote| {
        let inner = value.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    });
    inner.unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::{Arg, ArgAction, Command};

    fn program() -> Command {
        let value = |name: &'static str, short| Arg::new(name).long(name).short(short);
        let switch = |name, short| value(name, short).action(ArgAction::Count);
        let run = Command::new("run").arg(Arg::new("file")).arg(value("nodes", 'n'));
        let other = Command::new("bench").arg(
            Arg::new("rest")
                .num_args(0..)
                .trailing_var_arg(true)
                .allow_hyphen_values(true),
        );
        Command::new("program")
            .args([
                value("memory-limit", 'm').visible_alias("memory"),
                value("conn-limit", 'c'),
                value("port", 'p').allow_negative_numbers(true),
                value("extended", 'o').action(ArgAction::Append),
                value("explain", 'e').num_args(2),
                value("config", 'f'),
                switch("verbose", 'v'),
                switch("daemon", 'd'),
            ])
            .subcommands([run, other])
    }

    fn normal(words: &[&str]) -> Vec<String> {
        let words = std::iter::once("program")
            .chain(words.iter().copied())
            .map(OsString::from);
        let read = super::normalize(program(), words);
        read.into_iter()
            .skip(1)
            .map(|word| word.into_string().unwrap())
            .collect()
    }

    #[test]
    fn a_command_line_is_read_as_people_write_it() {
        for (written, read) in [
            (&["-m 256"][..], &["-m=256"][..]),
            (&["-m  256\r"], &["-m=256"]),
            (&["--memory-limit 256"], &["--memory-limit=256"]),
            (&["--memory 256"], &["--memory=256"]),
            (&["--mem = 256"], &["--mem=256"]),
            (
                &["--extended=modern,track_sizes"],
                &["--extended=modern,track_sizes"],
            ),
            (
                &["--extended=\"modern,track_sizes\""],
                &["--extended=modern,track_sizes"],
            ),
            (&["-vvm 64"], &["-vvm=64"]),
            (&["-m256", "-vvm64"], &["-m=256", "-vvm=64"]),
            (&["-p -1"], &["-p=-1"]),
            (&["-m", " 64 "], &["-m", "64"]),
            (&["-m", "'64'"], &["-m", "64"]),
            (&["-m ", "64"], &["-m", "64"]),
            (&["-v ", "", " ", "\r"], &["-v"]),
            (&["-m 64 -c 1024 -v"], &["-m", "64", "-c", "1024", "-v"]),
            (&["-v -d"], &["-v", "-d"]),
            (&["-e get key"], &["-e", "get", "key"]),
            (&["run ", "a.toml\r", "-n 3"], &["run", "a.toml", "-n=3"]),
        ] {
            assert_eq!(normal(written), read, "{written:?}");
        }
    }

    #[test]
    fn an_empty_value_stays_with_its_flag() {
        for (written, read) in [
            (&["--theirs", "", "-v"][..], &["--theirs", "", "-v"][..]),
            (&["--theirs", " \r", "", "-v"], &["--theirs", "", "-v"]),
            (&["--their-switch", "", "-v"], &["--their-switch", "-v"]),
            (&["-f", "", "", "-v"], &["-f", "", "-v"]),
        ] {
            let words = ["program"].iter().chain(written).map(OsString::from);
            let normal = super::normalize_with(program(), words, |flag| flag == "--theirs");
            assert_eq!(normal[1..], *read, "{written:?}");
        }
    }

    #[test]
    fn a_valid_command_line_is_left_unchanged() {
        for words in [
            &["-p", "-1", "-m=5", "--port=7", "-vvd"][..],
            &["--config", r#"{"a": "b c", "d": -1}"#],
            &["--config", "a b -m 3", "-m", ""],
            &["--unknown value", "-x 3", "-1", "-"],
            &["--", "-m 256", ""],
            &["bench", "x", "-m 256", ""],
            &["--daemon=yes", "-e", "get", ""],
            &["-f", "–m", "-e", "get", "--a_b"],
        ] {
            assert_eq!(normal(words), words);
        }
        assert_eq!(
            normal(&[r#"--config {"a": -1, "b": " -v "}"#]),
            [r#"--config={"a": -1, "b": " -v "}"#]
        );
    }
}

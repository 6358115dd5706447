//! The classic and the meta commands of the text protocol.

use crate::command::{CREATED_TTL, Command, Hit, Mode, Outcome, Parsed, Reply, Request, Value};

/// Each meta command sends this opaque token, and its reply must return it.
const OPAQUE: &str = "O7";

pub(crate) fn encode(request: &Request) -> String {
    match request.is_meta {
        true => meta(request),
        false => classic(request),
    }
}

fn classic(request: &Request) -> String {
    let key = request.keys.join(" ");
    let unique = if request.wants_unique { "s" } else { "" };
    match &request.command {
        Command::GetAndTouch(ttl) => format!("gat{unique} {ttl} {key}\r\n"),
        Command::Touch(ttl) => format!("touch {key} {ttl}\r\n"),
        Command::Store(mode, Value { data, flags, ttl }) => {
            let (verb, compared) = match mode {
                Mode::Set => ("set", String::new()),
                Mode::Add => ("add", String::new()),
                Mode::Replace => ("replace", String::new()),
                Mode::Append => ("append", String::new()),
                Mode::Prepend => ("prepend", String::new()),
                Mode::Cas(unique) => ("cas", format!(" {}", unique.number)),
            };
            format!(
                "{verb} {key} {flags} {ttl} {}{compared}\r\n{data}\r\n",
                data.len()
            )
        }
        Command::Delete(_) | Command::Invalidate => format!("delete {key}\r\n"),
        Command::Count {
            delta: delta @ 0.., ..
        } => format!("incr {key} {delta}\r\n"),
        Command::Count { delta, .. } => format!("decr {key} {}\r\n", -delta),
        Command::Get | Command::Lease => format!("get{unique} {key}\r\n"),
    }
}

fn meta(request: &Request) -> String {
    let key = &request.keys[0];
    let unique = if request.wants_unique { " c" } else { "" };
    match &request.command {
        Command::Get => format!("mg {key} v f t{unique} {OPAQUE}\r\n"),
        // Versions of memcached differ in whether `t` is the time before or after `T`.
        Command::GetAndTouch(ttl) => format!("mg {key} v f T{ttl}{unique} {OPAQUE}\r\n"),
        Command::Lease => format!("mg {key} v f c N{CREATED_TTL} {OPAQUE}\r\n"),
        Command::Touch(ttl) => format!("mg {key} T{ttl} {OPAQUE}\r\n"),
        Command::Store(mode, Value { data, flags, ttl }) => {
            let mode = match mode {
                Mode::Set => "MS".to_owned(),
                Mode::Add => "ME".to_owned(),
                Mode::Replace => "MR".to_owned(),
                Mode::Append => "MA".to_owned(),
                Mode::Prepend => "MP".to_owned(),
                Mode::Cas(unique) => format!("C{}", unique.number),
            };
            let length = data.len();
            format!("ms {key} {length} {mode} F{flags} T{ttl}{unique} {OPAQUE}\r\n{data}\r\n")
        }
        Command::Delete(None) => format!("md {key} {OPAQUE}\r\n"),
        Command::Delete(Some(unique)) => format!("md {key} C{} {OPAQUE}\r\n", unique.number),
        Command::Invalidate => format!("md {key} I {OPAQUE}\r\n"),
        Command::Count { delta, initial } => {
            let mode = if *delta < 0 { "MD" } else { "MI" };
            let creates = initial.map(|initial| format!(" N{CREATED_TTL} J{initial}"));
            let creates = creates.unwrap_or_default();
            format!("ma {key} v {mode} D{}{creates}{unique} {OPAQUE}\r\n", delta.abs())
        }
    }
}

struct Lines<'i> {
    input: &'i [u8],
    used: usize,
}

impl<'i> Lines<'i> {
    /// No value of the workload has a line end, so a value is a line too.
    fn next(&mut self) -> Option<&'i str> {
        let rest = &self.input[self.used..];
        let length = rest.windows(2).position(|end| end == b"\r\n")?;
        self.used += length + 2;
        Some(std::str::from_utf8(&rest[..length]).unwrap_or("not text"))
    }
}

pub(crate) fn parse(request: &Request, input: &[u8]) -> Parsed {
    let mut lines = Lines { input, used: 0 };
    let replies = match request.command {
        _ if request.is_meta => vec![meta_reply(&request.command, &mut lines)?],
        Command::Get | Command::GetAndTouch(_) => values(&request.keys, &mut lines)?,
        _ => vec![status(&request.command, lines.next()?).into()],
    };
    Some((replies, lines.used))
}

fn status(command: &Command, line: &str) -> Outcome {
    let is_add = matches!(command, Command::Store(Mode::Add, _));
    match line {
        "STORED" | "DELETED" | "TOUCHED" | "HD" => Outcome::Done,
        "NOT_STORED" | "NS" if is_add => Outcome::Conflict,
        "NOT_STORED" | "NS" | "NOT_FOUND" | "NF" | "EN" => Outcome::Absent,
        "EXISTS" | "EX" => Outcome::Conflict,
        _ if line.starts_with("CLIENT_ERROR cannot increment") => Outcome::NotNumeric,
        _ => (line.trim_end().parse()).map_or_else(|_| Outcome::Error(line.to_owned()), Outcome::Number),
    }
}

fn values(keys: &[String], lines: &mut Lines<'_>) -> Option<Vec<Reply>> {
    let mut replies = vec![Reply::from(Outcome::Absent); keys.len()];
    loop {
        let line = lines.next()?;
        let words: Vec<&str> = line.split(' ').collect();
        let place = keys.iter().position(|key| words.get(1) == Some(&key.as_str()));
        match (&words[..], place) {
            (["END"], _) => return Some(replies),
            (["VALUE", _, flags, _, unique @ ..], Some(place)) => {
                replies[place] = Reply {
                    outcome: Outcome::Hit(Hit {
                        data: lines.next()?.to_owned(),
                        flags: flags.parse().unwrap_or(u32::MAX),
                        ..Hit::default()
                    }),
                    unique: unique.first().and_then(|unique| unique.parse().ok()),
                };
            }
            _ => return Some(vec![Outcome::Error(line.to_owned()).into(); keys.len()]),
        }
    }
}

fn meta_reply(command: &Command, lines: &mut Lines<'_>) -> Option<Reply> {
    let line = lines.next()?;
    let words: Vec<&str> = line.split(' ').collect();
    let flag = |letter| words[1..].iter().find_map(|word| word.strip_prefix(letter));
    let outcome = match words[0] {
        "VA" if matches!(command, Command::Count { .. }) => status(command, lines.next()?),
        // A router answers a failed `mg` with `N` as a miss that has won, with a cas unique that no server has.
        "VA" if flag('W').is_some() && flag('c') == Some("9223372036854775807") => {
            lines.next().map(|_| Outcome::Absent)?
        }
        "VA" => Outcome::Hit(Hit {
            data: lines.next()?.to_owned(),
            flags: flag('f').and_then(|flags| flags.parse().ok()).unwrap_or(u32::MAX),
            left: flag('t').and_then(|left| left.parse().ok()),
            is_stale: Some(flag('X').is_some()),
            has_won: flag('W').is_some(),
        }),
        // memcached before 1.6.19 returns no token with `EN`, and some versions none with `NF`.
        code @ ("EN" | "NF") => status(command, code),
        code @ ("HD" | "NS" | "EX") if words.contains(&OPAQUE) => status(command, code),
        _ => status(command, line),
    };
    let unique = if outcome != Outcome::Absent {
        flag('c').and_then(|unique| unique.parse().ok())
    } else {
        None
    };
    Some(Reply { outcome, unique })
}

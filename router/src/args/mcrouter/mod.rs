//! Translates mcrouter's command line, so that a unit file that starts mcrouter also starts the router.
//!
//! - An option with another name or unit is translated.
//! - An option without effect here is accepted. The log names it once at the start, with the reason.
//! - An option that is not supported is an error that names the alternative.

mod options;

use std::iter::Peekable;
use std::time::Duration;

use options::OptionMapping::{As, FirstProbe, Millis, Moot, MootSwitch, No, Switch, Threads};
use options::{Meant, OPTIONS, PERHAPS_A_NUMBER, SHORT, meant};

/// A command line whose mcrouter options have been translated to the router's own.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct McrouterArgs {
    pub args: Vec<String>,
    /// Notes for the log: options without effect, and values that may surprise.
    pub notes: Vec<String>,
    /// The last value of `--probe-timeout-initial`.
    pub first_probe_after: Duration,
}

/// Times without a unit that were probably meant as seconds.
const LIKE_SECONDS: std::ops::RangeInclusive<u32> = 1..=30;

/// An option of mcrouter, ours for all connections, and ours for the connections to servers.
const CERTIFICATE_OPTIONS: [(&str, &str, &str); 2] = [
    ("--pem-cert-path", "--tls-cert", "--tls-upstream-cert"),
    ("--pem-key-path", "--tls-key", "--tls-upstream-key"),
];

/// The command-line arguments that have not been translated yet.
type Rest<'a> = Peekable<&'a mut dyn Iterator<Item = String>>;

/// Translates the mcrouter options in `args`, which does not contain the program's name.
///
/// # Errors
/// Returns a message that names an unsupported option and its alternative.
pub(super) fn translate(args: impl IntoIterator<Item = String>) -> Result<McrouterArgs, String> {
    let mut args = args.into_iter();
    let args: &mut dyn Iterator<Item = String> = &mut args;
    let mut args = args.peekable();
    let mut into = McrouterArgs::default();
    while let Some(arg) = args.next() {
        if let Some(long) = arg.strip_prefix("--") {
            if long.is_empty() {
                into.args.push(arg);
                into.args.extend(args);
                break;
            }
            let (name, inline) = match long.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (long, None),
            };
            if !into.long(name, inline, &mut args)? {
                into.args.push(arg);
            }
        } else if let Some((letter, attached)) = short(&arg) {
            if !into.short(letter, attached, &mut args)? {
                into.args.push(arg);
            }
        } else {
            into.args.push(arg);
        }
    }
    into.split_certificate_options();
    Ok(into)
}

/// Whether `arg` is an option of mcrouter that takes the next argument as its value.
pub(super) fn takes_value(arg: &str) -> bool {
    let name = match short(arg) {
        Some((letter, None)) if !PERHAPS_A_NUMBER.contains(&letter) => {
            if ['a', 'I', 'p', 's', 't'].contains(&letter) {
                return true;
            }
            SHORT
                .iter()
                .find(|(short, _)| *short == letter)
                .map(|(_, long)| *long)
        }
        _ => arg.strip_prefix("--"),
    };
    OPTIONS.iter().any(|(known, means)| {
        Some(*known) == name && matches!(means, As(_) | Millis(_) | FirstProbe | Threads | Moot(_))
    })
}

/// Splits a short option into its letter and attached value, as in `-X5` or `-X=5`.
fn short(arg: &str) -> Option<(char, Option<String>)> {
    let mut rest = arg.strip_prefix('-')?.chars();
    let letter = rest.next().filter(char::is_ascii_alphabetic)?;
    let rest = rest.as_str();
    let attached = rest.strip_prefix('=').unwrap_or(rest);
    Some((letter, (!rest.is_empty()).then(|| attached.to_owned())))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

impl McrouterArgs {
    /// Translates a one-letter option. Returns false if it is the router's own and passes through unchanged.
    fn short(&mut self, letter: char, attached: Option<String>, args: &mut Rest<'_>) -> Result<bool, String> {
        if letter == 'A' {
            return Err(
                "-A has two meanings. To keep deletes for unreachable servers, as mcrouter does, use --state DIR. \
                 To let clients stop the router, as memcached does, use --enable-shutdown"
                    .to_owned(),
            );
        }
        if ['a', 'I', 'p', 's', 't'].contains(&letter) {
            let Some(value) = attached.or_else(|| args.next()) else {
                return match letter {
                    't' => Err("-t needs a number of threads; twemproxy's -t is --check-config".to_owned()),
                    _ => Ok(false),
                };
            };
            match meant(letter, &value) {
                Meant::Ours(value) => self.args.extend([format!("-{letter}"), value]),
                Meant::Theirs(long) => {
                    self.args.extend([format!("--{long}"), value]);
                }
                Meant::Nothing(why) => self.notes.push(format!("-{letter} {value} has no effect: {why}")),
                Meant::Otherwise(why) => return Err(why),
            }
            return Ok(true);
        }
        let Some((_, long)) = SHORT.iter().find(|(short, _)| *short == letter) else {
            return Ok(false);
        };
        if PERHAPS_A_NUMBER.contains(&letter) {
            if attached.is_none() && args.peek().is_some_and(|next| is_number(next)) {
                args.next();
            }
            let value = if matches!(letter, 'D') {
                Some(String::new())
            } else {
                None
            };
            return self.long(long, value, args);
        }
        self.long(long, attached, args)
    }

    /// Translates `--name` or `--name=inline`. Returns false if it is the router's own and passes through
    /// unchanged.
    fn long(&mut self, name: &str, inline: Option<String>, args: &mut Rest<'_>) -> Result<bool, String> {
        if name == "validate-config" {
            self.validate(inline.as_deref())?;
            return Ok(true);
        }
        let Some((_, means)) = OPTIONS.iter().find(|(known, _)| *known == name) else {
            return Ok(false);
        };
        let mut value = || {
            inline
                .clone()
                .or_else(|| args.next())
                .ok_or_else(|| format!("--{name} needs a value"))
        };
        match means {
            As("listen") => self.listen(&value()?)?,
            As("conn-limit") => self.conn_limit(&value()?),
            As(ours) => self.option(ours, value()?),
            Millis(ours) => {
                let value = value()?;
                if name == *ours && value.parse().is_ok_and(|number| LIKE_SECONDS.contains(&number)) {
                    self.notes.push(format!(
                        "--{name} {value} means {value} ms, as in mcrouter. For seconds, write {value}s"
                    ));
                }
                let value = if is_number(&value) {
                    format!("{value}ms")
                } else {
                    value
                };
                self.option(ours, value);
            }
            FirstProbe => {
                let value = value()?;
                let time = service::amount::time(&if is_number(&value) {
                    format!("{value}ms")
                } else {
                    value
                });
                let time = time.map_err(|why| format!("--{name}: {why}"))?;
                self.first_probe_after = time;
                self.notes.push(format!(
                    "a server that is marked down gets its first probe after {}ms",
                    time.as_millis()
                ));
            }
            Threads => {
                let value = value()?;
                self.option("threads", if value == "auto" { "0".to_owned() } else { value });
            }
            Switch(ours) => self.args.extend(ours.iter().map(|&word| word.to_owned())),
            MootSwitch(why) => self.notes.push(format!("--{name} has no effect: {why}")),
            Moot(why) => {
                value()?;
                self.notes.push(format!("--{name} has no effect: {why}"));
            }
            No(instead) => return Err(format!("--{name} of mcrouter is not supported; {instead}")),
        }
        Ok(true)
    }

    fn option(&mut self, name: &str, value: String) {
        self.args.extend([format!("--{name}"), value]);
    }

    /// Translates `--validate-config[=exit|run]`: check and exit, or start anyway.
    fn validate(&mut self, how: Option<&str>) -> Result<(), String> {
        match how {
            None | Some("exit") => self.args.push("--check-config".to_owned()),
            Some("run") => self.notes.push(
                "--validate-config=run has no effect: the router never uses a file with an error".to_owned(),
            ),
            Some(other) => return Err(format!("--validate-config is exit or run, not {other:?}")),
        }
        Ok(())
    }

    fn listen(&mut self, addresses: &str) -> Result<(), String> {
        if addresses.contains(',') && super::values::listen(addresses).is_err() {
            return Err(format!(
                "--listen-addresses {addresses}: a router listens on one address. Use 0.0.0.0 or :: for all addresses"
            ));
        }
        self.option("listen", addresses.to_owned());
        Ok(())
    }

    /// In mcrouter, `--max-conns` of 0 or 1 means that it picks the limit itself.
    fn conn_limit(&mut self, count: &str) {
        if ["0", "1"].contains(&count) {
            self.notes.push(format!(
                "--max-conns {count} has no effect: use --conn-limit to limit clients"
            ));
        } else {
            self.option("conn-limit", count.to_owned());
        }
    }

    /// If `--server-pem-…` sets the certificate for clients, `--pem-…` applies only to connections to
    /// servers. Otherwise it applies to both.
    fn split_certificate_options(&mut self) {
        for (theirs, both, servers) in CERTIFICATE_OPTIONS {
            if self.args.iter().any(|arg| arg == both) {
                self.rename(theirs, servers);
            }
        }
    }

    /// Applies `--pem-…` only to connections to servers, because `hearth serve` has set the certificate for clients.
    pub(super) fn keep_certificate_for_clients(&mut self) {
        for (theirs, _, servers) in CERTIFICATE_OPTIONS {
            self.rename(theirs, servers);
        }
    }

    fn rename(&mut self, theirs: &str, ours: &str) {
        for arg in &mut self.args {
            if arg == theirs {
                ours.clone_into(arg);
            } else if let Some(path) = arg.strip_prefix(theirs).and_then(|rest| rest.strip_prefix('=')) {
                *arg = format!("{ours}={path}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::options::OPTIONS;
    use super::translate;

    fn translated(line: &str) -> Result<String, String> {
        let words = line.split_whitespace().map(str::to_owned);
        translate(words).map(|translated| translated.args.join(" "))
    }

    #[test]
    fn mcrouters_options_are_translated() {
        for (theirs, ours) in [
            (
                "-p 5000 --config file:/etc/m.json",
                "-p 5000 --config file:/etc/m.json",
            ),
            ("--config-file=/etc/m.json", "--config /etc/m.json"),
            ("--config-str={} -p 1", "--config {} -p 1"),
            ("--num-proxies 4", "--threads 4"),
            ("--proxy-threads=auto", "--threads 0"),
            ("--server-timeout 500", "--server-timeout 500ms"),
            ("--server-timeout=2s", "--server-timeout 2s"),
            ("--server-timeout-ms 250", "--server-timeout 250ms"),
            ("--listen-addresses 0.0.0.0", "--listen 0.0.0.0"),
            ("--unix-domain-sock=/run/m", "--unix-socket /run/m"),
            ("--max-conns 500", "--conn-limit 500"),
            ("--max-conns 1", ""),
            ("--stats-root /var/x --asynclog-disable", "--asynclog-disable"),
            ("-r 100 --fibers-stack-size=1 --test-mode -p 1", "-p 1"),
            ("-r100 -K5 -i=3 -I 300 -p1", "-p 1"),
            (
                "-v -v 6 -vv -D 5 -d -b -m 16384 -o /var/log/x.log -P /run/x.pid",
                "",
            ),
            (
                "-a /var/spool/mcrouter -t 4",
                "--async-dir /var/spool/mcrouter -t 4",
            ),
            (
                "-a 0700 -s /run/m.sock -I 2097152",
                "-a 0700 -s /run/m.sock -I 2097152B",
            ),
            ("-n 500 -t64", "--conn-limit 500 -t 64"),
            ("--default-route=/a/b/ -p 1", "--route-prefix /a/b/ -p 1"),
            (
                "--proxy-max-inflight-requests=8192 --target-max-inflight-requests 100",
                "",
            ),
            ("--validate-config", "--check-config"),
            ("--validate-config=run", ""),
            ("--cross-region-timeout-ms 250", "--cross-region-timeout 250ms"),
            ("--sharded a:1 --no-such-thing", "--sharded a:1 --no-such-thing"),
            ("-- --num-proxies", "-- --num-proxies"),
        ] {
            assert_eq!(translated(theirs).as_deref(), Ok(ours), "{theirs}");
        }
    }

    #[test]
    fn a_timeout_that_looks_like_seconds_gets_a_note() {
        let notes = |option: &str| translate([option.to_owned()]).unwrap().notes.concat();
        assert!(notes("--server-timeout=2").contains("write 2s"));
        for option in [
            "--server-timeout=2s",
            "--server-timeout=500",
            "--server-timeout-ms=2",
        ] {
            assert_eq!(notes(option), "", "{option}");
        }
    }

    #[test]
    fn an_empty_argument_never_swallows_the_next_option() {
        let long = OPTIONS.iter().map(|(name, _)| format!("--{name}"));
        let short = super::SHORT.iter().map(|(letter, _)| format!("-{letter}"));
        for option in long.chain(short) {
            let words = ["router", "--sharded=a:1", &option, "", "--validate-config"];
            if let Ok(options) = crate::args::Options::read(words) {
                assert!(options.check_config, "{option}");
            }
        }
        for option in ["--config-dump-root", "--stats-root", "-P", "--test-mode", "-d"] {
            let words = ["router", "--sharded=a:1", option, "", "--validate-config"];
            assert!(crate::args::Options::read(words).is_ok(), "{option}");
        }
    }

    #[test]
    fn certificates_for_servers_are_others_only_if_those_for_clients_are_named() {
        assert_eq!(
            translated("--pem-cert-path a").as_deref(),
            Ok("--pem-cert-path a")
        );
        assert_eq!(
            translated("--pem-cert-path=a --pem-key-path b --server-pem-cert-path c --server-pem-key-path d")
                .as_deref(),
            Ok("--tls-upstream-cert=a --tls-upstream-key b --tls-cert c --tls-key d")
        );
    }

    #[test]
    fn an_unsupported_option_is_an_error_that_names_the_alternative() {
        for (line, complaint) in [
            ("--listen-addresses a,b", "one address"),
            ("--stats-root", "--stats-root needs a value"),
            ("--validate-config=maybe", "exit or run"),
            ("-t 1000", "--server-timeout 1000ms"),
            ("-t1000", "--threads 1000"),
            ("-p 1 -t", "twemproxy's -t is --check-config"),
            ("-A", "--enable-shutdown"),
            ("-s 22222", "--admin 127.0.0.1:22222"),
            ("-a 0.0.0.0", "--admin"),
            ("-p /run/nutcracker.pid", "is not a port"),
            ("--upgrading-l1-exptime 5", "upgradingL1Exptime"),
        ] {
            let error = translated(line).expect_err(line);
            assert!(error.contains(complaint), "{line}: {error}");
        }
    }

    #[test]
    fn each_option_is_listed_once_in_order() {
        assert!(OPTIONS.windows(2).all(|pair| pair[0].0 < pair[1].0));
    }
}

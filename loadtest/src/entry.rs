//! Translates container command lines written for other images: memcached, Bitnami, mcrouter or an earlier
//! Hearth. A manifest keeps working when only the image name changes.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// Names of the commands that start a server in the memcached and Bitnami images.
const SERVERS: [&str; 3] = ["memcached", "docker-entrypoint.sh", "run.sh"];
/// Flags that `hearth` handles itself. Any other leading flag starts a cache server with that flag.
const OWN_FLAGS: [&str; 4] = ["-h", "--help", "-V", "--version"];
/// Environment variables of Bitnami's memcached image, each with the equivalent server flag.
const VARIABLES: [(&str, &str); 6] = [
    ("MEMCACHED_LISTEN_ADDRESS", "-l"),
    ("MEMCACHED_PORT_NUMBER", "-p"),
    ("MEMCACHED_CACHE_SIZE", "-m"),
    ("MEMCACHED_MAX_CONNECTIONS", "-c"),
    ("MEMCACHED_THREADS", "-t"),
    ("MEMCACHED_MAX_ITEM_SIZE", "-I"),
];
const EXTRA_FLAGS: &str = "MEMCACHED_EXTRA_FLAGS";
const PASSWORDS: [&str; 2] = ["MEMCACHED_PASSWORD", "MEMCACHED_PASSWORD_FILE"];

/// The error that stops a container from starting when a password is set in an environment variable.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} is set, but this image reads no password from the environment, and would let everybody in. Mount a file with a line \
     `user:password`, start the server with `-Y FILE`, and remove {0}"
)]
pub(crate) struct PasswordInEnvironment(&'static str);

/// Translates a container's command line into the equivalent `hearth` command line. `args` begins with the
/// program's name, and `variable` reads an environment variable.
///
/// # Errors
/// The environment sets a password, which the server would not enforce.
pub(crate) fn command_line(
    args: Vec<OsString>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Vec<OsString>, PasswordInEnvironment> {
    let Some((program, words)) = args.split_first() else {
        return Ok(args);
    };
    // Kubernetes' `command: [memcached]` and a health check's `ready` name a program; the image has links by these names.
    let (command, words) = match file_name(program) {
        "hearth" => match words.split_first() {
            Some((first, rest)) if !is_flag(first) => (file_name(first), rest),
            Some((first, _)) if OWN_FLAGS.iter().any(|flag| first == flag) => return Ok(args),
            // `hearth --router HOST:PORT status` has the option of a command before that command.
            Some((first, [address, command, rest @ ..])) if first == "--router" => {
                return Ok([program, command, first, address]
                    .into_iter()
                    .chain(rest)
                    .cloned()
                    .collect());
            }
            Some(_) => ("memcached", words),
            None => return Ok(args),
        },
        name => (name, words),
    };
    if SERVERS.contains(&command) {
        // In `docker-entrypoint.sh memcached -m 64` the server is named twice, so skip the second name.
        let words = match words.split_first() {
            Some((first, rest)) if SERVERS.contains(&file_name(first)) => rest,
            _ => words,
        };
        let mut line = vec!["hearth".into(), "cache-node".into()];
        line.extend(from_environment(variable)?);
        line.extend(words.iter().cloned());
        return Ok(line);
    }
    Ok(match (command, words) {
        // `ready PORT` is the health check command of an earlier Hearth image.
        ("ready", [port]) => {
            let url = format!("127.0.0.1:{}/readyz", port.to_string_lossy());
            vec!["hearth".into(), "ask".into(), url.into()]
        }
        // mcrouter listens on all addresses by default, while our router does not.
        ("mcrouter", words) => [&["hearth", "router", "--listen", "::"].map(OsString::from), words].concat(),
        ("loadtest", words) if file_name(program) == "hearth" => [&["hearth".into()], words].concat(),
        _ => args,
    })
}

/// Converts Bitnami's environment variables to flags. Flags on the command line follow these and override
/// them.
fn from_environment(
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Vec<OsString>, PasswordInEnvironment> {
    let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
    if let Some(name) = PASSWORDS.into_iter().find(|name| set(name).is_some()) {
        return Err(PasswordInEnvironment(name));
    }
    let mut flags = Vec::new();
    for (name, flag) in VARIABLES {
        if let Some(value) = set(name) {
            flags.extend([flag.into(), value.trim().into()]);
        }
    }
    let extra = set(EXTRA_FLAGS).unwrap_or_default();
    flags.extend(extra.split_whitespace().map(OsString::from));
    Ok(flags)
}

fn is_flag(word: &OsStr) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

/// Returns the last component of a path, or an empty string if it is not valid UTF-8.
fn file_name(path: &OsStr) -> &str {
    Path::new(path)
        .file_name()
        .and_then(OsStr::to_str)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{PasswordInEnvironment, command_line};

    fn line(words: &str, variables: &[(&str, &str)]) -> Result<String, PasswordInEnvironment> {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        let line = command_line(words.split(' ').map(Into::into).collect(), variable)?;
        let line: Vec<String> = line
            .iter()
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        Ok(line.join(" "))
    }

    #[test]
    fn a_container_takes_the_command_lines_of_other_images() {
        for (given, meant) in [
            // Command lines for the official memcached image.
            ("/hearth -m 64", "hearth cache-node -m 64"),
            (
                "/hearth --extended=modern -v",
                "hearth cache-node --extended=modern -v",
            ),
            ("/hearth memcached -m 64", "hearth cache-node -m 64"),
            ("/usr/local/bin/memcached -m 64", "hearth cache-node -m 64"),
            (
                "/hearth docker-entrypoint.sh memcached -m 64",
                "hearth cache-node -m 64",
            ),
            // Command lines for Bitnami's image.
            ("/hearth /run.sh", "hearth cache-node"),
            (
                "/hearth /opt/bitnami/scripts/memcached/run.sh -v",
                "hearth cache-node -v",
            ),
            // Command lines for mcrouter's image.
            ("/hearth mcrouter -p 5000", "hearth router --listen :: -p 5000"),
            (
                "/usr/local/bin/mcrouter -p 5000",
                "hearth router --listen :: -p 5000",
            ),
            ("hearth --router h:1 key k", "hearth key --router h:1 k"),
            // Command lines for an earlier Hearth image.
            ("/hearth loadtest list", "hearth list"),
            ("/hearth ready 9111", "hearth ask 127.0.0.1:9111/readyz"),
            ("/usr/local/bin/ready 9111", "hearth ask 127.0.0.1:9111/readyz"),
        ] {
            assert_eq!(line(given, &[]).as_deref(), Ok(meant), "{given}");
        }
    }

    #[test]
    fn the_programs_own_command_lines_stay_as_they_are() {
        for given in [
            "hearth",
            "hearth --help",
            "hearth -V",
            "hearth router -p 1",
            "hearth cache-node -m 64",
            "loadtest",
            "loadtest --dry-run",
            "loadtest run memcached",
            "cache-node -m 64",
            "router -p 1",
        ] {
            assert_eq!(line(given, &[]).as_deref(), Ok(given));
        }
    }

    #[test]
    fn bitnamis_variables_are_flags() {
        let variables = [
            ("MEMCACHED_CACHE_SIZE", "512"),
            ("MEMCACHED_PORT_NUMBER", "11211"),
            ("MEMCACHED_THREADS", ""),
            ("MEMCACHED_EXTRA_FLAGS", "-v  -F"),
        ];
        let expected = "hearth cache-node -p 11211 -m 512 -v -F -c 9";
        assert_eq!(line("hearth memcached -c 9", &variables).as_deref(), Ok(expected));
        assert_eq!(line("hearth router", &variables).as_deref(), Ok("hearth router"));
    }

    #[test]
    fn a_password_is_never_ignored() {
        for name in ["MEMCACHED_PASSWORD", "MEMCACHED_PASSWORD_FILE"] {
            assert!(line("hearth memcached", &[(name, "secret")]).is_err(), "{name}");
            assert!(line("hearth memcached", &[(name, "")]).is_ok(), "{name}");
        }
    }
}

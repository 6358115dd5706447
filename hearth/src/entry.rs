//! Translates container command lines written for other images: memcached, Bitnami, mcrouter or an earlier
//! Hearth. A manifest keeps working when only the image name changes.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

/// Names of the commands that start a server in the memcached and Bitnami images.
const SERVERS: [&str; 2] = ["memcached", "run.sh"];
/// Names of the entry scripts of those images. They run their arguments, or a server if these begin with a flag.
const ENTRY_SCRIPTS: [&str; 2] = ["docker-entrypoint.sh", "entrypoint.sh"];
/// Other programs that manifests give to an entry script.
const PROGRAMS: [&str; 5] = ["sh", "bash", "ash", "env", "sleep"];
/// Flags that `hearth` handles itself. Any other leading flag starts a cache server with that flag.
const OWN_FLAGS: [&str; 5] = ["-h", "--help", "-V", "--version", "--router"];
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

/// What a command line starts.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    /// `hearth` with this command line.
    Hearth(Vec<OsString>),
    /// The same for a server that stands in for memcached.
    Memcached(Vec<OsString>),
    /// Another program, with its arguments.
    Program(OsString, Vec<OsString>),
}

/// Starts what the command line and the environment of this process ask for. `hearth` runs a command line of `hearth`.
pub(crate) fn start(hearth: impl FnOnce(Vec<OsString>) -> ExitCode) -> ExitCode {
    match translate(std::env::args_os().collect(), |name| std::env::var(name).ok()) {
        Start::Hearth(args) => hearth(args),
        Start::Memcached(args) => {
            // Health checks and hooks look for the process by this name. The server also works without it.
            #[cfg(target_os = "linux")]
            let _unnamed = rustix::thread::set_name(c"memcached");
            hearth(args)
        }
        Start::Program(program, args) => {
            let error = Command::new(&program).args(args).exec();
            eprintln!("hearth: cannot run {}: {error}", program.display());
            ExitCode::from(2)
        }
    }
}

/// Translates a container's command line. `args` begins with the program's name, and `variable` reads an environment
/// variable.
fn translate(args: Vec<OsString>, variable: impl Fn(&str) -> Option<String>) -> Start {
    let is_installed = args.first().is_some_and(|program| file_name(program) == "hearth");
    let mut words = &args[usize::from(is_installed)..];
    let mut has_script = false;
    while let [first, rest @ ..] = words
        && ENTRY_SCRIPTS.contains(&file_name(first))
    {
        words = rest;
        has_script = true;
    }
    let server_flags = match words {
        [] if has_script => words,
        [first, ..] if is_flag(first) && (has_script || !OWN_FLAGS.iter().any(|flag| first == flag)) => words,
        // In `run.sh memcached -m 64` the server is named twice.
        [first, second, rest @ ..]
            if [first, second]
                .iter()
                .all(|word| SERVERS.contains(&file_name(word))) =>
        {
            rest
        }
        [first, rest @ ..] if SERVERS.contains(&file_name(first)) => rest,
        [first, rest @ ..] if has_script || is_installed && PROGRAMS.contains(&file_name(first)) => {
            return Start::Program(first.clone(), rest.to_vec());
        }
        _ => return Start::Hearth(command_line(args)),
    };
    let mut line = vec!["hearth".into(), "cache-node".into()];
    line.extend(from_environment(variable));
    line.extend_from_slice(server_flags);
    Start::Memcached(line)
}

/// Translates a command line that starts no memcached into the equivalent `hearth` command line.
fn command_line(args: Vec<OsString>) -> Vec<OsString> {
    let Some((program, words)) = args.split_first() else {
        return args;
    };
    // A health check's `ready` and a manifest's `mcrouter` name a program; the image has links by these names.
    let (command, words) = match file_name(program) {
        "hearth" => match words.split_first() {
            Some((first, rest)) if !is_flag(first) => (file_name(first), rest),
            // `hearth --router HOST:PORT status` has the option of a command before that command.
            Some((first, [address, command, rest @ ..])) if first == "--router" => {
                return [program, command, first, address]
                    .into_iter()
                    .chain(rest)
                    .cloned()
                    .collect();
            }
            _ => return args,
        },
        name => (name, words),
    };
    match (command, words) {
        // `ready PORT` is the health check command of an earlier Hearth image.
        ("ready", [port]) => {
            let url = format!("127.0.0.1:{}/readyz", port.to_string_lossy());
            vec!["hearth".into(), "ask".into(), url.into()]
        }
        // mcrouter listens on all addresses by default, while our router does not.
        ("mcrouter", words) => [&["hearth", "router", "--listen", "::"].map(OsString::from), words].concat(),
        ("loadtest", words) if file_name(program) == "hearth" => [&["hearth".into()], words].concat(),
        _ => args,
    }
}

/// Converts Bitnami's environment variables to flags. Flags on the command line follow these and override
/// them.
fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Vec<OsString> {
    let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
    let mut flags = Vec::new();
    if let Some(name) = PASSWORDS.into_iter().find(|name| set(name).is_some()) {
        flags.extend(["--password-variable".into(), name.into()]);
    }
    for (name, flag) in VARIABLES {
        if let Some(value) = set(name) {
            flags.extend([flag.into(), value.trim().into()]);
        }
    }
    let extra = set(EXTRA_FLAGS).unwrap_or_default();
    flags.extend(extra.split_whitespace().map(OsString::from));
    flags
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
    use super::{Start, translate};

    fn line(words: &str, variables: &[(&str, &str)]) -> String {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        let line = match translate(words.split(' ').map(Into::into).collect(), variable) {
            Start::Hearth(line) | Start::Memcached(line) => line,
            Start::Program(program, args) => [vec!["exec".into(), program], args].concat(),
        };
        let line: Vec<String> = line
            .iter()
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        line.join(" ")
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
            ("/usr/local/bin/docker-entrypoint.sh -V", "hearth cache-node -V"),
            ("/hearth sh -euc memcached", "exec sh -euc memcached"),
            ("docker-entrypoint.sh /start -x", "exec /start -x"),
            // Command lines for Bitnami's image.
            ("/entrypoint.sh /run.sh -v", "hearth cache-node -v"),
            ("/hearth /entrypoint.sh", "hearth cache-node"),
            ("/hearth /bin/bash -c /run.sh", "exec /bin/bash -c /run.sh"),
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
            assert_eq!(line(given, &[]), meant, "{given}");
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
            assert_eq!(line(given, &[]), given);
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
        assert_eq!(line("hearth memcached -c 9", &variables), expected);
        assert_eq!(line("hearth router", &variables), "hearth router");
    }

    #[test]
    fn a_password_is_never_ignored() {
        for name in ["MEMCACHED_PASSWORD", "MEMCACHED_PASSWORD_FILE"] {
            let expected = format!("hearth cache-node --password-variable {name}");
            assert_eq!(line("hearth memcached", &[(name, "secret")]), expected);
            assert_eq!(line("hearth memcached", &[(name, "")]), "hearth cache-node");
        }
    }
}

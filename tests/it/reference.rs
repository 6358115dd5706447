//! Compares the manual with the programs. The pages of options and metrics are written from the programs, and all
//! other pages may name only what those have.
//!
//! With `HEARTH_WRITE_REFERENCE=1`, the tests write these pages. `just reference` does that.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Write as _,
    fs,
    net::TcpListener,
    path::PathBuf,
    process::Command,
    time::Duration,
};

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

use crate::manual::{pages, root};

const TIMEOUT: Duration = Duration::from_secs(60);
const WRITTEN: &str = "<!-- `just reference` writes this page from the programs. -->";
/// The heading of the options that several commands of `loadtest` end with.
const SHARED_GROUP: &str = "Authentication and TLS:";
const SERVICES: [&str; 2] = ["cache-node", "router"];
/// The commands that `loadtest` lacks.
const OF_MEMBERS: [&str; 4] = ["serve", "init", "install", "uninstall"];
/// Options that the manual names without their program: those of helm, mysqldump and the scripts of Hearth.
const OF_OTHER_PROGRAMS: [&str; 7] = [
    "--auto-compaction-retention",
    "--profile",
    "--quota-backend-bytes",
    "--reuse-values",
    "--set-gtid-purged",
    "--shared-pool",
    "--user",
];
/// Metrics that a process describes only when it has a sample. The test waits for them.
const LATE_METRICS: [&str; 5] = [
    "router_server_idle_eviction_seconds",
    "router_server_items",
    "cache_node_memory_by_prefix_ratio",
    "router_server_ejected",
    "router_region_connected",
];

/// Compares a page of the reference with `text`, or writes it.
#[track_caller]
/// Whether the router recognises the flag, which its help may hide.
fn router_accepts(flag: &str) -> bool {
    // Some of these may count as values of the flag. The next one ends the router with a usage error.
    let mut words = vec![flag];
    words.extend(["--no-such-flag"; 4]);
    let (_, _, errors) = run_to_end(Program::Router, &words);
    !errors.contains(&format!("unexpected argument '{flag}'"))
}

fn assert_page(name: &str, text: &str) {
    let path = root().join(format!("docs/reference/{name}.md"));
    if env::var_os("HEARTH_WRITE_REFERENCE").is_some() {
        return fs::write(path, text).expect("the page is written");
    }
    let page = fs::read_to_string(path).expect("a page");
    let difference = page.lines().zip(text.lines()).find(|(page, text)| page != text);
    assert!(
        page == text,
        "{name}.md differs from the programs, so run `just reference`: {difference:#?}"
    );
}

/// The help of a command of `hearth`, such as `router`, `status` or `trace convert`.
fn help(command: &str) -> String {
    let program = match OF_MEMBERS.contains(&command) || SERVICES.contains(&command) {
        true => Program::Hearth,
        false => Program::Loadtest,
    };
    let program = program.locate().expect("the program");
    // A help text depends on the width of the terminal, and shows the values of environment variables.
    let mut help = Command::new(program);
    let output = help
        .env_clear()
        .args(command.split_whitespace())
        .arg("--help")
        .output();
    let text = String::from_utf8(output.expect("it starts").stdout).expect("text");
    text.lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// The commands of `loadtest` below `parent`, each followed by its own. The two servers are left out.
fn commands_below(parent: &str) -> Vec<String> {
    let help = help(parent);
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    lines
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help", "cache-node", "router"].contains(name))
        .map(|name| format!("{parent} {name}").trim_start().to_owned())
        .flat_map(|command| [vec![command.clone()], commands_below(&command)].concat())
        .collect()
}

/// The help of a subcommand, without what its page has already: the summary from the list of commands, `--help`, and
/// the groups of options in `printed`. That map has their words, and the command that has each.
fn without_repeats(command: &str, printed: &mut BTreeMap<String, String>) -> String {
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let summaries = words(&help(command.rsplit_once(' ').map_or("", |(parent, _)| parent)));
    let help = help(command).replace("  -h, --help\n          Print help", "  -h, --help Print help");
    let help = Vec::from_iter(help.lines().filter(|line| !line.starts_with("  -h, --help"))).join("\n");
    let (summary, rest) = help.split_once("\n\n").expect("a summary");
    let help = if summaries.contains(&words(summary)) {
        rest
    } else {
        &help
    };
    let help = help
        .trim_end()
        .trim_end_matches("Options:")
        .trim_end()
        .replace("\n\n\n", "\n\n");
    match help.split_once(SHARED_GROUP) {
        Some((own, group)) => match printed.entry(words(group)).or_insert_with(|| command.to_owned()) {
            first if first == command => help,
            first => format!("{own}{SHARED_GROUP} as for `{first}`"),
        },
        None => help,
    }
}

#[test]
fn the_pages_of_options_are_the_help_texts() {
    let page = |name: &str, help: &str| format!("# Options of {name}\n\n{WRITTEN}\n\n```text\n{help}```\n");
    for server in SERVICES {
        assert_page(server, &page(server, &help(server)));
    }
    assert_page(
        "serve",
        &page(
            "serve, init, install and uninstall",
            &OF_MEMBERS.map(help).join("\n"),
        ),
    );
    let mut text = page("loadtest", &help(""));
    let mut printed = BTreeMap::new();
    for command in commands_below("") {
        let help = without_repeats(&command, &mut printed);
        let _ = write!(text, "\n## {command}\n\n```text\n{help}\n```\n");
    }
    assert_page("loadtest", &text);
}

/// Starts a node, two routers and a member that together have every metric.
fn with_all_metrics(directory: &TempDir, database: &TcpListener) -> [Process; 4] {
    let node = Process::start(Program::CacheNode, &["-t", "1", "-m", "4"]);
    let mut client = Client::connect(node.addr());
    // Some metrics need the eviction of items that were in use.
    for key in (0..200).map(|number| format!("page:{number}")) {
        client.set(&key, vec![b'v'; 50_000]);
        client.get(&key);
        client.get(&key);
    }
    for number in 0..1000 {
        client.set(&format!("user:{number}"), "value");
    }
    let path = |name: &str| directory.path().join(name).display().to_string();
    let rules = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";
    fs::write(path("rules.toml"), rules).expect("the rules are written");
    let certificate = |name: &str| format!("{}/cache-node/tests/sockets/certs/{name}", root().display());
    // The router has the metrics of a database's log even if this database never answers.
    let silent = database.local_addr().expect("an address");
    let options = [
        ["--sharded", &format!("{}@a,{silent}@b", node.addr())],
        ["--copies", "2"],
        ["--zone", "a"],
        ["--coordinator", "own"],
        ["--state", &path("state")],
        ["--invalidation-rules", &path("rules.toml")],
        ["--database", &format!("postgres://cache@{silent}/shop")],
        ["--tls-port", "0"],
        ["--tls-cert", &certificate("first.pem")],
        ["--tls-key", &certificate("first.key")],
    ];
    let router = Process::start(Program::Router, options.as_flattened());
    let pool = format!(r#"{{"servers": ["{silent}"], "auto_eject_hosts": true}}"#);
    let mut config = crate::regions::manuals_file(&[], &[tests::ports::unused_address()]);
    config["pools"]["here"] = serde_json::from_str(&pool).expect("JSON");
    let [admin, server] = [(); 2].map(|()| tests::ports::unused());
    let member = format!(
        "serve -t 1 -p 0 --persist off --advertise 127.0.0.1:{admin} --server-args=-p{server} --state {}",
        path("member")
    );
    [
        node,
        router,
        Process::start_router(directory.path(), &config.to_string(), &[]),
        Process::start(Program::Hearth, &Vec::from_iter(member.split(' '))),
    ]
}

/// A table of the metrics in Prometheus's text format.
fn table_of_metrics(served: &str) -> String {
    let comments = |start: &str| -> BTreeMap<&str, &str> {
        let lines = served.lines();
        lines
            .filter_map(|line| line.strip_prefix(start)?.split_once(' '))
            .collect()
    };
    let kinds = comments("# TYPE ");
    let mut table = "| metric | type | meaning |\n|---|---|---|\n".to_owned();
    for (name, meaning) in comments("# HELP ") {
        let _ = writeln!(
            table,
            "| `{name}` | {} | {} |",
            kinds[name],
            meaning.trim_end_matches('.')
        );
    }
    table
}

#[test]
#[ignore = "needs python3"]
fn the_page_of_metrics_has_those_that_are_served() {
    if crate::lacks("python3") {
        return;
    }
    let directory = TempDir::new().expect("a scratch folder");
    let database = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let processes = with_all_metrics(&directory, &database);
    let [node, router, ejecting, member] = eventually(TIMEOUT, "all metrics are served", || {
        let served = processes
            .each_ref()
            .map(|process| scrape::get(process.admin(), "/metrics").1);
        let is_missing = |name: &&str| !served.iter().any(|text| text.contains(name));
        let missing = LATE_METRICS.into_iter().find(is_missing);
        missing.map_or(Ok(served), |name| Err(format!("no {name}")))
    });
    let of_its_router = member
        .split_inclusive('\n')
        .filter(|line| line.contains(" router_"));
    let member = String::from_iter(of_its_router);
    let text = format!(
        "# Metrics\n\n{WRITTEN}\n\nEach program serves its metrics at `/metrics` of its `--admin` address. Some \
         appear only with the option that they describe.\n\n\
         ## cache-node\n\n{}\n## router\n\n{}",
        table_of_metrics(&node),
        table_of_metrics(&(router + &ejecting + &member)),
    );
    assert_page("metrics", &text);
}

/// The pages for users that people write, with their text. The changelog is left out, because it names what was
/// removed.
fn written_pages() -> Vec<(PathBuf, String)> {
    let mut all = vec![root().join("README.md")];
    for directory in ["start", "operate", "reference", "how-it-works", "../ops/runbook"] {
        pages(&root().join("docs").join(directory), &mut all);
    }
    let texts = all.into_iter().map(|path| {
        let text = fs::read_to_string(&path).expect("a page");
        (path, text)
    });
    texts.filter(|(_, text)| !text.contains(WRITTEN)).collect()
}

/// The words of a text that look like the name of a metric, or like the beginning of one.
fn metrics_of(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("cache_node_") || word.starts_with("router_"))
}

#[test]
fn every_metric_of_the_manual_exists_under_that_name() {
    let listed = fs::read_to_string(root().join("docs/reference/metrics.md")).expect("the page");
    let listed: BTreeSet<&str> = metrics_of(&listed).collect();
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for (page, text) in written_pages() {
        for name in metrics_of(&text) {
            seen += 1;
            // A page may search for the beginning of a name with `grep`, or name a part of a histogram.
            let family = ["_bucket", "_sum", "_count"]
                .iter()
                .find_map(|part| name.strip_suffix(part));
            if !listed
                .iter()
                .any(|known| known.starts_with(name) || family == Some(known))
            {
                wrong.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "not in reference/metrics.md: {wrong:#?}");
    assert!(seen > 50, "{seen} metrics");
}

/// The commands of a page's code blocks, and its pieces of code between backticks.
fn code_of(page: &str) -> Vec<String> {
    let page = page.replace("\\\n", " ");
    let (mut code, mut is_block) = (Vec::new(), false);
    for line in page.lines().map(str::trim) {
        if line.starts_with("```") {
            is_block = !is_block;
        } else if !is_block {
            code.extend(line.split('`').skip(1).step_by(2));
        } else if !line.starts_with('-') {
            code.push(line.trim_start_matches("$ "));
        }
    }
    let commands = code.iter().flat_map(|line| line.split(['|', '&', ';', '#']));
    commands.map(|command| command.trim().to_owned()).collect()
}

/// The words of a text that look like an option, such as `-m` or `--state`.
fn options_of(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_…".contains(c));
    words.filter(|word| match word.as_bytes() {
        [b'-', letter] => letter.is_ascii_alphabetic(),
        [b'-', b'-', first, .., last] => first.is_ascii_lowercase() && last.is_ascii_alphanumeric(),
        _ => false,
    })
}

#[test]
#[ignore = "slow"]
fn every_option_of_the_manual_exists_under_that_name() {
    let mut commands = commands_below("");
    let others =
        "serve init uninstall cache-node router status add remove replace wait confirm abort top key delete";
    commands.extend(others.split(' ').map(str::to_owned));
    let mut helps: BTreeMap<&str, String> = commands.iter().map(|name| (&**name, help(name))).collect();
    helps.insert("install", help("serve"));
    let any_help: String = helps.values().map(String::as_str).collect();
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for (page, text) in written_pages() {
        for code in code_of(&text) {
            let starts = ["hearth ", "loadtest ", "cargo run -- "];
            // Without the program's name, this is the command of coreutils.
            if code.starts_with("install -d ") {
                continue;
            }
            let code = starts
                .iter()
                .find_map(|start| code.strip_prefix(start))
                .unwrap_or(&code);
            // A subcommand is sorted after its parent.
            let mut commands = helps.iter().rev();
            let help = match commands.find(|(command, _)| code.starts_with(&format!("{command} "))) {
                Some((_, help)) => help,
                None if code.starts_with('-') => &any_help,
                None => continue,
            };
            // The setting `cluster.node.args` holds options of the servers.
            let of_servers = code
                .split(' ')
                .filter_map(|word| word.strip_prefix("cluster.node.args="));
            let of_servers = Vec::from_iter(of_servers.flat_map(options_of));
            for option in options_of(code) {
                seen += 1;
                let help = match of_servers.contains(&option) {
                    true => &helps["cache-node"],
                    false => help,
                };
                let exists = options_of(help).any(|known| known == option)
                    || (code.starts_with('-') && OF_OTHER_PROGRAMS.contains(&option))
                    // The help hides most of mcrouter's options.
                    || (page.ends_with("from-mcrouter.md") && router_accepts(option));
                if !exists {
                    wrong.push(format!("{}: {option} in `{code}`", page.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "not in the help: {wrong:#?}");
    assert!(seen > 500, "{seen} options");
}

//! Tests the table of `resize --items`, and its advice.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

use super::outputs::run_in;

const SITE: &str = "--items 3.5M --rate 20k --hit-rate 95%";

fn table(flags: &str) -> String {
    let line = format!("resize --no-run {flags}");
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, Some(0), "{flags}: {stderr}");
    stdout
}

fn calculated(flags: &str) -> Value {
    serde_json::from_str::<Value>(&table(&format!("{flags} --json"))).expect("JSON")["calculated"].take()
}

fn assert_says(flags: &str, facts: &[&str]) {
    let text = table(flags);
    let flowing = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    assert!(
        facts.iter().all(|fact| flowing.contains(fact)) && !text.contains("NaN"),
        "{flags}, {facts:?}: {text}"
    );
}

#[test]
fn the_readme_shows_the_table_as_it_is() {
    let readme = fs::read_to_string(crate::manual::root().join("README.md")).expect("the README");
    let text = table(&format!("--from 8 --to 10 {SITE} --database 4000")).replace("loadtest ", "hearth ");
    assert!(readme.contains(&text), "{text}");
}

#[test]
fn each_option_changes_its_rows_and_its_advice() {
    for (flags, facts) in [
        ("--from 8 --to 10 --ttl 5m", &["cold 76 % 4,800 4.8× 5 min"][..]),
        (
            "--from 8 --to 10 --database 4800",
            &["4,800 43 min", "add one server at a time", "leave 10 %"],
        ),
        ("--from 8 --to 10 --database 5400", &["2 servers at once"]),
        (
            "--from 8 --to 10 --database 4k",
            &[
                "with modulo hashing, no step is safe",
                "over 15 % of the reads",
                "only by writes",
            ],
        ),
        (
            "--from 8 --to 8 --database 4k --busiest 21%",
            &["74 % 5,200 too many", "Not even one server"],
        ),
        (
            "--from 8 --to 4 --database 4k -m 4GiB",
            &["no restart is safe (4 servers"],
        ),
        (
            "--from 8 --to 7 --hash jump -m 4GiB",
            &["remove the last servers", "12.5 % of the keys"],
        ),
        (
            "--from 4 --to 5 --hash modulo --evictions 5",
            &["not fit during the migration", "Hearth 38 %", "60 % more memory"],
        ),
        (
            "--from 4 --to 5 --hash modulo -m 2GiB",
            &["items fit", "keys of 16 bytes", "no dip"],
        ),
        (
            "--from 8 --to 4 --value-size 20 -m 100",
            &["items fit", "keys of 16 bytes"],
        ),
        ("--from 8 --to 4 --bytes 450MiB -m 100", &["do not fit"]),
        ("--from 8 --to 10 --ttl 1h", &["second wave", "jitter"]),
        (
            "--from 8 --to 10 --database 2k",
            &["no step is safe", "--copies", "--protect-database", "Dalli 5"],
        ),
        ("--from 8 --to 10 --database 900", &["before any change"]),
        (
            "--from 8 --to 10 --database 4k --hash gomemcache",
            &["19 % 16,200", "no step is safe"],
        ),
        (
            "--from 8 --to 10 --hash ketama",
            &["rendezvous 76 %", "Warm with ketama"],
        ),
        (
            "--from 8 --to 10 --copies 2",
            &["cold 92.9 %", "restarts empty 95 %"],
        ),
        (
            "--from 8 --to 10 --evictions 100",
            &["can raise the hit rate to 95.5 %"],
        ),
        (
            "--from 8 --to 8 --database 7k",
            &["within one server", "Restart 2 servers at a time"],
        ),
        (
            "--from 1000 --to 2000 --database 4k",
            &["add 140 servers at a time"],
        ),
        ("--from 8 --to 9 --evictions 98M", &["Check --evictions"]),
        ("--from 8 --to 9 --sets 1 --ttl 60", &["Check --ttl"]),
        ("--from 8 --to 4 -m 1GiB", &["fit: they", "In memcached"]),
        ("--from 8 --to 4 -m 1GiB --program memcached", &["do not fit"]),
        ("--from 8 --to 4", &["may not fit", "may stay lower"]),
        (
            "--from 8 --to 4 --evictions 5",
            &["do not fit", "100 % more memory"],
        ),
        (
            "--from 8 --to 4 --value-size 1KB -m 655",
            &["do not fit", "43 % more memory"],
        ),
        (
            "--from 8 --to 4 --value-size 1KB -m 1GiB",
            &["The items fit", "Hearth 95 %"],
        ),
    ] {
        assert_says(&format!("{flags} {SITE} --details"), facts);
    }
    for (flags, fact) in [
        ("--items 3 --rate 0.5 --hit-rate 50%", "gets 0.25 reads"),
        (
            "--items 900G --rate 5G --hit-rate 99.98% --database 2M",
            "99.98 %",
        ),
        ("--items 1k --rate 100 --hit-rate 0.26%", "0.13 %"),
        ("--items 1k --rate 100 --hit-rate 100%", "gets 0 reads"),
        ("--items 1k --rate 100 --hit-rate 0%", "no dip"),
    ] {
        assert_says(&format!("--from 1 --to 2 {flags} --details"), &[fact]);
    }
}

#[test]
fn the_short_answer_begins_with_its_verdict_and_keeps_what_can_turn_it() {
    for (flags, verdict, facts) in [
        (
            "--to 10 --database 4k",
            "Resize warm. Cold",
            &["never with modulo", "over 15 % of the reads"][..],
        ),
        (
            "--to 10 --database 6k",
            "You may resize warm or cold",
            &["2 servers in one step"],
        ),
        (
            "--to 10",
            "Resize warm",
            &["instead of 1,000", "add --database", "--value-size"],
        ),
        (
            "--to 9 --copies 2 --database 50k",
            "You may resize",
            &["Restarts one server at a time, each when"],
        ),
        (
            "--to 8 --copies 2 --evictions 9 --database 12k",
            "A restart is safe",
            &["Restarts one server at a time, each when"],
        ),
        ("--to 10 --database 900", "Check --database", &[]),
        (
            "--to 4 --bytes 450MiB -m 100",
            "Add memory first",
            &["do not fit"],
        ),
        ("--to 4", "Check the memory first", &["may not fit"]),
        (
            "--to 7 --hash jump -m 4GiB",
            "Resize warm",
            &["remove the last servers"],
        ),
        ("--to 8 --database 4k", "A restart is safe", &["31 min apart"]),
        ("--to 8 --database 2k", "A restart is not safe", &["--copies 2"]),
        (
            "--to 8 --copies 2",
            "Without one server",
            &["2 replicas need", "If servers evict", "--evictions"],
        ),
        (
            "--to 8 --copies 2 --evictions 9",
            "Without one server",
            &["restarts empty 90.7 %", "They evict replicas"],
        ),
        (
            "--to 8 --copies 2 --bytes 3GiB -m 512",
            "Check that the replicas fit",
            &["do not fit"],
        ),
    ] {
        let flags = format!("--from 8 {flags} {SITE}");
        let text = table(&flags);
        assert!(
            text.starts_with(verdict) && !text.contains("only by writes"),
            "{flags}: {text}"
        );
        assert_says(&flags, facts);
    }
}

/// The page's machines have room for its items after a removal, and its `-m` fits into the usual `/dev/shm`.
#[test]
fn the_sizing_example_holds() {
    let page = fs::read_to_string(crate::manual::root().join("docs/operate/sizing.md")).expect("the page");
    let command = page
        .lines()
        .find(|line| line.starts_with("$ hearth resize") && line.contains("--copies"));
    let flags = command.expect("the check")["$ hearth resize ".len()..].replace(" --no-run", "");
    let number = |option: &str| -> f64 {
        let mut words = flags.split(' ').skip_while(|word| *word != option);
        words.nth(1).and_then(|word| word.parse().ok()).expect(option)
    };
    let (answer, memory) = (calculated(&flags), number("-m"));
    assert_eq!(answer["items_fit"], true, "{answer}");
    assert_eq!(answer["items_evicted"], 0.0, "{answer}");
    assert_eq!(number("--to"), number("--from") - 1.0);
    assert!(
        page.contains(&format!("`-m {memory}`"))
            && page.contains(&format!("**{} machines**", number("--from")))
    );
    assert!(page.contains("| machines | 16 GiB") && memory * 9.0 / 8.0 <= 16.0 * 1024.0 / 2.0);
}

#[test]
fn the_lasting_hit_rate_has_no_jump_and_no_gain_without_evictions() {
    let lasting = |flags: &str, end: usize| {
        calculated(&format!("--from 8 {SITE} {flags}"))["lasting_hit_rate"][end]
            .as_f64()
            .expect("a range")
    };
    assert_eq!(lasting("--to 10 --evictions 0", 1), 0.95);
    // The items take three quarters of 623 MiB.
    for (to, end) in [(4, 0), (10, 1)] {
        let [tight, roomy] = [620, 626].map(|memory| lasting(&format!("--to {to} -m {memory}"), end));
        assert!((tight - roomy).abs() < 0.01, "{to}: {tight} and {roomy}");
    }
}

#[test]
#[ignore = "slow"]
fn the_example_follows_the_table_if_the_site_can_be_run() {
    let directory = TempDir::new().expect("a scratch folder");
    let (code, text) = run_in(
        directory.path(),
        &format!("resize --from 100 --to 101 {SITE} --out @"),
    );
    assert!(
        code == Some(0) && text.contains("no example") && text.contains("100 to 101, cold"),
        "{text}"
    );
    // This site is too quiet for real servers, so its runs are simulated and write a report.
    let (code, text) = run_in(
        directory.path(),
        "resize --from 2 --to 3 --items 200k --rate 100 --hit-rate 99% --ttl 60 --value-size 10 --out @",
    );
    let (_, example) = text.split_once("Assumes").expect("the table");
    assert!(
        code == Some(0) && example.contains("An example") && example.contains("warm loses no hits"),
        "{text}"
    );
    let report =
        fs::read_to_string(super::run_directory(directory.path()).join("report.html")).expect("the report");
    assert!(report.contains("2 to 3, warm with Hearth"));
}

/// Equal keys are the worst case. The real run counts reads per get, which a pause of the machine does not change.
#[test]
#[ignore = "slow"]
fn the_named_steps_keep_the_database_within_its_capacity_and_one_large_step_does_not() {
    const CAPACITY: f64 = 400.0;
    let steps = &calculated(&format!(
        "--from 3 --to 9 --items 3000 --rate 1000 --hit-rate 100% --database {CAPACITY}"
    ))["cold_steps"];
    let (servers, pause) = (
        &steps["servers"],
        steps["pause_seconds"].as_f64().expect("a pause"),
    );
    assert_eq!(servers, 1);
    let peak = |events: &[(f64, u32)]| {
        let seconds = events[events.len() - 1].0 + 0.5;
        let events = Vec::from_iter(events.iter().map(|(at, count)| {
            format!(
                r#"{{ at = "after+{at:.0} requests", do = "add_node", count = {count} }}"#,
                at = at * 1e3
            )
        }))
        .join(",");
        let directory = TempDir::new().expect("a scratch folder");
        let scenario = format!(
            r#"name = "steps"
            phase = [
                {{ name = "fill", kind = "warmup", until = "steady", max = "1s" }},
                {{ name = "after", kind = "measure", duration = "{seconds:.1}s" }},
                {{ name = "end", kind = "measure", requests = 1500 }},
            ]
            event = [{events}]
            cluster = {{ nodes = 3, router = {{ warm = false, args = ["--server-timeout=30s", "--connect-timeout=30s"] }} }}
            workload = {{ keys = 3000, popularity = {{ dist = "uniform" }} }}
            load = {{ rate = 1000, timeout = "30s", max_in_flight = 100_000 }}"#
        );
        fs::write(directory.path().join("steps.toml"), scenario).expect("written");
        let (code, text) = run_in(directory.path(), "run @steps.toml --out @ --json @run.json");
        assert_eq!(code, Some(0), "{text}");
        let run: Value =
            serde_json::from_slice(&fs::read(directory.path().join("run.json")).expect("written"))
                .expect("JSON");
        1e3 * (1.0
            - run["measured"]["run"]["hit_rate_min"]
                .as_f64()
                .expect("a hit rate"))
    };
    let peaks = [
        peak(&[0.0, 1.0, 2.0, 3.0, 4.0, 5.0].map(|step| (step * pause, 1))),
        peak(&[(0.0, 6)]),
    ];
    println!("the database's reads in steps, and at once: {peaks:.0?}");
    assert!(peaks[0] < CAPACITY && CAPACITY < peaks[1], "{peaks:?}");
}

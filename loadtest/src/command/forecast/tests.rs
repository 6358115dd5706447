//! Checks the answers for a made-up fleet.

use std::collections::HashMap;

use placement::HashKind;

use super::change::{self, Planned};
use super::evidence::Evidence;
use super::{sizing, words};
use crate::command::observe::Contents;
use crate::forecast::{Change, Fleet, Model};
use crate::record::about::{About, Server};
use crate::record::file::Recorded;
use crate::record::replicas::Layout;
use crate::record::{Found, Seen};
use crate::workload::seed::mix;
use crate::workload::trace::{self, Op, Trace};

/// Two memcacheds of different sizes that evict nothing. Clients read 2,000 keys of `user:`, and every tenth get is of
/// a new key of `page:`.
fn evidence() -> Evidence {
    let mut text = trace::HEADER.to_owned();
    let mut seen = Vec::new();
    for get in 0..10_000 {
        let (key, found, group) = match get % 10 {
            0 => (10_000 + get, Found::Filled, 2),
            _ => (mix(get) % 2_000, Found::Hit, 1),
        };
        trace::write_row(&mut text, get, &format!("{key:016x}"), 1_000, Op::Get, None);
        seen.push(Seen { found, group });
    }
    let server = |name: &str, memory| Server {
        name: name.to_owned(),
        is_recorded: true,
        memory,
        used: 1.8e6,
        items: 1_500.0,
        gets: 5_000.0,
        hits: 4_500.0,
        ..Server::default()
    };
    Evidence {
        about: About {
            servers: vec![server("large", 6e6), server("small", 2e6)],
            hash: Some(HashKind::Rendezvous),
            keep: 1.0,
        },
        trace: Trace::of("recording", text.as_bytes()).unwrap(),
        seen,
        prefixes: vec!["user:".to_owned(), "page:".to_owned()],
        replicas: 1,
        layout: Layout::Apart,
        warnings: Vec::new(),
    }
}

/// Extracts the percentages from the first line of the forecast's output that begins with `start`.
fn percentages<'a>(answer: &'a str, start: &str) -> Vec<&'a str> {
    let line = answer.lines().find(|line| line.trim_start().starts_with(start));
    let words: Vec<&str> = line.expect(answer).split_whitespace().collect();
    let before_sign = words.windows(2).filter(|pair| pair[1].starts_with('%'));
    before_sign.map(|pair| pair[0].trim_start_matches('~')).collect()
}

fn fits_a_terminal(answer: &str) -> bool {
    answer.lines().all(|line| line.chars().count() <= 80)
}

#[test]
fn the_table_removes_the_same_server_as_the_headline() {
    let mut evidence = evidence();
    let fleet = evidence.fleet().unwrap();
    let answer = change::answer(&evidence, &fleet, &Planned::Remove(0), None).unwrap();
    let [headline, table] = ["Without", "as now"].map(|start| percentages(&answer, start)[0]);
    assert!(headline == table && fits_a_terminal(&answer), "{answer}");
}

#[test]
fn each_prefix_has_its_share_of_the_memory_and_of_the_hits() {
    let mut evidence = evidence();
    let fleet = evidence.fleet().unwrap();
    let contents = Contents {
        prefixes: [
            ("user:".to_owned(), (600.0, 600.0)),
            ("page:".to_owned(), (400.0, 0.0)),
        ]
        .into(),
        is_whole: true,
    };
    let answer = sizing::answer(&evidence, &fleet, &Ok(contents), None).unwrap();
    assert_eq!(
        percentages(&answer, "user:"),
        ["60.0", "100.0", "100.0"],
        "{answer}"
    );
    assert_eq!(percentages(&answer, "page:"), ["40.0", "0.0", "0.0"], "{answer}");
    assert!(fits_a_terminal(&answer), "{answer}");
}

#[test]
fn a_change_without_a_lasting_effect_is_not_compared_with_itself() {
    let mut evidence = evidence();
    let fleet = evidence.fleet().unwrap();
    for (planned, words) in [
        (Planned::Restart(0), "falls to"),
        (Planned::Memory(1.0), "as they do today"),
    ] {
        let answer = change::answer(&evidence, &fleet, &planned, None).unwrap();
        assert!(
            answer.contains(words) && !answer.contains("instead of 90.0"),
            "{answer}"
        );
        assert!(fits_a_terminal(&answer), "{answer}");
    }
}

#[test]
fn the_warning_about_extrapolated_figures_names_the_time_that_the_largest_memory_needs() {
    let mut evidence = evidence();
    for server in &mut evidence.about.servers {
        server.memory = 2e6;
        server.evictions = 500.0;
    }
    let fleet = evidence.fleet().unwrap();
    let model = Model::fit(&fleet, 4.0, &mut || {}).unwrap();
    let warning = words::guessed(&fleet, &model, [2.0, 4.0], "These are").unwrap();
    let longest = service::number::seconds(model.guess(4.0).unwrap().retention_seconds);
    assert!(
        warning.contains(&longest) && warning.contains("all your keys"),
        "{warning}"
    );
}

#[test]
fn a_small_memcached_gets_a_warning_if_its_items_have_several_sizes() {
    let mut evidence = evidence();
    evidence
        .about
        .servers
        .iter_mut()
        .for_each(|server| server.memory = 48e6);
    let one_size = evidence.fleet().unwrap();
    evidence.trace.rows[0].value_len = 50_000;
    let two_sizes = evidence.fleet().unwrap();
    let is_warned =
        |fleet: &Fleet, memory| words::few_pages(fleet, &words::resized(&fleet.members, memory)).is_some();
    assert!(is_warned(&two_sizes, 0.25) && !is_warned(&two_sizes, 0.5));
    assert!(!is_warned(&one_size, 0.25));
}

#[test]
fn a_search_for_less_memory_says_when_it_reached_its_end() {
    let mut evidence = evidence();
    evidence
        .about
        .servers
        .iter_mut()
        .for_each(|server| server.memory = 1e9);
    let fleet = evidence.fleet().unwrap();
    let answer = sizing::answer(&evidence, &fleet, &Err("no keys".to_owned()), None).unwrap();
    let flowing = answer.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(flowing.contains("The search ends at that size"), "{answer}");
}

#[test]
fn a_model_that_is_far_from_the_servers_gives_a_reason_and_no_figures() {
    let mut evidence = evidence();
    // All keys would fit many times over, but the servers evict and miss most reads.
    for server in &mut evidence.about.servers {
        server.memory = 32e6;
        server.evictions = 4_000.0;
        server.hits = 1_000.0;
        server.items = 200.0;
    }
    let fleet = evidence.fleet().unwrap();
    for answer in [
        sizing::answer(&evidence, &fleet, &Err("no keys".to_owned()), None),
        change::answer(&evidence, &fleet, &Planned::Memory(2.0), None),
    ] {
        let why = answer.unwrap_err().to_string();
        assert!(
            why.contains("hit 20.0 %") && why.contains("slab_automove"),
            "{why}"
        );
    }
}

#[test]
fn a_recording_reads_the_same_when_it_is_compressed_or_saved_again() {
    use std::io::Write as _;
    let rows = "0.5,k1,50,get,,hit,1\n1.5,k2,50,get,,filled,0\n";
    let text = evidence().about.added_to(rows);
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(text.as_bytes()).unwrap();
    let saved = |separator: &str, quote: &str| {
        let line = |line: &str| {
            let mut cells: Vec<String> = line
                .split(',')
                .map(|cell| format!("{quote}{cell}{quote}"))
                .collect();
            cells.resize(7, String::new());
            cells.join(separator) + "\r\n"
        };
        text.lines().map(line).collect::<String>()
    };
    let directory = tempfile::tempdir().unwrap();
    for (form, bytes) in [
        ("as written", text.clone().into_bytes()),
        ("gzip", packed.finish().unwrap()),
        ("marked", format!("\u{feff}{}", saved(",", "")).into_bytes()),
        (
            "semicolons",
            saved(";", "\"").replace("status", "Status").into_bytes(),
        ),
        ("empty rows", text.replace('\n', "\n\n").into_bytes()),
        (
            "UTF-16",
            format!("\u{feff}{}", saved("\t", ""))
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
        ),
    ] {
        let file = directory.path().join("recording.csv");
        std::fs::write(&file, bytes).unwrap();
        let Recorded {
            trace, about, seen, ..
        } = Recorded::open(&file, None).unwrap_or_else(|why| panic!("{form}: {why}"));
        let found: Vec<Found> = seen.iter().map(|seen| seen.found).collect();
        assert_eq!((trace.rows.len(), about), (2, Some(evidence().about)), "{form}");
        assert_eq!(found, [Found::Hit, Found::Filled], "{form}");
    }
}

#[test]
fn the_dip_of_items_that_expire_within_seconds_is_forecast() {
    // Clients send 500 gets a second, and items live for 8 s. Returns the key and the result of each get.
    let run = |expiries: &mut HashMap<u64, u64>, gets: std::ops::Range<u64>| {
        let read = |get: u64| {
            let key = mix(get) % (1 << (mix(!get) % 14));
            let is_hit = expiries.get(&key).is_some_and(|expiry| *expiry > get);
            if !is_hit {
                expiries.insert(key, get + 4_000 - mix(get) % 400);
            }
            (key, is_hit)
        };
        Vec::from_iter(gets.map(read))
    };
    let hits = |gets: &[(u64, bool)]| gets.iter().filter(|(_, is_hit)| *is_hit).count() as f64;
    let mut expiries = HashMap::new();
    run(&mut expiries, 0..40_000);
    let recorded = run(&mut expiries, 40_000..60_000);
    let mut text = trace::HEADER.to_owned();
    let mut evidence = evidence();
    evidence.seen.clear();
    for (row, &(key, is_hit)) in (0..).zip(&recorded) {
        trace::write_row(
            &mut text,
            2 * row,
            &format!("{key:016x}"),
            100,
            Op::Get,
            (!is_hit).then_some(8),
        );
        let found = if is_hit { Found::Hit } else { Found::Filled };
        evidence.seen.push(Seen { found, group: 1 });
    }
    evidence.trace = Trace::of("recording", text.as_bytes()).unwrap();
    let items = expiries.values().filter(|expiry| **expiry > 60_000).count() as f64;
    for server in &mut evidence.about.servers {
        server.items = items / 2.0;
        server.used = items * 100.0;
        server.gets = 10_000.0;
        server.hits = hits(&recorded) / 2.0;
    }
    let mut halved = expiries.clone();
    halved.retain(|key, _| mix(*key).is_multiple_of(2));
    let [unchanged, changed] = [expiries, halved].map(|mut items| hits(&run(&mut items, 60_000..61_000)));
    let fleet = evidence.fleet().unwrap();
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    let first = model.windows(&Change::Restart(0)).unwrap()[0];
    let lost = (fleet.hit_rate - first.hit_rate) * 1_000.0;
    let really = unchanged - changed;
    assert!(
        first.until == 1_000.0 && (lost - really).abs() < really / 3.0,
        "{lost} in {first:?}, really {really}"
    );
}

#[test]
fn a_forecast_says_whether_the_database_can_take_it() {
    let mut evidence = evidence();
    let fleet = evidence.fleet().unwrap();
    let usual = words::usual(&fleet);
    for (capacity, is_overloaded) in [(1.01 * usual.misses(usual.hit_rate), true), (usual.reads, false)] {
        let answer = change::answer(&evidence, &fleet, &Planned::Restart(0), Some(capacity)).unwrap();
        let row = answer
            .lines()
            .find(|line| line.contains("restarts empty"))
            .unwrap();
        assert!(
            row.contains("too many") == is_overloaded && fits_a_terminal(&answer),
            "{answer}"
        );
    }
}

#[test]
fn a_recording_of_members_gets_the_table_of_layouts() {
    let mut evidence = evidence();
    evidence.replicas = 2;
    evidence.layout = Layout::Members;
    for server in &mut evidence.about.servers {
        server.memory = 8e6;
        server.used = 3.6e6;
        server.items = 3_000.0;
    }
    let fleet = evidence.fleet().unwrap();
    let layouts = super::Layouts::of_recording(&evidence, &fleet, Some(&Planned::Memory(0.15))).unwrap();
    let answer = layouts.text(Some(110.0));
    let rate = |row| percentages(&answer, row)[0].parse::<f64>().unwrap();
    for row in ["now", "one machine down", "3 machines", "twice", "1 replica"] {
        assert!((rate(row) - 90.0).abs() < 1.0, "{row}: {answer}");
    }
    assert!(
        rate("0.15 times") < 60.0 && answer.contains("too many") && fits_a_terminal(&answer),
        "{answer}"
    );
}

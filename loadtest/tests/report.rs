//! Tests the HTML reports of real runs in headless Chromium. The browser checks are skipped if it is not
//! installed.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::path::Path;
use std::process::Command;

/// A scenario in which a server stops and is replaced. It runs once with two nodes and once with four.
const SCENARIO: &str = r#"
name = "replace"
[vary]
"cluster.nodes" = [2, 4]
[cluster]
router = {}
[workload]
keys = 300
lone_get = 0.05
[load]
rate = 2000
[[phase]]
name = "fill"
kind = "warmup"
duration = "2s"
[[phase]]
name = "before"
kind = "baseline"
duration = "2s"
[[phase]]
name = "failure"
kind = "measure"
duration = "2s"
[[phase]]
name = "replacement"
kind = "measure"
duration = "3s"
[[event]]
at = "failure"
do = "stop_node"
node = "node2"
[[event]]
at = "replacement"
do = "replace_node"
node = "node2"
[[threshold]]
expr = "mismatches == 0"
"#;

/// Opens `PAGE` at phone width, expands all sections and captures the visible content.
const PHONE: &str = r#"<!doctype html><iframe src="PAGE" width="390" height="800"></iframe><script>
onload = () => {
  const page = frames[0].document, all = (selector, from = page) => [...from.querySelectorAll(selector)];
  const at_first = page.body.innerText, chart = page.querySelector(".chart");
  const first_screen = [...all(".large b"), chart].filter((one) => one.getBoundingClientRect().bottom <= 660).length;
  const lines = (one) => { const text = page.createRange(); text.selectNodeContents(one); return text.getClientRects().length; };
  const broken = all(".large h2, .large span").filter((one) => lines(one) > 1).map((one) => one.innerText);
  all("details").forEach((one) => { one.open = true; });
  all("button.link").forEach((one) => one.click());
  document.body.dataset.found = JSON.stringify({
    at_first,
    first_screen,
    broken,
    text: page.body.innerText,
    too_wide: all("html, .scroll").filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.innerText.slice(0, 60)),
    marks: all("text.mark", chart).map((one) => one.textContent),
    rows: all("tr", chart).slice(1).map((row) => all("td", row).slice(1).map((cell) => cell.textContent)),
  }).replace(/[^ -~]|[<>&]/g, (c) => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"));
};
</script>"#;

/// The page contents that the [`PHONE`] script captured.
#[derive(Debug, serde::Deserialize)]
struct Seen {
    /// The page's text before all sections were expanded. `text` is the text afterwards.
    at_first: String,
    text: String,
    /// How many of the large figures and the first chart are on the first screen of a phone.
    first_screen: usize,
    /// The names and the phrases beside the large figures that take more than one line.
    broken: Vec<String>,
    too_wide: Vec<String>,
    /// The event labels on the first chart.
    marks: Vec<String>,
    /// The first chart's data, with one row per time and one cell per line. The last cell lists the events.
    rows: Vec<Vec<String>>,
}

/// Renders the page in Chromium and asserts that the console is empty. Returns `None` if there is no browser.
fn rendered(page: &Path) -> Option<Seen> {
    let phone = page.with_file_name("phone.html");
    std::fs::write(&phone, PHONE.replace("PAGE", page.file_name()?.to_str()?)).unwrap();
    let dom = browser::render(phone, &["--allow-file-access-from-files"])?.without_messages();
    let found = dom.split("data-found=\"").nth(1).expect("the page was read");
    let found = found.split('"').next().unwrap().replace("&quot;", "\"");
    Some(serde_json::from_str(&found).unwrap())
}

/// Asserts that each line of the first chart drops after the stop event's mark.
fn has_a_dip_behind_its_mark(rows: &[Vec<String>], lines: usize) {
    let stop = rows
        .iter()
        .position(|row| row.last().unwrap().contains("node2 stopped"));
    let (before, after) = rows.split_at(stop.expect("the mark") + 1);
    for line in 0..lines {
        let rate = |row: &Vec<String>| row[line].trim_end_matches(" %").parse::<f64>().ok();
        let highest = before.iter().filter_map(rate).fold(0.0, f64::max);
        let lowest = after.iter().filter_map(rate).fold(100.0, f64::min);
        assert!(lowest < highest - 5.0, "{rows:?}");
        assert!(
            rows.iter()
                .filter_map(rate)
                .all(|rate| (0.0..=100.0).contains(&rate)),
            "{rows:?}"
        );
    }
}

/// Shows one run under the three names that `resize --hash modulo` has.
fn three_cards_keep_their_words_whole(run: &str, page: &Path) {
    // A late run has the most words.
    let late = run.replace(r#""was_starved":false"#, r#""was_starved":true"#);
    let runs = tempfile::tempdir().unwrap();
    let directories = ["cold, modulo", "cold, rendezvous", "warm"].map(|name| runs.path().join(name));
    for directory in &directories {
        std::fs::create_dir(directory).unwrap();
        std::fs::write(directory.join("run.json"), &late).unwrap();
    }
    let compared = Command::new(env!("CARGO_BIN_EXE_loadtest"))
        .arg("compare")
        .args(directories)
        .arg("--out")
        .arg(page)
        .output()
        .unwrap();
    assert!(compared.status.success(), "{compared:?}");
    if let Some(seen) = rendered(page) {
        assert!(seen.broken.is_empty() && seen.first_screen == 4, "{seen:?}");
    }
}

/// Removes backticks and collapses whitespace, so that terminal and page text can be compared.
fn flowing(text: &str) -> String {
    text.replace('`', "")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
#[ignore = "needs chromium"]
fn the_report_and_the_comparison_explain_a_dip_on_a_phone_with_the_words_of_the_terminal() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("replace.toml"), SCENARIO).unwrap();
    let run = Command::new(env!("CARGO_BIN_EXE_loadtest"))
        .args(["run", "replace.toml", "--view", "quiet"])
        .current_dir(directory.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&run.stdout).into_owned();
    assert!(
        run.status.success(),
        "{printed}\n{}",
        String::from_utf8_lossy(&run.stderr)
    );
    assert!(
        printed.lines().all(|line| line.chars().count() <= 80),
        "{printed}"
    );

    let runs = directory.path().join("runs");
    let mut pages: Vec<_> = std::fs::read_dir(&runs)
        .unwrap()
        .map(|entry| entry.unwrap().path().join("report.html"))
        .filter(|page| page.exists())
        .collect();
    assert_eq!(pages.len(), 2, "{printed}");
    let run = std::fs::read_to_string(pages[0].with_file_name("run.json")).unwrap();
    three_cards_keep_their_words_whole(&run, &runs.join("three.html"));
    pages.push(runs.join("comparison.html"));
    let metrics = Command::new(env!("CARGO_BIN_EXE_loadtest"))
        .arg("explain")
        .output()
        .unwrap();
    let metrics = String::from_utf8(metrics.stdout).unwrap();
    assert!(metrics.contains("| `hit_rate.min` |"), "{metrics}");
    for page in &pages {
        let Some(seen) = rendered(page) else {
            eprintln!("skipped: no chromium on PATH");
            return;
        };
        let is_comparison = page.ends_with("comparison.html");
        has_a_dip_behind_its_mark(&seen.rows, if is_comparison { 2 } else { 1 });
        assert_eq!(seen.first_screen, 3, "{}", seen.at_first);
        assert!(
            seen.at_first.contains("Server unavailable") && seen.at_first.contains("Lost in a restart"),
            "the reasons are open: {}",
            seen.at_first
        );
        assert!(seen.broken.is_empty(), "{:?}", seen.broken);
        assert_eq!(seen.marks, ["node2 stopped", "node2 was replaced"]);
        assert!(
            seen.too_wide.is_empty(),
            "{}: {:?}",
            page.display(),
            seen.too_wide
        );

        // The page has the advice of the terminal, and the answers that its table stands for.
        let told = match is_comparison {
            true => printed.clone(),
            false => std::fs::read_to_string(page.with_file_name("summary.txt")).unwrap(),
        };
        let (_, advice) = told.rsplit_once("What should I do?").unwrap();
        let advice = flowing(advice);
        let (advice, _) = advice.split_once(". ").unwrap();
        assert!(
            flowing(&seen.at_first).contains(advice),
            "{advice}\n{}",
            seen.at_first
        );
        assert!(seen.at_first.contains("The database got"), "{}", seen.at_first);

        let text = &seen.text;
        assert!(text.contains("Hits divided by reads"), "no explanations: {text}");
        let raw = metrics.lines().filter_map(|row| row.split('`').nth(1));
        let raw = raw.filter(|name| name.contains(['_', '.']) || name.contains(|c: char| c.is_ascii_digit()));
        let wrong: Vec<&str> = raw
            .chain(["NaN", "undefined"])
            .filter(|name| text.contains(name))
            .collect();
        assert!(wrong.is_empty(), "{}: {wrong:?} in {text}", page.display());
    }
}

//! Renders a status page in headless Chromium, if it is installed.

use std::{net::SocketAddr, process::Command};

/// Returns a page's HTML after its scripts have run for a few seconds, or `None` without a browser. Any
/// console message fails the test.
#[track_caller]
pub(crate) fn open(admin: SocketAddr) -> Option<String> {
    let profile = tempfile::tempdir().expect("a folder");
    let mut browser = Command::new("chromium");
    browser.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
        "--enable-logging=stderr",
        "--log-level=0",
        "--virtual-time-budget=5000",
        "--dump-dom",
    ]);
    if rustix::process::geteuid().is_root() {
        // Chromium's sandbox does not work as root.
        browser.arg("--no-sandbox");
    }
    browser.arg(format!("--user-data-dir={}", profile.path().display()));
    let Ok(output) = browser.arg(format!("http://{admin}/")).output() else {
        eprintln!("skipped: no chromium on PATH");
        return None;
    };
    let log = String::from_utf8_lossy(&output.stderr);
    let complaints: Vec<&str> = log.lines().filter(|line| line.contains("CONSOLE")).collect();
    assert!(complaints.is_empty(), "{complaints:#?}");
    let dom = String::from_utf8_lossy(&output.stdout).into_owned();
    // Cut off the scripts, because their source contains the words that the checks search for.
    let (shown, _) = dom.split_once("<script").expect("a page with a script");
    assert!(
        dom.contains("data-drawn=\"hour\""),
        "the charts were not drawn: {shown}"
    );
    for wrong in ["NaN", "undefined", "Infinity", "[object"] {
        assert!(!shown.contains(wrong), "{wrong} in {shown}");
    }
    Some(shown.to_owned())
}

/// Reads a chart's table for screen readers. Returns `(value, events)` for each time step, with the value of
/// the chart's first series.
pub(crate) fn figures(page: &str, chart: &str) -> Vec<(Option<f64>, String)> {
    let (_, chart) = page.split_once(&format!("id=\"{chart}\"")).expect("the chart");
    let (_, table) = chart.split_once("<table>").expect("its table");
    let (table, _) = table.split_once("</table>").expect("the end of its table");
    let rows = table.split("<tr>").skip(2);
    let cells = |row: &str| -> Vec<String> {
        let cells = row.split("<td>").skip(1);
        cells
            .map(|cell| cell.split("</td>").next().unwrap_or_default().to_owned())
            .collect()
    };
    rows.map(|row| {
        let cells = cells(row);
        let value = cells[1]
            .split(' ')
            .next()
            .and_then(|value| value.replace(',', "").parse().ok());
        (value, cells.last().cloned().unwrap_or_default())
    })
    .collect()
}

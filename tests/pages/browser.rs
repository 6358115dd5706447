//! Renders a status page in headless Chromium, if it is installed.

use std::{fs, net::SocketAddr};

use browser::{Rendered, render};
use tests::scrape;

/// Returns a page's HTML after its scripts have run for a few seconds, or `None` without a browser. Any
/// console message fails the test.
#[track_caller]
pub(crate) fn open(admin: SocketAddr) -> Option<String> {
    open_at(admin, "", "hour")
}

/// Like [`open`], for an address with a `fragment`, at which the page must show the figures of `range`.
#[track_caller]
pub(crate) fn open_at(admin: SocketAddr, fragment: &str, range: &str) -> Option<String> {
    let dom = render(format!("http://{admin}/{fragment}"), &[])?.without_messages();
    // Cut off the scripts, because their source contains the words that the checks search for.
    let (shown, _) = dom.split_once("<script").expect("a page with a script");
    assert!(
        dom.contains(&format!("data-drawn=\"{range}\"")),
        "the charts were not drawn: {shown}"
    );
    for wrong in ["NaN", "undefined", "Infinity", "[object"] {
        assert!(!shown.contains(wrong), "{wrong} in {shown}");
    }
    Some(shown.to_owned())
}

/// Fails if a part of the page is wider than a phone of 400 px or needs scrolling, or if a chart has fewer than two times.
#[track_caller]
pub(crate) fn expect_to_fit_a_phone(admin: SocketAddr) {
    let measure = r#"<script>setTimeout(() => {
        const parts = [document.documentElement, ...document.querySelectorAll(".scroll, .card")];
        const wide = parts.filter((part) => part.scrollWidth > part.clientWidth + 1).map((part) => part.innerText.slice(0, 40));
        const charts = [...document.querySelectorAll(".chart:not(.small)")];
        const isCut = (legend) => legend.scrollHeight > legend.clientHeight + 1;
        const faulty = charts.filter((chart) => chart.querySelectorAll("text.time").length < 2 || isCut(chart.querySelector(".legend")));
        wide.push(...faulty.map((chart) => chart.id));
        console.log(`drawn: ${document.body.dataset.state}, too wide: ${JSON.stringify(wide)}`);
    }, 4000)</script>"#;
    // Only a frame can be this narrow, and the admin port forbids frames. So the test shows a copy of the page,
    // without the policy that would block the measuring script.
    let directory = tempfile::tempdir().expect("a folder");
    let page =
        scrape::get(admin, "/")
            .1
            .replacen("<title>", &format!("<base href=\"http://{admin}/\"><title>"), 1);
    let page = page.replacen("Content-Security-Policy", "", 1);
    fs::write(directory.path().join("page.html"), page + measure).expect("written");
    let frame = directory.path().join("frame.html");
    fs::write(
        &frame,
        r#"<iframe src="page.html" width="400" height="800"></iframe>"#,
    )
    .expect("written");
    if let Some(Rendered { messages, .. }) = render(&frame, &["--disable-web-security"]) {
        assert!(
            messages.concat().contains("drawn: yes, too wide: []"),
            "{messages:#?}"
        );
    }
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

/// Whether the chart of these hit rates has a point at 100 %. The first step can end a moment after the readers have
/// begun, and the chart leaves out a step with so few reads. The second step is always whole.
pub(crate) fn shows_only_hits(rates: &[f64]) -> bool {
    rates.iter().filter(|rate| **rate >= 1.0).count() >= 2
}

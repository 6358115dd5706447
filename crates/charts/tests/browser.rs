//! Tests the charts in headless Chromium, if it is installed.

use charts::Page;

/// A script that operates the example page like a user and records the results.
const STEPS: &str = r##"
const found = {}, hits = box("hits"), latency = box("latency"), plot = hits.querySelector(".plot");
const lines = (chart) => chart.querySelectorAll("path.line:not(.legend *, .values *)").length;
const button = (name) => [...hits.querySelectorAll("button")].find((made) => made.textContent === name);
const press = (key) => plot.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
found.lines = lines(hits);
found.marks = [...hits.querySelectorAll("line.mark title")].map((title) => title.textContent);
found.rows = hits.querySelectorAll("table tr").length;
button("cache2").click();
found.without = [lines(hits), button("cache2").getAttribute("aria-pressed"), [...hits.querySelectorAll("th")].some((cell) => cell.textContent === "cache2")];
chart(hits, { ...all, label: "Hit rate", unit: "percent", series: servers.map((name) => ({ name, values: times.map(() => 1) })) });
found.after_new_figures = lines(hits);
button("Show all").click();
found.all = lines(hits);
press("End"); press("ArrowLeft");
found.read = plot.getAttribute("aria-valuetext");
found.shared_cursor = latency.querySelector(".cursor").getAttribute("visibility");
press("Escape");
found.left = latency.querySelector(".cursor").getAttribute("visibility");
found.amounts = [amount(.98634, "percent"), amount(.99999, "percent"), amount(1, "percent"), amount(22140, "per second"), amount(.00021, "seconds"),
  amount(61.2 * 2 ** 30, "bytes"), amount(1204), amount(10800, "seconds"), amount(null)];
found.moments = [moment(80), moment(3725), moment(0)];
const routine = (seconds) => ({ at: now - 2400 + seconds, text: "The change of servers is complete", tone: "good" });
chart(hits, { ...all, marks: [...[-90, -60, -30].map(routine), marks[0], ...[30, 60].map(routine)], label: "Hit rate", unit: "percent", series: [{ name: "all", values: times.map(() => 1) }] });
found.failure_has_label = [...hits.querySelectorAll("text.mark")].some((text) => text.textContent === marks[0].text);
const looks = (tone) => [getComputedStyle(hits.querySelector(`line.mark.${tone}`)).strokeDasharray, getComputedStyle(hits.querySelector(`text.mark.${tone}`)).fill];
found.failure_stands_out = looks("bad").map((look, i) => look !== looks("good")[i]);
const lowest = (valueAt) => {
  chart(hits, { ...all, label: "Hit rate", unit: "percent", warmsUp: true, series: [{ name: "all", values: times.map((_, i) => valueAt(i)) }] });
  return parseFloat(hits.querySelector("line.grid + text").textContent);
};
found.axis_is_narrow = [lowest((i) => Math.min(.95, i / 10)) > 90, lowest((i) => (i === 30 ? .2 : .95)) > 90];
found.fall_after_a_gap_is_on_the_axis = lowest((i) => (i === 30 ? null : i > 30 && i < 35 ? i / 100 : .95)) <= 31;
lowest((i) => Math.min(.95, i / 10));
const heights = [...hits.querySelector(".plot > svg path.line").getAttribute("d").matchAll(/ ([\d.]+)/g)].map(([, y]) => Number(y));
found.points_at_the_bottom = heights.filter((y) => y === Math.max(...heights)).length;
found.spans = [];
chart(hits, { ...all, label: "Hit rate", series: [{ name: "all", values: times.map(() => 1) }], choose: (from, to) => found.spans.push([from, to].map((at) => Math.round(at - times.at(-1)))) });
const { left, right } = plot.getBoundingClientRect(), point = (type, clientX) => plot.dispatchEvent(new PointerEvent(type, { clientX }));
for (const to of [right - 2, left]) { point("pointerdown", right); point("pointermove", to); point("pointerup", to); }
["End", "Enter", "Home", "Enter"].forEach(press);
found.spans = found.spans.map(([from, to]) => [from === times[0] - times.at(-1), to]);
document.body.dataset.found = JSON.stringify(found);
"##;

#[test]
#[ignore = "needs chromium"]
fn a_user_can_switch_lines_off_and_read_values_and_marks() {
    let script = format!("{}{STEPS}", include_str!("../examples/page.js"));
    let page = Page {
        title: "Charts",
        style: "",
        body: include_str!("../examples/page.html"),
        script: &script,
    };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("page.html");
    let servers = ["cache1", "cache2", "<b>cache3</b>", "cache4"];
    std::fs::write(&file, page.html(&serde_json::json!({"servers": servers}))).unwrap();
    let Some(rendered) = browser::render(&file, &[]) else {
        return;
    };
    let dom = rendered.without_messages();
    let found = dom.split("data-found=\"").nth(1).expect("the steps were done");
    let found = found.split('"').next().unwrap().replace("&quot;", "\"");
    let found = found.replace("&lt;", "<").replace("&gt;", ">");
    let found: serde_json::Value = serde_json::from_str(&found).unwrap();
    for (name, expected) in [
        ("lines", serde_json::json!(4)),
        (
            "marks",
            serde_json::json!(["cache2 is down", "cache2 is up again", "cache4 joined"]),
        ),
        ("without", serde_json::json!([3, "false", false])),
        ("after_new_figures", serde_json::json!(3)),
        ("all", serde_json::json!(4)),
        ("failure_has_label", serde_json::json!(true)),
        ("failure_stands_out", serde_json::json!([true, true])),
        ("axis_is_narrow", serde_json::json!([true, false])),
        ("fall_after_a_gap_is_on_the_axis", serde_json::json!(true)),
        ("points_at_the_bottom", serde_json::json!(1)),
        ("shared_cursor", serde_json::json!("visible")),
        ("spans", serde_json::json!([[true, 0], [true, 0]])),
        ("left", serde_json::json!("hidden")),
        (
            "amounts",
            serde_json::json!([
                "98.6 %",
                "99.99 %",
                "100 %",
                "22,140 /s",
                "0.21 ms",
                "61.2 GiB",
                "1,204",
                "3 h",
                "–"
            ]),
        ),
        ("moments", serde_json::json!(["1 min 20 s", "1 h 2 min", "0 s"])),
    ] {
        assert_eq!(found[name], expected, "{name} in {found}");
    }
    let read = found["read"].as_str().unwrap();
    assert!(
        read.contains("cache2 100 %") && read.contains("<b>cache3</b>"),
        "{read}"
    );
    assert!(
        found["rows"]
            .as_u64()
            .is_some_and(|rows| (10..40).contains(&rows)),
        "{found}"
    );
    assert!(!dom.contains("<b>cache3"), "a name is text");
}

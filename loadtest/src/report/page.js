/* Draws the report of a run, a comparison of runs, or a run that goes on. */
const byId = (id) => document.getElementById(id);
const put = (parent, ...children) => { parent.append(...children); return parent; };
const readsOf = (row) => row.hits + row.misses + (row.failed_reads ?? 0);
const rateOf = (row) => (readsOf(row) ? row.hits / readsOf(row) : null);
const unknownOf = (row) => Object.values(row.misses_by_reason).reduce((left, known) => left - known, row.misses);
/* A run has one count for the keys of a server that is away, has restarted or was flushed. The state of the servers and the
   last event tell which it is in a row. */
const lossIn = (row, { measured: { events }, nodes, facts }) => {
  const hasLeft = ({ node }) => events.some(({ action }, i) => action === "warmup_route" || (action === "remove_node" && facts.events[i].label.action?.target.servers?.includes(node)));
  const isAway = nodes.some((sample) => !sample.up && sample.t >= row.t && sample.t < row.t + Math.max(1, row.seconds) && !hasLeft(sample));
  const last = events.findLast(({ action, at_seconds: at }) => at < row.t + row.seconds && ["flush", "network", "stop_node", "replace_node", "seen"].includes(action));
  return isAway || last?.action === "network" ? "unavailable" : last?.action === "flush" ? "invalidated" : "node_cold";
};
const missesOf = (row, outcome) => {
  const { node_cold: lost = 0, ...misses } = { ...row.misses_by_reason, unknown: unknownOf(row), unavailable: row.failed_reads ?? 0 }, reason = lost ? lossIn(row, outcome) : "node_cold";
  return { ...misses, [reason]: (misses[reason] ?? 0) + lost };
};

/* A number stays beside its unit. */
const tied = (text) => text.replace(/(\d) (?=(s|ms|times|reads|points)\b|%)/g, "$1\u00a0");
/* `commands` look like commands. */
const words = (tag, text) => put(make(tag), ...tied(text).split("`").map((part, i) => (i % 2 ? make("code", part) : part)));

/* Folded cards that the reader opened stay open when a live page is drawn again. */
const opened = new Set();
const toneOf = (run) => [1, 0][run] ?? run;
function card(title, folded) {
  /* The hit rate stands above the answers, and so does a database that fell behind. */
  const box = byId(title === "Hit rate" || (title.startsWith("Database reads") && !folded) ? "first" : "body").appendChild(make("section", null, "card"));
  if (!folded) return put(box, put(make("div", null, "head"), make("h2", title)));
  const details = box.appendChild(make("details"));
  details.open = opened.has(title) || folded === "open";
  details.addEventListener("toggle", () => (details.open ? opened.add(title) : opened.delete(title)));
  return put(details, make("summary", title));
}
const lines = (title, spec, folded) => chart(card(title, folded).appendChild(make("div")), { label: title, ...spec });

const VERDICTS = { better: "good", worse: "bad" };
function rowsOf(columns, rows) {
  /* The difference of two runs has a column of its own, as in the terminal. More than five columns scroll on a phone. */
  const isPair = columns.length === 2 && rows.some((row) => row.cells[1].verdict);
  const table = make("table", null, columns.length < 3 ? "figures narrow" : columns.length < 6 ? "figures" : ""), head = table.appendChild(make("tr"));
  /* A phone and a keyboard cannot show a tooltip. */
  const explain = make("button", "Explain the figures", "link");
  explain.type = "button";
  explain.setAttribute("aria-pressed", "false");
  explain.addEventListener("click", () => explain.setAttribute("aria-pressed", String(table.classList.toggle("explained"))));
  put(head, put(make("th"), explain), ...[...columns, ...(isPair ? ["difference"] : [])].map((name) => make("th", name)));
  for (const row of rows) {
    const title = put(make("td", row.title), make("div", `${row.help}.`, "dim help"));
    title.title = `${row.help} (${row.name})`;
    put(table.appendChild(make("tr")), title, ...row.cells.flatMap((cell, i) => {
      const made = make("td", cell.text), note = [columns.length < 4 ? tied(cell.note) : cell.note, cell.verdict].filter(Boolean).join(", ");
      const tone = VERDICTS[cell.verdict] || "dim";
      return isPair && i ? [made, make("td", note, tone)] : note ? put(made, make("div", note, `note ${tone}`)) : made;
    }));
  }
  return put(make("div", null, "scroll"), table);
}
/* Rows without information are one click away. */
function figures(box, { columns, rows }, quiet = "zero") {
  const loud = rows.filter((row) => !row.is_quiet), others = rows.filter((row) => row.is_quiet);
  if (loud.length) box.append(rowsOf(columns, loud));
  if (others.length) box.append(put(make("details"), make("summary", `${others.length} other ${others.length === 1 ? "figure is" : "figures are"} ${quiet}`), rowsOf(columns, others)));
  return box;
}
function texts(box, rows) {
  const table = make("table", null, "words");
  for (const cells of rows) put(table.appendChild(make("tr")), ...cells.map((cell) => (cell instanceof Node ? cell : make("td", cell))));
  box.append(put(make("div", null, "scroll"), table));
}

/* The rows of a run that a chart shows, and their places on its axis. A replay is as fast as the machine, so its axis counts reads.
   A row stands at its end: a fall then begins at the mark that explains it. The text takes its hit rates from whole windows, so a
   chart of hit rates shows the same windows, if there are enough. Only windows tell failed reads from other failed requests.
   Other charts show seconds. */
const WINDOWS_MIN = 10;
function timeline({ outcome, marks }, isReplay, ofHits = true) {
  const reads = (row) => row.hits + row.misses + row.failed, most = outcome.windows.reduce((most, row) => Math.max(most, reads(row)), 0);
  /* A short row has a handful of requests, and its hit rate is chance. The last window before an event stays, or the fall would begin too early. */
  const isLast = (row) => outcome.measured.events.some((event) => event.at_get === row.first_get + reads(row));
  const windows = outcome.windows.filter((row) => reads(row) === most || (isLast(row) && reads(row) > most / 10)).map((row) => ({ ...row, failed_reads: row.failed }));
  const least = windows.some((row) => row.failed > most / 100) ? 2 : WINDOWS_MIN;
  const rows = isReplay || (ofHits && windows.length >= least) ? windows : outcome.series.filter((row) => row.seconds > .5);
  const times = rows.map((row) => (isReplay ? row.first_get + reads(row) : row.t + row.seconds));
  const events = outcome.measured.events.map((event, i) => ({ at: isReplay ? event.at_get : event.at_seconds, text: marks[i] })).filter((mark) => mark.text);
  const warm = outcome.measured.phases.find((phase) => phase.kind !== "warmup")?.name, first = Math.max(0, rows.findIndex((row) => row.phase === warm));
  /* The warm-up is left out, but some time before the first event is always shown. */
  const from = Math.max(times[0], Math.min(times[first], (events[0]?.at ?? Infinity) - (times[times.length - 1] - times[first]) / 10));
  /* A short replay may have no whole window after its warm-up, or after its first event. */
  const hasLine = rows.length > 1 && (!isReplay || times[times.length - 1] > Math.max(from, events[0]?.at ?? 0));
  return { rows, hasLine, outcome, axis: { times, from, marks: events, counts: isReplay ? "reads" : undefined } };
}

function whyMissed(title, { rows, axis, outcome }) {
  const misses = rows.map((row) => missesOf(row, outcome)), reasons = Object.keys(REASONS).filter((reason) => misses.some((row) => row[reason]));
  const share = (reason) => (row, i) => (rateOf(row) === null ? null : (misses[i][reason] ?? 0) / readsOf(row));
  const series = reasons.map((reason) => ({ ...reasonLine(reason), values: rows.map(share(reason)) }));
  if (rows.length > 1 && series.length) lines(series.length > 1 ? title : `${title}: ${series[0].name.toLowerCase()}`, { ...axis, unit: "percent", series }, "open");
}

/* The reads of the database beside its capacity. The chart of a database that fell behind stands first. */
const hasFallenBehind = ({ outcome }) => (outcome.facts.database?.load ?? "within") !== "within";
function database(title, run, group) {
  const { rows, axis } = timeline(run, false, false), capacities = run.outcome.facts.database?.capacities;
  const series = [{ name: "Reads", values: rows.map((row) => row.backend_reads / row.seconds) }];
  if (capacities) series.push({ name: "Capacity", values: rows.map((row) => capacities.findLast(([from]) => from <= row.t + row.seconds / 2)?.[1] || null), tone: "bad", dashed: true });
  if (rows.length > 1) lines(title, { ...axis, group, unit: "per second", series }, hasFallenBehind(run) ? undefined : "closed");
}
const noChart = () => card("Hit rate").append(make("p", "There is no chart, because the run is too short. A chart needs at least 2,000 reads.", "dim"));

/* Several runs on the axis of the first one. The others are moved so that their first events are at the same place. */
function compare(data) {
  data.runs.filter(hasFallenBehind).slice(0, 4).forEach((run) => database(`Database reads (${run.name})`, run));
  const runs = data.runs.map((run) => ({ name: run.name, ...timeline(run, data.is_replay) })).filter((run) => run.hasLine);
  if (runs.length) {
    const [{ axis }] = runs, shiftOf = (run) => (axis.marks.length && run.axis.marks.length ? axis.marks[0].at - run.axis.marks[0].at : 0);
    const rateAt = ({ rows, axis: { times } }, time) => {
      const next = times.findIndex((one) => one >= time);
      if (next <= 0) return times[0] - time < times[1] - times[0] && next === 0 ? rateOf(rows[0]) : null;
      const [low, high] = [rateOf(rows[next - 1]), rateOf(rows[next])];
      return low === null || high === null ? null : low + (high - low) * (time - times[next - 1]) / (times[next] - times[next - 1]);
    };
    /* An event that the first run does not have carries the name of its run. */
    const others = runs.slice(1).flatMap((run) => run.axis.marks.filter((mark, i) => mark.text !== axis.marks[i]?.text)
      .map((mark) => ({ at: mark.at + shiftOf(run), text: `${run.name}: ${mark.text}` })));
    const end = axis.times[axis.times.length - 1], longest = runs.map((run) => run.axis.times.map((time) => time + shiftOf(run))).reduce((a, b) => (b[b.length - 1] > a[a.length - 1] ? b : a));
    const times = [...axis.times, ...longest.filter((time) => time > end)];
    lines("Hit rate", {
      ...axis, times, unit: "percent", marks: [...axis.marks, ...others], group: "runs",
      series: runs.map((run, i) => ({ name: run.name, tone: toneOf(i), values: times.map((time) => rateAt(run, time - shiftOf(run))) })),
    });
    if (runs.length <= 4) runs.forEach((run) => whyMissed(`Why reads missed (${run.name})`, run));
  } else noChart();
  if (!data.compared) return;
  const { heading, quiet, noise } = data.compared, note = words("p", noise);
  note.className = "dim";
  figures(card(heading), data.figures, quiet).append(note);
}

function report(data) {
  const { outcome } = data.runs[0], line = timeline(data.runs[0], data.is_replay), { rows } = line, axis = { ...line.axis, group: "run" };
  const isBehind = hasFallenBehind(data.runs[0]);
  if (isBehind) database("Database reads", data.runs[0], data.is_replay ? undefined : "run");
  if (line.hasLine) {
    const series = [{ name: "Measured", values: rows.map(rateOf), tone: "good" }];
    if (rows.some((row) => row.predicted !== null)) series.push({ name: "Forecast", values: rows.map((row) => row.predicted), tone: "dim", dashed: true });
    lines("Hit rate", { ...axis, unit: "percent", series });
  } else if (data.state !== "Running") noChart();
  if (line.hasLine) whyMissed("Why reads missed", { rows, axis, outcome });
  if (data.changes.columns.length > 1) figures(card("What each change did"), data.changes);
  for (const [title, table] of data.workloads) figures(card(title), table, "less important");
  const expected = data.expectations;
  if (expected.rows.length && data.state !== "Running") {
    texts(card(expected.title, expected.rows.every((one) => one.end === "held") ? "closed" : "open"), expected.rows.map((one) => {
      const condition = make("td", tied(one.words)), [word, tone] = { held: ["✓ Met", "good"], failed: ["✗ Failed", "bad"], void: ["Not judged", "warn"] }[one.end];
      condition.title = one.expr;
      if (one.why) condition.append(make("div", one.why, "note dim"));
      return [condition, put(make("td"), make("span", word, tone), make("div", tied(one.result), "note dim"))];
    }));
  }
  if (outcome.examples.length) texts(card("Wrong and stale values"), outcome.examples.map((one) => [one]));
  const seconds = timeline(data.runs[0], data.is_replay, false), inTime = { ...seconds.axis, group: "run" };
  if (!data.is_replay && seconds.rows.length > 1) {
    if (!isBehind) database("Database reads", data.runs[0], "run");
    const of = (name, part) => ({ name, values: seconds.rows.map((row) => row[part] / 1e6 || null) });
    if (!outcome.generator.late) lines("Latency", { ...inTime, unit: "seconds", series: [of("Median", "p50_us"), of("99th percentile", "p99_us")] }, "closed");
  }
  if (data.changes.columns.length === 1) figures(card("What the change did", "closed"), data.changes);
  figures(card("All figures of this run", "closed"), data.figures);
  if (outcome.nodes.length) {
    const last = new Map(outcome.nodes.map((row) => [row.node, row]));
    const sum = (node, part) => outcome.nodes.filter((row) => row.node === node).reduce((all, row) => all + (row[part] ?? 0), 0);
    const table = make("table", null, "figures"), head = ["Server", "Reads", "Items at the end", "Evicted", "Memory", "CPU time"];
    put(table.appendChild(make("tr")), ...head.map((name) => make("th", name)));
    for (const [node, row] of last) {
      /* A router has no items of its own. */
      const counts = [sum(node, "gets"), row.items, sum(node, "evictions")].map((count) => (node === "router" ? "–" : amount(count)));
      const cells = [row.up ? node : `${node} (stopped)`, ...counts, amount(row.rss_bytes, "bytes"), amount(sum(node, "cpu_seconds") || null, "seconds")];
      put(table.appendChild(make("tr")), ...cells.map((text) => make("td", text)));
    }
    card("Servers", "closed").append(put(make("div", null, "scroll"), table));
  }
}

/* The limits of a site stand above its example. */
function survival({ above, headings, rows, below }) {
  const table = put(make("table", null, "figures narrow"), put(make("tr"), ...headings.map((text) => make("th", text))));
  for (const [cells, isOverloaded] of rows) put(table.appendChild(make("tr")), ...cells.map((text, i) => make("td", tied(text), isOverloaded && i > 1 ? "bad" : "")));
  const box = put(make("section", null, "card survival"), ...above.map((text) => words("h2", text)), put(make("div", null, "scroll"), table), ...below.map((text) => words("p", text)));
  document.querySelector("header").after(box);
}

function draw(data) {
  document.title = data.title;
  byId("state").textContent = data.state;
  byId("state").className = `state ${data.mood}`;
  byId("about").textContent = data.title;
  byId("headline").replaceChildren(...words("span", data.headline).childNodes);
  byId("headline").className = data.headline.length > 80 ? "long" : "";
  byId("large").replaceChildren(...data.large.map(({ name, figure, unit, detail }, i) => put(make("section", null, name ? `card c${toneOf(i)}` : "card"),
    make("h2", name), put(make("div"), make("b", tied(figure)), " ", make("span", unit)), put(make("div", null, "dim detail"), ...tied(detail).split(/(?<=,|^Hit rate) /).flatMap((part) => [make("span", part), " "])))));
  byId("headline")[data.is_doubtful ? "after" : "before"](byId("large"));
  byId("answers").replaceChildren(...data.answers.map((one) =>
    put(make("section", null, "card"), make("h2", one.question), ...one.parts.map(([run, text]) => { const made = words("p", text); if (run) made.prepend(make("b", `${run}: `)); return made; }))));
  byId("notes").replaceChildren(...data.notes.map((note) => words("p", note)));
  byId("first").replaceChildren();
  byId("body").replaceChildren();
  if (data.survival) survival(data.survival);
  if (data.compared || data.survival) compare(data); else report(data);
  if (data.late) byId("first").append(words("p", data.late));
  put(card("How this was measured", "closed"), ...data.method.map((text) => words("p", text)));
}

const written = pageData();
if (written) draw(written);
else (async function ask() {
  try { const reply = await fetch("run.json"); if (reply.ok) { const state = await reply.json(); if (state) draw(state); } }
  catch { byId("notes").replaceChildren(make("p", "The run is over. This page shows its last state.", "dim")); return; }
  setTimeout(ask, 1000);
})();

/* The part that the pages of the router and of cache-node have in common: charts of `GET history`.

   dashboard(nameOf, ready, path) draws the charts, and again every ten seconds.
     nameOf(subject)  name of a line. `subject` has a `kind` ("all", "pool" or "server") and a `name`
     ready(current, hour)  is called with the newest figures, a function of kind and name, and with all figures of the hour
     path  where the figures come from. The default is "history" */

const byId = (id) => document.getElementById(id);
const put = (id, text) => { byId(id).textContent = text; };

/* A table from rows of cells. A cell is a text or an element. */
const tableOf = (head, rows, classes = []) => {
  const made = make("table");
  const row = (tag, cells) => {
    const line = made.appendChild(make("tr"));
    cells.forEach((cell, i) => {
      const isCell = cell instanceof HTMLTableCellElement, place = line.appendChild(isCell ? cell : make(tag, cell instanceof Node ? null : cell, classes[i]));
      if (cell instanceof Node && !isCell) place.append(cell);
      if (head && tag === "td") place.dataset.head = head[i];
    });
  };
  if (head) row("th", head);
  rows.forEach((cells) => row("td", cells));
  return made;
};

/* "12 days", "3 h 20 min" */
const lasting = (seconds) => (seconds >= 172800 ? `${Math.floor(seconds / 86400)} days` : moment(seconds));

const barOf = (share) => {
  const bar = make("span", null, "bar");
  bar.style.width = `${Math.max(0, Math.min(100, 100 * share))}%`;
  return bar;
};

/* What other amounts of memory would change: a table of absolute figures, so that nobody has to calculate. */
const memoryTable = ({ limits_bytes: limits, hit_rates: rates, misses_per_second: misses, prefixes }, limit) => {
  const now = limits.indexOf(limit);
  const cells = (values, unit, isBetter) => values.map((value, i) => {
    const text = amount(value, unit), same = text === amount(values[now], unit);
    return make(i === now ? "b" : "span", text, i === now || same ? "" : isBetter(value, values[now]) ? "good" : "bad");
  });
  const less = (one, two) => one < two, more = (one, two) => one > two;
  const rows = [["Hit rate", ...cells(rates, "percent", more)], ["Database reads", ...cells(misses, "per second", less)]];
  for (const one of prefixes.slice(0, 6)) rows.push([`Database reads for keys that begin with ${one.prefix}`, ...cells(one.misses_per_second, "per second", less)]);
  const made = tableOf(["Memory", ...limits.map((one, i) => `${amount(one, "bytes")}${i === now ? " (now)" : ""}`)], rows);
  made.className = "figures";
  return made;
};
const MEMORY_NOTE = "This is an estimate from the traffic of the last hour. It is usually right within 3 points. It is too low if keys come back only after a longer time.";
const MEMORY_UNKNOWN = "There is no estimate yet. It needs some minutes of normal traffic.";

const dashboard = (nameOf, ready, path = "history") => {
  let range = "hour", timer = 0;
  const MEASURES = {
    hits: ["Hit rate", "percent", "hit_rate"],
    requests: ["Requests", "per second", "requests_per_second"],
    misses: ["Database reads", "per second", "misses_per_second"],
    memory: ["Memory", "bytes", "memory_bytes"],
    evictions: ["Evictions", "per second", "evictions_per_second"],
    errors: ["Errors", "per second", "errors_per_second"],
  };
  /* Colours of the other lines: not the one that is like the green of the first line. */
  const TONES = [0, 1, 3, 4, 6, 7, 5];
  const NAMES = { hour: "the last hour", day: "the last day", week: "the last week" };

  const draw = (view) => {
    const { first_unix: first, step_seconds: step, steps } = view;
    /* A longer step is drawn at its middle. */
    const shift = step > 10 ? step / 2 : 0, last = first + steps * step;
    const order = { all: 0, pool: 1, server: 2 };
    const subjects = [...view.series].sort((a, b) => order[a.kind] - order[b.kind]);
    const pools = subjects.filter((one) => one.kind === "pool").length;
    const lines = subjects.filter((one) => one.kind !== "pool" || pools > 1);
    const times = Array.from({ length: steps }, (_, i) => first + i * step + shift);
    /* A program that was started a moment ago has a short time axis. */
    const known = Math.min(...lines.map((one) => one.requests_per_second.findIndex((value) => value !== null)).filter((i) => i >= 0), steps - 1);
    const from = Math.min(times[known] - 2 * step, last - 20 * step);
    const marks = view.marks.map(({ at, text, tone, times: count }) => ({ at, tone: tone === "plain" ? "" : tone, text: count > 1 ? `${text} (${count} times)` : text }));
    /* An event can be newer than the last figures. */
    const to = Math.max(times[steps - 1], ...marks.map((mark) => mark.at));
    const common = { times, clock: true, group: "dashboard", marks, from: Math.max(from, first), to };
    /* Few lines are compared from the start. Of many, the servers begin switched off. */
    const line = (one, i, values, more) => ({ name: nameOf(one), key: `${one.kind} ${one.name}`, values, tone: one.kind === "all" ? "good" : TONES[(i - 1) % 7], dashed: i > 7, off: one.kind === "server" && lines.length > 7, filled: one.kind === "all", ...more });
    for (const [id, [title, unit, field]] of Object.entries(MEASURES)) {
      chart(byId(id), { ...common, label: `${title} in ${NAMES[view.range]}`, unit, compact: id !== "hits", series: lines.map((one, i) => line(one, i, one[field], id === "hits" ? {} : { filled: false })) });
    }
    const latencies = lines.flatMap((one, i) => [
      line(one, i, one.p99_seconds, { filled: false, name: `${nameOf(one)}, p99` }),
      line(one, i, one.p50_seconds, { filled: false, name: `${nameOf(one)}, p50`, dashed: true }),
    ]);
    chart(byId("latency"), { ...common, label: `Latency in ${NAMES[view.range]}: p99 and p50`, unit: "seconds", compact: true, series: latencies });
    const events = [...view.marks].reverse().slice(0, 12).map((mark) => [moment(mark.at, true, view.range !== "hour"), make("span", mark.times > 1 ? `${mark.text} (${mark.times} times)` : mark.text, mark.tone === "plain" ? "" : mark.tone)]);
    byId("events").replaceChildren(events.length ? tableOf(null, events) : make("p", `Nothing happened in ${NAMES[view.range]}.`, "dim"));
  };

  /* The newest figures, of the last half minute. */
  const currentOf = (view) => {
    const found = new Map(view.series.map((one) => [`${one.kind} ${one.name}`, (field) => one[field].slice(-3).findLast((value) => value !== null) ?? null]));
    return (kind, name = "") => found.get(`${kind} ${name}`) || (() => null);
  };
  const headings = (current) => {
    const all = current("all"), rate = all("hit_rate"), misses = all("misses_per_second");
    put("hits-now", amount(rate, "percent"));
    put("hits-note", rate === null ? "There are no reads at the moment." : `${amount(1 - rate, "percent")} of the reads went to the database: ${amount(misses, "per second")}`);
    for (const [id, [, unit, field]] of Object.entries(MEASURES)) if (id !== "hits") put(`${id}-now`, amount(all(field), unit));
    put("latency-now", amount(all("p50_seconds"), "seconds"));
    put("latency-note", all("p99_seconds") === null ? "" : `p99: ${amount(all("p99_seconds"), "seconds")}`);
  };

  const load = (which) => fetch(`${path}?range=${which}`).then((reply) => { if (!reply.ok) throw new Error(`history: ${reply.status}`); return reply.json(); });
  const refresh = async () => {
    clearTimeout(timer);
    const wanted = range;
    try {
      const hour = await load("hour"), view = wanted === "hour" ? hour : await load(wanted);
      if (wanted !== range) return;
      const current = currentOf(hour);
      headings(current);
      draw(view);
      ready(current, hour);
      document.body.dataset.drawn = wanted;
    } catch (error) {
      /* The page says elsewhere that the program does not answer. */
      document.body.dataset.error = String(error);
    }
    timer = setTimeout(refresh, 10000);
  };
  byId("range").addEventListener("click", (event) => {
    if (!event.target.dataset.range) return;
    range = event.target.dataset.range;
    for (const button of byId("range").children) button.setAttribute("aria-pressed", String(button === event.target));
    refresh();
  });
  refresh();
};

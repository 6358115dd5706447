/* The part that the pages of the router and of cache-node have in common: charts of `GET history`.

   dashboard(nameOf, ready, path, eventsPath) draws the charts, and again every five seconds.
     nameOf(subject)  name of a line. `subject` has a `kind` ("all", "pool" or "server") and a `name`
     ready(current, hour)  is called with the newest figures, a function of kind and name, and with all figures of the hour
     path  where the figures come from. The default is "history"
     eventsPath  where the events with their prices come from, if they have any
   sayWhy(sentence) shows the sentence about the main reason for misses */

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

const sayWhy = (sentence) => {
  const [, reason, help] = /^([^:]*)(.*)$/s.exec(sentence || "");
  if (byId("why").dataset.said === String(sentence)) return;
  byId("why").dataset.said = sentence;
  byId("why").replaceChildren(...(sentence ? ["In the last minute, ", make("b", reason), help] : [make("span", "No read has missed in the last minute.", "dim")]));
};

const dashboard = (nameOf, ready, path = "history", eventsPath = null) => {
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
  const REASON_TONES = { compulsory: 7, expired: 0, evicted: 1, invalidated: 3, node_cold: 2, remapped: 5, unavailable: "bad", unknown: 6 };
  const NAMES = { hour: "the last hour", day: "the last day", week: "the last week" };

  const textOf = ({ text, times }) => (times > 1 ? `${text} (${times} times)` : text);
  const toneOf = ({ tone }) => (tone === "plain" ? "" : tone);

  /* The misses by reason. Only the events that have a price are marked, each with the start of its price. */
  const drawReasons = (view, common, events) => {
    const reasons = view.reasons.filter((one) => one.misses_per_second.some((value) => value > 0)), priced = events.filter((event) => event.price);
    const series = reasons.map(({ reason, words, misses_per_second: values }) => ({ name: words[0].toUpperCase() + words.slice(1), key: `reason ${reason}`, values, tone: REASON_TONES[reason] ?? 4 }));
    const marks = priced.map((event) => ({ at: event.at, tone: toneOf(event), text: `${textOf(event)}: ${event.price.text.split(", ")[0].replace(/^about | so far$/g, "")}` }));
    const empty = view.reasons[0].misses_per_second.includes(0) ? "No read has missed" : undefined;
    chart(byId("reasons"), { ...common, label: `Misses by reason in ${NAMES[view.range]}`, unit: "per second", stacked: true, series, empty, marks: eventsPath ? marks : common.marks });
    byId("prices").replaceChildren(...priced.slice(-4).map((event) => {
      const line = make("li");
      line.append(make("time", moment(event.at, true, view.range !== "hour")), ...withPrice(event));
      return line;
    }));
  };
  const withPrice = (event) => [make("span", textOf(event), toneOf(event)), ...(event.price ? [": ", make("b", event.price.text)] : [])];

  const draw = (view, allEvents) => {
    const events = allEvents ? allEvents.filter((event) => event.at >= view.first_unix) : view.marks;
    const { first_unix: first, step_seconds: step, steps } = view;
    /* A longer step is drawn at its middle. */
    const shift = step > 10 ? step / 2 : 0, last = first + steps * step;
    const order = { all: 0, pool: 1, server: 2 };
    const subjects = [...view.series].sort((a, b) => order[a.kind] - order[b.kind] || a.name.localeCompare(b.name, "en", { numeric: true }));
    const pools = subjects.filter((one) => one.kind === "pool").length;
    const lines = subjects.filter((one) => one.kind !== "pool" || pools > 1);
    const times = Array.from({ length: steps }, (_, i) => first + i * step + shift);
    /* A program that was started a moment ago has a short time axis. */
    const known = Math.min(...lines.map((one) => one.requests_per_second.findIndex((value) => value !== null)).filter((i) => i >= 0), steps - 1);
    const from = Math.min(times[known] - 2 * step, last - 20 * step);
    const marks = events.map((event) => ({ at: event.at, tone: toneOf(event), text: textOf(event) }));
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
    drawReasons(view, common, events);
    const rows = events.slice(-12).reverse().map((event) => {
      const what = make("span");
      what.append(...withPrice(event));
      return [moment(event.at, true, view.range !== "hour"), what];
    });
    byId("events").replaceChildren(rows.length ? tableOf(null, rows) : make("p", `Nothing happened in ${NAMES[view.range]}.`, "dim"));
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
      const events = eventsPath && (await (await fetch(eventsPath)).json()).events;
      if (wanted !== range) return;
      const current = currentOf(hour);
      headings(current);
      draw(view, events);
      ready(current, hour);
      document.body.dataset.drawn = wanted;
    } catch (error) {
      /* The page says elsewhere that the program does not answer. */
      document.body.dataset.error = String(error);
    }
    timer = setTimeout(refresh, 5000);
  };
  byId("range").addEventListener("click", (event) => {
    if (!event.target.dataset.range) return;
    range = event.target.dataset.range;
    for (const button of byId("range").children) button.setAttribute("aria-pressed", String(button === event.target));
    refresh();
  });
  refresh();
};

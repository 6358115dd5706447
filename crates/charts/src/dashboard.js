/* The part that the pages of the router and of cache-node have in common: charts of `GET history`.

   dashboard(nameOf, ready, path, eventsPath) draws the charts, and again every five seconds.
     nameOf(subject)  name of a line. `subject` has a `kind` ("all", "pool" or "server") and a `name`
     ready(current, hour, view, common)  is called with the newest figures, a function of kind and name, with all figures of
       the hour, and with those that are shown and the settings that their charts share
     path  where the figures come from. The default is "history"
     eventsPath  where the events with their prices come from, if they have any
   follow(program, update) calls `update` every two seconds, shows the age of its data, and warns while `program` is unreachable
   showState(tone, words, name) shows the headline, unless the data is stale
   sayWhy(sentence, uptime) shows the sentence about the main reason for the misses of the last minute, or since the start
   fallOfHitRate() returns a headline and its meaning if the hit rate is far below its usual level

   The page's address says what is shown: `#range=day`, or `#from=…&to=…` in Unix seconds. */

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

/* Shows the first `most` rows of a long list, and a button for the others. `build` makes the list from rows. */
const unfolded = new Set();
const folded = (id, rows, build, most = 8) => {
  const box = make("div"), button = Object.assign(make("button", null, "plain"), { type: "button", id: `fold ${id}` });
  const isLong = rows.length > most + 2, fill = () => {
    button.textContent = unfolded.has(id) ? "Show fewer" : `Show all ${amount(rows.length)}`;
    button.setAttribute("aria-expanded", String(unfolded.has(id)));
    box.replaceChildren(build(isLong && !unfolded.has(id) ? rows.slice(0, most) : rows), ...(isLong ? [button] : []));
  };
  button.addEventListener("click", () => { if (!unfolded.delete(id)) unfolded.add(id); fill(); button.focus(); });
  if (document.activeElement?.id === button.id) queueMicrotask(() => button.focus({ preventScroll: true }));
  fill();
  return box;
};

/* "12 days", "3 h 20 min" */
const lasting = (seconds) => (seconds >= 172800 ? `${Math.floor(seconds / 86400)} days` : moment(seconds));

const barOf = (share) => {
  const bar = make("span", null, "bar");
  bar.style.width = `${Math.max(0, Math.min(100, 100 * share))}%`;
  return bar;
};

/* What other amounts of memory would change: a table of absolute figures, so that nobody has to calculate. A column
   with an entry in `unknown` has that reason in place of its figures. */
const memoryTable = ({ limits_bytes: limits, hit_rates: rates, hit_rate_ranges: ranges, misses_per_second: misses, prefixes, unknown = [] }, limit) => {
  const now = limits.indexOf(limit);
  const cells = (values, unit, isBetter) => values.map((value, i) => {
    if (unknown[i]) return make("span", unit === "percent" ? "unknown" : "–", "dim");
    const text = amount(value, unit), same = text === amount(values[now], unit);
    return make(i === now ? "b" : "span", text, i === now || same ? "" : isBetter(value, values[now]) ? "good" : "bad");
  });
  const less = (one, two) => one < two, more = (one, two) => one > two;
  const rows = [["Hit rate", ...cells(rates, "percent", more)], ["Database reads", ...cells(misses, "per second", less)]];
  const rangeOf = ([low, high], i) => (i === now ? "" : unknown[i]?.label ?? `${Math.floor(100 * low)} to ${Math.ceil(100 * high)} %`);
  if (ranges) rows.splice(1, 0, ["Range", ...ranges.map((range, i) => make("span", rangeOf(range, i), "dim"))]);
  for (const one of prefixes.slice(0, 6)) rows.push([`Database reads for keys that begin with ${one.prefix}`, ...cells(one.misses_per_second, "per second", less)]);
  const made = tableOf(["Memory", ...limits.map((one, i) => `${amount(one, "bytes")}${i === now ? " (now)" : ""}`)], rows);
  made.className = "figures";
  return made;
};
const MEMORY_NOTE = "This is an estimate from the traffic of the last hour. It is usually right within 3 points. It is too low if keys come back only after a longer time.";
const MEMORY_UNKNOWN = "There is no estimate yet. It needs some minutes of normal traffic.";

/* The router shows whole keys only to a request with its token. The page keeps that until its tab is closed. */
const TOKEN = "admin token";
/* A request that is lost in a silent network must end, or the page would never ask again. */
const TIMEOUT_MS = 10000;
const ask = async (path) => {
  const token = sessionStorage.getItem(TOKEN), headers = token ? { Authorization: `Bearer ${token}` } : {};
  const reply = await fetch(path, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!reply.ok) throw Object.assign(new Error(`${path}: ${reply.status}`), { status: reply.status });
  return reply;
};

const clockTime = (at, withDate) => `${moment(at, true, withDate)} ${zoneAt(at)}`;

let shownName = "Hearth";
const paintState = (tone, words) => {
  put("state", words);
  byId("state").className = `state ${tone}`;
  document.title = `${words} · ${shownName}`;
};
const showState = (tone, words, name) => {
  shownName = name;
  put("name", name);
  if (byId("stale").hidden) paintState(tone, words);
};

/* An update is overdue after this time. A router waits up to 2 s for the others. The age of the data would be no
   criterion, because a browser delays the timers of a tab in the background. */
const OVERDUE_MS = 4000;
/* The charts have requests of their own. Their age is named once they have missed several. */
const CHARTS_OVERDUE_MS = 30000;
let chartsAt = null;
/* `update` fetches the data, and returns a function that draws it. */
const follow = (program, update) => {
  let updatedAt = null;
  const showAge = () => {
    const ago = (at) => `${lasting(Math.max(0, Date.now() - at) / 1000)} ago`;
    const charts = chartsAt !== null && updatedAt - chartsAt > CHARTS_OVERDUE_MS ? `, charts ${ago(chartsAt)}` : "";
    put("age", updatedAt === null ? "" : `updated ${ago(updatedAt)}${charts}`);
  };
  const setStale = (isStale) => { byId("stale").hidden = !isStale; document.body.classList.toggle("stale", isStale); };
  const warn = (why) => {
    const since = updatedAt === null ? "" : ` Everything below is stale: it shows the state at ${clockTime(updatedAt / 1000, Date.now() - updatedAt > 3600000)}.`;
    const text = `The ${program} is unreachable: ${why}.${since} The dashboard keeps trying.`;
    if (byId("stale").textContent !== text) put("stale", text);
    setStale(true);
    paintState("bad", "Unreachable");
  };
  const SILENT = "it hangs, or the network drops its packets";
  const NO_TICKET = "this browser's ticket or password has ended. For a new ticket, run `hearth dashboard` on a member";
  const round = async () => {
    const overdue = setTimeout(warn, OVERDUE_MS, SILENT);
    try {
      const draw = await update();
      updatedAt = Date.now();
      setStale(false);
      draw();
    } catch (error) {
      warn(error.status === 401 ? NO_TICKET : error.status ? `its address returns HTTP ${error.status}` : ["TimeoutError", "AbortError"].includes(error.name) ? SILENT : "it has stopped, or there is no route to it");
    }
    clearTimeout(overdue);
    showAge();
    setTimeout(round, 2000);
  };
  setInterval(showAge, 1000);
  round();
};

/* What the page's address asks for: a range, and a span within it or null. */
const RANGES = { hour: 3600, day: 86400, week: 604800 };
const addressed = () => {
  const fields = new URLSearchParams(location.hash.slice(1)), [from, to] = ["from", "to"].map((name) => Number(fields.get(name) || NaN));
  const range = Object.hasOwn(RANGES, fields.get("range")) ? fields.get("range") : "hour";
  return { range, span: from > 0 && from < to && to < 1e11 ? { from, to } : null };
};

const showWhy = (start, sentence, otherwise) => {
  const [, reason, rest] = /^([^:.]*)(.*)$/s.exec(sentence || ""), said = start + sentence;
  if (byId("why").dataset.said === said) return;
  byId("why").dataset.said = said;
  byId("why").replaceChildren(...(sentence ? [start, make("b", reason), rest] : [make("span", otherwise, "dim")]));
};
const sayWhy = (sentence, uptime) => {
  const period = uptime < 60 ? `the last ${Math.max(1, uptime)} s` : "the last minute";
  if (!addressed().span) showWhy(`In ${period}, `, sentence, `No read has missed in ${period}.`);
};

/* A hit rate of fewer reads is chance. */
const READS_MIN = 50;
/* The hit rate of the steps `first` to `last` of a series, with its number of reads. Earlier steps are added until there are
   enough reads, `reach` at most. The rate is null without enough. */
const hitRateOf = (one, step, [first, last], reach = 0, least = READS_MIN) => {
  let hits = 0, reads = 0, i = last;
  for (; i >= 0 && (i >= first || (reads < least && i >= first - reach)); i--) {
    hits += step * (one.hits_per_second[i] ?? 0);
    reads += step * ((one.hits_per_second[i] ?? 0) + (one.misses_per_second[i] ?? 0));
  }
  return { rate: reads >= least ? hits / reads : null, reads, first: i + 1 };
};
/* The line of a hit rate. On a quiet site, each point includes up to five minutes before it. */
const hitRates = (one, step) => one.hit_rate.map((rate, i) => (rate === null ? null : hitRateOf(one, step, [i, i], Math.floor(300 / step)).rate));
const totalOf = (view) => view.series.find((one) => one.kind === "all");

/* "1 machine", "2 routers". A longer step has the mean of its parts. */
const partsOf = (view, count) => `${Math.ceil(count)} ${view.machines ? "machine" : "router"}${count > 1 ? "s" : ""}`;
/* The times in which the clients of some routers are missing. Each reaches to the whole steps beside it. */
const gapsOf = (view, times) => {
  const gaps = [];
  (view.missing_routers ?? []).forEach((missing, i, all) => {
    if (!missing) return;
    if (!all[i - 1]) gaps.push({ from: times[i] - view.step_seconds * .9, most: 0 });
    const gap = gaps[gaps.length - 1], most = Math.max(gap.most, missing);
    Object.assign(gap, { to: times[i] + view.step_seconds * .9, most, text: `Incomplete: without ${partsOf(view, most)}` });
  });
  return gaps;
};

/* The hit rate that the page calls the current one, and its time in words. On a quiet site, it covers up to ten minutes. */
const newestHitRate = (one, view) => {
  const last = one?.hit_rate.findLastIndex((rate) => rate !== null) ?? -1;
  if (last < view.steps - 3) return { rate: null };
  const { rate, first } = hitRateOf(one, view.step_seconds, [last, last], 60);
  const missing = view.missing_routers?.[last];
  return { rate, last, time: `in the last ${moment((last - first + 1) * view.step_seconds)}${missing ? `, without ${partsOf(view, missing)}` : ""}` };
};

let fall = null;
const fallOfHitRate = () => fall;
/* Usual is the median of the last day, or in the first hours the upper quartile of the last hour. Far below means 10 points
   lower, and twice as many misses. That must also hold for a longer time than that of the current hit rate. */
const findFall = (hour, day) => {
  const all = totalOf(hour), { rate, last, time } = newestHitRate(all, hour);
  if (rate === null || hour.missing_routers?.[last]) return null;
  const now = hitRateOf(all, hour.step_seconds, [last - 1, last], 60, 4 * READS_MIN);
  const sorted = (view, end) => (totalOf(view) ? hitRates(totalOf(view), view.step_seconds) : []).slice(0, end).filter((rate) => rate !== null).sort((a, b) => a - b);
  const [ofDay, ofHour] = [sorted(day, -1), sorted(hour, now.first)];
  const usual = ofDay.length >= 24 ? ofDay[ofDay.length >> 1] : ofHour.length >= 2 ? ofHour[Math.floor(.75 * ofHour.length)] : null;
  if (now.rate === null || usual === null || usual - Math.max(rate, now.rate) < Math.max(.1, 1 - usual)) return null;
  const low = amount(rate, "percent");
  return [`The hit rate has fallen to ${low}`, `The hit rate was ${low} ${time}, and is usually ${Math.round(100 * usual)} %. “Why reads miss” below has the reasons.`];
};

const dashboard = (nameOf, ready, path = "history", eventsPath = null) => {
  let timer = 0, showsParts = false, day = null;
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

  const textOf = ({ text, times }) => (times > 1 ? `${text} (${times} times)` : text);
  const toneOf = ({ tone }) => (tone === "plain" ? "" : tone);

  /* The misses by reason. Only the events that have a price are marked, each with the start of its price. */
  const drawReasons = (view, common, events, { steps, name, isSpan, withDate }) => {
    const sumOf = (one) => one.misses_per_second.slice(steps[0], steps[1] + 1).reduce((sum, value) => sum + (value ?? 0), 0);
    const reasons = view.reasons.filter(sumOf), priced = events.filter((event) => event.price);
    const series = reasons.map(({ reason, misses_per_second: values }) => ({ ...reasonLine(reason), values }));
    const marks = priced.map((event) => ({ at: event.at, tone: toneOf(event), text: `${textOf(event)}: ${event.price.text.split(", ")[0].replace(/^about | so far$/g, "")}` }));
    const isKnown = view.reasons[0].misses_per_second.slice(steps[0], steps[1] + 1).some((value) => value !== null);
    chart(byId("reasons"), { ...common, label: `Misses by reason in ${name}`, unit: "per second", stacked: true, series, empty: isKnown ? "No read has missed" : common.empty, marks: eventsPath ? marks : common.marks });
    /* The last four, or of a span the four that have cost most. */
    const dearest = [...priced].reverse().sort((a, b) => (isSpan ? b.price.hits_lost - a.price.hits_lost : 0)).slice(0, 4);
    byId("prices").replaceChildren(...priced.filter((event) => dearest.includes(event)).map((event) => {
      const line = make("li");
      line.append(make("time", clockTime(event.at, withDate)), ...withPrice(event));
      return line;
    }));
    if (!isSpan) return;
    const [main] = [...reasons].sort((a, b) => sumOf(b) - sumOf(a)), total = reasons.reduce((sum, one) => sum + sumOf(one), 0);
    showWhy("In this time, ", main && `${Math.round(100 * sumOf(main) / total)} % of the misses ${main.clause}.`, isKnown ? "No read has missed in this time." : "The reasons of this time are not known.");
  };
  const withPrice = (event) => [make("span", textOf(event), toneOf(event)), ...(event.price ? [": ", make("b", event.price.text)] : [])];

  /* A longer step is drawn at its middle, and a step of the hour at its end. */
  const timesOf = ({ first_unix: first, step_seconds: step, steps }) => Array.from({ length: steps }, (_, i) => first + i * step + (step > 10 ? step / 2 : 0));
  /* The time that the charts show, and its first and last step. A span grows to whole steps. */
  const shownOf = (view, span) => {
    const step = view.step_seconds, times = timesOf(view), place = (at) => (at - times[0]) / step;
    if (!span) return { steps: [0, view.steps - 1], from: view.first_unix, to: Infinity, name: NAMES[view.range], withDate: view.range !== "hour" };
    const [first, last] = [Math.floor(place(span.from)), Math.ceil(place(span.to))], [from, to] = [first, last].map((i) => times[0] + i * step);
    const sameDay = new Date(from * 1000).toDateString() === new Date(to * 1000).toDateString();
    const steps = [Math.max(0, first), Math.max(-1, Math.min(view.steps - 1, last))];
    return { steps, from, to, isSpan: true, name: `${moment(from, true, true)} to ${clockTime(to, !sameDay)}`, withDate: !sameDay };
  };

  const draw = (view, allEvents, shown) => {
    const events = (allEvents ?? view.marks).filter((event) => event.at >= shown.from && event.at <= shown.to);
    const { first_unix: first, step_seconds: step, steps } = view, times = timesOf(view);
    const order = { all: 0, pool: 1, server: 2 };
    const subjects = [...view.series].sort((a, b) => order[a.kind] - order[b.kind] || a.name.localeCompare(b.name, "en", { numeric: true }));
    const pools = subjects.filter((one) => one.kind === "pool").length;
    const lines = subjects.filter((one) => one.kind === "all" || (showsParts && (one.kind !== "pool" || pools > 1)));
    byId("parts").hidden = subjects.length < 2;
    put("parts", `${showsParts ? "Hide" : "Show"} ${pools > 1 ? "pools and servers" : "servers"}`);
    /* A program that was started a moment ago has a short time axis. */
    const known = Math.min(...lines.map((one) => one.requests_per_second.findIndex((value) => value !== null)).filter((i) => i >= 0), steps - 1);
    const marks = events.map((event) => ({ at: event.at, tone: toneOf(event), text: textOf(event) }));
    /* An event can be newer than the last figures. */
    const [from, to] = shown.isSpan ? [shown.from, shown.to]
      : [Math.max(first, Math.min(times[known] - 2 * step, first + (steps - 20) * step)), Math.max(times[steps - 1], ...marks.map((mark) => mark.at))];
    const choose = (start, end) => { location.hash = `from=${Math.floor(start)}&to=${Math.ceil(end)}`; };
    const spans = gapsOf(view, times).filter((gap) => gap.to > from && gap.from < to), partial = view.missing_routers?.map(Boolean);
    put("gaps", spans.length ? `Shaded times lack the clients of a ${view.machines ? "machine" : "router"}. Their dotted lines show only the rest.` : "");
    const common = { times, spans, partial, clock: true, group: "dashboard", marks, from, to, choose, empty: shown.isSpan ? "No figures for this time" : undefined };
    const line = (one, i, values, more) => ({ name: nameOf(one), key: `${one.kind} ${one.name}`, values, tone: one.kind === "all" ? "good" : TONES[(i - 1) % 7], dashed: i > 7, filled: one.kind === "all", ...more });
    for (const [id, [title, unit, field]] of Object.entries(MEASURES)) {
      const series = lines.map((one, i) => (id === "hits" ? line(one, i, hitRates(one, step)) : line(one, i, one[field], { filled: false })));
      const isQuiet = id === "hits" && totalOf(view)?.hit_rate.slice(shown.steps[0], shown.steps[1] + 1).some((rate) => rate !== null);
      chart(byId(id), { ...common, label: `${title} in ${shown.name}`, unit, compact: id !== "hits", warmsUp: id === "hits" && !shown.isSpan, series, empty: isQuiet ? "Too few reads for a hit rate" : common.empty });
    }
    const latencies = lines.flatMap((one, i) => [
      line(one, i, one.p50_seconds, { filled: false, name: `${nameOf(one)}, p50` }),
      line(one, i, one.p99_seconds, { filled: false, name: `${nameOf(one)}, p99`, dashed: true }),
    ]);
    chart(byId("latency"), { ...common, label: `Latency in ${shown.name}: p50 and p99`, unit: "seconds", compact: true, series: latencies });
    drawReasons(view, common, events, shown);
    const rows = [...events].reverse().map((event) => {
      const what = make("span");
      what.append(...withPrice(event));
      return [clockTime(event.at, shown.withDate), what];
    });
    byId("events").replaceChildren(rows.length ? folded("events", rows, (some) => tableOf(null, some), 10) : make("p", `Nothing happened in ${shown.isSpan ? "this time" : shown.name}.`, "dim"));
    return common;
  };

  /* The newest figures of a series, of the last half minute. */
  const newest = (one, view) => (field) => {
    if (field === "hit_rate") return newestHitRate(one, view).rate;
    const last = one[field].findLastIndex((value) => value !== null);
    return last < view.steps - 3 ? null : one[field][last];
  };
  const meansOf = (one, view, [first, last]) => (field) => {
    const values = one[field].slice(first, last + 1).filter((value) => value !== null);
    if (field === "hit_rate") return hitRateOf(one, view.step_seconds, [first, last]).rate;
    return values.length ? values.reduce((a, b) => a + b) / values.length : null;
  };
  const currentOf = (view) => {
    const found = new Map(view.series.map((one) => [`${one.kind} ${one.name}`, newest(one, view)]));
    return (kind, name = "") => found.get(`${kind} ${name}`) || (() => null);
  };
  const headings = (all, isSpan, time) => {
    const rate = all("hit_rate"), misses = all("misses_per_second");
    const none = misses + all("hits_per_second") > 0 ? "There are too few reads for a hit rate." : isSpan ? "No reads are known in this time." : "There are no reads at the moment.";
    put("hits-now", amount(rate, "percent"));
    put("hits-note", rate === null ? none : `${time}. ${amount(1 - rate, "percent")} of the reads went to the database: ${amount(misses, "per second")}`);
    for (const [id, [, unit, field]] of Object.entries(MEASURES)) if (id !== "hits") put(`${id}-now`, amount(all(field), unit));
    put("latency-now", amount(all("p50_seconds"), "seconds"));
    put("latency-note", `p99: ${amount(all("p99_seconds"), "seconds")}`);
  };

  const load = async (which) => {
    const view = await (await ask(`${path}?range=${which}`)).json();
    /* The total of members counts each item once. */
    if (view.machines && totalOf(view)) totalOf(view).memory_bytes = view.machines.memory_bytes;
    return view;
  };
  let latest = 0;
  const refresh = async () => {
    clearTimeout(timer);
    const { range, span } = addressed(), turn = ++latest;
    byId("span").hidden = !span;
    for (const button of byId("range").children) button.setAttribute("aria-pressed", String(!span && button.dataset.range === range));
    try {
      const hour = await load("hour"), now = hour.first_unix + RANGES.hour;
      /* A span is shown in the finest steps that still reach back to it. */
      const wanted = !span ? range : span.from >= hour.first_unix ? "hour" : span.from >= now - RANGES.day + 300 ? "day" : "week";
      if (wanted === "day" || !day || now > day.first_unix + RANGES.day + 60) day = await load("day");
      const view = { hour, day }[wanted] ?? await load(wanted), events = eventsPath && (await (await ask(eventsPath)).json()).events;
      if (turn !== latest) return;
      const current = currentOf(hour), shown = shownOf(view, span);
      fall = findFall(hour, day);
      chartsAt = Date.now();
      put("span-name", shown.name);
      put("zone", `Times are in ${zoneAt(now)}, the zone of this browser.`);
      headings(span && totalOf(view) ? meansOf(totalOf(view), view, shown.steps) : current("all"), Boolean(span), span ? "in this time" : newestHitRate(totalOf(hour), hour).time);
      ready(current, hour, view, draw(view, events, shown));
      document.body.dataset.drawn = wanted;
    } catch (error) {
      /* The page says elsewhere that the program is unreachable. */
      document.body.dataset.error = String(error);
    }
    if (turn === latest) timer = setTimeout(refresh, 5000);
  };
  byId("range").addEventListener("click", ({ target }) => { if (target.dataset.range) location.hash = `range=${target.dataset.range}`; });
  byId("span-end").addEventListener("click", () => { location.hash = "range=hour"; });
  byId("parts").addEventListener("click", () => { showsParts = !showsParts; refresh(); });
  addEventListener("hashchange", refresh);
  refresh();
};

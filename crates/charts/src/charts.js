"use strict";
/* Line charts over time, and a few helpers that every page needs. `src/lib.rs` shows a whole page.

   chart(box, spec) draws into the element `box`. Call it again with new figures: switched-off lines and the cursor stay.
     label    name of the chart for screen readers: "Hit rate in the last hour"
     unit     "percent" (values are 0 to 1), "per second", "seconds", "bytes" or "count"
     times    seconds, rising, one for each value
     clock    true: `times` are Unix times and are shown as local time. Otherwise they count from the start of a run
     counts   "reads": `times` are numbers of these instead of seconds
     series   [{ name, values, tone, dashed }]. A value may be null: the line has a gap there.
              `tone` is "good", "warn", "bad", "dim" or a number from 0 to 7. The default is the position in the list.
              `off: true` starts switched off. Lines with the same `key` are switched together. The default is the name
     marks    [{ at, text, tone }]: vertical lines that explain the chart
     spans    [{ from, to, text }]: shaded times, such as a change of servers
     partial  one flag for each time. Flagged values are incomplete: they are drawn faintly, and not joined to the others
     from, to ends of the time axis. The default is the first and the last time
     low, high  fixed ends of the value axis
     warmsUp  true: the value axis leaves out the rise with which a line begins, if that is far below the rest. The line then enters from below
     stacked  true: the series are parts of a whole, and are drawn as areas on top of one another
     empty    the text in a chart without values. The default is "No figures yet"
     compact  true: axes, but no legend and no texts at the marks, for a chart in a card
     small    true: only the lines, for a chart in a table
     choose   is called with two times when the reader drags over the chart, or presses Enter at two places
     group    charts with the same group name share their cursor and their switched-off lines

   amount(value, unit)   "98.6 %", "22,140 /s", "0.21 ms", "61.2 GiB"
   moment(at, clock)     "14:21:05", or "1 min 20 s"
   zoneAt(at)            "UTC+1"
   make(tag, text, name) an element with this text and class. Text stays text: use it for everything that a user named
   reasonLine(reason)    the name, the key and the tone of the line for a reason for misses
   pageData()            the data that the program wrote into the page */

const make = (tag, text, name) => {
  const made = document.createElement(tag);
  if (text !== undefined && text !== null) made.textContent = text;
  if (name) made.className = name;
  return made;
};

const pageData = () => JSON.parse(document.getElementById("data").textContent);

/* All pages have these words and colours for the reasons for misses, in this order. */
const REASONS = {
  compulsory: ["Not stored yet", 7], expired: ["Expired", 0], evicted: ["Evicted for memory", 1], invalidated: ["Deleted or flushed", 3],
  node_cold: ["Lost in a restart", 2], remapped: ["Moved cold", 5], unavailable: ["Server unavailable", "bad"], unknown: ["Unknown", 6],
};
const reasonLine = (reason) => { const [name, tone] = REASONS[reason] ?? REASONS.unknown; return { name, tone, key: `reason ${reason}` }; };

const grouped = (value, digits = 0) => value.toLocaleString("en", { minimumFractionDigits: digits, maximumFractionDigits: digits });
/* Three significant digits, but all digits before the point. */
const digitsOf = (value) => { const size = Math.abs(value); return size >= 99.95 || size === 0 ? 0 : size >= 9.995 ? 1 : 2; };

/* [size, name] of the units that a value can be shown in, largest first. */
const UNITS = {
  "percent": [[.01, " %"]],
  "count": [[1, ""]],
  "per second": [[1, " /s"]],
  "seconds": [[86400, " days"], [3600, " h"], [60, " min"], [1, " s"], [1e-3, " ms"], [1e-6, " µs"]],
  "bytes": [[2 ** 40, " TiB"], [2 ** 30, " GiB"], [2 ** 20, " MiB"], [1024, " KiB"], [1, " B"]],
};
const scaleOf = (value, unit) => {
  const scales = UNITS[unit], size = Math.abs(value), last = scales[scales.length - 1];
  /* 90 s and 0.21 ms are easier to compare than 1.5 min and 210 µs. */
  const least = ([by]) => (unit !== "seconds" ? by : by >= 60 ? 2 * by : by === 1e-3 ? by / 10 : by);
  return scales.find((scale) => size >= least(scale) * .9995) || last;
};

const amount = (value, unit = "count") => {
  if (value === null || value === undefined || !Number.isFinite(value)) return "–";
  const [by, name] = scaleOf(value, unit), scaled = value / by;
  if (unit === "percent") {
    /* A single miss shows: not quite 100 % is never "100 %", and not quite 0 % is never "0 %". */
    if (scaled > 99 && scaled < 100) return grouped(Math.min(scaled, 99.99), 2) + name;
    return (scaled > 0 && scaled < .01 ? "below 0.01" : grouped(scaled, scaled === 100 || scaled === 0 ? 0 : scaled < 1 ? 2 : 1)) + name;
  }
  if (name === " B" || (unit === "count" && Number.isInteger(scaled))) return grouped(scaled) + name;
  const text = grouped(scaled, digitsOf(scaled));
  return text.replace(/\.0+$|(\.\d*?)0+$/, "$1") + name;
};

const moment = (at, clock, withDate = false) => {
  if (clock) {
    const date = new Date(at * 1000), time = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
    return (withDate ? date.toLocaleDateString("en-GB", { weekday: "short", day: "numeric", month: "short" }) + ", " : "") + date.toLocaleTimeString("en-GB", time);
  }
  const whole = Math.round(at), parts = [[Math.floor(whole / 3600), "h"], [Math.floor(whole / 60) % 60, "min"], [whole % 60, "s"]];
  return parts.filter(([count]) => count).slice(0, 2).map(([count, name]) => `${count} ${name}`).join(" ") || "0 s";
};

/* The browser's time zone at that time: "UTC", "UTC+1" or "UTC-3:30". */
const zoneAt = (at) => {
  const east = -new Date(at * 1000).getTimezoneOffset(), [hours, minutes] = [Math.floor(Math.abs(east) / 60), Math.abs(east) % 60];
  return `UTC${east ? `${east > 0 ? "+" : "-"}${hours}` : ""}${minutes ? `:${minutes}` : ""}`;
};

const chart = (() => {
  const known = new WeakMap(), groups = new Map();
  const SVG = "http://www.w3.org/2000/svg";
  const part = (parent, tag, attributes, text) => {
    const made = parent.appendChild(document.createElementNS(SVG, tag));
    for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
    if (text !== undefined) made.textContent = text;
    return made;
  };
  const lineClass = (line, i) => `${typeof line.tone === "string" ? line.tone : "c" + (line.tone ?? i) % 8}${line.dashed || i >= 8 ? " dashed" : ""}`;
  const sample = (line, i) => {
    const made = document.createElementNS(SVG, "svg");
    made.setAttribute("viewBox", "0 0 18 8");
    made.setAttribute("aria-hidden", "true");
    part(made, "path", { d: "M1 4H17", class: `line ${lineClass(line, i)}` });
    return made;
  };

  const roundStep = (rough) => {
    const power = 10 ** Math.floor(Math.log10(rough));
    return [1, 2, 2.5, 5, 10].map((times) => times * power).find((size) => size >= rough * .999);
  };
  /* Where the value axis begins and ends, and its labels. */
  const valueAxis = (spec, values, lines) => {
    let least = values.reduce((a, b) => Math.min(a, b), Infinity), most = values.reduce((a, b) => Math.max(a, b), -Infinity);
    if (!values.length) least = most = 0;
    const isPercent = spec.unit === "percent";
    if (!isPercent) least = Math.min(0, least);
    /* Noise of a tenth of a percent must not look like a fall. */
    const room = isPercent ? Math.max(0, .01 - (most - least)) / 2 + (most - least) * .08 : 0;
    least = spec.low ?? (isPercent ? Math.max(0, least - room) : least);
    most = spec.high ?? (isPercent ? Math.min(1, most + room) : most * 1.05);
    if (most <= least) most = least + (isPercent ? .01 : 1);
    const [by, name] = scaleOf(most, spec.unit), binary = spec.unit === "bytes" && by === 1;
    const step = Math.max(roundStep((most - least) / by / lines), binary || spec.unit === "count" ? 1 : 0);
    const first = Math.floor(least / by / step + 1e-9), last = Math.ceil(most / by / step - 1e-9);
    const digits = [0, 1, 2, 3, 4].find((count) => Math.abs(Math.round(step * 10 ** count) - step * 10 ** count) < 1e-6) ?? 5;
    const labels = Array.from({ length: last - first + 1 }, (_, i) => [(first + i) * step * by, grouped((first + i) * step, digits) + name]);
    return { bottom: first * step * by, top: last * step * by, labels };
  };

  /* The values without their first rise, as far as that is below Tukey's outer fence. Low values that stay or return are no rise. */
  const withoutWarmUp = (values) => {
    const sorted = [...values].sort((a, b) => a - b), quartile = (number) => sorted[Math.floor(number * sorted.length / 4)];
    const fence = quartile(1) - 3 * (quartile(3) - quartile(1));
    return values.slice(Math.max(0, values.findIndex((value, i) => value >= fence || !(values[i + 1] > value))));
  };

  const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 172800, 604800, 1209600, 2592000];
  const timeLabels = (from, to, count, clock) => {
    const step = TIME_STEPS.find((size) => size >= (to - from) / count) || roundStep((to - from) / count);
    const zone = clock ? new Date(from * 1000).getTimezoneOffset() * 60 : 0, labels = [];
    for (let at = Math.ceil((from - zone) / step) * step + zone; at <= to; at += step) {
      const date = new Date(at * 1000), isMidnight = clock && date.getHours() === 0 && date.getMinutes() === 0 && date.getSeconds() === 0;
      const day = () => date.toLocaleDateString("en-GB", { weekday: "short", day: "numeric" });
      labels.push([at, !clock ? moment(at) : step >= 86400 || isMidnight ? day() : moment(at, true).slice(0, step < 60 ? 8 : 5)]);
    }
    return labels;
  };

  const countLabels = (from, to, count, name) => {
    const step = roundStep(Math.max(1, (to - from) / count)), first = Math.ceil(from / step);
    return Array.from({ length: Math.floor(to / step) - first + 1 }, (_, i) => [(first + i) * step, `${grouped((first + i) * step)} ${name}`]);
  };
  const timeText = (spec, at, withDate) => (spec.counts ? `${grouped(at)} ${spec.counts}` : moment(at, spec.clock, withDate));
  const zonedText = (spec, at, withDate) => timeText(spec, at, withDate) + (spec.clock && !spec.counts ? ` ${zoneAt(at)}` : "");

  /* The same lines, each lifted by those before it. `base` has the values that it stands on. */
  const stack = (lines) => {
    let sums = [];
    return lines.map(([line, i]) => {
      const base = line.values.map((_, j) => sums[j] ?? 0);
      sums = line.values.map((value, j) => base[j] + (value ?? 0));
      return [{ ...line, base, values: line.values.map((value, j) => (value === null || value === undefined ? null : sums[j])) }, i];
    });
  };

  const nearestTo = (times, at) => {
    let low = 0, high = times.length - 1;
    while (high - low > 1) { const middle = (low + high) >> 1; if (times[middle] < at) low = middle; else high = middle; }
    return at - times[low] < times[high] - at ? low : high;
  };

  function create(box) {
    const self = { box, spec: null, hidden: new Set(), seen: new Set(), at: null, peers: new Set(), toX: null, keys: "" };
    const legend = box.appendChild(make("div", null, "legend")), plot = box.appendChild(make("div", null, "plot"));
    const svg = part(plot, "svg", { "aria-hidden": "true" });
    const values = plot.appendChild(make("div", null, "values")), table = box.appendChild(make("div", null, "hidden-text"));
    const band = plot.appendChild(make("div", null, "band"));
    values.hidden = band.hidden = true;
    box.classList.add("chart");
    plot.tabIndex = 0;
    /* Moving along the time axis is what a slider does, and screen readers read its value text. */
    plot.setAttribute("role", "slider");
    /* `anchor` is the time at which the reader has begun to choose a span. */
    let cursor = null, anchor = null;

    const keyOf = (line) => line.key ?? line.name;
    const shown = () => self.spec.series.map((line, i) => [line, i]).filter(([line]) => !group().hidden.has(keyOf(line)));
    const group = () => {
      if (!self.spec.group) return self;
      if (!groups.has(self.spec.group)) groups.set(self.spec.group, { hidden: new Set(), seen: new Set(), at: null, peers: new Set() });
      return groups.get(self.spec.group);
    };
    const everywhere = (work) => [self, ...group().peers].filter((one, i, all) => all.indexOf(one) === i && one.box.isConnected).forEach(work);

    const drawLegend = () => {
      const { series, small, compact, stacked } = self.spec, hidden = group().hidden, keys = JSON.stringify([small, compact, series.map((line) => [line.name, line.tone, line.dashed])]);
      if (keys !== self.keys) {
        self.keys = keys;
        legend.replaceChildren();
        legend.hidden = small || compact || series.length < (stacked ? 1 : 2);
        legend.classList.toggle("long", series.length > 16);
        const button = (text, name, act) => {
          const made = legend.appendChild(make("button", text, name));
          made.type = "button";
          made.addEventListener("click", () => { act(); everywhere((one) => one.draw()); });
          return made;
        };
        series.forEach((line, i) => {
          const made = button(undefined, "", () => { if (!group().hidden.delete(keyOf(line))) group().hidden.add(keyOf(line)); });
          made.append(sample(line, i), line.name);
          made.dataset.line = "";
        });
        if (series.length > 3 && !stacked) button("Hide all", "all", () => {
          const keys = self.spec.series.map(keyOf), hidden = group().hidden;
          if (keys.some((key) => hidden.has(key))) hidden.clear(); else keys.forEach((key) => hidden.add(key));
        });
      }
      legend.querySelectorAll("[data-line]").forEach((made, i) => made.setAttribute("aria-pressed", String(!hidden.has(keyOf(series[i])))));
      const all = legend.querySelector(".all");
      if (all) all.textContent = series.some((line) => hidden.has(keyOf(line))) ? "Show all" : "Hide all";
    };

    /* Finds room for the texts of marks, in three rows above the chart. No line crosses a text: when other marks are near, a
       text goes to an upper row. A text without room on either side stands above its line. Only one that is wider than the chart is shortened.
       Failures and warnings choose first. A text that finds no row is only in the values at the cursor. Returns [mark, text, row]. */
    const placeMarks = (marks, x, width) => {
      const taken = [], urgency = ({ tone }) => ({ bad: 2, warn: 1 })[tone] || 0;
      const placeMark = (mark) => {
        if (self.spec.small || self.spec.compact) return [mark, null, 0];
        const place = x(mark.at), text = part(svg, "text", { class: `mark ${mark.tone || ""}` }, mark.text), room = width - 8;
        for (let length = mark.text.length - 2; length > 0 && text.getComputedTextLength() > room; length -= 2) text.textContent = `${mark.text.slice(0, length).replace(/[\s:]*(about )?[\d,.]*$/, "")}…`;
        const size = text.getComputedTextLength() + 8;
        const near = marks.slice(marks.indexOf(mark) + 1).filter((other) => x(other.at) < place + size).length;
        const before = marks.slice(0, marks.indexOf(mark)).filter((other) => x(other.at) > place - size).length;
        const [rows, leftRows] = [near, before].map((count) => [[0, 1, 2], [1, 2, 0], [2, 1, 0]][Math.min(count, 2)]);
        const spots = [...rows.map((row) => ({ row, place, from: place, to: place + size })), ...leftRows.map((row) => ({ row, place, from: place - size, to: place }))];
        if (size > Math.max(place, width - place)) {
          const from = Math.max(0, Math.min(width - size, place - size / 2));
          spots.push(...rows.map((row) => ({ row, place, from, to: from + size })));
        }
        const crosses = (line, words) => line.row >= words.row && line.place > words.from && line.place < words.to;
        const collide = (one, other) => crosses(one, other) || crosses(other, one) || (one.row === other.row && one.from < other.to && other.from < one.to);
        const spot = spots.find((one) => one.from >= 0 && one.to <= width && !taken.some((other) => collide(one, other)));
        if (!spot) { text.remove(); return [mark, null, 0]; }
        taken.push(spot);
        text.setAttribute("x", spot.from + 4);
        return [mark, text, spot.row];
      };
      const placed = new Map([...marks].sort((a, b) => urgency(b) - urgency(a)).map((mark) => [mark, placeMark(mark)]));
      return marks.map((mark) => placed.get(mark));
    };

    self.draw = () => {
      const spec = self.spec, { times, small } = spec, lines = shown(), width = plot.clientWidth || 600, height = plot.clientHeight || 240;
      drawLegend();
      svg.replaceChildren();
      svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
      const from = spec.from ?? times[0] ?? 0, to = Math.max(spec.to ?? times[times.length - 1] ?? 1, from + 1e-9);
      const inside = (at) => at >= from && at <= to;
      const drawn = spec.stacked ? stack(lines) : lines;
      const numbers = drawn.flatMap(([line]) => {
        const values = line.values.filter((value, i) => inside(times[i]) && (value ?? null) !== null);
        return spec.warmsUp ? withoutWarmUp(values) : values;
      });
      const axis = valueAxis(spec, numbers, small ? 2 : Math.max(2, Math.min(5, Math.floor(height / 55))));
      const marks = (spec.marks || []).filter((mark) => inside(mark.at)).sort((a, b) => a.at - b.at);
      const left = small ? 0 : 10 + 6.3 * Math.max(...axis.labels.map(([, name]) => name.length)), right = small ? 0 : 6;
      const x = (at) => left + (width - left - right) * (at - from) / (to - from);
      const placed = placeMarks(marks, x, width), rows = Math.max(0, ...placed.map(([, text, row]) => (text ? row + 1 : 0)));
      const above = small ? 4 : 8 + 13 * rows, below = small ? 2 : 20;
      const y = (value) => above + (height - above - below) * (1 - Math.max(0, value - axis.bottom) / (axis.top - axis.bottom));
      Object.assign(self, { toX: x, toTime: (place) => from + (to - from) * (place - left) / (width - left - right), from, to });
      for (const span of spec.spans || []) {
        const [a, b] = [x(Math.max(from, span.from)), x(Math.min(to, span.to))];
        if (b > a) part(part(svg, "rect", { class: "span", x: a, y: above, width: b - a, height: height - above - below }), "title", {}, span.text);
      }
      if (!small && numbers.length) for (const [value, name] of axis.labels) {
        part(svg, "line", { class: "grid", x1: left, x2: width - right, y1: y(value), y2: y(value) });
        part(svg, "text", { x: left - 6, y: y(value) + 4, "text-anchor": "end" }, name);
      }
      const labels = spec.counts ? countLabels(from, to, (width - left) / 105, spec.counts) : timeLabels(from, to, Math.max(2, (width - left) / (width < 500 ? 68 : 95)), spec.clock);
      const fitting = labels.filter(([at, name]) => x(at) + 3.2 * name.length <= width && x(at) - 3.2 * name.length >= left - 20);
      /* One time does not tell how long the axis is. Its two ends do. */
      const ends = [[from, "start"], [to, "end"]].map(([at, anchor]) => [at, timeText(spec, at, to - from > 43200), anchor]);
      if (!small) for (const [at, name, anchor = "middle"] of fitting.length < 2 && times.length > 1 ? ends : fitting) {
        part(svg, "text", { class: "time", x: x(at), y: height - 5, "text-anchor": anchor }, name);
      }
      for (const [line, i] of drawn) {
        const runs = [];
        let open = null;
        times.forEach((at, j) => {
          const value = line.values[j];
          if (value === null || value === undefined || !inside(at)) { open = null; return; }
          const isPartial = Boolean(spec.partial?.[j]);
          /* Along the bottom, values below the axis would look like a plateau. The line begins where it crosses the bottom. */
          if (spec.warmsUp && value < axis.bottom - 1e-9) {
            const next = line.values[j + 1];
            open = null;
            if (!(next > axis.bottom && inside(times[j + 1]))) return;
            const crossing = at + (times[j + 1] - at) * (axis.bottom - value) / (next - value);
            runs.push(open = Object.assign([`${x(crossing).toFixed(1)} ${y(axis.bottom).toFixed(1)}`], { isPartial }));
            return;
          }
          if (open?.isPartial !== isPartial) runs.push(open = Object.assign([], { isPartial }));
          open.push(`${x(at).toFixed(1)} ${y(value).toFixed(1)}`);
          if (line.base) (open.base ??= []).unshift(`${x(at).toFixed(1)} ${y(line.base[j]).toFixed(1)}`);
        });
        const tone = lineClass(line, i), floor = height - below;
        if (line.base) {
          for (const run of runs) part(svg, "path", { class: `layer ${tone}${run.length === 1 ? " single" : ""}${run.isPartial ? " partial" : ""}`, d: `M${run.join("L")}L${run.base.join("L")}Z` });
          continue;
        }
        const whole = runs.filter((run) => !run.isPartial), pathOf = (some) => some.map((run) => `M${run.join("L")}${run.length === 1 ? "h0" : ""}`).join("");
        if (whole.length < runs.length) part(svg, "path", { class: `line ${tone} partial`, d: pathOf(runs.filter((run) => run.isPartial)) });
        if (lines.length === 1 || line.filled) for (const run of whole) {
          const [first, last] = [run[0], run[run.length - 1]].map((point) => point.split(" ")[0]);
          part(svg, "path", { class: `area ${tone}`, d: `M${first} ${floor}L${run.join("L")}L${last} ${floor}Z` });
        }
        part(svg, "path", { class: `line ${tone}`, d: pathOf(whole) });
      }
      for (const [mark, text, row] of placed) {
        const line = part(svg, "line", { class: `mark ${mark.tone || ""}`, x1: x(mark.at), x2: x(mark.at), y1: above - 4 - 13 * row, y2: height - below });
        part(line, "title", {}, mark.text);
        if (text) text.setAttribute("y", above - 7 - 13 * row);
      }
      if (!numbers.length && !small) part(svg, "text", { x: width / 2, y: height / 2, "text-anchor": "middle" }, spec.series.length && !lines.length ? "All lines are switched off" : spec.empty || "No figures yet");
      cursor = part(svg, "line", { class: "cursor", y1: above, y2: height - below, visibility: "hidden" });
      drawTable(lines, marks);
      plot.setAttribute("aria-label", `${spec.label}. The arrow keys read the values.${spec.choose ? " Enter at two times chooses the span between them." : ""}`);
      plot.setAttribute("aria-valuemin", 0);
      plot.setAttribute("aria-valuemax", Math.max(0, times.length - 1));
      self.point(!values.hidden);
    };

    /* About 24 rows of the shown time, and those beside each mark. */
    const drawTable = (lines, marks) => {
      const { spec } = self, { times } = spec, inside = times.map((_, i) => i).filter((i) => times[i] >= self.from && times[i] <= self.to);
      const every = Math.max(1, Math.ceil(inside.length / 24)), at = (mark) => nearestTo(times, mark.at);
      const made = make("table"), marked = new Map();
      if (times.length) for (const mark of marks) marked.set(at(mark), [...(marked.get(at(mark)) || []), mark.text]);
      made.append(make("caption", spec.label));
      const row = (tag, cells) => made.appendChild(make("tr")).append(...cells.map((cell) => make(tag, cell)));
      row("th", ["Time", ...lines.map(([line]) => line.name), "Events"]);
      for (const i of inside) {
        if (i % every && ![i - 1, i, i + 1].some((near) => marked.has(near))) continue;
        row("td", [timeText(spec, times[i], true), ...lines.map(([line]) => amount(line.values[i], spec.unit)), [...(marked.get(i) || []), ...(spec.partial?.[i] ? ["incomplete"] : [])].join("; ")]);
      }
      table.replaceChildren(made);
    };

    /* Puts the cursor of this chart where that of its group is, and shows the values there. */
    self.point = (withValues) => {
      const { spec } = self, { times } = spec, at = group().at;
      if (at === null || !times.length || at < self.from || at > self.to) {
        cursor.setAttribute("visibility", "hidden");
        values.hidden = true;
        return;
      }
      const i = nearestTo(times, at), place = self.toX(times[i]);
      cursor.setAttribute("x1", place);
      cursor.setAttribute("x2", place);
      cursor.setAttribute("visibility", "visible");
      values.hidden = !withValues;
      if (!withValues) return;
      const near = (spec.marks || []).filter((mark) => Math.abs(self.toX(mark.at) - place) < 7);
      const around = (spec.spans || []).filter((span) => times[i] >= span.from && times[i] <= span.to);
      const lines = shown(), most = 12, time = zonedText(spec, times[i], self.to - self.from > 86400);
      const told = [...near, ...around].map((mark) => mark.text);
      values.replaceChildren(make("b", time), ...told.map((text) => make("div", text)));
      for (const [line, index] of lines.slice(0, most)) {
        const row = values.appendChild(make("div", null, "row"));
        row.append(sample(line, index), make("span", line.name), make("span", amount(line.values[i], spec.unit)));
      }
      if (lines.length > most) values.append(make("div", `and ${lines.length - most} more`, "dim"));
      const room = plot.clientWidth - values.offsetWidth;
      values.style.left = `${Math.max(0, Math.min(room, place + 12 > room ? place - values.offsetWidth - 12 : place + 12))}px`;
      plot.setAttribute("aria-valuenow", i);
      plot.setAttribute("aria-valuetext", [time, ...told, ...lines.slice(0, most).map(([line]) => `${line.name} ${amount(line.values[i], spec.unit)}`)].join(", "));
    };
    const goTo = (at) => {
      group().at = at;
      if (at === null) anchor = null;
      band.hidden = anchor === null;
      if (anchor !== null) Object.assign(band.style, { left: `${self.toX(Math.min(anchor, at))}px`, width: `${Math.abs(self.toX(at) - self.toX(anchor))}px` });
      everywhere((one) => one.point(one === self));
    };
    /* A shorter way than `least` pixels is a click. */
    const endSpan = (least) => {
      const ends = [anchor, group().at].sort((a, b) => a - b), isSpan = anchor !== null && self.toX(ends[1]) - self.toX(ends[0]) > least;
      anchor = null;
      goTo(isSpan ? null : group().at);
      if (isSpan) self.spec.choose(...ends);
    };

    const follow = (event) => { if (self.spec.times.length) goTo(Math.max(self.from, Math.min(self.to, self.toTime(event.clientX - plot.getBoundingClientRect().left)))); };
    plot.addEventListener("pointermove", follow);
    plot.addEventListener("pointerdown", (event) => {
      follow(event);
      if (!self.spec.choose || event.button) return;
      anchor = group().at;
      if (event.isTrusted) plot.setPointerCapture(event.pointerId);
    });
    plot.addEventListener("pointerup", () => endSpan(8));
    plot.addEventListener("pointerleave", () => goTo(null));
    plot.addEventListener("blur", () => goTo(null));
    plot.addEventListener("keydown", (event) => {
      const { times } = self.spec, by = { ArrowLeft: -1, ArrowRight: 1, ArrowDown: -1, ArrowUp: 1, PageUp: 10, PageDown: -10, Home: -Infinity, End: Infinity }[event.key];
      if (event.key === "Escape") return goTo(null);
      if (event.key === "Enter" && anchor !== null) return endSpan(0);
      if (event.key === "Enter" && self.spec.choose) anchor = group().at;
      if (!by || !times.length) return;
      event.preventDefault();
      const now = group().at === null ? times.length - 1 : nearestTo(times, group().at) + by;
      goTo(Math.max(self.from, Math.min(self.to, times[Math.max(0, Math.min(times.length - 1, now))])));
    });
    new ResizeObserver(() => { if (self.spec) self.draw(); }).observe(plot);
    self.set = (spec) => {
      self.spec = { unit: "count", times: [], series: [], ...spec };
      /* The table around a small chart has its figures. */
      plot.tabIndex = spec.small ? -1 : 0;
      box.classList.toggle("choosable", Boolean(spec.choose));
      box.classList.toggle("small", Boolean(spec.small));
      box.classList.toggle("stacked", Boolean(spec.stacked));
      box.classList.toggle("compact", Boolean(spec.compact));
      group().peers.add(self);
      for (const line of self.spec.series) {
        if (line.off && !group().seen.has(keyOf(line))) group().hidden.add(keyOf(line));
        group().seen.add(keyOf(line));
      }
      self.draw();
    };
    return self;
  }

  return (box, spec) => {
    if (!known.has(box)) known.set(box, create(box));
    known.get(box).set(spec);
  };
})();

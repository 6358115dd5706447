const { servers } = pageData(), now = 1766584800, times = Array.from({ length: 361 }, (_, i) => now - 3600 + 10 * i);
let seed = 5;
const noise = () => (seed = (seed * 16807) % 2147483647) / 2147483647 - .5;
const line = (level, spread, dip = () => 0) => times.map((_, i) => level + spread * noise() + dip(i));
const dip = (i) => (i < 120 ? 0 : i < 124 ? null : -.02 * Math.exp((120 - i) / 25));
const marks = [{ at: now - 2400, text: "cache2 is down", tone: "bad" }, { at: now - 2350, text: "cache2 is up again", tone: "good" }, { at: now - 600, text: "cache4 joined" }];
const box = (id) => document.getElementById(id);
const all = { times, clock: true, group: "all", marks };
chart(box("hits"), { ...all, label: "Hit rate in the last hour", unit: "percent", spans: [{ from: now - 900, to: now - 600, text: "Servers change" }],
  series: servers.map((name, i) => ({ name, values: line(.986 - i / 1000, .001, i === 1 ? dip : undefined).map((value, j) => (i === 1 && j >= 120 && j < 124 ? null : value)) })) });
chart(box("latency"), { ...all, compact: true, label: "Latency", unit: "seconds", series: [{ name: "p50", values: line(.0002, .00002) }, { name: "p99", values: line(.0008, .0002) }] });
chart(box("memory"), { ...all, compact: true, label: "Memory", unit: "bytes", series: [{ name: "memory", values: line(14 * 2 ** 30, 2 ** 28) }] });
chart(box("run"), { label: "Requests of the run", unit: "per second", times: times.map((at) => at - times[0]), series: [{ name: "requests", values: line(20000, 900), tone: 0 }, { name: "to the database", values: line(2000, 900), dashed: true }], marks: [{ at: 1800, text: "a server was added" }] });
document.body.dataset.drawn = "yes";

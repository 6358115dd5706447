/* The parts of the dashboard that only a member has: the three answers at the top, one row for each machine, and what fills
   the memory. `page.js` calls them with the answer to `GET cluster/checks`, which is null until it has come. */
/* global amount, ask, barOf, blocksOf, byId, chart, folded, listed, make, plural, put, tableOf, withCode, worstFirst, READS_MIN */
/* exported arrangeForMember, checkedFindings, clusterTitle, drawContents, drawInSync, drawMachines, machinesAreWell */

/* A cluster has the name "default" unless its operator has chosen one. */
const clusterTitle = (status, cluster) => {
  const name = cluster.coordinator?.cluster, machines = status.pools.flatMap((pool) => pool.servers.map((server) => server.name));
  if (name && name !== "default") return `Hearth cluster ${name}`;
  return `Hearth on ${listed(machines.length ? machines.sort((a, b) => a.localeCompare(b, "en", { numeric: true })) : [status.machine])}`;
};

const machinesAreWell = (checks) => {
  if (!checks?.machines) return ["dim", "Checking the machines"];
  return ["good", checks.machines.length === 1 ? "The machine is up" : `All ${amount(checks.machines.length)} machines are up`];
};

/* The headline, the problems and the three answers must agree, so all come from `checks`. The router's own findings can
   be newer or older. They make the page check again, and lend their words to what the checks have confirmed. */
const checkedFindings = (own, { machines, problems, may_stop: mayStop }) => {
  const names = machines.filter((machine) => machine.state === "DOWN").map((machine) => machine.name);
  const title = names.length > 3 ? `${names.length} machines are down` : `${listed(names)} ${names.length === 1 ? "is" : "are"} down`;
  const down = names.length && problems.length ? [{ tone: "bad", title, codes: problems.map(({ code }) => code) }] : [];
  const isConfirmed = ({ tone, codes }) => (tone === "good" ? mayStop.answer !== "yes" : problems.some(({ code }) => codes.includes(code)));
  return [...down, ...own.filter(isConfirmed)];
};

/* Each figure has one place, so the hit rate moves to the top, and the memory's chart loses its number. */
const arrangeForMember = () => {
  if (!byId("answers").hidden) return;
  byId("span").after(byId("answers"), byId("machines"));
  byId("hit-answer").append(byId("hits-now"), byId("hits-note"));
  for (const id of ["answers", "machines", "of-members"]) byId(id).hidden = false;
  for (const id of ["pools", "memory-now"]) byId(id).hidden = true;
};

const drawAnswers = ({ held, may_stop: mayStop, machines, problems }) => {
  put("full-now", amount(held?.full, "percent"));
  const room = held?.usable_bytes ? ` of ${amount(held.usable_bytes, "bytes")} usable` : "";
  put("full-note", held?.items === 0 ? "The cache has no items." : held ? `${held.is_lower_limit ? "At least" : "About"} ${plural(held.items, "item", "items")} in ${amount(held.bytes, "bytes")}${room}, each counted once` : "No server is in sync.");
  const [tone, word] = { yes: ["good", "Yes"], not_yet: ["warn", "Not yet"] }[mayStop.answer] ?? ["warn", "No"];
  Object.assign(byId("stop-now"), { textContent: word, className: `biggest ${tone}` });
  const evicts = machines.some((machine) => machine.evictions) ? ", unless they have evicted it" : "";
  const why = mayStop.answer === "yes" ? `Any one may stop. The others have a replica of each key${evicts}.`
    : mayStop.answer === "not_yet" && problems.length ? "Fix the problem above first." : mayStop.reasons[0] ?? "";
  byId("stop-note").replaceChildren(...withCode(why));
};

const rowOf = (machine) => {
  const isWrong = machine.state === machine.state.toUpperCase(), reads = machine.gets_per_second * Math.min(60, machine.uptime_seconds);
  const inSync = machine.in_sync === null ? (machine.address ? "not checked" : "no server") : make("span", machine.in_sync ? "yes" : "no", machine.in_sync ? "" : "warn");
  return [
    Object.assign(make("span", machine.name), { title: machine.address ?? "" }),
    make("span", machine.state.toLowerCase(), `state ${isWrong ? "bad" : machine.state === "up" ? "good" : "warn"}`),
    machine.is_coordinator ? "coordinator" : "member", inSync,
    amount(reads >= READS_MIN ? machine.hit_rate : null, "percent"), amount(machine.requests_per_second, "per second"), amount(machine.items),
    machine.limit_bytes ? `${amount(machine.bytes, "bytes")} of ${amount(machine.limit_bytes, "bytes")}` : "–",
    amount(machine.evictions), amount(machine.latency_seconds, "seconds"),
  ];
};

const drawMachines = (status, checks) => {
  if (!checks?.machines) {
    for (const id of ["full-now", "stop-now"]) Object.assign(byId(id), { textContent: "–", className: "biggest" });
    for (const id of ["full-note", "stop-note", "machines-table"]) put(id, "");
    return;
  }
  drawAnswers(checks);
  const heads = ["Machine", "State", "Role", "In sync", "Hit rate", "Requests", "Items", "Memory", "Evicted", "Latency"];
  const rows = worstFirst(checks.machines, (machine) => Number(machine.state !== "up")).map(rowOf);
  byId("machines-table").replaceChildren(folded("machines", rows, (some) => blocksOf(heads, some, ["", "text", "text", "text"])));
  put("machines-note", `Rates are of each machine’s own clients in the last minute. Items and memory include replicas. Latency is measured from ${status.machine}.`);
  byId("notes").replaceChildren(...checks.notes.map((note) => {
    const made = make("p", null, "dim");
    made.append(...withCode(note));
    return made;
  }));
};

/* `common` has the time axis of the other charts. This one is whole also where the clients of a machine are missing. */
const drawInSync = ({ machines }, common) => {
  if (!machines) return;
  const series = [{ name: "In sync", values: machines.in_sync, tone: "good", filled: true }, { name: "With a server", values: machines.servers, tone: "dim", dashed: true }];
  chart(byId("in-sync"), { ...common, partial: [], spans: [], label: "Machines in sync", unit: "count", compact: true, series });
};

/* Each server scans a sample of its items for this, so the page asks seldom. */
const CONTENTS_EVERY_MS = 30000;
let contentsAt = -Infinity;
const drawContents = async (servers) => {
  if (Math.abs(Date.now() - contentsAt) < CONTENTS_EVERY_MS) return;
  contentsAt = Date.now();
  const contents = await ask("cluster/contents").then((reply) => reply.json()).catch(() => null);
  const share = (value) => amount(value, "percent");
  const rows = (contents?.prefixes ?? []).map((one) => [one.prefix ?? "other keys", barOf(one.memory), share(one.memory), share(one.items)]);
  const table = (some) => tableOf(["Keys that begin with", "", "Memory", "Items"], some, ["", "bars"]);
  put("contents-note", contents && contents.servers < servers ? `from samples of ${contents.servers} of ${servers} machines` : "from samples of all machines");
  byId("contents").replaceChildren(rows.length ? folded("contents", rows, table) : make("p", contents?.servers ? "The memory is empty." : "No server has answered.", "dim"));
};

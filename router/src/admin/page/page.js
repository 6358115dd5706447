const percent = (part, whole) => (whole > 0 ? amount(part / whole, "percent") : "–");
const plural = (count, one, many) => `${amount(count)} ${count === 1 ? one : many}`;
const listed = (names) => (names.length > 6 ? listed([...names.slice(0, 4), `${names.length - 4} others`]) : names.length < 3 ? names.join(" and ") : `${names.slice(0, -1).join(", ")} and ${names[names.length - 1]}`);

/* The words of the manual for the states of a server. */
const STATES = {
  new: ["dim", "not used yet"], closed: ["dim", "not connected"], up: ["good", "answers"],
  soft_tko: ["bad", "does not answer"], hard_tko: ["bad", "does not answer"],
};
const isDown = (server) => server.state.endsWith("tko");
const withAddress = ({ name, address }) => (name === address ? name : `${name} at ${address}`);
/* The same list, with those that have a problem first. */
const worstFirst = (all, rank) => [...all].sort((a, b) => rank(b) - rank(a));
/* A table with many columns. On a phone, each row becomes a block. */
const blocksOf = (...parts) => Object.assign(tableOf(...parts), { className: "blocks" });
const stateOf = (server) => {
  const [tone, text] = STATES[server.state] || ["dim", server.state], made = make("span", text, `state ${tone}`);
  made.title = `State ${server.state}`;
  return made;
};

const fullCopies = ({ full, wanted }) => `${full} of ${wanted} full copies`;

/* How a pool places its keys, and how much of its traffic leaves the router's zone. */
const placementOf = (pool, status) => {
  const copies = status.change.copies[pool.name], bytes = pool.zones && pool.zones.same_zone_bytes + pool.zones.cross_zone_bytes;
  return [
    pool.hash === "on every server" ? "every server has all keys" : `${plural(pool.servers.length, "server", "servers")}, hash ${pool.hash}`,
    copies && fullCopies(copies),
    bytes && `${amount(pool.zones.cross_zone_bytes, "bytes")} (${amount(pool.zones.cross_zone_bytes / bytes, "percent")}) crossed from zone ${status.zone} since the start`,
  ].filter(Boolean).join(", ");
};

/* What is wrong: tone, a few words, and what it means. The worst news come first. */
const problems = (status, cluster) => {
  const pools = status.pools.filter((pool) => pool.servers.length), down = (pool) => pool.servers.filter(isDown), found = [];
  for (const pool of pools) {
    if (down(pool).length === pool.servers.length) found.push(["bad", `No server of pool ${pool.name} answers`, `No server of pool ${pool.name} answers. Every get is a miss, and every write fails.`]);
  }
  for (const pool of pools.filter((pool) => down(pool).length && down(pool).length < pool.servers.length)) {
    const names = down(pool).map((server) => server.name), one = names.length === 1;
    const share = down(pool).reduce((sum, server) => sum + (server.share || 0), 0);
    const copies = status.change.copies[pool.name];
    const meaning = copies ? (copies.full ? `Other servers of pool ${pool.name} have copies of all keys and answer.` : `Some keys of pool ${pool.name} may have no other copy. They are misses until then.`)
      : pool.servers.every((server) => server.share === null) ? `The other servers of pool ${pool.name} have the same keys and answer.`
      : `Until then, ${amount(share, "percent")} of the keys of pool ${pool.name} are misses, or another server answers.`;
    found.push(["bad", names.length > 3 ? `${names.length} servers do not answer` : `${listed(names)} ${one ? "does" : "do"} not answer`, `The router uses ${listed(down(pool).map(withAddress))} again when ${one ? "it answers" : "they answer"}. ${meaning}`]);
  }
  for (const { title, what, cure } of cluster.overload) found.push(["bad", title, `${what} ${cure.replace(/`(.*?)`/g, "“$1”")}`]);
  for (const { server, refusal } of [...new Map(status.stuck_deletes.map((one) => [one.server, one])).values()].slice(0, 5)) {
    const why = refusal ? `it keeps refusing their deletes: ${refusal}` : "it does not list its keys, and --own-keys forbids emptying it";
    found.push(["bad", `Deletes are stuck at ${server}`, `Keys stay misses at the server ${server}, because ${why}. “hearth status” has the cure.`]);
  }
  const leaving = pools.flatMap((pool) => pool.leaving);
  for (const server of status.change.phase === "settle" ? [] : leaving.filter(isDown)) {
    found.push(["bad", `${server.name} does not answer`, `The leaving server ${withAddress(server)} does not answer, so its items cannot be copied. Start it again, or run “hearth confirm --cold”.`]);
  }
  for (const [name, copies] of Object.entries(status.change.copies).filter(([, copies]) => copies.full < copies.wanted)) {
    const filling = copies.filling.length ? `${listed(copies.filling)} ${copies.filling.length === 1 ? "is" : "are"} being refilled from the other servers. ` : "";
    found.push(["warn", `${fullCopies(copies)} of pool ${name}`, `${fullCopies(copies)} of pool ${name}. ${filling}Do not restart or remove another server until all copies are full.`]);
  }
  if (cluster.coordinator?.trouble) found.push(["warn", "The coordinator has a problem", `Changes of servers wait for the coordinator: ${cluster.coordinator.trouble}`]);
  for (const router of cluster.routers.filter((router) => router.unready || !router.has_session || router.missing).slice(0, 5)) {
    if (router.unready) found.push(["warn", `Router ${router.name} is not ready`, `Router ${router.name} is not ready: ${router.unready}.`]);
    else if (!router.has_session) found.push(["warn", `Router ${router.name} is lost`, `Router ${router.name} has stopped, or does not reach the coordinator. Changes of servers wait for it.`]);
    else if (router.missing) found.push(["warn", `The state of router ${router.name} is unknown`, `The state of router ${router.name} is unknown: ${router.missing}.`]);
  }
  if (status.config.last_error) found.push(["warn", "The old configuration is in use", `The new configuration has an error. Correct it, and the router uses it:\n${status.config.last_error}`]);
  if (status.config.apply_error && status.config.apply_error !== cluster.coordinator?.trouble) found.push(["warn", "The old configuration is in use", `The router cannot use its new configuration now, and tries again:\n${status.config.apply_error}`]);
  if (status.change.delays.length) found.push(["warn", "A change of servers waits", `A change of servers waits: ${status.change.delays.map((delay) => delay.why).join("; ")}.`]);
  if (status.change.differing_lists.length) found.push(["warn", "Routers use different servers", `${status.change.differing_lists.join("; ")}.`]);
  if (status.database?.log?.error) found.push(["warn", "The log of the database cannot be read", `Keys of changed rows stay in the cache until the router can read the log of the database:\n${status.database.log.error}`]);
  if (status.database?.rules_error) found.push(["warn", "The old invalidation rules are in use", `The rules file has an error. Correct it, and the router uses it:\n${status.database.rules_error}`]);
  if (fallOfHitRate()) found.push(["warn", ...fallOfHitRate()]);
  if (status.change.on_demand) {
    const { servers, old_share: share } = status.change.on_demand;
    found.push(["good", "Servers are changing", `There is no key list of ${listed(servers)}, so keys move when clients read them. ${share === null ? "Clients have read none yet." : `The old servers still give ${amount(share, "percent")} of the hits on these keys.`}${leaving.length ? ` Do not switch off ${listed(leaving.map(withAddress))} yet.` : ""}`]);
  } else if (status.change.copied !== undefined) {
    const left = !status.change.left_s || !status.change.copied || status.change.delays.length ? "" : ` It takes about ${lasting(status.change.left_s)} more.`;
    found.push(["good", "Servers are changing", `Pool ${listed(Object.keys(status.change.pools))}: ${amount(status.change.copied, "percent")} of the moved items are copied.${left}${leaving.length ? ` Do not switch off ${listed(leaving.map(withAddress))} yet.` : ""}`]);
  }
  return found;
};
/* A router knows the state of a server only while it has a connection to it. */
const allWell = (status) => {
  const all = status.pools.flatMap((pool) => pool.servers), count = (servers) => new Set(servers.map((server) => server.name)).size;
  const servers = count(all), up = count(all.filter((server) => server.state === "up"));
  if (!servers) return ["warn", "There are no servers"];
  if (up < servers) return ["dim", `${amount(servers - up)} of ${plural(servers, "server", "servers")} not in use yet`];
  return ["good", servers === 1 ? "The server answers" : `All ${amount(servers)} servers answer`];
};

/* One line if the promise holds, and otherwise one for each reason. */
const promiseLines = (name, unkept) => {
  const reasons = unkept.filter(({ promise }) => promise === name.toLowerCase());
  return reasons.length ? reasons.map(({ why, instead }) => `${name}: no, because ${why}. Instead, ${instead}.`) : [`${name}: yes`];
};

const drawState = (status, cluster) => {
  const found = problems(status, cluster), [tone, words] = found[0] || allWell(status);
  put("name", `Hearth router on ${status.host}`);
  put("about", `version ${status.version}, up ${lasting(status.uptime_seconds)}, ${plural(status.clients, "client", "clients")} here`);
  put("state", words);
  byId("state").className = `state ${tone}`;
  put("alarm", found.map(([, , meaning]) => meaning).join("\n\n"));
  const limits = new Map(status.pools.flatMap((pool) => pool.servers.map((server) => [server.name, server.memory_limit_bytes])));
  const isKnown = limits.size && [...limits.values()].every(Boolean);
  put("memory-note", isKnown ? `of ${amount([...limits.values()].reduce((a, b) => a + b), "bytes")}` : "");
  byId("alarm").hidden = !found.length;
  byId("alarm").className = `card alarm ${tone}`;
  document.title = `${words} · Hearth router on ${status.host}`;
};

/* One small chart for each server. They stay when the table around them is drawn again. */
const boxes = new Map();
const boxOf = (name) => { if (!boxes.has(name)) boxes.set(name, make("div")); return boxes.get(name); };
let hour = null;
const drawLines = () => {
  if (!hour) return;
  const times = Array.from({ length: hour.steps }, (_, i) => hour.first_unix + i * hour.step_seconds);
  for (const one of hour.series) if (one.kind === "server" && boxOf(one.name).isConnected) {
    const known = one.hit_rate.findIndex((value) => value !== null);
    chart(boxOf(one.name), { from: times[known < 0 ? 0 : Math.min(known, times.length - 20)], label: `Hit rate of ${one.name} in the last hour`, unit: "percent", times, clock: true, small: true, series: [{ name: "Hit rate", values: hitRates(one, hour.step_seconds), tone: "good" }] });
  }
};

/* What another amount of memory would change for a pool. */
const memoryOf = ({ name, memory, servers }) => {
  const card = make("section", null, "card"), head = card.appendChild(make("div", null, "head"));
  head.append(make("h2", `What would more or less memory change for pool ${name}?`));
  if (servers.some(isDown)) {
    card.append(make("p", "There is no estimate while a server does not answer.", "dim"));
    return card;
  }
  if (memory.missing) {
    card.append(make("p", memory.missing === "not_yet" ? MEMORY_UNKNOWN : "Stock memcached cannot estimate this. Run “hearth forecast --servers A,B,C” to estimate it from the traffic.", "dim"));
    return card;
  }
  if (memory.is_per_server) head.append(make("span", "memory of each server", "dim"));
  card.appendChild(make("div", null, "scroll")).append(memoryTable(memory, memory.limit_bytes));
  card.append(make("p", MEMORY_NOTE, "dim"));
  return card;
};

let overloaded = [];
const drawPools = (status, current) => {
  byId("memories").replaceChildren(...status.pools.filter((pool) => pool.servers.length).map(memoryOf));
  byId("pools").replaceChildren(...status.pools.map((pool) => {
    const card = make("section", null, "card scroll"), head = card.appendChild(make("div", null, "head"));
    head.append(make("h2", `Pool ${pool.name}`), make("span", placementOf(pool, status), "dim"));
    const fills = (server) => status.change.copies[pool.name]?.filling.includes(server.name);
    const trouble = (server) => [fills(server), current("server", server.name)("errors_per_second") > 0, overloaded.includes(server.name), isDown(server)].lastIndexOf(true) + 1;
    const rows = worstFirst(pool.servers, trouble).map((server) => {
      /* A server that does not answer has only its errors. Its other figures are from before. */
      const known = current("server", server.name), now = (field) => (isDown(server) && field !== "errors_per_second" ? null : known(field));
      const name = make("span", server.zone ? `${server.name} @${server.zone}` : server.name);
      const isFilling = fills(server) && !isDown(server);
      if (server.name !== server.address) name.title = server.address;
      const memory = server.memory_limit_bytes ? `${amount(server.memory_bytes, "bytes")} of ${amount(server.memory_limit_bytes, "bytes")}` : "–";
      /* The hit rate counts only the server's replies, so it would hide the gets that have waited in vain. */
      const isOverloaded = overloaded.includes(server.name) && !isDown(server);
      const state = isOverloaded ? make("span", "overloaded", "state bad") : isFilling ? make("span", "filling", "state warn") : stateOf(server);
      return [name, state, amount(isOverloaded ? null : now("hit_rate"), "percent"), boxOf(server.name), amount(now("requests_per_second"), "per second"), amount(now("p99_seconds"), "seconds"),
        amount(now("errors_per_second"), "per second"), memory, server.share === null ? "all" : amount(server.share, "percent")];
    });
    const table = (some) => {
      queueMicrotask(drawLines);
      return blocksOf(["Server", "State", "Hit rate", "Last hour", "Requests", "p99 latency", "Errors", "Memory", "Keys"], some, ["", "text", "", "line"]);
    };
    card.append(folded(`pool ${pool.name}`, rows, table));
    return card;
  }));
};

/* Whose clients the figures count. */
const scopeOf = ({ routers, unlisted_routers: unlisted }) => {
  const known = routers.filter((router) => !router.missing).length;
  if (unlisted) return ["warn", `This page counts the clients of this router only. ${plural(unlisted, "other router has", "other routers have")} lately used the same servers. Give all routers a --coordinator to see them together.`];
  if (known < routers.length) return ["warn", `This page counts the clients of ${known} of ${routers.length} routers. The figures of the others are missing.`];
  return ["dim", routers.length === 1 ? "This page counts the clients of this router. It knows of no other." : `This page counts the clients of all ${routers.length} routers.`];
};

const routerState = (router) => {
  if (!router.has_session) return make("span", "lost", "state bad");
  if (router.missing) return make("span", "no figures", "state dim");
  return make("span", router.unready ? "not ready" : "ready", `state ${router.unready ? "warn" : "good"}`);
};

/* A share that was found in a sample, with the margin that holds in 95 of 100 cases (Wilson's interval): "97.3 ± 0.9 %". */
const estimated = (share, samples) => {
  const z = 1.96, shift = z * z / samples, middle = (share + shift / 2) / (1 + shift);
  const half = z * Math.sqrt(share * (1 - share) / samples + shift / (4 * samples)) / (1 + shift);
  const margin = 100 * (half + Math.abs(middle - share)), digits = margin >= 2 ? 0 : margin >= .2 ? 1 : 2;
  const rounded = (value, round) => grouped(round(value * 10 ** digits) / 10 ** digits, digits);
  if (100 * share + margin > 100) return `above ${rounded(100 * (middle - half), Math.floor)} %`;
  if (100 * share < margin) return `below ${rounded(100 * (middle + half), Math.ceil)} %`;
  return `${rounded(100 * share, Math.round)} ± ${rounded(margin, Math.ceil)} %`;
};

/* A prefix shows its margin, so it needs few samples. With fewer than these, the margin covers nearly all rates. */
const SAMPLES_MIN = 5;

const drawCluster = (cluster) => {
  const [tone, scope] = scopeOf(cluster), { coordinator, routers, traffic } = cluster;
  put("scope", scope);
  sayWhy(cluster.miss_sentence);
  byId("scope").className = tone;
  byId("cluster").hidden = !coordinator;
  put("coordinator", coordinator ? `${coordinator.cluster}, coordinated by ${coordinator.at}. Rates are those of the last minute` : "");
  /* Rates are those of the last minute, or of the time since a router's start. */
  const secondsOf = (router) => Math.min(60, router.uptime_seconds), seconds = secondsOf(routers[0]);
  const rows = worstFirst(routers, (router) => Number(Boolean(!router.has_session || router.missing || router.unready))).map((router) => [
    router === routers[0] ? `${router.name} (this one)` : router.name, routerState(router),
    amount(router.gets_per_second * secondsOf(router) >= READS_MIN ? router.hit_rate : null, "percent"), amount(router.requests_per_second ?? null, "per second"),
    amount(router.errors_per_second ?? null, "per second"), amount(router.clients ?? null), router.missing ? "–" : lasting(router.uptime_seconds),
  ]);
  byId("routers").replaceChildren(folded("routers", rows, (some) => blocksOf(["Router", "State", "Hit rate", "Requests", "Errors", "Clients", "Up"], some, ["", "text"])));
  const kinds = traffic.prefixes.map((one) => {
    const { hits_per_second: hits = 0, misses_per_second: misses = 0 } = one;
    const samples = (hits + misses) * seconds / 64, rate = samples >= SAMPLES_MIN ? estimated(hits / (hits + misses), samples) : "too few reads";
    /* The reasons rest on a larger sample, and add up to the exact number of misses. */
    const reads = one.miss_reasons ? Object.values(one.miss_reasons).reduce((sum, part) => sum + part, 0) : misses;
    return [one.name || "other keys", rate, amount(one.requests_per_second, "per second"), amount(reads, "per second"), `${amount(one.bytes_per_second, "bytes")}/s`, one.main_reason ?? "–"];
  });
  const kindsTable = (some) => blocksOf(["Keys that begin with", "Hit rate", "Requests", "Database reads", "Traffic", "Main reason for misses"], some, ["", "", "", "", "", "text reason"]);
  byId("unlock").hidden = !cluster.are_keys_masked;
  put("unlock-note", sessionStorage.getItem(TOKEN) ? "This is not the router’s admin token." : "Keys can be secrets, so they are masked.");
  byId("prefixes").replaceChildren(kinds.length ? folded("prefixes", kinds, kindsTable) : make("p", "There were too few requests in the last minute.", "dim"));
  /* The list also has keys that are rare but large. */
  const hot = traffic.keys.filter((key) => key.requests_per_second * seconds >= READS_MIN).slice(0, 8).map((key) => [key.name, barOf(key.requests_per_second / traffic.keys[0].requests_per_second), percent(key.requests_per_second, traffic.requests_per_second)]);
  byId("hot").replaceChildren(hot.length ? tableOf(["Key", "", "Requests"], hot, ["", "bars"]) : make("p", "No key stands out.", "dim"));
};

const drawRest = (status, metrics) => {
  const lacking = status.pools.flatMap((pool) => pool.servers.flatMap((server) => server.lacks.map((lack) => [server.name, lack.what.replaceAll("_", " "), lack.cost])));
  byId("lacks").hidden = !lacking.length;
  byId("lacks-table").replaceChildren(folded("lacks", lacking, (some) => tableOf(["Server", "Lacks", "What that means"], some, ["", "text", "text"])));
  byId("members").replaceChildren(...status.members.clusters.map((cluster) => {
    const card = make("section", null, "card scroll");
    const rows = worstFirst(cluster.members, (member) => Number(member.state !== "alive")).map((member) =>
      [member.address, make("span", member.state, `state ${{ alive: "good", leaving: "dim" }[member.state] || "bad"}`), member.kind, lasting(member.seconds), member.told_by || "this router",
        member.round_trip_us === null ? "–" : amount(member.round_trip_us / 1e6, "seconds")]);
    const table = (some) => blocksOf(["Member", "State", "Kind", "For", "Reported by", "Round trip"], some, ["", "text", "text"]);
    card.append(make("h2", `Members of ${cluster.name}`), folded(`members ${cluster.name}`, rows, table));
    return card;
  }));
  const told = new Map(metrics.split("\n").filter((line) => line && !line.startsWith("#")).map((line) => [line.slice(0, line.lastIndexOf(" ")), Number(line.slice(line.lastIndexOf(" ") + 1))]));
  drawDatabase(status.database, told);
  const pending = [...told].filter(([name, value]) => name.startsWith("router_invalidations_pending{") && value > 0)
    .map(([name, value]) => [(/server="((?:[^"\\]|\\.)*)"/.exec(name)?.[1] ?? "").replace(/\\(.)/g, "$1"), amount(value)]);
  byId("pending").replaceChildren(pending.length ? folded("pending", pending, (some) => tableOf(["Server", "Keys to delete there"], some)) : make("p", "No server has missed a delete.", "dim"));
  const used = told.get("router_spool_bytes"), limit = told.get("router_spool_limit_bytes"), failed = told.get("router_spool_failed");
  put("disk", limit === undefined ? "" : failed ? "The list of pending deletes cannot be written to the disk. See the log." : `On disk: ${amount(used, "bytes")} of ${amount(limit, "bytes")}`);
  byId("disk").className = failed ? "bad" : "dim";
  const { config } = status;
  byId("config").replaceChildren(tableOf(null, [["Source", config.origin], ["Version", amount(config.epoch)], ["Checksum", config.checksum], ["Refused since the start", amount(config.failures)]]));
  byId("promises").replaceChildren(...["Fresh", "Warm"].flatMap((name) => promiseLines(name, config.unkept_promises)).map((line) => Object.assign(make("p"), { textContent: line })));
};

/* What the router knows of the database behind the cache: its log of changes, and the misses that clients read there. */
const READERS = { reader: "this router", standby: "another router", connecting: "–", disconnected: "–" };
const drawDatabase = (changes, told) => {
  const rows = [], log = changes?.log, limit = told.get("router_misses_in_flight_limit");
  if (log) {
    rows.push(["Log read by", READERS[log.role] || log.role], ["Behind by", log.behind_seconds ? amount(log.behind_seconds, "seconds") : "nothing"], ["Log kept for it", amount(log.backlog_bytes, "bytes")]);
    rows.push(["p99 delay of changes", amount(log.delay_p99_ms / 1000, "seconds")]);
    if (log.sampled_reads) rows.push(["Reads older than the database", percent(log.old_reads, log.sampled_reads)]);
  }
  if (changes) rows.push(["Rows that changed", amount(changes.changes)], ["Deletes that wait", amount(changes.waiting_deletes)]);
  if (limit) {
    rows.push(["Misses that clients read now", `${amount(told.get("router_misses_in_flight"))} of at most ${amount(limit)}`], ["Response time", amount(told.get("router_database_response_seconds"), "seconds")]);
    rows.push(["Clients that wait", amount(told.get("router_misses_waiting"))], ["Clients that were refused", amount(told.get("router_misses_refused_total"))]);
  }
  byId("database").hidden = !rows.length;
  byId("database-table").replaceChildren(tableOf(null, rows));
};

let current = () => () => null, last = null;
const refresh = async () => {
  try {
    const json = (path) => ask(path).then((reply) => reply.json());
    const [status, cluster, metrics] = await Promise.all([json("status"), json("cluster"), ask("metrics").then((reply) => reply.text())]);
    last = [status, cluster];
    overloaded = cluster.overloaded_servers;
    drawState(status, cluster);
    drawCluster(cluster);
    drawPools(status, current);
    drawRest(status, metrics);
    document.body.dataset.state = "yes";
  } catch (error) {
    last = null;
    put("state", "No answer");
    byId("state").className = "state bad";
    put("alarm", "The router does not answer. It has stopped, or it cannot be reached from here. The figures below are old.");
    byId("alarm").className = "card alarm bad";
    byId("alarm").hidden = false;
  }
  setTimeout(refresh, 2000);
};
refresh();
/* A header can only have printable characters. The next refresh sends the token. */
byId("token").addEventListener("change", ({ target }) => { sessionStorage.setItem(TOKEN, target.value.replace(/[^!-~]/g, "")); target.value = ""; });
dashboard(({ kind, name }) => ({ all: "All clients", pool: `Pool ${name}`, server: name })[kind], (...figures) => {
  [current, hour] = figures;
  if (!last) return;
  drawState(...last);
  drawPools(last[0], current);
}, "cluster/history", "cluster/misses");

const percent = (part, whole) => (whole > 0 ? amount(part / whole, "percent") : "–");
const plural = (count, one, many) => `${amount(count)} ${count === 1 ? one : many}`;
const listed = (names) => (names.length > 6 ? listed([...names.slice(0, 4), `${names.length - 4} others`]) : names.length < 3 ? names.join(" and ") : `${names.slice(0, -1).join(", ")} and ${names[names.length - 1]}`);

/* The words of the manual for the states of a server. */
const STATES = {
  new: ["dim", "not used yet"], closed: ["dim", "not connected"], up: ["good", "up"],
};
/* The last answer to `GET cluster/checks`, and its servers by address. It also finds a failure without any traffic. */
let checks = null, probes = new Map();
const probeOf = (server) => probes.get(server.address);
const isDown = (server) => server.state.endsWith("tko") || Boolean(probeOf(server)?.error);
const withAddress = ({ name, address }) => (name === address ? name : `${name} at ${address}`);
/* The same list, with those that have a problem first. */
const worstFirst = (all, rank) => [...all].sort((a, b) => rank(b) - rank(a));
/* A table with many columns. On a phone, each row becomes a block. */
const blocksOf = (...parts) => Object.assign(tableOf(...parts), { className: "blocks" });
const stateOf = (server) => {
  const [tone, text] = isDown(server) ? ["bad", "down"] : STATES[server.state] || ["dim", server.state], made = make("span", text, `state ${tone}`);
  made.title = `State ${server.state}`;
  return made;
};

const inSync = ({ full, wanted }) => `${full} of ${wanted} replicas in sync`;

/* How a pool places its keys, and how much of its traffic leaves the router's zone. */
const placementOf = (pool, status) => {
  const copies = status.change.copies[pool.name], bytes = pool.zones && pool.zones.same_zone_bytes + pool.zones.cross_zone_bytes;
  return [
    pool.hash === "on every server" ? "every server has all keys" : `${plural(pool.servers.length, "server", "servers")}, hash ${pool.hash}`,
    copies && inSync(copies),
    bytes && `${amount(pool.zones.cross_zone_bytes, "bytes")} (${amount(pool.zones.cross_zone_bytes / bytes, "percent")}) crossed from zone ${status.zone} since the start`,
  ].filter(Boolean).join(", ");
};

/* What is wrong, as far as this router knows without asking the servers. The worst news come first. Each finding has a
   tone, a few words, its meaning, and the codes of the problems of `hearth status` that say the same with a fix. */
const findings = (status, cluster) => {
  const pools = status.pools.filter((pool) => pool.servers.length), down = (pool) => pool.servers.filter(isDown), found = [];
  const add = (tone, title, what, ...codes) => found.push({ tone, title, what, codes });
  for (const pool of pools) {
    if (down(pool).length === pool.servers.length) add("bad", `All servers of pool ${pool.name} are down`, `All servers of pool ${pool.name} are down. Every get is a miss, and every write fails.`);
  }
  for (const pool of pools.filter((pool) => down(pool).length && down(pool).length < pool.servers.length)) {
    const names = down(pool).map((server) => server.name), verb = names.length === 1 ? "is" : "are";
    const share = down(pool).reduce((sum, server) => sum + (server.share || 0), 0);
    const copies = status.change.copies[pool.name];
    const effect = copies ? (copies.full ? `other servers of pool ${pool.name} have replicas of all keys, and answer for them.` : `some keys of pool ${pool.name} may have no other replica, and are misses.`)
      : pool.servers.every((server) => server.share === null) ? `the other servers of pool ${pool.name} have the same keys, and answer for them.`
      : `${amount(share, "percent")} of the keys of pool ${pool.name} are misses, or fail over.`;
    add("bad", names.length > 3 ? `${names.length} servers are down` : `${listed(names)} ${verb} down`, `While ${listed(names)} ${verb} down, ${effect}`, "machine_down");
  }
  for (const { code, title, what } of cluster.overload) add("bad", title, what, code);
  for (const { server, refusal } of [...new Map(status.stuck_deletes.map((one) => [one.server, one])).values()].slice(0, 5)) {
    const why = refusal ? `it keeps refusing their deletes: ${refusal}` : "it does not list its keys, and --own-keys forbids emptying it";
    add("bad", `Deletes are stuck at ${server}`, `Keys stay misses at the server ${server}, because ${why}.`, "deletes_stuck", "deletes_refused");
  }
  const leaving = pools.flatMap((pool) => pool.leaving);
  for (const server of status.change.phase === "settle" ? [] : leaving.filter(isDown)) {
    add("bad", `${server.name} is down`, `The leaving server ${withAddress(server)} is down, so its items cannot be migrated.`, "server_silent");
  }
  for (const [name, copies] of Object.entries(status.change.copies).filter(([, copies]) => copies.full < copies.wanted)) {
    const filling = copies.filling.length ? `${listed(copies.filling)} ${copies.filling.length === 1 ? "is" : "are"} being refilled from the other servers. ` : "";
    add("warn", `Pool ${name} has ${inSync(copies)}`, `Pool ${name} has ${inSync(copies)}. ${filling}Do not restart or remove another server until all replicas are in sync.`, "copies_missing");
  }
  if (cluster.coordinator?.trouble) add("warn", "The coordinator has a problem", `Resizes wait for the coordinator: ${cluster.coordinator.trouble}`, "coordinator_unusable", "configuration_differs");
  for (const router of cluster.routers.filter((router) => router.unready || !router.has_session || router.missing).slice(0, 5)) {
    if (router.unready) add("warn", `Router ${router.name} is not ready`, `Router ${router.name} is not ready: ${router.unready}.`, "router_unready", "router_stopping", "in_minority");
    else if (!router.has_session) add("warn", `Router ${router.name} is lost`, `Router ${router.name} has stopped, or does not reach the coordinator. Resizes wait for it.`, "router_lost");
    else add("warn", `Router ${router.name} is unreachable`, `Router ${router.name} is unreachable: ${router.missing}. Give it an --admin address that the other routers reach.`, "router_silent");
  }
  if (status.config.last_error) add("warn", "The previous configuration is in use", `The new configuration has an error:\n${status.config.last_error}`, "configuration_refused");
  if (status.config.apply_error && status.config.apply_error !== cluster.coordinator?.trouble) add("warn", "The previous configuration is in use", `The router cannot use its new configuration now, and tries again:\n${status.config.apply_error}`, "configuration_unusable");
  if (status.change.delays.length) add("warn", "A resize waits", `A resize waits: ${status.change.delays.map((delay) => delay.why).join("; ")}.`, "change_waits");
  if (status.change.differing_lists.length) add("warn", "Routers use different servers", `${status.change.differing_lists.join("; ")}.`, "lists_differ");
  if (status.database?.log?.error) add("warn", "The log of the database cannot be read", `Keys of changed rows stay in the cache until the router can read the log of the database:\n${status.database.log.error}`, "log_unreadable");
  if (status.database?.rules_error) add("warn", "The previous invalidation rules are in use", `The rules file has an error:\n${status.database.rules_error}`, "rules_refused");
  const keepOn = leaving.length ? ` Do not switch off ${listed(leaving.map(withAddress))} yet.` : "";
  if (status.change.on_demand) {
    const { servers, old_share: share } = status.change.on_demand;
    add("good", "A resize is running", `There is no key list of ${listed(servers)}, so keys move when clients read them. ${share === null ? "Clients have read none yet." : `The old servers still give ${amount(share, "percent")} of the hits on these keys.`}${keepOn}`);
  } else if (status.change.copied !== undefined) {
    const left = !status.change.left_s || !status.change.copied || status.change.delays.length ? "" : ` It takes about ${lasting(status.change.left_s)} more.`;
    add("good", "A resize is running", `Pool ${listed(Object.keys(status.change.pools))}: ${amount(status.change.copied, "percent")} of the items that move are migrated.${left}${keepOn}`);
  }
  return found;
};
/* A router knows the state of a server only while it has a connection to it. */
const allWell = (status) => {
  if (status.machine) return machinesAreWell(checks);
  const all = status.pools.flatMap((pool) => pool.servers), count = (servers) => new Set(servers.map((server) => server.name)).size;
  const servers = count(all), up = count(all.filter((server) => server.state === "up"));
  if (!servers) return ["warn", "There are no servers"];
  if (up < servers) return ["dim", `${amount(servers - up)} of ${plural(servers, "server", "servers")} not in use yet`];
  return ["good", servers === 1 ? "The server is up" : `All ${amount(servers)} servers are up`];
};

/* One line if the promise holds, and otherwise one for each reason. */
const promiseLines = (name, unkept) => {
  const reasons = unkept.filter(({ promise }) => promise === name.toLowerCase());
  return reasons.length ? reasons.map(({ why, instead }) => `${name}: no, because ${why}. Instead, ${instead}.`) : [`${name}: yes`];
};

/* Commands in a text stand between backticks. */
const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? make("code", part) : part));
const problemOf = ({ what, cure }) => {
  const made = make("p");
  made.append(...(cure ? [make("b", what), "\nFix: ", ...withCode(cure)] : [what]));
  return made;
};

/* While something is wrong, the tables of servers and routers come before the charts. */
const tablesHome = byId("cluster").previousElementSibling;
const placeTables = (isWrong) => {
  if ((byId("alarm").nextElementSibling === byId("pools")) === isWrong) return;
  if (isWrong) byId("alarm").after(byId("pools"), byId("cluster"));
  else tablesHome.after(byId("cluster"), byId("pools"));
};

const drawState = (status, cluster) => {
  const own = status.machine && checks?.machines ? checkedFindings(findings(status, cluster), checks) : findings(status, cluster);
  const checked = checks?.problems ?? [], troubles = own.filter(({ tone }) => tone !== "good");
  const fall = fallOfHitRate() ? [{ tone: "warn", title: fallOfHitRate()[0], what: fallOfHitRate()[1], codes: [] }] : [];
  const others = checked.length ? [{ tone: "warn", title: plural(checked.length, "problem", "problems") }] : [];
  const [first] = [...troubles, ...others, ...fall, ...own], [tone, words] = first ? [first.tone, first.title] : allWell(status);
  showState(tone, words, status.machine ? clusterTitle(status, cluster) : `Hearth router on ${status.host}`);
  const about = `version ${status.version}, up ${lasting(status.uptime_seconds)}`;
  put("about", status.machine ? `shown by ${status.machine}, ${about}` : `${about}, ${plural(status.clients, "client", "clients")} here`);
  const covered = checked.map(({ code }) => code);
  const isNew = ({ codes }) => !covered.some((code) => codes.includes(code)), rest = [...own, ...fall].filter(isNew);
  /* Drawing the same again would end a selection of text, and a screen reader would repeat it. */
  const said = JSON.stringify([checked, rest]), list = (some) => { const made = make("div"); made.append(...some.map(problemOf)); return made; };
  if (byId("alarm").dataset.said !== said) byId("alarm").replaceChildren(...(checked.length ? [folded("problems", checked, list, 3)] : []), ...rest.map(problemOf));
  byId("alarm").dataset.said = said;
  byId("alarm").hidden = !first;
  byId("alarm").className = `card alarm ${tone}`;
  if (status.machine) return put("memory-note", "the size of the items, each counted once");
  placeTables(troubles.length + checked.length > 0);
  const limits = new Map(status.pools.flatMap((pool) => pool.servers.map((server) => [server.name, server.memory_limit_bytes])));
  const isKnown = limits.size && [...limits.values()].every(Boolean);
  put("memory-note", isKnown ? `of ${amount([...limits.values()].reduce((a, b) => a + b), "bytes")}` : "");
};

/* A server's name, as a link if it has a dashboard. An address on the loopback works only on the same machine. */
const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])(:\d+)?$/;
const nameOfServer = (server) => {
  const text = server.zone ? `${server.name} @${server.zone}` : server.name, address = probeOf(server)?.dashboard;
  const made = make(address && (!LOOPBACK.test(address) || LOOPBACK.test(location.host)) ? "a" : "span", text);
  if (made.tagName === "A") made.href = `http://${address}/`;
  if (server.name !== server.address) made.title = server.address;
  return made;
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

/* The database reads of a prefix in the last minute. Its reasons rest on a larger sample than its misses, and add up to
   the exact number. */
const readsOf = ({ miss_reasons: reasons, misses_per_second: misses = 0 }) => (reasons ? Object.values(reasons).reduce((sum, part) => sum + part, 0) : misses);

/* The servers' estimate covers an hour, so it also has prefixes that nobody reads any more. Each prefix gets its present
   reads from `traffic`, and those that are still read share what other memory changes. */
const withPresentReads = (memory, traffic) => {
  const now = memory.limits_bytes.indexOf(memory.limit_bytes), change = (one, i) => one.misses_per_second[i] - one.misses_per_second[now];
  const longestFirst = [...memory.prefixes].sort((a, b) => b.prefix.length - a.prefix.length), reads = new Map();
  for (const one of traffic.prefixes.filter((one) => one.hits_per_second || readsOf(one))) {
    const known = longestFirst.find(({ prefix }) => one.name.startsWith(prefix));
    if (known) reads.set(known, (reads.get(known) ?? 0) + readsOf(one));
  }
  const unread = memory.prefixes.filter((one) => !reads.has(one));
  const scale = (i) => change(memory, i) / (change(memory, i) - unread.reduce((sum, one) => sum + change(one, i), 0));
  const then = (one, today, i) => {
    const moved = memory.is_of_clients && Number.isFinite(scale(i)) ? Math.max(0, scale(i)) * change(one, i) : change(one, i);
    return Math.max(0, Math.min(today + moved, Math.max(today, memory.misses_per_second[i])));
  };
  const prefixes = [...reads].sort((a, b) => b[1] - a[1]).map(([one, today]) => ({ prefix: one.prefix, misses_per_second: memory.limits_bytes.map((_, i) => then(one, today, i)) }));
  return { ...memory, prefixes };
};

/* What another amount of memory would change for a pool. */
const memoryOf = ({ name, memory, servers }, traffic) => {
  const card = make("section", null, "card"), head = card.appendChild(make("div", null, "head"));
  head.append(make("h2", `What would more or less memory change for pool ${name}?`));
  if (servers.some(isDown)) {
    card.append(make("p", "There is no estimate while a server is down.", "dim"));
    return card;
  }
  if (memory.missing) {
    card.append(make("p", memory.missing === "not_yet" ? (memory.why ? `There is no estimate, because ${memory.why}.` : MEMORY_UNKNOWN) : "Stock memcached cannot estimate this. Run “hearth forecast --servers A,B,C” to estimate it from the traffic.", "dim"));
    return card;
  }
  if (memory.is_per_server) head.append(make("span", "memory of each server", "dim"));
  card.appendChild(make("div", null, "scroll")).append(memoryTable(withPresentReads(memory, traffic), memory.limit_bytes));
  for (const why of new Set((memory.unknown ?? []).filter(Boolean).map((one) => one.why))) card.append(make("p", why, "warn"));
  card.append(make("p", memory.is_of_clients ? "“Now” is what all clients have counted. The rest is simulated with a sample of their requests. “hearth forecast” adds other machines and replicas." : MEMORY_NOTE, "dim"));
  return card;
};

let overloaded = [];
const drawPools = (status, { traffic }, current) => {
  byId("memories").replaceChildren(...status.pools.filter((pool) => pool.servers.length).map((pool) => memoryOf(pool, traffic)));
  if (status.machine) return drawMachines(status, checks);
  byId("pools").replaceChildren(...status.pools.map((pool) => {
    const card = make("section", null, "card scroll"), head = card.appendChild(make("div", null, "head"));
    head.append(make("h2", `Pool ${pool.name}`), make("span", placementOf(pool, status), "dim"));
    const fills = (server) => status.change.copies[pool.name]?.filling.includes(server.name);
    const trouble = (server) => [fills(server), current("server", server.name)("errors_per_second") > 0, overloaded.includes(server.name), isDown(server)].lastIndexOf(true) + 1;
    const rows = worstFirst(pool.servers, trouble).map((server) => {
      /* A server that is down has only its errors. Its other figures are from before. */
      const known = current("server", server.name), now = (field) => (isDown(server) && field !== "errors_per_second" ? null : known(field));
      const isFilling = fills(server) && !isDown(server);
      const memory = server.memory_limit_bytes ? `${amount(server.memory_bytes, "bytes")} of ${amount(server.memory_limit_bytes, "bytes")}` : "–";
      /* The hit rate counts only the server's replies, so it would hide the gets that have waited in vain. */
      const isOverloaded = overloaded.includes(server.name) && !isDown(server);
      const state = isOverloaded ? make("span", "overloaded", "state bad") : isFilling ? make("span", "filling", "state warn") : stateOf(server);
      return [nameOfServer(server), state, amount(isOverloaded ? null : now("hit_rate"), "percent"), boxOf(server.name), amount(now("requests_per_second"), "per second"), amount(now("p99_seconds"), "seconds"),
        amount(now("errors_per_second"), "per second"), memory, server.share === null ? "all" : amount(server.share, "percent")];
    });
    const table = (some) => {
      queueMicrotask(drawLines);
      return blocksOf(["Server", "State", "Hit rate", "Last hour", "Requests", "p99 latency", "Errors", "Memory", "Keys"], some, ["", "text", "", "line"]);
    };
    card.append(folded(`pool ${pool.name}`, rows, table));
    const idle = Math.min(...pool.servers.map((server) => server.idle_eviction_seconds ?? Infinity));
    if (Number.isFinite(idle)) card.append(make("p", `Items that were in use are evicted after about ${moment(idle < 600 ? idle : idle - idle % 60)} without use. If sessions must last longer, add memory.`, "dim"));
    return card;
  }));
};

/* Whose clients the figures count. */
const scopeOf = ({ routers, unlisted_routers: unlisted }, { machine }) => {
  const known = routers.filter((router) => !router.missing).length;
  const all = machine ? Math.max(known, checks?.machines?.length ?? 0) : routers.length, [one, many] = machine ? ["machine", "machines"] : ["router", "routers"];
  if (unlisted) return ["warn", `This dashboard counts the clients of this router only. ${plural(unlisted, "other router has", "other routers have")} lately used the same servers. Give all routers a --coordinator to see them together.`, "of this router only"];
  if (known < all) return ["warn", `This dashboard counts the clients of ${known} of ${all} ${many}. The figures of the others are missing.`, `of ${known} of ${all} ${many}`];
  return ["dim", all === 1 ? `This dashboard counts the clients of this ${one}. It knows of no other.` : `This dashboard counts the clients of all ${all} ${many}, and the latency of the slowest.`, ""];
};

/* Says which figures are of one router or machine alone, and which lack some. */
const drawScopes = (status, cluster) => {
  const [tone, scope, lacking] = scopeOf(cluster, status), own = status.machine ?? "this router";
  const hasOthers = cluster.routers.length > 1 || cluster.unlisted_routers > 0 || checks?.machines?.length > 1;
  Object.assign(byId("scope"), { textContent: scope, className: tone });
  for (const note of document.querySelectorAll(".lacking")) note.textContent = lacking;
  for (const note of document.querySelectorAll(".alone")) note.textContent = hasOthers ? `of ${own} alone` : "";
  put("events-note", cluster.routers.length > 1 ? `as ${own} saw them. Costs are summed over the routers that answer` : "");
};

/* The pending deletes of all routers. Those of the others come with the checks, so they can be some seconds old. */
let ownPending = [];
const drawPending = (status, cluster) => {
  const others = (checks?.routers ?? []).slice(1), sums = new Map();
  const theirs = others.flatMap((router) => router.report?.invalidations.servers ?? []).map(({ server, pending }) => [server, pending]);
  for (const [server, count] of [...ownPending, ...theirs]) if (count) sums.set(server, (sums.get(server) ?? 0) + count);
  const isWhole = cluster.routers.length === 1 || (checks && others.every((router) => router.report)), noun = status.machine ? "machines" : "routers";
  const table = (some) => tableOf([status.machine ? "Machine" : "Server", "Keys to delete there"], some);
  byId("pending").replaceChildren(
    ...(sums.size ? [folded("pending", [...sums].map(([server, count]) => [server, amount(count)]), table)] : []),
    ...(!isWhole ? [make("p", `${sums.size ? "These are" : "There are none"} at the ${noun} that have answered. The others may have ${sums.size ? "more" : "some"}.`, "dim")]
      : sums.size ? [] : [make("p", "No delete is pending.", "dim")]),
  );
};

const routerState = (router) => {
  if (!router.has_session) return make("span", "lost", "state bad");
  if (router.missing) return make("span", "unreachable", "state dim");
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

const drawCluster = (status, cluster) => {
  const { coordinator, routers, traffic } = cluster;
  sayWhy(cluster.miss_sentence, Math.max(...routers.map((router) => router.uptime_seconds ?? 0)));
  byId("cluster").hidden = !coordinator || Boolean(status.machine);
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
    return [one.name || "other keys", rate, amount(one.requests_per_second, "per second"), amount(readsOf(one), "per second"), `${amount(one.bytes_per_second, "bytes")}/s`, one.main_reason ?? "–"];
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
  ownPending = [...told].filter(([name, value]) => name.startsWith("router_invalidations_pending{") && value > 0)
    .map(([name, value]) => [(/server="((?:[^"\\]|\\.)*)"/.exec(name)?.[1] ?? "").replace(/\\(.)/g, "$1"), value]);
  const used = told.get("router_spool_bytes"), limit = told.get("router_spool_limit_bytes"), failed = told.get("router_spool_failed");
  put("disk", limit === undefined ? "" : failed ? "The list of pending deletes cannot be written to the disk. See the log." : `On the disk of ${status.machine ?? "this router"}: ${amount(used, "bytes")} of ${amount(limit, "bytes")}`);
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
    if (log.sampled_reads) rows.push(["Stale reads", percent(log.old_reads, log.sampled_reads)]);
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
const json = async (path) => (await ask(path)).json();
const redraw = () => {
  if (!last) return;
  drawState(...last);
  drawPools(...last, current);
  drawScopes(...last);
  drawPending(...last);
};

/* The checks of `hearth status` ask each server and each router. So they run when the findings change, and otherwise
   only every ten seconds, or more seldom in a large cluster. */
let isChecking = false, checkedAt = 0, checkedFor = null;
const check = async (status, cluster) => {
  const servers = status.pools.flatMap((pool) => pool.servers);
  const news = JSON.stringify([servers.map((server) => [server.address, server.state.endsWith("tko")]), findings(status, cluster).map(({ codes }) => codes)]);
  const pause = Math.max(checks?.problems.length || (status.machine && checks?.may_stop?.answer !== "yes") ? 3000 : 10000, 50 * servers.length);
  if (isChecking || (news === checkedFor && Math.abs(Date.now() - checkedAt) < pause)) return;
  [isChecking, checkedFor] = [true, news];
  checks = await json("cluster/checks").catch(() => null);
  probes = new Map(checks?.pools.flatMap((pool) => pool.servers.map((server) => [server.address, server])));
  [isChecking, checkedAt] = [false, Date.now()];
  redraw();
};

follow("router", async () => {
  const [status, cluster, metrics] = await Promise.all([json("status"), json("cluster"), ask("metrics").then((reply) => reply.text())]);
  return () => {
    last = [status, cluster];
    overloaded = cluster.overloaded_servers;
    if (status.machine) {
      arrangeForMember();
      drawContents(status.pools[0]?.servers.length ?? 0);
    }
    drawCluster(status, cluster);
    drawRest(status, metrics);
    redraw();
    document.body.dataset.state = "yes";
    check(status, cluster);
  };
});
/* A header can only have printable characters. The next refresh sends the token. */
byId("token").addEventListener("change", ({ target }) => { sessionStorage.setItem(TOKEN, target.value.replace(/[^!-~]/g, "")); target.value = ""; });
dashboard(({ kind, name }) => ({ all: "All clients", pool: `Pool ${name}`, server: last?.[0].machine ? `Server of ${name}` : name })[kind], (newest, ofHour, view, common) => {
  [current, hour] = [newest, ofHour];
  if (view.machines) arrangeForMember();
  drawInSync(view, common);
  redraw();
}, "cluster/history", "cluster/misses");

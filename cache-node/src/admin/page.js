const get = async (path) => (await ask(path)).json();
const share = (value) => amount(value, "percent");

/* "1 min to 10 min": classes have only ends. */
const classNames = (classes, text) => classes.map((one, i) =>
  (i === 0 ? `up to ${text(one.up_to)}` : one.up_to === null ? `over ${text(classes[i - 1].up_to)}` : `${text(classes[i - 1].up_to)} to ${text(one.up_to)}`));
const sizeText = (bytes) => (bytes >= 1e6 ? `${bytes / 1e6} MB` : bytes >= 1000 ? `${bytes / 1000} kB` : `${bytes} bytes`);
const timeText = (seconds) => ({ 60: "1 min", 600: "10 min", 3600: "1 hour", 86400: "1 day", 604800: "1 week" })[seconds];
const classTable = (head, rows, field) =>
  tableOf([head, "", field === "memory" ? "Memory" : "Items"], rows.map(([name, one]) => [name, barOf(one[field]), share(one[field])]), ["", "bars", ""]);

const drawStatus = (status) => {
  const name = `Hearth cache-node on ${status.host}${status.port ? `:${status.port}` : ""}`;
  put("about", `version ${status.version}, up ${lasting(status.uptime_seconds)}, ${amount(status.connections)} ${status.connections === 1 ? "client" : "clients"}`);
  const [tone, word] = status.is_stopping ? ["warn", "Stopping"] : !status.is_accepting ? ["bad", "Too many clients"]
    : fallOfHitRate() ? ["warn", fallOfHitRate()[0]] : ["good", "Ready"];
  showState(tone, word, name);
  sayWhy(status.miss_sentence, status.uptime_seconds);
  const items = (number) => `${amount(number)} ${number === 1 ? "item" : "items"}`;
  const flash = status.flash ? `; ${items(status.flash.items)} on flash` : "";
  put("memory-note", `of ${amount(status.memory_limit_bytes, "bytes")}, ${items(status.items)}${flash}`);
};

const drawContents = ({ contents, evicted_after: ages, evicted_after_seconds: age, memory_limit_bytes: limit, forecast }) => {
  const table = (id, made, empty) => byId(id).replaceChildren(made || make("p", empty, "dim"));
  const named = (classes, text) => classNames(classes, text).map((name, i) => [name, classes[i]]);
  table("prefixes", contents.prefixes.length && tableOf(["Keys that begin with", "", "Memory", "Items", "Never read"],
    contents.prefixes.map((one) => [one.prefix ?? "other keys", barOf(one.memory), share(one.memory), share(one.items), share(one.unread)]), ["", "bars"]), "The memory is empty.");
  table("sizes", contents.prefixes.length && classTable("Size", named(contents.sizes, sizeText), "memory"), "The memory is empty.");
  table("times", contents.prefixes.length && classTable("TTL that is left", [...named(contents.times_left, timeText), ["never expires", contents.never_expire]], "memory"), "The memory is empty.");
  table("ages", ages.length && classTable("Not used for", named(ages, timeText), "items"), "No items were evicted in the last hour.");
  put("evictions-note", age === null ? "" : `after ${lasting(age)} without use`);
  drawForecast(forecast, limit);
};

const drawForecast = (forecast, limit) => {
  byId("limits").replaceChildren(forecast ? memoryTable(forecast, limit) : make("p", MEMORY_UNKNOWN, "dim"));
  put("limits-note", forecast ? MEMORY_NOTE : "");
};

follow("server", async () => {
  const status = await get("status");
  return () => drawStatus(status);
});
dashboard(() => "This server", () => get("contents").then(drawContents).catch(() => {}));

// The dashboard: draws what /events pushes.

import { Chart } from "./chart.js";
import * as files from "./files.js";
import { bytes, counted, make, number, poll, set, span } from "./format.js";
import * as map from "./map.js";
import * as nodes from "./nodes.js";
import * as upkeep from "./upkeep.js";
import "./users.js";

const at = (id) => document.getElementById(id);
const perSecond = (show) => (value) => `${show(value)}/s`;
const divided = (value, by) => (value === null ? null : value / by);
const charts = {
  read: new Chart("read", { value: (point) => point.read, show: perSecond(bytes), least: 1024, base: 1024 }),
  written: new Chart("written", { value: (point) => point.written, show: perSecond(bytes), least: 1024, base: 1024 }),
  operations: new Chart("operations", { value: (point) => divided(point.operations_per_minute, 60), show: perSecond(number), least: 2 }),
  latency: new Chart("latency", { value: (point) => divided(point.mutation_ns, 1e9), show: span, least: 0.002 }),
};

// The last few samples: datanodes tell what they carried once a second, so that rates over one second would jump.
const WINDOW = 4;
let recent = [];
// The most bytes that were left to copy since there was nothing to repair.
let repairBegan = 0;
// The last history that came, and when.
let history = null;

/** The growth of a counter in a second over the window; null when it was set back or is not known. */
function rate(read) {
  const from = recent[0];
  const to = recent.at(-1);
  const [before, after] = [read(from), read(to)];
  const seconds = (to.time - from.time) / 1000;
  if (before === undefined || after === undefined || after < before || seconds <= 0) return null;
  return (after - before) / seconds;
}

function nodeRates(node) {
  const of = (what) => rate((sample) => sample.traffic.get(node)?.[what]);
  return { read: of("read"), written: of("written") };
}

function drawVerdict(health, reasons, said) {
  at("verdict").dataset.health = health;
  const words = { healthy: "Healthy", degraded: "Degraded", "data missing": "Data missing", silent: "No leader answers" };
  const word = said || words[health] || health;
  set("health", word);
  document.title = health === "healthy" ? "Cairn" : `Cairn: ${word}`;
  if (at("reasons").dataset.said !== reasons.join("\n")) {
    at("reasons").dataset.said = reasons.join("\n");
    at("reasons").replaceChildren(...reasons.map((reason) => make("li", "", reason)));
  }
}

function drawFigures(status) {
  set("figure-files", number(status.files));
  set("figure-data", bytes(status.live_bytes));
  set("figure-free", status.capacity > 0 ? `${bytes(status.available)} of ${bytes(status.capacity)}` : "–");
  set("figure-snapshots", number(status.snapshots));
  at("snapshots").hidden = !status.snapshots;
}

function drawChunks(sample) {
  const totals = map.KINDS.map((_, kind) => sample.chunks.stretches.reduce((sum, stretch) => sum + stretch[kind], 0));
  const all = totals.reduce((sum, count) => sum + count, 0);
  map.update(sample.chunks, all);
  set("chunks-total", `${counted(all, "chunk")}, ${counted(sample.status.default_replication, "copy", "copies")} wanted as a rule`);
  const bar = at("chunks-bar");
  const legend = at("chunks-legend");
  if (bar.childElementCount === 0) {
    for (const [kind, words] of map.KINDS) {
      const part = make("span");
      part.dataset.kind = kind;
      bar.append(part);
      const item = make("li", "", words, make("b", "", "0"));
      item.dataset.kind = kind;
      legend.append(item);
    }
  }
  totals.forEach((count, kind) => {
    const part = bar.children[kind];
    part.style.flexGrow = String(count);
    part.classList.toggle("some", count > 0);
    const item = legend.children[kind];
    item.classList.toggle("none", count === 0);
    const text = number(count);
    if (item.lastChild.textContent !== text) item.lastChild.textContent = text;
  });
  bar.setAttribute("aria-label", map.inWords(totals) || "No chunks yet");
}

function drawRepair(repair) {
  const progress = at("repair-progress");
  const atRisk = repair.at_risk_chunks > 0;
  set("at-risk", atRisk ? `If datanode ${repair.needed_node} failed now, ${counted(repair.at_risk_chunks, "chunk")} (${bytes(repair.at_risk_bytes)}) could not be read.` : "");
  at("at-risk").hidden = !atRisk || repair.counting || repair.auditing;
  const chunks = repair.under_replicated + (repair.decommissioning || 0);
  const busy = chunks > 0 || repair.in_flight > 0;
  if (!busy) {
    repairBegan = 0;
    progress.hidden = true;
    const done = repair.chunks_repaired > 0 ? `; ${counted(repair.chunks_repaired, "replica")} made, ${bytes(repair.bytes_copied)} copied since this leader took over` : "";
    set("repair", repair.counting ? "Counting what lacks copies" : `Nothing to do${done}`);
    return;
  }
  repairBegan = Math.max(repairBegan, repair.bytes_left);
  const parts = [`${counted(chunks, "chunk")} left, ${bytes(repair.bytes_left)}`];
  if (repair.in_flight > 0) parts.push(`${counted(repair.in_flight, "copy", "copies")} under way at ${bytes(repair.bytes_per_second)}/s`);
  if (repair.obstacle) parts.push(`waiting: ${repair.obstacle}`);
  if (repair.seconds_left !== null && repair.seconds_left !== undefined) parts.push(`about ${span(repair.seconds_left)} to go`);
  set("repair", parts.join("; "));
  const done = repairBegan > 0 ? Math.round(100 * (1 - repair.bytes_left / repairBegan)) : 0;
  progress.hidden = false;
  progress.firstElementChild.style.width = `${done}%`;
  progress.setAttribute("aria-valuenow", String(done));
}

function drawCopies(status) {
  const nameOf = (number) => {
    const node = status.datanodes.find((one) => one.node === number);
    return node ? node.host || node.address : `node ${number}`;
  };
  const copies = status.copies || [];
  const items = copies.map((copy) => `${nameOf(copy.from)} → ${nameOf(copy.to)}: ${counted(copy.chunks, "chunk")}, ${bytes(copy.bytes)}`);
  const list = at("copies");
  if (list.dataset.said === items.join("\n")) return;
  list.dataset.said = items.join("\n");
  list.replaceChildren(...items.map((item) => make("li", "", item)));
}

function drawEvents(events) {
  const list = at("events-list");
  const said = JSON.stringify(events);
  if (list.dataset.said === said) return;
  list.dataset.said = said;
  const rows = [...events].reverse().map((event) => {
    const when = new Date(event.time_ns / 1e6);
    const time = make("time", "quiet", when.toLocaleString());
    time.dateTime = when.toISOString();
    return make("li", "", time, " ", event.text);
  });
  list.replaceChildren(...(rows.length > 0 ? rows : [make("li", "quiet", "Nothing yet")]));
}

function drawActivity(status) {
  const all = status.datanodes.map((node) => nodeRates(node.node));
  for (const what of ["read", "written"]) {
    const known = all.map((rates) => rates[what]).filter((one) => one !== null);
    charts[what].setPresent(known.length > 0 ? known.reduce((sum, one) => sum + one) : null);
  }
  const changes = rate((sample) => sample.work.mutations.count);
  const queries = rate((sample) => sample.work.queries.count);
  charts.operations.setPresent(changes === null || queries === null ? null : changes + queries);
  const seconds = rate((sample) => sample.work.mutations.seconds);
  charts.latency.setPresent(changes > 0 && seconds !== null ? seconds / changes : null);
}

function drawHistory() {
  const spanMs = 60e3 * document.querySelector("#spans :checked").value;
  if (history) Object.values(charts).forEach((chart) => chart.update(history, history.came, spanMs));
}

function draw({ here, sample }) {
  at("main").classList.toggle("stale", Boolean(sample.error));
  if (sample.error) {
    drawVerdict("silent", [sample.error]);
    recent = [];
    Object.values(charts).forEach((chart) => chart.setPresent(null));
    return;
  }
  const { status } = sample;
  const before = recent.at(-1);
  // Another leader counts from where it began to lead.
  if (before && before.status.term !== status.term) recent = [];
  // By the leader's clock: a sample may have been on its way for a while.
  const traffic = new Map(status.datanodes.map((node) => [node.node, node.traffic]));
  recent.push({ ...sample, traffic, time: sample.time_ms ?? performance.now() });
  if (recent.length > WINDOW) recent.shift();
  drawVerdict(status.health, status.reasons);
  set("cluster", `cluster ${status.cluster_id}`);
  drawFigures(status);
  drawChunks(sample);
  drawRepair(status.repair);
  drawCopies(status);
  drawActivity(status);
  nodes.update(sample, here, nodeRates);
  upkeep.update(status);
  drawEvents(status.events || []);
}

function say(state, text) {
  at("link").dataset.state = state;
  set("link", text);
}

function listen() {
  const events = new EventSource("events");
  events.addEventListener("message", (event) => {
    say("live", "live");
    draw(JSON.parse(event.data));
  });
  events.addEventListener("error", () => {
    say("lost", "lost, trying again");
    drawVerdict("silent", ["this namenode is silent: what is below is old"], "No answer");
    at("main").classList.add("stale");
    if (events.readyState === EventSource.CLOSED) {
      // Refused for good, as when too many look: the browser does not try again by itself.
      setTimeout(listen, 3000);
    }
  });
}

at("spans").addEventListener("change", drawHistory);
poll("history", 2500, (answer) => {
  if (answer) history = { ...answer, came: Date.now() };
  drawHistory();
});
listen();
files.open("");

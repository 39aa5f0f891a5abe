// The tables of datanodes, their disks, storage classes, and namenodes.

import { at, bytes, counted, make, number, poll, set, space, span } from "./format.js";
import { Table, compare } from "./table.js";

// The datanodes of the last sample, each with its `rates`, and the disks of each by its number.
let nodes = [];
let disksOf = new Map();
let disksError;
let hasSeveralClasses = false;

const nameOf = (node) => node.name;
const sub = (text, className = "") => make("span", `sub ${className}`, text);
const version = { title: "Version", className: "after", key: (node) => node.version, cell: (node) => node.version ?? "–" };

function pill(state) {
  const element = make("span", "pill", state);
  element.dataset.state = state;
  return element;
}

/** The part that is used of what can be. What others have on the same disks is not ours, and not free either. */
export const fullness = ({ used, available }) => (used + available > 0 ? used / (used + available) : 0);
/** The part of a disk that is not free, whoever has filled it. */
const diskFullness = ({ capacity, available }) => (capacity > 0 ? 1 - available / capacity : null);

/** Nothing is available on a datanode that does not report, which is not to say that it is full. */
const spaceOf = (node) => (["dead", "unknown"].includes(node.liveness) ? "–" : space(`${bytes(node.used)} used, ${bytes(node.available)} free`, fullness(node)));

function verifiedOf(scrub) {
  if (!scrub) return "–";
  const bad = scrub.found - scrub.mended;
  const found = bad > 0 ? `, ${counted(bad, "bad replica")}` : "";
  if (scrub.left > 0) return `${number(scrub.verified)} of ${number(scrub.verified + scrub.left)}${found}`;
  if (scrub.full_pass_ns > 0) return `${span(Date.now() / 1000 - scrub.full_pass_ns / 1e9)} ago${found}`;
  return `not yet${found}`;
}

const states = (node) => node.state.split(", ");

/** How much attention a datanode needs. */
export function trouble(node) {
  if (node.liveness !== "live" && !node.drained) return 3;
  return node.failed.length > 0 || node.rival || node.unreachable ? 2 : states(node).length - 1 > 0 ? 1 : 0;
}

function disksLink(node) {
  const count = (disksOf.get(node.node)?.length ?? 0) + node.failed.length;
  if (count === 0) return "–";
  const link = Object.assign(make("a", "", number(count)), { href: "#disks", title: `The disks of ${nameOf(node)}` });
  link.addEventListener("click", () => disks.select(`#${node.node}`));
  return node.failed.length > 0 ? [link, sub(`${number(node.failed.length)} failed`, "trouble")] : link;
}

const rate = (title, what) => ({
  title, className: "number", key: (node) => node.rates[what],
  cell: (node) => (node.rates[what] === null || node.liveness !== "live" ? "–" : `${bytes(node.rates[what])}/s`),
});

const datanodes = new Table("datanodes", {
  identity: (node) => node.node, rows: 20, empty: "No datanode is reported.",
  words: (node) => [`#${node.node}`, node.name, node.address, node.rack, node.version, ...states(node)].join(" "),
  columns: [
    {
      title: "Node", key: nameOf,
      cell: (node) => [
        make("span", "name", nameOf(node)), sub([`#${node.node}`, node.address, node.rack].filter(Boolean).join(" · ")),
        node.rival ? sub(`its identity is claimed from ${node.rival} too`, "trouble") : "",
      ],
    },
    {
      title: "State", key: trouble, largestFirst: true,
      cell: (node) => [...states(node).map(pill), ["live", "unknown"].includes(node.liveness) ? "" : sub(`heard ${span(Math.round(node.last_heard_ms / 1000))} ago`)],
    },
    { title: "Space", className: "wide", key: fullness, largestFirst: true, cell: spaceOf },
    { title: "Disks", className: "number", key: (node) => disksOf.get(node.node)?.length, cell: disksLink },
    { title: "Replicas", className: "number", key: (node) => node.replicas, cell: (node) => number(node.replicas) },
    rate("Read", "read"), rate("Written", "written"),
    { title: "Verified", className: "after", key: (node) => node.scrub?.full_pass_ns, cell: (node) => verifiedOf(node.scrub) },
    version,
  ],
});

const disks = new Table("disks", {
  identity: (disk) => `${disk.node.node} ${disk.path}`, rows: 12, empty: "No datanode has reported its disks.",
  words: (disk) => [`#${disk.node.node}`, disk.node.host, disk.node.rack, disk.path, disk.class, disk.state, disk.encryption].join(" "),
  columns: [
    { title: "Node", key: (disk) => nameOf(disk.node), cell: (disk) => [make("span", "name", nameOf(disk.node)), sub(`#${disk.node.node}`)] },
    {
      title: "Directory", className: "text", key: (disk) => disk.path,
      cell: (disk) => [disk.path, hasSeveralClasses && disk.class ? sub(disk.class) : "", disk.cause ? sub(disk.cause, "trouble") : ""],
    },
    { title: "State", key: (disk) => disk.state, cell: (disk) => pill(disk.state) },
    {
      title: "Space", className: "wide", key: diskFullness, largestFirst: true,
      cell: (disk) => (disk.capacity > 0 ? space(`${bytes(disk.available)} of ${bytes(disk.capacity)} free`, diskFullness(disk)) : "–"),
    },
    { title: "Used", className: "number", key: (disk) => disk.used, cell: (disk) => (disk.used === undefined ? "–" : bytes(disk.used)) },
    { title: "Replicas", className: "number", key: (disk) => disk.replicas, cell: (disk) => (disk.replicas === undefined ? "–" : number(disk.replicas)) },
    { title: "Encryption", className: "after", key: (disk) => disk.encryption, cell: (disk) => disk.encryption ?? "–" },
  ],
});

const classes = new Table("classes", {
  identity: (one) => one.class, rows: 12,
  columns: [
    { title: "Class", key: (one) => one.class, cell: (one) => make("span", "name", one.class ?? "none") },
    { title: "Space", className: "wide", key: fullness, largestFirst: true, cell: spaceOf },
    { title: "Datanodes", className: "number", key: (one) => one.datanodes, cell: (one) => number(one.datanodes) },
  ],
});

const namenodes = new Table("namenodes", {
  identity: (node) => node.id, rows: 20,
  columns: [
    { title: "Node", cell: (node) => [make("span", "name", node.name), sub(node.name.includes(node.address) ? `#${node.id}` : `#${node.id} · ${node.address}`)] },
    { title: "Role", cell: (node) => (node.leader ? pill(node.role) : node.role) },
    { title: "State", cell: (node) => pill(node.state) },
    { title: "Log", className: "number", cell: (node) => number(node.matched) },
    { title: "Behind", className: "number", cell: (node) => (node.leader ? "–" : counted(node.behind, "entry", "entries")) },
    { title: "Encryption", className: "after", cell: (node) => node.disk?.encryption ?? "–" },
    version,
  ],
});

/** Failed disks come first, then the fullest. */
function drawDisks() {
  const all = nodes.flatMap((node) => {
    const failed = node.failed.map((disk) => ({ ...disk, node, state: "failed" }));
    // The two lists are of different times.
    const working = (disksOf.get(node.node) ?? []).filter((disk) => !failed.some(({ path }) => path === disk.path));
    const state = (disk) => (node.liveness !== "live" ? node.liveness : node.draining.some(({ path }) => path === disk.path) ? "draining" : "working");
    return [...failed, ...working.map((disk) => ({ ...disk, node, state: state(disk) }))];
  });
  // In whole percent, or the rows would change places with every write.
  const rank = (disk) => (disk.state === "failed" ? 101 : Math.round(100 * diskFullness(disk)));
  disks.update(all.sort((one, other) => rank(other) - rank(one)), disksError);
  const failed = all.filter((disk) => disk.state === "failed").length;
  set("disks-total", `${counted(all.length, "disk")}${failed > 0 ? `, ${number(failed)} failed` : ""}`);
}

/** A single class would only repeat the totals. */
function drawClasses({ classes: all, repair }) {
  hasSeveralClasses = all.length > 1;
  at("classes").hidden = !hasSeveralClasses;
  classes.update(all);
  set("classes-total", repair?.off_class > 0 ? `${counted(repair.off_class, "chunk")} to check or move` : "");
}

/** "version 0.7.0", or how many nodes have each one. */
function versions(all) {
  const counts = new Map();
  all.forEach((node) => node.version && counts.set(node.version, (counts.get(node.version) ?? 0) + 1));
  const parts = [...counts].sort(([one], [other]) => compare(other, one)).map(([name, count]) => (count === all.length ? name : `${name} on ${number(count)}`));
  return parts.length > 0 ? `; version ${parts.join(", ")}` : "";
}

/** Draws a sample. `rates` returns what a datanode reads and writes in a second. */
export function update({ status, last_log: lastLog }, rates) {
  nodes = status.datanodes.map((node) => ({ ...node, rates: rates(node.node) }));
  const live = nodes.filter((node) => node.liveness === "live").length;
  set("datanodes-total", `${number(live)} of ${number(nodes.length)} live${versions(nodes)}`);
  datanodes.update([...nodes].sort((one, other) => trouble(other) - trouble(one)));
  drawClasses(status);
  drawDisks();
  const level = `; feature level ${status.feature_level}${status.finalize_due ? ", the upgrade can be finalized" : ""}`;
  set("namenodes-total", `term ${number(status.term)}${versions(status.namenodes)}${level}`);
  namenodes.update(status.namenodes.map((node) => ({ ...node, behind: Math.max(lastLog - node.matched, 0) })));
}

poll("nodes", "disks", 5000, (answer, error) => {
  if (answer) disksOf = new Map(answer.datanodes.map((node) => [node.node, node.disks]));
  disksError = error;
  drawDisks();
  datanodes.draw();
});

// What runs out unless somebody looks: quotas, certificates, and backups.

import { bytes, counted, make, number, poll, set, space, span } from "./format.js";
import { Table } from "./table.js";

const secondsUntil = (ns) => ns / 1e9 - Date.now() / 1000;
const when = (ns) => (!ns ? "never" : secondsUntil(ns) > 0 ? `in ${span(secondsUntil(ns))}` : `${span(Math.ceil(-secondsUntil(ns)))} ago`);
const flagged = (text, isBad) => (isBad ? make("span", "trouble", text) : text);

function limit(title, what, show) {
  const share = (quota) => (quota[`max_${what}`] === null ? null : quota[what] / Math.max(quota[`max_${what}`], 1));
  const cell = (quota) => (share(quota) === null ? show(quota[what]) : space(`${show(quota[what])} of ${show(quota[`max_${what}`])}`, share(quota)));
  return { title, className: "wide", key: share, largestFirst: true, cell };
}

const quotas = new Table("quotas", {
  identity: (quota) => quota.inode, rows: 5, empty: "No directory has a quota.",
  columns: [
    { title: "Directory", className: "text", key: (quota) => quota.path, cell: (quota) => quota.path },
    limit("Space", "bytes", bytes), limit("Inodes", "names", number),
  ],
});

function ownerCell(owner) {
  const details = `${owner.kind} ${owner.id}${owner.default ? " · default limit" : ""}`;
  return [make("span", "name", owner.name), make("span", "sub", details, ...(owner.over ? [" · ", flagged("over the limit", true)] : []))];
}

const owners = new Table("owners", {
  identity: (owner) => `${owner.kind} ${owner.id}`, rows: 5, empty: "Nobody owns a file.",
  columns: [
    { title: "Owner", className: "text", key: (owner) => owner.name, cell: ownerCell },
    // By amount, since most owners may have no limit.
    { ...limit("Space", "bytes", bytes), key: (owner) => owner.bytes },
    { ...limit("Inodes", "inodes", number), key: (owner) => owner.inodes },
  ],
});

const certificates = new Table("certificates", {
  identity: (one) => one.holder, rows: 5, empty: "TLS is off.",
  columns: [
    { title: "Holder", className: "text", key: (one) => one.holder, cell: (one) => one.holder },
    { title: "Expires", key: (one) => one.ends, cell: (one) => flagged(when(one.ends), secondsUntil(one.ends) <= 0) },
  ],
});

const backups = new Table("backups", {
  identity: ([what]) => what, rows: 5,
  columns: [{ title: "Item", cell: ([what]) => what }, { title: "State", className: "text", cell: ([, state, isBad]) => flagged(state, isBad) }],
});

function drawCertificates(status) {
  const all = [
    { holder: "certificate authority", ends: status.certificates?.authority_ends_ns },
    ...status.namenodes.map((node) => ({ holder: `namenode ${node.name}`, ends: node.certificate_ends_ns })),
    ...status.datanodes.map((node) => ({ holder: `datanode ${node.name}`, ends: node.certificate_ends_ns })),
  ];
  certificates.update(all.filter((one) => one.ends).sort((one, other) => one.ends - other.ends));
  set("certificates-total", !status.certificates ? "" : status.certificates.renewed_by_cluster ? "renewed automatically" : "renewed by hand");
}

function drawBackups({ schedule, last_begun_ns: begun, hold_broken_ns: broken, snapshot_schedules: schedules, snapshots_overdue: overdue }) {
  const lacksChunks = broken > begun;
  const plan = schedule && `every ${span(schedule.every_ms / 1000)}, keeps ${number(schedule.keep)}; last success: ${when(schedule.last_ns)}${schedule.overdue ? "; overdue" : ""}`;
  backups.update([
    ["Last metadata backup", `${begun ? "started " : ""}${when(begun)}${lacksChunks ? "; some of its chunks were deleted for space" : ""}`, lacksChunks],
    ["Backup schedule", plan || "none", schedule?.overdue],
    ["Snapshot schedules", `${schedules ? number(schedules) : "none"}${overdue ? `, ${number(overdue)} overdue` : ""}`, overdue > 0],
  ]);
}

/** Draws the status of a sample. */
export function update(status) {
  drawCertificates(status);
  drawBackups(status.backups ?? {});
}

poll("upkeep", "quotas", 10e3, (answer, error) => {
  quotas.update(answer?.quotas ?? [], error);
  set("quotas-total", !answer ? "" : answer.quotas.length < answer.all ? `the ${number(answer.quotas.length)} fullest of ${number(answer.all)}` : counted(answer.all, "quota"));
});

poll("upkeep", "owners", 10e3, (answer, error) => {
  owners.update(answer?.owners ?? [], error);
  const notes = [answer?.all_over > 0 && `${number(answer.all_over)} over the limit`, answer?.counting && "still counting: the totals may be too low"];
  set("owners-total", notes.filter(Boolean).join("; "));
});

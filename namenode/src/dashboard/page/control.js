// The buttons that kill and start the nodes of a local cluster, and its switch for slow motion. Only `cairn dashboard` reports its processes.

import { at, button, fill, make, query, set, withCode } from "./format.js";

let processes = [];
// Unlike the processes, this outlasts the server.
let hasSeenProcesses = false;
// The names of the nodes whose command has not ended.
const pending = new Set();

const slowMotion = at("slow-motion");

/** Has the server act, and shows its refusal. `what` completes "Cannot". */
async function post(resource, what) {
  set("action-error", "");
  try {
    await query(resource, { method: "POST", headers: { "X-Cairn-Action": "1" } });
  } catch (error) {
    fill(at("action-error"), `Cannot ${what}: `, ...withCode(error.message));
  }
}

async function act(verb, name, element) {
  element.disabled = true;
  pending.add(name);
  await post(`${verb}?node=${encodeURIComponent(name)}`, `${verb} ${name}`);
  pending.delete(name);
}

/** The button that kills a running process, or starts a stopped one. */
export function buttonOf({ name, running }, withName = false) {
  const [verb, label] = running ? ["kill", "Kill"] : ["start", "Start"];
  const element = button(`action ${verb}`, withName ? `${label} ${name}` : label, () => act(verb, name, element));
  element.setAttribute("aria-label", `${label} ${name}`);
  return Object.assign(element, { title: `cairn cluster ${verb} ${name}`, disabled: pending.has(name) });
}

export const isLocalCluster = () => hasSeenProcesses;

export const processAt = (address) => processes.find((process) => process.address === address);

export const namenodes = () => processes.filter((process) => process.role === "namenode");

/** Replaces the addresses of local namenodes in a text by their names, which the leader does not know. */
export function withNames(text) {
  return text.replace(/\b[\d.]+:\d+\b/g, (address) => (processAt(address)?.role === "namenode" ? processAt(address).name : address));
}

/** The buttons of the stopped processes that are `wanted`. */
export const startButtons = (wanted) => processes.filter((process) => !process.running && wanted(process)).map((process) => buttonOf(process, true));

/** Draws the switch, and the processes that are not in the picture. */
export function update(here) {
  slowMotion.hidden = !here.slow_motion;
  slowMotion.setAttribute("aria-checked", here.slow_motion === "on");

  processes = here.processes ?? [];
  hasSeenProcesses ||= processes.length > 0;
  const others = processes.filter((process) => !["namenode", "datanode"].includes(process.role));
  at("processes").hidden = others.length === 0;
  fill(at("processes-list"), ...others.map((process) => make("li", "", make("span", "name", process.name), buttonOf(process), make("span", "sub", process.address))));
}

// Only a sample moves the switch, so it never shows a state that the cluster does not have.
slowMotion.addEventListener("click", () => {
  const state = slowMotion.getAttribute("aria-checked") === "true" ? "off" : "on";
  post(`slow-motion?state=${state}`, `turn slow motion ${state}`);
});

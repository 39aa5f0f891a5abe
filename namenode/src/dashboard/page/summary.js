// Prints the leader's summary, in the words of `cairn status`: the headline, the warnings with their files, and the repair.

import * as control from "./control.js";
import { arrange, at, bytes, command, counted, fill, isShown, link, make, query, repeat, set, withCode } from "./format.js";

/** The codes for which the leader names files. */
const WITH_FILES = ["CHUNKS_MISSING", "CHUNKS_UNDER_REPLICATED", "CHUNKS_MISPLACED"];
/** The codes for which it helps to start namenodes. */
const OF_NAMENODES = ["CLUSTER_UNREACHABLE", "NAMENODES_UNREACHABLE"];

// The warnings on the page. Their elements last, so that an open list of files stays open.
let warnings = new Map();
let datanodes = [];
// The most bytes that were left since the repair began.
let mostBytesLeft = 0;

/** The one state that no server can report. */
export function disconnected() {
  const advice = control.isLocalCluster()
    ? { remedy: "Run `cairn cluster up`, and open the new address that it prints. If the cluster runs, this command prints its address:", commands: ["cairn cluster status"] }
    : { remedy: "Open the dashboard of another namenode, or run `cairn dashboard` again.", commands: ["cairn status"] };
  return { health: "unreachable", warnings: [{ title: "the server of this page does not answer", reasons: [], ...advice }] };
}

/** The cause of a warning or one of its effects, with the files that it is about. */
class Reason {
  constructor(code) {
    Object.assign(this, { code, lines: make("div", "lines"), holders: [] });
    this.element = make("div", "reason", this.lines);
    this.element.dataset.code = code ?? "";
    if (WITH_FILES.includes(code)) {
      Object.assign(this, { count: make("summary", "", "Affected files"), files: make("ul", "affected"), note: make("p", "quiet") });
      this.element.append(Object.assign(make("details", "", this.count, this.files, this.note), { open: code === "CHUNKS_MISSING" }));
      if (isShown("overview")) this.loadFiles();
    }
  }

  draw(lines) {
    this.lines.title = this.code ?? "";
    fill(this.lines, ...lines.map((line) => make("p", "", ...withCode(control.withNames(line)))));
  }

  async loadFiles() {
    if (!this.files) return;
    try {
      const { files, partial, datanodes: holders } = await query(`affected?code=${this.code}`);
      this.holders = this.code === "CHUNKS_MISSING" ? holders : [];
      const away = datanodes.filter((node) => this.holders.includes(node.node) && node.liveness !== "live").map((node) => node.name);
      fill(this.count, files.length === 0 ? "Affected files" : `${partial ? "At least " : ""}${counted(files.length, "affected file")}`);
      fill(this.files, ...files.map((file) => make("li", "", link(`file${file.path}`, file.name), make("span", "quiet", bytes(file.size)))));
      fill(this.note, away.length > 0 ? `Replicas are on ${away.join(", ")}. ` : "", ...withCode(partial || files.length === 0 ? "As root, `cairn fsck /` checks all files." : ""));
    } catch (error) {
      fill(this.count, "Affected files");
      fill(this.files);
      fill(this.note, ...withCode(error.message));
    }
  }
}

class Warning {
  constructor(code) {
    Object.assign(this, { code, title: make("h2"), list: make("div"), remedy: make("div", "remedy"), buttons: make("p", "buttons"), reasons: new Map() });
    this.element = make("article", "warning", make("p", "code", code ?? ""), this.title, this.list, this.remedy, this.buttons);
    this.element.dataset.code = code ?? "";
  }

  draw(warning) {
    fill(this.title, control.withNames(warning.title));
    fill(this.remedy, make("p", "", ...withCode(warning.remedy ?? "")), ...warning.commands.map(command));

    this.reasons = new Map(warning.reasons.map(({ code }) => [code, this.reasons.get(code) ?? new Reason(code)]));
    warning.reasons.forEach(({ code, lines }) => this.reasons.get(code).draw(lines.filter((line) => line !== warning.title)));
    const reasons = [...this.reasons.values()];
    arrange(this.list, reasons.map((reason) => reason.element));

    const concerned = [...warning.datanodes ?? [], ...reasons.flatMap((reason) => reason.holders)];
    const addresses = datanodes.filter((node) => concerned.includes(node.node)).map((node) => node.address);
    const helps = (process) => addresses.includes(process.address) || (process.role === "namenode" && OF_NAMENODES.includes(this.code));
    fill(this.buttons, ...control.startButtons(helps));
  }

  loadFiles() {
    return Promise.all([...this.reasons.values()].map((reason) => reason.loadFiles()));
  }
}

function drawWarnings(all) {
  const before = warnings;
  warnings = new Map();
  for (const warning of all) {
    // Several warnings may have one code.
    const key = warnings.has(warning.code) ? `${warning.code} ${warnings.size}` : warning.code;
    warnings.set(key, before.get(key) ?? new Warning(warning.code));
    warnings.get(key).draw(warning);
  }
  arrange(at("warnings"), [...warnings.values()].map((warning) => warning.element));
}

/** A countdown takes the place of "idle", and follows any other text. */
function drawRepair(repair, countdown) {
  const text = countdown && repair.state === "idle" ? "" : repair?.text ?? "–";
  // The headline stays "degraded" while a datanode is dead, so this line has to show the success.
  const completed = countdown ? null : repair?.completed;
  fill(at("repair"), ...withCode(completed ? `complete: ${completed}` : text));
  at("repair").classList.toggle("complete", Boolean(completed));
  fill(at("countdown"), ...withCode(countdown?.text ?? ""));

  mostBytesLeft = repair?.state === "idle" ? 0 : Math.max(mostBytesLeft, repair?.bytes_left ?? 0);
  const progress = at("repair-progress");
  progress.hidden = repair?.state !== "copying";
  const percent = progress.hidden || mostBytesLeft === 0 ? 0 : Math.round(100 * (1 - repair.bytes_left / mostBytesLeft));
  progress.firstElementChild.style.width = `${percent}%`;
  progress.setAttribute("aria-valuenow", percent);
}

/** Draws a summary of a cluster with these datanodes, and the countdown of a silent one. */
export function update(summary, all, countdown) {
  datanodes = all;
  at("main").dataset.health = summary.health;
  document.title = summary.health === "healthy" ? "Cairn" : `Cairn: ${summary.health}`;
  set("health", summary.health);
  set("reasons", summary.warnings.map((warning) => control.withNames(warning.title)).join(" · "));
  set("space", summary.space?.text ?? "");
  set("risk", summary.risk ?? "");
  drawWarnings(summary.warnings);
  drawRepair(summary.repair, countdown);
}

repeat("overview", 3000, () => Promise.all([...warnings.values()].map((warning) => warning.loadFiles())));

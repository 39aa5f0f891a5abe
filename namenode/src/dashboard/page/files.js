// Files, their chunks, and where those lie.

import { at, bytes, command, counted, dateTime, fill, isShown, link, make, number, query, repeat, set, withCode } from "./format.js";
import { Head, cellOf, compare } from "./table.js";

const crumbs = document.getElementById("crumbs");
const detail = document.getElementById("file");
const ICONS = { directory: "▸", file: "·", link: "→", special: "◦" };
/** Number of entries that are shown in another order than that of the names: an answer has no more. */
const SORTED = 500;

// Names are bytes: a path is kept as it is written in a URL.
let path = "";
let isFile = false;
// Number of the latest request. Answers to earlier ones are ignored.
let latest = 0;
let datanodes = [];
let health;
let isCounting = false;
// The marks of unreadable files and of the directories above them, by `bytesOf` their paths.
let marks = new Map();

const known = (show) => (value) => (value === null || value === undefined ? "" : show(value));
const COLUMNS = [
  { title: "Name", key: "name", cell: (entry) => [entryLink(entry), markOf(`${path}/${entry.path}`)] },
  { title: "Size", key: "bytes", className: "number", cell: (entry) => known(bytes)(entry.bytes ?? (entry.kind === "file" ? entry.size : null)) },
  { title: "Inodes", key: "names", className: "number", cell: (entry) => known(number)(entry.names) },
  { title: "Owner", key: "owner", className: "after text", cell: (entry) => `${entry.owner ?? entry.uid}:${entry.group ?? entry.gid}` },
  { title: "Mode", cell: (entry) => (entry.mode & 0o7777).toString(8).padStart(4, "0") },
  { title: "Changed", key: "mtime_ms", className: "after quiet", largestFirst: true, cell: (entry) => dateTime(entry.mtime_ms) },
  { title: "Policy", className: "number", cell: (entry) => entry.policy ?? "" },
];
const head = new Head(COLUMNS, refresh);
const rows = make("tbody");
const more = document.getElementById("listing-more");
at("files-refresh").addEventListener("click", refresh);
head.choose(COLUMNS[0], 1);
document.getElementById("listing").append(make("table", "", head.element, rows));

function readable(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

function drawCrumbs() {
  const parts = path.split("/").filter(Boolean);
  const items = [link("files", "/")];
  parts.forEach((part, index) => {
    if (index > 0) items.push(make("span", "", "/"));
    items.push(index === parts.length - 1 ? make("b", "", readable(part)) : link(`files/${parts.slice(0, index + 1).join("/")}`, readable(part)));
  });
  items.at(-1).setAttribute("aria-current", "page");
  crumbs.replaceChildren(...items);
}

/** Shows the directory or the file with these names, which are encoded as in an address. */
export function open(names, asFile) {
  // A typed address may have characters that mean something in a query.
  path = names.map((name) => `/${name.replace(/[&+#]/g, encodeURIComponent)}`).join("");
  isFile = asFile;
  drawCrumbs();
  refresh();
}

/** Takes in the status of a sample. */
export function update(status) {
  const hasChanged = status.health !== health || status.repair.counting !== isCounting;
  ({ datanodes, health } = status);
  isCounting = status.repair.counting;
  if (hasChanged && isShown("files")) loadMarks();
}

/** A path with one character for each byte, since an address can encode a name in several ways. */
const bytesOf = (encoded) => encoded.replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

/** The element that says whether a path is unreadable. It follows the marks without a new listing. */
function markOf(encoded) {
  const element = make("span", "pill mark");
  element.dataset.path = bytesOf(encoded);
  drawMark(element);
  return element;
}

function drawMark(element) {
  fill(element, marks.get(element.dataset.path) ?? "");
}

function drawMarks(files, note) {
  marks = new Map();
  for (const file of files) {
    const names = bytesOf(file.path).split("/");
    marks.set(names.join("/"), "unreadable");
    while (names.pop()) marks.set(names.join("/"), "has unreadable files");
  }

  at("files").querySelectorAll(".mark").forEach(drawMark);
  fill(at("marks-note"), ...(note ? withCode(note) : []));
}

async function loadMarks() {
  const isMissing = () => health === "data missing";
  const answer = isMissing() && await query("affected?code=CHUNKS_MISSING").catch(() => ({ files: [], partial: true }));

  // The data may have come back during the query.
  if (!answer || !isMissing()) return drawMarks([], isCounting && "Chunks are being counted, so unreadable files may have no mark yet.");
  const unmarked = answer.partial || isCounting ? "Files without a mark" : "Files in snapshots get no mark, and";
  drawMarks(answer.files, `${unmarked} may be unreadable, too. As root, \`cairn fsck /\` checks all files.`);
}

function refresh() {
  detail.replaceChildren();
  rows.replaceChildren();
  at("listing").hidden = isFile;
  return isFile ? loadFile() : list("");
}

/** Shows the entries after a name, or the first ones in the chosen order, for which it goes through the whole directory. */
async function list(after) {
  const request = ++latest;
  const { column: { key }, sign } = head;
  const isSorted = key !== "name" || sign < 0;
  const order = (one, other) => sign * (key === "name" ? one.place - other.place : compare(one[key], other[key])) || one.place - other.place;
  let [first, examined] = [[], 0];
  more.hidden = true;
  set("listing-note", "Reading");
  try {
    for (;;) {
      const answer = await query(`list?path=${path}&after=${after}&sort=${sign < 0 ? "-" : ""}${key}`);
      if (request !== latest) return;
      after = answer.next;
      if (!isSorted) {
        rows.append(...answer.entries.map(row));
        more.hidden = answer.end;
        more.onclick = () => list(after);
        set("listing-note", rows.childElementCount === 0 ? "Nothing is in here yet." : `${answer.end ? "" : "the first "}${counted(rows.childElementCount, "entry", "entries")}`);
        return;
      }
      const before = first;
      first = [...first, ...answer.entries.map((entry, index) => ({ ...entry, place: examined + index }))].sort(order).slice(0, SORTED);
      if (first.some((entry, index) => entry !== before[index])) rows.replaceChildren(...first.map(row));
      examined += answer.examined;
      const all = counted(examined, "entry", "entries");
      set("listing-note", !answer.end ? `Sorting: ${all} so far` : examined > SORTED ? `the first ${SORTED} of ${all}` : all);
      if (answer.end) return;
    }
  } catch (error) {
    if (request !== latest) return;
    set("listing-note", error.message);
    more.hidden = isSorted || rows.childElementCount === 0;
  }
}

function row(entry) {
  return make("tr", "", ...COLUMNS.map((column) => cellOf(column, entry)));
}

function entryLink(entry) {
  const icon = make("span", "icon", ICONS[entry.kind] || "·");
  icon.setAttribute("aria-hidden", "true");
  const page = { directory: "files", file: "file" }[entry.kind];
  const label = page ? link(`${page}${path}/${entry.path}`) : make("span");
  label.className = "entry";
  label.append(icon, entry.kind === "directory" ? `${entry.name}/` : entry.name);
  return label;
}

async function loadFile() {
  const request = ++latest;
  more.hidden = true;
  set("listing-note", "");
  try {
    const answer = await query(`file?path=${path}`);
    if (request === latest) drawFile(answer);
  } catch (error) {
    if (request === latest) set("listing-note", error.message);
  }
}

/** The command that fetches the file, if its path is safe to paste. No content passes through a namenode. */
function download() {
  return /^[\p{L}\p{N} /._+=,@-]+$/u.test(readable(path)) ? command(`cairn get '${readable(path)}' .`) : "";
}

function drawFile(answer) {
  const heading = make("h3", "", `${readable(path.split("/").at(-1))}: ${bytes(answer.size)} in ${counted(answer.chunks.length, "chunk")}${answer.end ? "" : ", and more"}`, markOf(path));
  const chunks = answer.chunks.map((chunk) => {
    const places = chunk.replicas.map((replica) => {
      const pill = make("span", "pill", `${datanodes.find(({ node }) => node === replica.node)?.name ?? (replica.host || replica.address)}${replica.rack ? ` · ${replica.rack}` : ""}`);
      pill.dataset.state = replica.bad ? "dead" : replica.liveness;
      pill.title = `${replica.address}, ${replica.bad ? "bad" : replica.liveness}`;
      if (replica.bad || replica.liveness !== "live") pill.append(` (${replica.bad ? "bad" : replica.liveness})`);
      return pill;
    });
    if (places.length === 0) places.push(make("span", "pill", "no replica"));
    const used = chunk.pieces.reduce((sum, piece) => sum + piece[1], 0);
    const what = make("div", "", make("span", "name", `chunk ${number(chunk.chunk)}`));
    what.append(make("span", "sub", `${bytes(used)} of ${bytes(chunk.length)}${chunk.sealed ? "" : ", being written"}`));
    return make("div", "chunk", what, make("div", "places", ...places, make("span", "quiet", `wants ${chunk.wanted}`)));
  });
  if (chunks.length === 0) chunks.push(make("p", "quiet", "It is empty, or a hole from end to end."));
  detail.replaceChildren(heading, download(), ...chunks);
}

repeat("files", 3000, loadMarks);

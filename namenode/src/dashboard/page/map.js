// The map of chunks: each cell stands for the same number of chunks, in the order of their ids.

import { at, counted, fill, make, number, set } from "./format.js";

/** The most cells that are drawn. */
const MAX_CELLS = 600;

/** From the worst to the harmless, as the leader counts them. The last is the page's own. */
const KINDS = [
  ["missing", "missing"],
  ["last", "one replica left"],
  ["few", "under-replicated"],
  ["whole", "healthy"],
  ["many", "surplus"],
  ["open", "being written"],
  ["uncounted", "being counted"],
];

/** The stretches while the leader counts: what its last scan found in order may not be so any more. */
function inDoubt(stretches) {
  return stretches.map(([missing, last, few, whole, many, open]) => [missing, last, few, 0, 0, open, whole + many]);
}

const total = (stretches) => stretches.flat().reduce((sum, count) => sum + count, 0);

/** Counts of each kind in words: "2 missing, 7 healthy". */
function inWords(counts) {
  return KINDS.flatMap(([, words], kind) => (counts[kind] > 0 ? [`${number(counts[kind])} ${words}`] : [])).join(", ");
}

/** Deals the chunks of the leader's stretches of ids out to cells of `each`. Ids without a chunk take no room. */
function deal(stretches, width, each) {
  const cells = [];
  let room = 0;
  stretches.forEach((stretch, index) => stretch.forEach((count, kind) => {
    while (count > 0) {
      if (room === 0) {
        cells.push({ counts: KINDS.map(() => 0), first: Math.max(index * width, 1) });
        room = each;
      }
      const [cell, part] = [cells.at(-1), Math.min(count, room)];
      cell.counts[kind] += part;
      cell.last = (index + 1) * width - 1;
      count -= part;
      room -= part;
    }
  }));
  return cells;
}

const map = document.getElementById("map");
let cells = [];
let chosen = null;

/** Draws the chunks. The legend has no numbers: the map is older than the summary, and would contradict it. */
export function update({ stretches: scanned, width }, { repair, sealed_chunks: sealed, compaction }) {
  const counting = repair.counting || repair.auditing;
  const stretches = counting ? inDoubt(scanned) : scanned;
  // A new leader has not scanned all chunks yet. The map leaves out garbage.
  const unscanned = counting ? Math.max(sealed - (compaction?.dead_chunks ?? 0) - total(stretches), 0) : 0;
  const all = total(stretches) + unscanned;
  if (unscanned > 0) stretches.push([0, 0, 0, 0, 0, 0, unscanned]);

  set("chunks-total", `${counted(all, "chunk")}, ${counting ? "being counted: more may lack replicas" : "as of the last scan"}`);
  fill(at("chunks-legend"), ...KINDS.filter((_, kind) => stretches.some((stretch) => stretch[kind] > 0)).map(([kind, words]) => {
    const item = make("li", "", words);
    item.dataset.kind = kind;
    return item;
  }));

  const each = Math.max(Math.ceil(all / MAX_CELLS), 1);
  cells = deal(stretches, width, each);
  while (map.childElementCount > cells.length) map.lastChild.remove();
  cells.forEach(({ counts }, index) => {
    const element = map.children[index] ?? map.appendChild(make("i"));
    const [worst] = KINDS[counts.findIndex((count) => count > 0)];
    if (element.dataset.kind !== worst) element.dataset.kind = worst;
  });
  map.classList.toggle("dense", cells.length > 200);
  const rest = all % each > 0 ? ` (the last is ${number(all % each)})` : "";
  const meaning = each === 1 ? "a cell is a chunk" : `a cell is ${number(each)} chunks${rest}, in the colour of its worst`;
  set("map-caption", all > 0 ? `${counted(cells.length, "cell")}; ${meaning}` : "No chunks yet");
  choose(chosen);
}

function choose(index) {
  map.children[chosen]?.removeAttribute("class");
  const cell = cells[index];
  chosen = cell ? index : null;
  map.children[chosen]?.setAttribute("class", "chosen");
  const ids = cell && (cell.first === cell.last ? `chunk ${number(cell.first)}` : `among the ids ${number(cell.first)} to ${number(cell.last)}`);
  // The ids of chunks that no scan has reached are not known.
  const prefix = cell?.counts.at(-1) > 0 ? "" : `${ids}: `;
  set("map-text", cell ? prefix + inWords(cell.counts) : "");
}

map.addEventListener("pointerover", (event) => event.target !== map && choose([...map.children].indexOf(event.target)));
map.addEventListener("pointerleave", () => choose(null));
map.addEventListener("blur", () => choose(null));
map.addEventListener("keydown", (event) => {
  const columns = getComputedStyle(map).gridTemplateColumns.split(" ").length;
  const step = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns, ArrowUp: -columns }[event.key];
  if (!step) return;
  event.preventDefault();
  choose(Math.min(Math.max(chosen === null ? 0 : chosen + step, 0), cells.length - 1));
});

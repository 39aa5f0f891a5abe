// What files can be restored from: snapshots and the trash.

import { bytes, command, dateTime, link, make, query, repeat, set, span } from "./format.js";
import { Table } from "./table.js";

/** The most answers that are read for one list. */
const MAX_PAGES = 10;

const time = (title) => ({ title, className: "after", key: (one) => one.time_ms, largestFirst: true, cell: (one) => dateTime(one.time_ms) });
const size = (title) => ({ title, className: "number", key: (one) => one.bytes, cell: (one) => bytes(one.bytes) });

/** Keeps the table of a page up to date, newest first. `loaded` gets the last answer. */
function follow(page, { lister, loaded, ...options }) {
  const table = new Table(page, { identity: (one) => one.number, rows: 20, ...options });
  repeat(page, 10e3, async () => {
    const items = [];
    let answer = { next: 0 };
    try {
      for (let pages = 0; pages < MAX_PAGES && !answer.end; pages += 1) {
        answer = await query(`${page}?after=${answer.next}`);
        items.push(...answer.items, ...(answer.removals ?? []));
      }
      table.update(items.sort((one, other) => other.time_ms - one.time_ms), answer.end && !answer.partial ? undefined : `This list is incomplete; ${lister} has all.`);
      loaded?.(answer);
    } catch (error) {
      table.update([], error.message);
    }
  });
}

follow("snapshots", {
  lister: "cairn snapshot ls", empty: "There are no snapshots.",
  columns: [
    { title: "Snapshot", key: (one) => one.name, cell: (one) => link(`files${one.path}`, one.name) },
    { title: "Directory", className: "text", key: (one) => one.directory, cell: (one) => one.directory },
    size("Keeps at most"), time("Created"),
    { title: "Locked until", className: "after", key: (one) => one.locked_until_ms ?? 0, largestFirst: true, cell: (one) => (one.locked_until_ms ? dateTime(one.locked_until_ms) : "") },
  ],
});

follow("trash", {
  lister: "cairn trash ls", empty: "The trash has no items.",
  loaded: (answer) => set("trash-total", answer.keep_ms > 0 ? `items are kept for up to ${span(answer.keep_ms / 1000)}` : "the trash is off"),
  columns: [
    { title: "Path", key: (one) => one.name, cell: (one) => [make("span", "name", one.kind === "directory" ? `${one.name}/` : one.name), make("span", "sub", one.incomplete ? `${one.user}; incomplete` : one.user)] },
    size("Size"), time("Removed"),
    { title: "To restore", className: "text", cell: (one) => command(`cairn trash restore ${one.number}`) },
  ],
});

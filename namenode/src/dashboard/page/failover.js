// What the page says while no leader answers: an election is no alarm, but a lost majority is.

import * as control from "./control.js";

/** Time without a leader after which the page raises the alarm. An election takes a second or two, and more after a freeze. */
const PATIENCE_MS = 10e3;

const WAITING = {
  health: "waiting for a leader",
  warnings: [{
    title: "the leader does not answer",
    remedy: "The other namenodes usually elect a new one within seconds, and clients wait for it. What is gray on this page is out of date.",
    commands: [],
    reasons: [],
  }],
};

// When the first of the present samples without a leader came.
let since = null;

/** Only `cairn dashboard` knows this, and only of a local cluster. */
function lacksMajority() {
  const all = control.namenodes();
  return all.length > 0 && all.filter((process) => process.running).length <= all.length / 2;
}

/** The summary to show for a sample without a leader, in place of its `alarm`. */
export function summaryOf(alarm) {
  since ??= performance.now();
  return lacksMajority() || performance.now() - since >= PATIENCE_MS ? alarm : WAITING;
}

/** Notes that a leader has answered. */
export function end() {
  since = null;
}

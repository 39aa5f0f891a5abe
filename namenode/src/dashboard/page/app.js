// The dashboard: shows the page that the address names, and draws what /events pushes.

import * as activity from "./activity.js";
import * as control from "./control.js";
import * as failover from "./failover.js";
import * as files from "./files.js";
import { at, bytes, clock, dateTime, fill, make, number, set } from "./format.js";
import "./gateways.js";
import * as map from "./map.js";
import * as nodes from "./nodes.js";
import * as picture from "./picture.js";
import "./restorable.js";
import * as summary from "./summary.js";
import * as upkeep from "./upkeep.js";
import "./users.js";

/** Time without a sample after which the server counts as lost. A frozen one closes no connection. */
const SILENCE_MS = 15e3;

/** Shows `#/PAGE`, `#/files/DIRECTORY`, `#/file/FILE`, or the page with the panel `#ID`. */
function route() {
  const [id, name, ...names] = location.hash.slice(1).split("/");
  const pages = [...document.querySelectorAll("[data-page]")];
  const wanted = name === "file" ? "files" : name;
  const page = at(id)?.closest("[data-page]") ?? pages.find((one) => one.dataset.page === wanted) ?? pages[0];

  pages.forEach((one) => one.toggleAttribute("hidden", one !== page));
  document.body.dataset.shown = page.dataset.page;
  for (const tab of at("pages").children) tab.setAttribute("aria-current", tab.hash === `#/${page.dataset.page}` ? "page" : "false");
  if (page.dataset.page === "files") files.open(names.filter(Boolean), name === "file");
  (at(id) ?? document.body).scrollIntoView();
  document.dispatchEvent(new Event("routed"));
}

/** Other events may quote a user's text, which stays as it is. */
const eventText = ({ kind, text }) => (/^(leader|namenode)_/.test(kind) ? control.withNames(text) : text);

function drawEvents(id, events, show) {
  const rows = [...events].reverse().map((event) => make("li", "", make("time", "quiet", show(event.time_ns / 1e6)), make("span", "", eventText(event))));
  fill(at(id), ...(rows.length > 0 ? rows : [make("li", "quiet", "Nothing yet")]));
}

function draw({ here, sample }) {
  at("main").classList.toggle("stale", Boolean(sample.error));
  control.update(here);
  activity.update(sample);
  if (sample.error) {
    summary.update(sample.isDisconnected ? summary.disconnected() : failover.summaryOf(sample.summary), []);
    picture.pause();
    return;
  }
  failover.end();

  // From here on, each node has the summary's `name` and `state`.
  const { status } = sample;
  const words = status.summary;
  for (const role of ["datanodes", "namenodes"]) status[role].forEach((node, index) => Object.assign(node, words[role][index]));
  for (const node of status.namenodes) node.name = control.processAt(node.address)?.name ?? node.name;

  summary.update(words, status.datanodes, sample.countdown);
  at("insecure").hidden = status.certificates !== null;
  set("figure-files", number(status.files));
  set("figure-data", bytes(status.live_bytes));
  set("cluster", `cluster ${status.cluster_id}`);
  picture.update(sample);
  map.update(sample.chunks, status);
  nodes.update(sample, activity.nodeRates);
  files.update(status);
  upkeep.update(status);
  drawEvents("latest-list", (status.events ?? []).slice(-5), clock);
  drawEvents("events-list", status.events ?? [], dateTime);
}

function say(state, text) {
  at("link").dataset.state = state;
  set("link", text);
}

function listen() {
  const events = new EventSource("events");
  const lose = () => {
    clearTimeout(silence);
    events.close();
    say("lost", "reconnecting");
    draw({ here: {}, sample: { error: true, isDisconnected: true } });
    setTimeout(listen, 3000);
  };
  let silence = setTimeout(lose, SILENCE_MS);
  events.addEventListener("error", lose);
  events.addEventListener("message", (event) => {
    clearTimeout(silence);
    silence = setTimeout(lose, SILENCE_MS);
    say("live", "live");
    draw(JSON.parse(event.data));
  });
}

at("skip").addEventListener("click", () => at("main").focus());
addEventListener("hashchange", route);
route();
listen();

// Who uses the cluster: the busiest users and clients.

import { bytes, counted, make, number, poll, set } from "./format.js";
import { Table } from "./table.js";

const named = (name, ...details) => [make("span", "name", name), make("span", "sub", details.filter(Boolean).join(" · "))];

/** The columns of rates, each with its sum since this leader began to count. */
const RATES = [["Requests", "requests", number], ["Read", "read", bytes], ["Written", "written", bytes]].map(([title, what, show]) => ({
  title, className: "number",
  // The sum decides among those that are idle.
  key: (one) => one.per_second[what] + one.total[what] / (one.total[what] + 1e9),
  cell: (one) => [`${show(one.per_second[what])}/s`, make("span", "sub", `${show(one.total[what])} in all`)],
}));

function limitOf({ limit }) {
  const rates = [limit?.requests && `${number(limit.requests)} requests/s`, limit?.bytes && `${bytes(limit.bytes)}/s`].filter(Boolean);
  return rates.length > 0 && `limited to ${rates.join(" and ")}`;
}

const users = new Table("users", {
  identity: (user) => user.uid, rows: 5, empty: "Nobody has used the cluster under this leader.",
  columns: [{
    title: "User", key: (user) => user.name,
    cell: (user) => named(user.name, `uid ${user.uid}`, limitOf(user), user.delayed > 0 && `${counted(user.delayed, "reply", "replies")} held back`),
  }, ...RATES],
});

const clients = new Table("clients", {
  identity: (client) => `${client.connected_ms} ${client.client}`, rows: 5, empty: "No client is connected.",
  columns: [{
    title: "Client", key: (client) => client.client,
    cell: (client) => named(client.client || "unnamed", client.users.length > 0 && `for ${client.users.join(", ")}`, client.session && `session ${client.session}`),
  }, ...RATES],
});

const total = (listed, all, noun) => (listed.length < all ? `the ${number(listed.length)} busiest of ${number(all)}` : counted(all, noun));

poll("activity", "traffic", 2000, (answer, error) => {
  users.update(answer?.users ?? [], error);
  clients.update(answer?.clients ?? [], error);
  set("users-total", answer ? total(answer.users, answer.all_users, "user") : "");
  set("clients-total", answer ? total(answer.clients, answer.all_clients, "client") : "");
});

// The mock's approaching limits, and their problems.

/** @import { Limit, Problem } from "../../../page/types.d.ts" */

export const SUBJECT = "CN=clickhouse_production_eu_central_1_analytics_replica_07,OU=Data `Platform` <i>,O=Example\\, Inc.,C=DE";
export const LONG_PATH = "/clickhouse/tables/5f1c2a9e7b3d4c6f8a0e1d2c3b4a5968/events_by_customer_and_day/a `b` <img src=x>/blocks";

const CLIENT = { servers: [2], session: "0x10000003a0b0010", client: "10.1.7.4:51234" };

/** @type {(Pick<Limit, "kind" | "title" | "unit" | "text" | "remedy"> & { entries: Partial<Limit>[] })[]} */
const KINDS = [
  {
    kind: "sequence_numbers",
    title: "Sequence numbers",
    unit: "numbers",
    text: "A znode is running out of sequence numbers.",
    remedy: "Delete the znode and create it again while its clients are stopped.",
    entries: [{ path: "/queue", left: 1_204_000, seconds_left: 11_520 }],
  },
  {
    kind: "list_size",
    title: "List of children",
    unit: "bytes",
    text: "A list of children is close to the size that clients accept.",
    remedy: "Delete children, or raise `jute.maxbuffer` on the clients and the servers.",
    entries: [
      { path: LONG_PATH, left: 52_000, seconds_left: 190_000 },
      ...[1, 2, 3, 4, 5].map((at) => ({ path: `/jobs/shard-${at}`, left: 100_000 + at * 20_000 })),
    ],
  },
  {
    kind: "silence",
    title: "Silence of a client",
    unit: "ms",
    text: "A client was silent for most of its session timeout.",
    remedy: "Check the client for pauses, or raise its session timeout.",
    entries: [{ ...CLIENT, identity: `x509:${SUBJECT}`, left: 900 }],
  },
  {
    kind: "server_certificate",
    title: "Server certificate",
    unit: "seconds",
    text: "The certificate of a server expires soon.",
    remedy: "Renew it, for example with `ostler tls renew`.",
    entries: [{ servers: [3], left: 172_800, seconds_left: 172_800 }],
  },
  {
    kind: "old_password",
    title: "Old password",
    unit: "",
    text: "A client logged in with a password that has changed.",
    remedy: "Give the client the new password, or end its session with `ostler session kill`.",
    entries: [{ ...CLIENT, identity: "sasl:ann" }],
  },
];

/** @type {Limit[]} */
export const LIMITS = KINDS.flatMap(({ entries, ...kind }) => entries.map((entry) => ({ ...kind, servers: [1, 2, 3], left: 0, ...entry })));

/** @type {Problem[]} */
export const LIMIT_PROBLEMS = KINDS.map(({ text, remedy }) => ({ level: "warning", text, remedy }));

/** @param {Limit} limit @returns {Limit} */
export const withoutNames = ({ path, session, client, identity, ...rest }) => ({
  ...rest,
  is_redacted: Boolean(path ?? session ?? client ?? identity),
});

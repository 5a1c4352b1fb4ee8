// Server states of the mock for each scenario.
import { LIMITS, LIMIT_PROBLEMS, LONG_PATH, SUBJECT } from "./limits.js";

/** @import { EnsembleEvent, History, Limit, Member, MemberLine, Overview, Problem, ServerDetail } from "../../../page/types.d.ts" */
/** @import { Loss } from "./sessions.js" */

const MINUTE = 60_000;
const TIMED_OUT = "request to server 2 failed: the handshake timed out after two seconds: the peer is stalled or is not an Ostler server";

/**
 * @typedef {{ servers: number, observers?: number, down?: number[], frozen?: number, live: number, losses: (now: number) => Loss[], problems: Problem[],
 *   limits?: Limit[], tlsHosts?: string[], events?: (now: number) => Omit<EnsembleEvent, "id">[] }} Scenario
 * @typedef {{ scenario: Scenario, events: EnsembleEvent[] }} Past
 */

/** @param {number} now @returns {Loss[]} */
const storm = (now) => {
  const night = now - 187 * MINUTE;
  const few = [1_300, 1_020, 871, 640, 402, 350, 77, 31].map((minutes, at) => ({
    at: now - minutes * MINUTE,
    took: 9_000,
    sessions: 1 + (at % 3),
    cause: at % 3 ? "client_gone" : "client_silent",
    servers: [2],
    summary: "",
  }));
  return [
    {
      at: night,
      took: 11_000,
      sessions: 4_000,
      cause: "client_silent",
      network: "10.1.7.0/24",
      servers: [1, 2],
      summary: "4000 sessions from 10.1.7.0/24 were lost: heartbeats stopped (client pause or network fault).",
      znodes: [
        { path: "/services/worker", lost: 3_850, of: 3_850, back: 3_838 },
        { path: "/locks/a `b` <i>c", lost: 150, of: 400, back: 150 },
      ],
    },
    {
      at: now - 96 * MINUTE,
      took: 4_200,
      sessions: 610,
      cause: "server_stopped",
      servers: [3],
      summary: "610 sessions were lost: server 3 stopped, and their clients did not fail over in time.",
      znodes: [{ path: "/services/billing", lost: 610, of: 1_830, back: 610 }],
    },
    {
      at: now - 700 * MINUTE,
      took: 0,
      sessions: 12,
      cause: "killed_by_operator",
      servers: [1],
      summary: "12 sessions were lost: an operator killed them.",
    },
    ...few,
  ];
};

/**
 * @param {number} id
 * @param {number} at_ms
 * @param {number} [until_ms]
 * @returns {Omit<EnsembleEvent, "id">}
 */
const down = (id, at_ms, until_ms) => ({
  kind: "server_down",
  level: "warning",
  at_ms,
  until_ms,
  is_ongoing: !until_ms,
  servers: [id],
  summary: `Server ${id} crashed or was killed, and ${until_ms ? `was down for ${(until_ms - at_ms) / MINUTE} minutes` : "is down"}.`,
  remedy: "Check its log and its host.",
});

/** @type {Record<string, Scenario>} */
export const SCENARIOS = {
  storm: {
    servers: 3,
    down: [3],
    live: 20_000,
    losses: storm,
    events: (now) => [
      down(3, now - 4 * MINUTE),
      { kind: "leader_elected", level: "info", at_ms: now - 4 * MINUTE + 300, servers: [1], summary: "Server 1 became the leader." },
      { kind: "server_started", level: "info", at_ms: now - 81 * MINUTE, servers: [3], summary: "Server 3 started." },
      down(3, now - 97 * MINUTE, now - 81 * MINUTE),
      {
        kind: "slow_fsync",
        level: "warning",
        at_ms: now - 140 * MINUTE,
        until_ms: now - 138 * MINUTE,
        servers: [2],
        summary: "Server 2 had 14 slow fsyncs, the longest of 3.2 s.",
        remedy: "Check its disk, or give `dataLogDir` a device of its own.",
      },
      { kind: "of_a_later_release", level: "info", at_ms: now - 300 * MINUTE, servers: [], summary: "Something else happened." },
    ],
    problems: [
      {
        level: "warning",
        server: 3,
        text: "Server 3 is unreachable. One more failure loses the quorum.",
        remedy: "Writes need 2 of 3 voting servers. Start server 3 if it is stopped; otherwise check that server 1 can reach it.",
      },
    ],
  },
  outage: {
    servers: 5,
    down: [2, 4, 5],
    live: 500,
    losses: storm,
    events: (now) => [
      {
        kind: "quorum_lost",
        level: "critical",
        at_ms: now - 67_000,
        is_ongoing: true,
        servers: [1, 2, 3, 4, 5],
        summary: "The ensemble has no quorum.",
      },
      down(5, now - 67_100),
      down(4, now - 3 * MINUTE),
      down(2, now - 5 * MINUTE),
    ],
    problems: [
      {
        level: "critical",
        text: "Quorum lost: servers 2, 4 and 5 are unreachable.",
        remedy: "Writes need 3 of 5 voting servers. Start servers 2, 4 and 5, then run `ostler members` to check the quorum.",
      },
      { level: "warning", server: 1, text: "Server 1: the disk of `dataDir` is 93 % full.", remedy: "Free some space." },
    ],
  },
  now: {
    servers: 5,
    observers: 1,
    live: 19_000,
    losses: (now) => [
      {
        at: now - 2 * MINUTE,
        took: 115_000,
        sessions: 2_300,
        cause: "client_silent",
        network: "10.1.7.0/24",
        servers: [1, 2, 4],
        summary: "2300 sessions from 10.1.7.0/24 were lost: heartbeats stopped (client pause or network fault).",
        znodes: [{ path: "/services/worker", lost: 2_300, of: 4_000, back: 0 }],
      },
      ...storm(now).slice(3),
    ],
    problems: [
      {
        level: "critical",
        text: "1700 sessions are about to expire because their clients stopped sending heartbeats.",
        remedy: "Check the client hosts and the network between clients and servers.",
      },
      { level: "warning", server: 2, text: "Server 2 is 48,211 transactions behind.", remedy: "Check its disk and network." },
    ],
  },
  frozen: {
    servers: 3,
    frozen: 2,
    live: 500,
    losses: () => [],
    problems: [{ level: "warning", server: 2, text: `Server 2 did not report its status: ${TIMED_OUT}.`, remedy: "Check its host." }],
  },
  limits: {
    servers: 3,
    tlsHosts: ["zk1.example.com", "zk2.zookeeper.production.example.com", "2001:db8::3"],
    live: 500,
    losses: () => [],
    limits: LIMITS,
    problems: LIMIT_PROBLEMS,
    events: (now) => [
      {
        kind: "requests_denied",
        level: "warning",
        at_ms: now - 3 * MINUTE,
        servers: [2],
        summary: `Server 2 denied 200 requests, the last one of x509:${SUBJECT} for ${LONG_PATH}.`,
      },
      {
        kind: "configuration_problem",
        level: "warning",
        at_ms: now - 50 * MINUTE,
        until_ms: now - 5 * MINUTE,
        servers: [3],
        summary: "Server 3 could not start again: the file in `ssl.keyStore.location` is missing.",
      },
      {
        kind: "limit_approaching",
        level: "warning",
        at_ms: now - 90 * MINUTE,
        is_ongoing: true,
        servers: [1],
        summary: "/queue is running out of sequence numbers.",
      },
    ],
  },
  calm: { servers: 3, live: 12_651, losses: () => [], problems: [] },
  lone: { servers: 1, live: 0, losses: () => [], problems: [] },
  many: { servers: 7, observers: 2, down: [5], live: 500, losses: (now) => storm(now).slice(3), problems: [] },
};

/** Modulates a value over time, so that the charts are not flat. @param {number} at @param {number} of */
const wave = (at, of) => of * (1 + 0.12 * Math.sin(at / 40_000) + 0.05 * Math.sin(at / 7_300) + 0.03 * Math.sin(at / 2_100));

/** @param {Scenario} scenario @param {number} now @returns {Member[]} */
function members({ servers, observers = 0, down = [], frozen, live, tlsHosts }, now) {
  return Array.from({ length: servers + observers }, (_, at) => {
    const id = at + 1;
    const host = tlsHosts?.[at] ?? `10.0.0.${id}`;
    /** @type {Pick<Member, "id" | "role" | "host" | "address">} */
    const base = { id, role: at < servers ? "participant" : "observer", host, address: tlsHosts ? undefined : `${host}:2181` };
    if (down.includes(id)) return { ...base, state: "unreachable", error: "not connected" };
    if (id === frozen) return { ...base, state: "connected", reason: TIMED_OUT };
    if (down.length > servers / 2)
      return { ...base, state: "not_serving", reason: "no quorum", version: "0.3.0", up_since_ms: now - 977 * MINUTE };
    const mode = servers === 1 ? "standalone" : id === 1 ? "leader" : base.role === "observer" ? "observer" : "follower";
    const share = servers + observers - down.length;
    const received = live ? wave(now + id * 9_000, 24_000 / share) : 0.5;
    return {
      ...base,
      state: "serving",
      mode,
      version: "0.3.0",
      up_since_ms: now - id * 977 * MINUTE,
      zxid: "0x1000004d2",
      lag: mode === "leader" || mode === "standalone" ? 0 : id === 2 && servers === 5 ? 48_211 : id - 1,
      connections: Math.round(live / share),
      outstanding: 4,
      received_per_s: received,
      sent_per_s: received * 1.01,
      latency_avg_ms: wave(now + id * 5_000, 0.5),
      latency_max_ms: 9 + id,
    };
  });
}

/** @param {Scenario} scenario @param {number} now @returns {Overview} */
export function overview(scenario, now) {
  const all = members(scenario, now);
  const up = all.filter(({ state }) => state !== "unreachable");
  const links = all.flatMap((from, at) =>
    all.slice(at + 1).map((to) => ({ from: from.id, to: to.id, connected: up.includes(from) && up.includes(to) })),
  );
  const received = up.reduce((sum, { received_per_s = 0 }) => sum + received_per_s, 0);
  const [worst] = scenario.problems;
  const isBusy = scenario.live > 0;
  const lost = scenario.losses(now).filter(({ at, cause }) => at > now - 60 * MINUTE && cause !== "killed_by_operator");
  return {
    now_ms: now,
    server: 1,
    health: {
      level: worst?.level ?? "ok",
      summary: worst?.text ?? (all.length > 1 ? `Healthy: ${all.length} of ${all.length} servers are up.` : "Healthy: the server is up."),
      problems: scenario.problems,
    },
    limits: scenario.limits,
    members: all,
    links,
    rates: {
      received_per_s: received,
      sent_per_s: received * 1.01,
      transactions_per_s: isBusy ? wave(now, 812) : 0,
      latency_avg_ms: wave(now, 0.5),
      fsync_p99_ms: 4.1,
    },
    totals: {
      znodes: isBusy ? 1_000_213 : 5,
      data_bytes: isBusy ? 91_000_000 : 120,
      sessions: scenario.live,
      ephemerals: isBusy ? 12_600 : 0,
      watches: isBusy ? 40_100 : 0,
      about_to_expire: worst?.level === "critical" ? 1_700 : 0,
      expired_last_hour: lost.reduce((sum, { sessions }) => sum + sessions, 0),
    },
    backup: isBusy ? { snapshot_ms: now - 11_520_000, archived_ms: now - 4_000 } : undefined,
  };
}

/** @param {Past} past @param {number} now @returns {History} */
export function history({ scenario, events }, now) {
  const every = 2_000;
  const until = now - (now % every);
  const points = Array.from({ length: 300 }, (_, at) => until - (299 - at) * every).map((time) => {
    const outages = events.filter(({ kind, at_ms, until_ms = Infinity }) => kind === "server_down" && at_ms <= time && time < until_ms);
    return { time, all: members({ ...scenario, down: outages.flatMap(({ servers = [] }) => servers) }, time) };
  });
  return {
    every_ms: every,
    servers: members(scenario, now).map(({ id }) => {
      const series = (/** @type {(member: Member, time: number) => number | undefined} */ value) =>
        points.map(({ time, all: { [id - 1]: member } }) => (member && member.state !== "unreachable" ? (value(member, time) ?? 0) : null));
      return {
        server: id,
        until_ms: until,
        received_per_s: series((member) => member.received_per_s),
        transactions_per_s: series((member, time) => (member.connections ? wave(time, 812) : 0)),
        latency_avg_ms: series((member) => member.latency_avg_ms),
        connections: series((member) => member.connections),
      };
    }),
  };
}

/** @param {Past} past @param {URLSearchParams} query @param {number} now */
export function listEvents({ events }, query, now) {
  const until = Number(query.get("until_ms") ?? now);
  const from = Number(query.get("from_ms") ?? until - 1_440 * MINUTE);
  const [kinds, server] = [query.get("kind")?.split(","), query.get("server")];
  const found = events.filter(
    ({ kind, servers, at_ms, until_ms = at_ms, is_ongoing }) =>
      at_ms <= until &&
      (is_ongoing || until_ms >= from) &&
      (!kinds || kinds.includes(kind)) &&
      (!server || servers?.includes(Number(server))),
  );
  return { now_ms: now, known_since_ms: now - 1_600 * MINUTE, events: found, no_answer: [] };
}

/** @param {Scenario} scenario @param {number} id @param {number} now @returns {ServerDetail | undefined} */
export function serverDetail(scenario, id, now) {
  const member = members(scenario, now).find((one) => one.id === id);
  if (!member) return undefined;
  const base = { now_ms: now, member, problems: scenario.problems.filter(({ server }) => server === id) };
  if (member.state === "unreachable") return { ...base, no_answer: [{ server: id, error: "not connected" }] };
  const GIB = 2 ** 30;
  const settings = { clientPort: 2181, dataDir: "/var/lib/ostler", maxClientCnxns: 60, maxSessionTimeout: 40_000, tickTime: 2_000 };
  return {
    ...base,
    memory: { used_bytes: 0.4 * GIB, limit_bytes: GIB, limit_source: "the container", data_bytes: 91_000_000, znodes: 1_000_213 },
    disks: [
      { role: "dataDir", path: "/var/lib/ostler", free_bytes: 1.4 * GIB, total_bytes: 20 * GIB, used_bytes: 93_000_000 },
      { role: "dataLogDir", path: "/var/lib/ostler-log", free_bytes: 8 * GIB, total_bytes: 10 * GIB, used_bytes: 410_000_000 },
    ],
    replication: {
      zxid: "0x1000004d2",
      lag: member.lag,
      term: 7,
      leader: member.mode && 1,
      applied_index: 1_234,
      last_index: 1_236,
      fsync_p99_ms: 4.1,
    },
    settings: Object.entries(settings).map(([name, value]) => ({ name, value: String(value) })),
  };
}

/** @param {Scenario} scenario @param {number} now @returns {MemberLine[]} */
export const lines = (scenario, now) =>
  members(scenario, now).map(({ id, role, state, mode, zxid, lag }) => ({
    id,
    line: `10.0.0.${id}:2888:3888:${role};0.0.0.0:2181`,
    role,
    state,
    mode,
    zxid,
    lag,
  }));

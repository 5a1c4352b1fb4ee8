// Server states of the mock for each scenario.

/** @import { History, Level, Member, MemberLine, Overview, Problem } from "../../../page/types.d.ts" */
/** @import { Loss } from "./sessions.js" */

const MINUTE = 60_000;

/**
 * @typedef {{ servers: number, observers?: number, down?: number[], live: number, losses: (now: number) => Loss[], problems: Problem[] }} Scenario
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
    isOver: true,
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
      isOver: true,
    },
    {
      at: now - 96 * MINUTE,
      took: 4_200,
      sessions: 610,
      cause: "server_stopped",
      servers: [3],
      summary: "610 sessions were lost: server 3 stopped, and their clients did not fail over in time.",
      isOver: true,
    },
    {
      at: now - 700 * MINUTE,
      took: 0,
      sessions: 12,
      cause: "killed_by_operator",
      servers: [1],
      summary: "12 sessions were lost: an operator killed them.",
      isOver: true,
    },
    ...few,
  ];
};

/** @type {Record<string, Scenario>} */
export const SCENARIOS = {
  storm: {
    servers: 3,
    down: [3],
    live: 20_000,
    losses: storm,
    problems: [
      {
        level: "warning",
        text: "Server 3 is down. One more failure loses the quorum.",
        remedy: "Writes need 2 of 3 voting servers. Start any stopped server, and check the hosts and the network between them.",
      },
      { level: "warning", server: 3, text: "Server 3 is unreachable.", remedy: "Check that it is running and that server 1 can reach it." },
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
        isOver: false,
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
  calm: { servers: 3, live: 12_651, losses: () => [], problems: [] },
  lone: { servers: 1, live: 0, losses: () => [], problems: [] },
  many: { servers: 7, observers: 2, down: [5], live: 500, losses: (now) => storm(now).slice(3), problems: [] },
};

/** Modulates a value over time, so that the charts are not flat. @param {number} at @param {number} of */
const wave = (at, of) => of * (1 + 0.12 * Math.sin(at / 40_000) + 0.05 * Math.sin(at / 7_300) + 0.03 * Math.sin(at / 2_100));

/** @param {Scenario} scenario @param {number} now @returns {Member[]} */
function members({ servers, observers = 0, down = [], live }, now) {
  return Array.from({ length: servers + observers }, (_, at) => {
    const id = at + 1;
    /** @type {Pick<Member, "id" | "role" | "address">} */
    const base = { id, role: at < servers ? "participant" : "observer", address: `10.0.0.${id}:2181` };
    if (down.includes(id)) return { ...base, state: "unreachable", error: "not connected" };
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
  const up = all.filter(({ state }) => state === "serving");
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
  };
}

/** @param {Scenario} scenario @param {number} now @returns {History} */
export function history(scenario, now) {
  const every = 2_000;
  const times = Array.from({ length: 300 }, (_, at) => now - (299 - at) * every);
  const servers = overview(scenario, now).members.filter(({ state }) => state === "serving");
  const points = times.map((time) => ({ time, all: overview(scenario, time) }));
  return {
    every_ms: every,
    servers: servers.map(({ id }) => {
      const of = points.map(({ all }) => all.members.find((member) => member.id === id));
      return {
        server: id,
        until_ms: now,
        received_per_s: of.map((member) => member?.received_per_s ?? null),
        transactions_per_s: points.map(({ all }) => all.rates.transactions_per_s ?? null),
        latency_avg_ms: of.map((member) => member?.latency_avg_ms ?? null),
        connections: of.map((member) => member?.connections ?? null),
      };
    }),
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

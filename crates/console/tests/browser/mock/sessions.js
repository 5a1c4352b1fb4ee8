// Generates the mock's live, closed and lost sessions.
import { SUBJECT } from "./limits.js";
import { random } from "./random.js";

/** @import { EnsembleEvent, Finding, Life, LossEvent, Losses, Recovery, Session, Sessions } from "../../../page/types.d.ts" */

const MINUTE = 60_000;
const USERS = ["digest:alice", "digest:billing", "sasl:kafka/broker@EXAMPLE.COM", `x509:${SUBJECT}`, undefined, undefined, undefined];

/** @param {number} number */
const idOf = (number) => `0x10000003a0b${number.toString(16).padStart(4, "0")}`;

/**
 * @typedef {{ at: number, took: number, sessions: number, cause: string, network?: string, servers: number[], summary: string,
 *   znodes?: Recovery["znodes"] }} Loss
 */

/**
 * @param {number} now
 * @param {number} live
 * @param {Loss[]} losses
 * @returns {(Session & { why?: string })[]}
 */
export function makeSessions(now, live, losses) {
  const draw = random(7);
  /** @type {(Session & { why?: string })[]} */
  const all = [];
  const add = (/** @type {string} */ peer, /** @type {Partial<Session> & { why?: string }} */ more) =>
    all.push({
      session: idOf(all.length + 1),
      state: "live",
      owner: 1 + draw(2),
      timeout_ms: [6_000, 10_000, 30_000, 30_000, 40_000][draw(5)] ?? 30_000,
      peer,
      identities: USERS[draw(USERS.length)],
      opened_ms: now - 400 * MINUTE - draw(9_000 * MINUTE),
      ephemerals: draw(3),
      ...more,
    });
  for (const loss of losses) {
    for (let at = 0; at < loss.sessions; at += 1) {
      const place = loss.network ? loss.network.replace(/\d+\/\d+$/, "") : `10.2.${draw(30)}.`;
      add(`${place}${1 + draw(250)}:${32_768 + draw(28_000)}`, {
        state: "ended",
        cause: loss.cause === "killed_by_operator" ? "killed" : "expired",
        ended_ms: loss.at + draw(loss.took || 1),
        timeout_ms: 30_000,
        owner: loss.servers[at % loss.servers.length] ?? 1,
        why: loss.cause,
      });
    }
  }
  for (let at = 0; at < live / 50; at += 1) {
    const ended = now - draw(1_400 * MINUTE);
    add(`10.1.${draw(12)}.${1 + draw(250)}:${32_768 + draw(28_000)}`, {
      state: "ended",
      cause: "closed",
      ended_ms: ended,
      opened_ms: ended - draw(600 * MINUTE),
    });
  }
  for (let at = 0; at < live; at += 1) {
    add(`10.1.${draw(12)}.${1 + draw(250)}:${32_768 + draw(28_000)}`, { opened_ms: now - 3_000 - draw(20_000 * 3 ** (1 + draw(9))) });
  }
  const [contested] = all.filter(({ state }) => state === "live").sort((a, b) => (b.opened_ms ?? 0) - (a.opened_ms ?? 0));
  if (contested && losses.length) contested.trouble = "contested";
  return all;
}

/** The ephemeral znodes that the first lost sessions had. */
export const VANISHED = ["/brokers/ids/1", "/brokers/ids/a `b` <i>c"];

/** @param {Session} session */
const ephemeralOf = ({ session }) => VANISHED.find((_, at) => idOf(at + 1) === session) ?? "/app/lock-0000000007";

/** @param {Session[]} sessions @returns {Finding[]} */
const findingsOf = (sessions) =>
  sessions
    .filter(({ trouble }) => trouble)
    .map(({ session, peer }) => ({
      kind: "contested",
      session,
      text: `Session ${session} of ${peer} keeps moving between connections: two clients appear to use it.`,
      remedy: "Give each process its own session. On that host, `ss -tnp` shows the processes.",
    }));

/**
 * @param {Session[]} all
 * @param {URLSearchParams} query
 * @param {number} now
 * @returns {Sessions}
 */
export function listSessions(all, query, now) {
  const given = query.get("text") ?? "";
  const path = given.startsWith("/") ? given : query.get("path");
  const text = path ? "" : given.toLowerCase();
  const state = query.get("state") ?? "live";
  const causes = query.get("cause")?.split(",");
  const network = (query.get("network") ?? query.get("address"))?.replace(/^[\d.]+$/, "$&:").replace(/\d+\/\d+$/, "");
  const [from, until] = [Number(query.get("from_ms") ?? 0), Number(query.get("until_ms") ?? Infinity)];
  const server = query.get("server");
  const found = all.filter(
    (it) =>
      (state === "all" || it.state === state) &&
      (!causes || causes.includes(it.cause ?? "")) &&
      (!server || String(it.owner) === server) &&
      (!path || `${ephemeralOf(it)}/`.startsWith(`${path}/`)) &&
      (!network || it.peer?.startsWith(network)) &&
      (state === "live" || !from || ((it.ended_ms ?? 0) >= from && (it.ended_ms ?? 0) <= until)) &&
      `${it.session} ${it.peer} ${it.identities ?? ""}`.toLowerCase().includes(text),
  );
  const sort = query.get("sort") ?? "since";
  const key = (/** @type {Session} */ it) =>
    ({
      since: it.ended_ms ?? it.opened_ms ?? 0,
      session: it.session,
      peer: it.peer ?? "",
      server: it.owner,
      timeout: it.timeout_ms,
      ephemerals: it.ephemerals ?? 0,
      cause: it.cause ?? "",
    })[sort.replace("-", "")] ?? 0;
  const sign = sort.startsWith("-") ? -1 : 1;
  found.sort((a, b) => (key(a) < key(b) ? -sign : key(a) > key(b) ? sign : 0));
  const offset = Number(query.get("offset") ?? 0);
  const limit = Number(query.get("limit") ?? 100);
  const sessions = found.slice(offset, offset + limit).map((it) => (path ? { ...it, matched_path: ephemeralOf(it) } : it));
  return { now_ms: now, total: found.length, offset, sessions, findings: findingsOf(all), no_answer: [] };
}

/**
 * @param {Loss} loss
 * @param {(Session & { why?: string })[]} all
 * @returns {LossEvent}
 */
function lossEvent({ at, took, sessions, cause, network, servers, summary, znodes = [] }, all) {
  const returned = znodes.reduce((sum, { back }) => sum + back, 0);
  const state = !znodes.length ? "unknown" : returned === sessions ? "recovered" : returned ? "partial" : "not_recovered";
  const text = znodes.map(({ path, lost, of, back }) => `${path} lost ${lost} of ${of} members; ${back} are back.`).join(" ");
  const example = all.find(({ ended_ms = 0, why }) => why === cause && ended_ms >= at && ended_ms <= at + took);
  return {
    from_ms: at,
    until_ms: at + took,
    sessions,
    cause,
    network,
    servers,
    ephemerals: znodes.length ? sessions : 0,
    returned,
    summary,
    is_over: state === "recovered",
    examples: example ? [example.session] : [],
    recovery: { state, text, recovered_ms: state === "recovered" ? at + took + 21_000 : undefined, znodes },
  };
}

/**
 * @param {Loss[]} losses
 * @param {(Session & { why?: string })[]} all
 * @returns {Omit<EnsembleEvent, "id">[]}
 */
export const eventsOfLosses = (losses, all) =>
  losses
    .filter(({ summary }) => summary)
    .map((loss) => {
      const { at, took, servers, summary } = loss;
      return { kind: "sessions_lost", level: "warning", at_ms: at, until_ms: at + took, servers, summary, loss: lossEvent(loss, all) };
    });

/** @param {EnsembleEvent} event @returns {EnsembleEvent} */
export function withoutClients(event) {
  const { loss } = event;
  if (!loss?.recovery) return event;
  const summary = loss.summary.replace(/ from \S+/, "");
  const recovery = { ...loss.recovery, text: `${loss.ephemerals} ephemeral znodes were deleted; ${loss.returned} are back.`, znodes: [] };
  return { ...event, summary, loss: { ...loss, summary, network: undefined, examples: [], recovery, is_redacted: true } };
}

/**
 * @param {Loss[]} losses
 * @param {(Session & { why?: string })[]} all
 * @param {URLSearchParams} query
 * @param {number} now
 * @returns {Losses}
 */
export function listLosses(losses, all, query, now) {
  const from = Number(query.get("from_ms") ?? now - 1_440 * MINUTE);
  const every = Math.max(Math.round((now - from) / 144 / MINUTE) * MINUTE, MINUTE);
  /** @type {Map<number, Record<string, number>>} */
  const points = new Map();
  const some = losses.filter(({ at }) => at >= from);
  for (const { at, cause, sessions } of some) {
    const time = Math.floor(at / every) * every;
    const causes = points.get(time) ?? {};
    causes[cause] = (causes[cause] ?? 0) + sessions;
    points.set(time, causes);
  }
  const events = some.filter(({ summary }) => summary).map((loss) => lossEvent(loss, all));
  return {
    from_ms: from,
    until_ms: now,
    every_ms: every,
    known_since_ms: now - 1_600 * MINUTE,
    total: some.reduce((sum, { sessions }) => sum + sessions, 0),
    points: [...points].sort(([a], [b]) => a - b).map(([at_ms, causes]) => ({ at_ms, causes })),
    events: events.sort((a, b) => b.from_ms - a.from_ms),
    no_answer: [],
  };
}

/** @type {Record<string, (peer: string, server: number) => string>} */
const EXPLANATIONS = {
  client_silent: (peer, server) =>
    `The client at ${peer} stopped sending heartbeats: its connection to server ${server} stayed open, but nothing arrived for 30 s (timeout 30 s). Either the process was paused (garbage collection, a suspended host, CPU starvation, a callback blocking the client's thread) or the network silently dropped its packets (a firewall that drops idle connections, a failed host or link). The client reconnected 41.2 s after the session expired. Check the client's log and host at that time. If such pauses are normal, increase the session timeout.`,
  server_stopped: (peer, server) =>
    `Server ${server} stopped while it owned the session, and the client at ${peer} did not fail over within its timeout of 30 s. Check that its connection string lists all servers, that it can reach them, and that servers are not restarted faster than clients can fail over.`,
  killed_by_operator: () =>
    "An operator killed the session: the super user deleted its record, for example with `ostler session kill`. The client is not at fault, but must open a new session. Contact the ensemble's administrator.",
};

/**
 * @param {Session & { why?: string }} session
 * @param {number} now
 */
export function sessionDetail(session, now) {
  const { peer = "", owner, opened_ms: opened = now, ended_ms: ended, timeout_ms, cause, why = "client_gone" } = session;
  const who = session.identities ? ` as ${session.identities}` : "";
  const move = opened + Math.floor(((ended ?? now) - opened) * 0.4);
  const events = [
    { at_ms: opened, kind: "opened", server: 1, text: `opened on server 1 by ${peer}${who}, timeout ${timeout_ms / 1_000} s` },
    {
      at_ms: move,
      kind: "disconnected",
      server: 1,
      text: "connection to server 1 lost: closed by the client or the network; last contact 3.1 s earlier",
    },
    {
      at_ms: move + 1_400,
      kind: "attached",
      server: owner,
      text: `attached to server ${owner} by ${peer}${who}, timeout ${timeout_ms / 1_000} s`,
    },
  ];
  /** @type {Life} */
  const life = {
    session: session.session,
    state: session.state,
    now_ms: now,
    owner,
    timeout_ms,
    attached: 2,
    connections: [
      { server: 1, peer, opened_ms: opened, closed_ms: move },
      { server: owner, peer, identities: session.identities, opened_ms: move + 1_400, closed_ms: ended },
    ],
  };
  if (!ended) {
    const ephemerals = { ephemerals: 2, ephemeral_paths: ["/app/lock-0000000007", "/services/billing/10.1.7.4:8080"] };
    return {
      ...ephemerals,
      life,
      diagnosis: {
        cause: "alive",
        explanation: `The session is live. Client ${peer} is connected to server ${owner}; the timeout is ${timeout_ms / 1_000} s.`,
      },
      events,
      findings: findingsOf([session]),
      may_end: true,
      no_answer: [],
    };
  }
  if (cause === "closed") {
    events.push({ at_ms: ended, kind: "ended", server: owner, text: "closed by its client (zxid 0x1000004d2)" });
    return {
      life: { ...life, end: { cause, at_ms: ended } },
      diagnosis: { cause: "closed_by_client", explanation: `The client at ${peer} closed the session; it did not expire.` },
      events,
      may_end: false,
      no_answer: [],
    };
  }
  const expired = "expired: no heartbeat for 30 s (zxid 0x1000004d2); ephemerals deleted: " + ephemeralOf(session);
  events.push({
    at_ms: ended,
    kind: "ended",
    server: owner,
    text: cause === "killed" ? "killed by an operator (zxid 0x1000004d2)" : expired,
  });
  if (why === "client_silent") {
    events.push({
      at_ms: ended + 41_200,
      kind: "came_back",
      server: owner,
      text: "client reconnected and was notified of the expiry (once)",
    });
  }
  const explain = EXPLANATIONS[why] ?? (() => `The client at ${peer} disconnected without closing its session.`);
  return {
    life: {
      ...life,
      end: { cause: cause ?? "expired", at_ms: ended, silent_ms: 30_004, ephemerals: 1, ephemeral_paths: [ephemeralOf(session)] },
    },
    diagnosis: { cause: why, explanation: `${explain(peer, owner)} It owned ${ephemeralOf(session)} until then.` },
    events,
    may_end: false,
    no_answer: [],
  };
}

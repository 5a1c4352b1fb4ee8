// Mock server that implements docs/reference/http-api.md with generated data.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { SCENARIOS, history, lines, listEvents, overview, serverDetail } from "./ensemble.js";
import { SUBJECT, withoutNames } from "./limits.js";
import { load } from "./load.js";
import { lock } from "./lock.js";
import { eventsOfLosses, sessionDetail, listLosses, listSessions, makeSessions, withoutClients } from "./sessions.js";
import { below, childOf, makeChanges, makeTree, znodeOf } from "./tree.js";

/** @import { IncomingMessage, ServerResponse } from "node:http" */
/** @import { Hot } from "../../../page/types.d.ts" */

const page = new URL("../../../page/", import.meta.url);
const TYPES = {
  html: "text/html; charset=utf-8",
  js: "text/javascript; charset=utf-8",
  css: "text/css; charset=utf-8",
  svg: "image/svg+xml",
  woff2: "font/woff2",
};

/** An error response. */
class ApiError extends Error {
  /** @param {number} status @param {string} code @param {string} message @param {string} [remedy] */
  constructor(status, code, message, remedy) {
    super(message);
    this.status = status;
    this.body = { error: { code, message, remedy } };
  }
}

/** State of the mock, which tests may modify. */
class MockState {
  /** @param {string} name of a scenario */
  constructor(name) {
    const found = SCENARIOS[name];
    if (!found) throw new Error(`unknown scenario ${name}: choose one of ${Object.keys(SCENARIOS).join(", ")}`);
    this.losses = found.losses(Date.now());
    this.scenario = { ...found, losses: () => this.losses };
    this.sessions = makeSessions(Date.now(), found.live, this.losses);
    this.events = [...(found.events?.(Date.now()) ?? []), ...eventsOfLosses(this.losses, this.sessions)]
      .sort((a, b) => b.at_ms - a.at_ms)
      .map((event, at) => ({ id: String(at), ...event }));
    this.tree = makeTree(Date.now());
    /** @type {{ since_ms: number, text: string, joining?: number[] } | undefined} */
    this.change = undefined;
    this.isLocked = false;
    this.deleteBatchSize = Infinity;
    this.isLoggedIn = false;
    this.user = { scheme: "digest", id: "alice" };
    /** Log of the requested resources. @type {string[]} */
    this.requested = [];
  }
}

/** @param {URLSearchParams} query @param {MockState} world */
function nodeOf(query, world) {
  const path = query.get("path") ?? "/";
  const node = world.tree.find(path);
  if (!node) throw new ApiError(404, "no_node", `Znode ${path} not found.`);
  return { path, node };
}

/** @param {MockState} world */
function requireLogin(world) {
  if (world.isLocked && !world.isLoggedIn) {
    throw new ApiError(401, "login_needed", "Permission denied: log in as the super user, or add your user to ostler.admins.", "Log in.");
  }
}

/** @type {Record<string, (world: MockState, query: URLSearchParams, body: any) => unknown>} */
const RESOURCES = {
  "GET overview": (world) => {
    const all = overview(world.scenario, Date.now());
    return world.isLocked && !world.isLoggedIn ? { ...all, limits: all.limits?.map(withoutNames) } : all;
  },
  "GET history": (world) => history(world, Date.now()),
  "GET events": (world, query) => {
    const page = listEvents(world, query, Date.now());
    if (!world.isLocked || world.isLoggedIn) return page;
    const events = page.events.map(withoutClients);
    return { ...page, events };
  },
  "GET whoami": (world) => ({
    server: 1,
    identities: [{ scheme: "ip", id: "127.0.0.1" }, ...(world.isLoggedIn ? [world.user] : [])],
    is_logged_in: world.isLoggedIn,
    is_super: false,
    may: { sessions: !world.isLocked, end_sessions: true, change_members: true },
    logins: ["digest"],
  }),
  "POST login": (world, _, { password }) => {
    if (password !== "secret") throw new ApiError(401, "login_failed", "Invalid user name or password.");
    world.isLoggedIn = true;
    return {};
  },
  "POST logout": (world) => {
    world.isLoggedIn = false;
    return {};
  },
  "GET sessions": (world, query) => {
    requireLogin(world);
    return listSessions(world.sessions, query, Date.now());
  },
  "GET losses": (world, query) => {
    requireLogin(world);
    return listLosses(world.losses, world.sessions, query, Date.now());
  },
  "GET znode": (world, query) => {
    const { path, node } = nodeOf(query, world);
    return znodeOf(path, node);
  },
  "GET znode/children": (world, query) => {
    const { path, node } = nodeOf(query, world);
    const [limit, after] = [Number(query.get("limit") ?? 100), query.get("after")];
    const all = [...node.children.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
    const rest = after ? all.filter(({ name }) => name > after) : all;
    const shown = rest.slice(0, limit);
    return { path, total: all.length, children: shown.map(childOf), next: rest.length > limit ? shown.at(-1)?.name : undefined };
  },
  "GET znode/changes": (world, query) => {
    const path = query.get("path") ?? "/";
    const now = Date.now();
    const changes = makeChanges(path, Boolean(world.tree.find(path)), now);
    const limit = Number(query.get("limit") ?? 100);
    const reach = { floor: "0x300000010", oldest_ms: now - 7_200_000, last_zxid: "0x300000500" };
    return { path, server: 1, changes: changes.slice(0, limit), has_more: changes.length > limit, ...reach };
  },
  "GET znode/deletion": (_world, query) => {
    const path = query.get("path") ?? "/";
    const deletion = { ...makeChanges(path, false, Date.now())[0], is_ephemeral: false, source: "log" };
    const restore_command = `ostler snapshot restore-subtree ${path} --from /var/lib/ostler --zxid 0x3000003ff --dry-run`;
    return { path, server: 1, state: "found", deletion, notes: ["The deletion is in the log on the disk of server 1."], restore_command };
  },
  "GET znode/watchers": (world, query) => {
    const { path } = nodeOf(query, world);
    const watchers =
      path === "/"
        ? []
        : [1, 2, 3].map((at) => ({
            session: `0x10000003a0b000${at}`,
            server: 1,
            path: at === 3 ? "/" : path,
            kinds: at === 3 ? ["recursive"] : ["data"],
          }));
    return { path, total: path === "/app/config" ? 4_000 : watchers.length, watchers, no_answer: [] };
  },
  "GET znode/lock": (world, query) => lock(nodeOf(query, world).path, Number(query.get("limit")), world.isLocked && !world.isLoggedIn),
  "GET znode/subtree": (world, query) => {
    const { path, node } = nodeOf(query, world);
    const all = below(path, node);
    const ephemerals = all.filter((one) => one.node.kind === "ephemeral");
    return {
      path,
      znodes: all.length,
      bytes: all.reduce((sum, one) => sum + (one.node.data?.length ?? 0), 0),
      ephemerals: ephemerals.length,
      sessions: [...new Set(ephemerals.map((one) => one.node.owner))],
      examples: all.slice(0, 6).map((one) => one.path),
      is_complete: true,
    };
  },
  "GET search": (world, query) => {
    const text = (query.get("text") ?? "").toLowerCase();
    const within = query.get("in") ?? "names";
    const all = below("/", world.tree.root);
    const found = all.filter(
      ({ node }) =>
        (within !== "data" && node.name.toLowerCase().includes(text)) ||
        (within !== "names" && node.data?.toString().toLowerCase().includes(text)),
    );
    return {
      found: found.slice(0, 100).map(({ path, node }) => ({ path, in: "names", kind: node.kind, bytes: node.data?.length ?? 0 })),
      visited: all.length,
      next: found.length > 100 ? found[99]?.path : undefined,
    };
  },
  "POST znode": (world, _, { path, text, kind }) => {
    if (world.tree.find(path)) throw new ApiError(409, "node_exists", `${path} already exists.`, "Choose another name.");
    world.tree.add(path, text, { kind, version: 0 });
    return { path };
  },
  "PUT znode": (world, _, { path, text, base64, version }) => {
    const { node } = nodeOf(new URLSearchParams({ path }), world);
    if (version !== undefined && version !== node.version) {
      throw new ApiError(
        409,
        "bad_version",
        `${path} has version ${node.version}, not ${version}: it was modified concurrently.`,
        "Reload it and retry.",
      );
    }
    node.data = text === undefined ? Buffer.from(base64, "base64") : Buffer.from(text);
    node.version += 1;
    return { path, version: node.version };
  },
  "PUT znode/acl": (world, _, { path, acl }) => {
    const { node } = nodeOf(new URLSearchParams({ path }), world);
    node.acl = acl;
    node.aversion += 1;
    return { path, version: node.aversion };
  },
  "DELETE znode": (world, _, { path }) => {
    const { node } = nodeOf(new URLSearchParams({ path }), world);
    const some = [...node.children.keys()].slice(0, world.deleteBatchSize);
    if (some.length < node.children.size) {
      for (const name of some) node.children.delete(name);
      return { deleted: some.length, is_complete: false };
    }
    const cut = path.lastIndexOf("/");
    world.tree.find(path.slice(0, cut))?.children.delete(node.name);
    return { deleted: below(path, node).length };
  },
  "GET load": load,
  "GET hot": (world) => hot(world),
  "GET tenants": (world) => {
    requireLogin(world);
    const used = { znodes: 120_400, bytes: 31_000_000, sessions: 212, watches: 4_100, writes_per_s: 480 };
    const kafka = { name: "kafka", subtree: "/kafka", weight: 3, identities: ["sasl:kafka"], networks: [], limits: {}, used, warnings: [] };
    const warnings = ["Above the limit on znodes: 120400 of 100000. They are kept, but more are refused."];
    const ci = { ...kafka, name: "ci", subtree: "/ci", identities: [], limits: { znodes: 100_000, writes_per_s: 500 }, warnings };
    const long = {
      ...kafka,
      name: "production_eu_central_1_analytics_replicated_tables",
      subtree: "/clickhouse",
      identities: [`x509:${SUBJECT}`],
    };
    return { total: 3, may_change: true, tenants: [ci, kafka, long] };
  },
  "GET members": (world) => ({
    version: "100000003",
    members: world.scenario.servers > 1 ? lines(world.scenario, Date.now()) : [],
    quorum: quorum(lines(world.scenario, Date.now())),
    change: world.change,
    may_change: true,
  }),
  "POST members": (world) => {
    world.change = { since_ms: Date.now(), text: "server 4 is joining: 40 of 100 log entries replicated", joining: [4] };
    return {};
  },
};

/** @param {{ role: string, state?: string }[]} members */
function quorum(members) {
  const voters = members.filter(({ role }) => role === "participant");
  const [needed, counting] = [Math.floor(voters.length / 2) + 1, voters.filter(({ state }) => state === "serving").length];
  return { voters: voters.length, needed, counting, tolerated_failures: Math.max(0, counting - needed) };
}

/** @param {MockState} world @returns {Hot} */
function hot({ scenario, sessions }) {
  if (!scenario.live) return { now_ms: Date.now(), busiest_paths: [], slowest_paths: [], busiest_clients: [], most_watched: [] };
  const paths = [
    "/app/config",
    "/queue",
    "/services/billing",
    "/strange/<script>alert(1)",
    `/deep/${"level/".repeat(14)}end`,
    "/clickhouse/tables/events",
  ];
  const live = sessions.filter(({ state }) => state === "live");
  return {
    now_ms: Date.now(),
    busiest_paths: paths.map((path, at) => ({
      path,
      reads_per_s: 812.5 / (at + 1),
      writes_per_s: at * 1.5,
      latency_avg_ms: 0.2,
      latency_max_ms: 3,
    })),
    slowest_paths: paths
      .slice(1, 4)
      .map((path, at) => ({ path, reads_per_s: 1.5, writes_per_s: 20, latency_avg_ms: 14 / (at + 1), latency_max_ms: 120 })),
    busiest_clients: live.slice(0, 8).map(({ session, owner, peer = "" }, at) => ({
      session,
      server: owner,
      address: peer,
      received_per_s: 512 / (at + 1),
      queued: at === 1 ? 4_100 : 0,
    })),
    most_watched: paths.map((path, at) => ({ path, watchers: 4_000 >> at })),
    largest_subtrees: {
      at_ms: Date.now() - 90_000,
      subtrees: paths.slice(1).map((path, at) => ({ path, znodes: 800_000 >> at, bytes: 64_000_000 >> at })),
    },
  };
}

/** @param {IncomingMessage} request */
async function bodyOf(request) {
  const chunks = [];
  for await (const chunk of request) chunks.push(chunk);
  return chunks.length ? JSON.parse(Buffer.concat(chunks).toString()) : {};
}

/** @param {ServerResponse} response @param {string} name */
function file(response, name) {
  const type = TYPES[/** @type {keyof typeof TYPES} */ (name.split(".").pop())] ?? "text/plain";
  const policy = readFileSync(new URL("policy.txt", page), "utf8").trim();
  response.writeHead(200, { "Content-Type": type, "Content-Security-Policy": policy, "Cache-Control": "no-cache" });
  response.end(readFileSync(new URL(name, page)));
}

/** @param {MockState} world @param {IncomingMessage} request */
async function answer(world, request) {
  const { pathname, searchParams } = new URL(request.url ?? "", "http://mock");
  const name = pathname.replace("/api/v1/", "");
  world.requested.push(name);
  const id = name.startsWith("sessions/") ? decodeURIComponent(name.slice(9)) : undefined;
  if (id) {
    const session = world.sessions.find((one) => one.session === id);
    if (!session)
      throw new ApiError(404, "no_session", `Session ${id} not found.`, "It never existed, or its record is no longer retained.");
    if (request.method === "DELETE")
      Object.assign(session, { state: "ended", cause: "killed", ended_ms: Date.now(), why: "killed_by_operator" });
    return sessionDetail(session, Date.now());
  }
  const server = name.startsWith("servers/") && serverDetail(world.scenario, Number(name.slice(8)), Date.now());
  if (server) return server;
  const resource = RESOURCES[`${request.method} ${name}`];
  if (!resource) throw new ApiError(404, "not_found", `Resource ${name} not found.`);
  return resource(world, searchParams, await bodyOf(request));
}

/**
 * Starts the mock on the loopback address.
 * @param {string} scenario
 * @param {number} [port]
 */
export async function startMock(scenario, port = 0) {
  const state = { world: new MockState(scenario) };
  const server = createServer(async (request, response) => {
    const path = (request.url ?? "").split("?")[0] ?? "";
    try {
      if (path === "/console/") return file(response, "index.html");
      if (path.startsWith("/console/")) return file(response, path.slice(9));
      const body = JSON.stringify(await answer(state.world, request));
      response.writeHead(200, { "Content-Type": "application/json" }).end(body);
    } catch (error) {
      const { status = 404, body = { error: { code: "not_found", message: String(error) } } } = /** @type {ApiError} */ (error);
      response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
    }
    return undefined;
  });
  await new Promise((resolve) => server.listen(port, "127.0.0.1", () => resolve(undefined)));
  const bound = /** @type {import("node:net").AddressInfo} */ (server.address()).port;
  const stop = () => {
    server.closeAllConnections();
    return new Promise((resolve) => server.close(resolve));
  };
  return { state, port: bound, url: `http://127.0.0.1:${bound}/console/`, stop };
}

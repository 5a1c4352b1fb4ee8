// Table of the ensemble's servers with their roles, links and lag.
import { count, duration, measure } from "./format.js";
import { html } from "./html.js";
import { Prose, Timestamp, UserText } from "./parts.js";
import { to, toServer } from "./route.js";

/** @import { EnsembleEvent, Link, Member, Overview } from "./types.d.ts" */

/** @param {{ overview: Overview, events?: EnsembleEvent[] }} properties */
export function Ensemble({ overview, events = [] }) {
  const { members, links, now_ms, server } = overview;
  return html`<div class="ensemble">
    <${Links} members=${members} links=${links} server=${server} />
    <table>
      <caption class="for-readers">Servers in the ensemble</caption>
      <thead>
        <tr><th scope="col">Server</th><th scope="col" title="Transactions behind the most up-to-date server">Lag</th><th scope="col">Clients</th>
          <th scope="col">Requests/s</th><th scope="col" title="Request latency: average and maximum">Latency</th>
          <th scope="col">Version</th><th scope="col">Uptime</th></tr>
      </thead>
      <tbody>
        ${members.map((member) => {
          const isThis = member.id === server && members.length > 1;
          const down = events.find(({ kind, is_ongoing, servers }) => kind === "server_down" && is_ongoing && servers?.includes(member.id));
          return html`<${Row} key=${member.id} member=${member} now=${now_ms} isThis=${isThis} downSince=${down?.at_ms} />`;
        })}
      </tbody>
    </table>
  </div>`;
}

/**
 * Returns a server's role if it is serving, and its state otherwise.
 * @param {{ state?: Member["state"], mode?: string, role: string }} member
 */
export function stateOf({ state, mode, role }) {
  if (state === "serving") return mode ?? role;
  return { not_serving: "not serving", connected: "no status", unreachable: "unreachable" }[state ?? "unreachable"];
}

/** @type {Record<Member["state"], string>} */
export const LEVELS = { serving: "", connected: "warning", not_serving: "warning", unreachable: "critical" };

/** A server's id in a circle that shows its state. @param {{ member: Pick<Member, "id" | "role" | "mode"> & { state?: Member["state"] } }} properties */
export function Node({ member }) {
  return html`<span class="node ${member.state === "serving" ? stateOf(member) : (member.state ?? "unreachable")}">${member.id}</span>`;
}

/** @param {{ member: Member, now: number, isThis: boolean, downSince?: number }} properties */
function Row({ member, now, isThis, downSince }) {
  const { id, state, host, address = host, trouble } = member;
  const serves = state === "serving";
  return html`<tr class=${trouble ? "warning" : LEVELS[state]}>
    <th scope="row">
      <a href=${toServer(id)} title="Open the page of server ${id}">
        <span class="for-readers">Server </span><${Node} member=${member} />
        <span class="name">
          <strong>${stateOf(member)}</strong>${isThis && html`<small> · this server</small>`}
          <small class="address" title=${address}><${UserText} text=${address ?? ""} /></small>
        </span>
      </a>
    </th>
    ${
      serves
        ? html`<${ServerMetrics} member=${member} now=${now} />`
        : html`<td colspan="6" class="why">
            ${
              downSince && state !== "not_serving"
                ? html`${state === "connected" && "not responding "}since <${Timestamp} at=${downSince} /> <span>(${duration(now - downSince)})</span>`
                : html`<p><${Prose} text=${member.error ?? member.reason ?? ""} /></p>`
            }
          </td>`
    }
  </tr>`;
}

/** Lag above which a server is highlighted. Some lag is normal, because writes are always in flight. */
export const LAG_WARNING = 10_000;

/** @param {{ member: Member, now: number }} properties */
function ServerMetrics({ member, now }) {
  const { id, lag = 0, connections, received_per_s, latency_avg_ms, latency_max_ms, version, up_since_ms } = member;
  const shown = (/** @type {number | undefined} */ value, /** @type {(value: number) => unknown} */ format) =>
    value === undefined ? "–" : format(value);
  const clients = (/** @type {number} */ value) => html`<a href=${to("sessions", { server: id })}>${count(value)}</a>`;
  const latency = (/** @type {number} */ value) => html`${measure(value)} ms <small>max ${measure(latency_max_ms ?? 0)} ms</small>`;
  return html`
    <td data-name="lag" class=${lag > LAG_WARNING ? "attention" : ""}>${count(lag)}</td>
    <td data-name="clients">${shown(connections, clients)}</td>
    <td data-name="req/s">${shown(received_per_s, measure)}</td>
    <td data-name="latency">${shown(latency_avg_ms, latency)}</td>
    <td data-name="version">${version ?? "–"}</td>
    <td data-name="uptime">${shown(up_since_ms, (since) => duration(now - since))}</td>
  `;
}

/**
 * Draws the links between servers as arcs. The leader's links, which replicate the log, are emphasized.
 * @param {{ members: Member[], links: Link[], server: number }} properties `server`: the one that reports
 */
function Links({ members, links, server }) {
  const place = new Map(members.map(({ id }, at) => [id, at]));
  const leader = members.find(({ mode }) => mode === "leader")?.id;
  const isUnreachable = (/** @type {number} */ id) => members.some((member) => member.id === id && member.state === "unreachable");
  const arcs = links.flatMap(({ from, to, connected }) => {
    const [a, b] = [place.get(from), place.get(to)];
    if (a === undefined || b === undefined || a === b) return [];
    // All links of an unreachable server are down. Draw only one of them.
    if (!connected && ![from, to].includes(leader ?? server) && (isUnreachable(from) || isUnreachable(to))) return [];
    const [y1, y2] = [a * 100 + 50, b * 100 + 50];
    const depth = 100 - 100 * (1 - 0.66 ** Math.abs(a - b)) * 1.25;
    // The connections of a frozen server stay open.
    const replicates = [from, to].includes(leader ?? NaN) && [a, b].every((at) => members[at]?.state === "serving");
    const kind = !connected ? "broken" : replicates ? "log" : "";
    return [{ kind, path: `M100 ${y1}C${depth} ${y1} ${depth} ${y2} 100 ${y2}` }];
  });
  const rank = { "": 0, log: 1, broken: 2 };
  arcs.sort((a, b) => rank[/** @type {keyof typeof rank} */ (a.kind)] - rank[/** @type {keyof typeof rank} */ (b.kind)]);
  return html`<svg class="links" style=${{ "--servers": members.length }} viewBox="0 0 100 ${members.length * 100}"
    preserveAspectRatio="none" aria-hidden="true">
    ${arcs.map(({ kind, path }) => html`<path class=${kind} d=${path} />`)}
  </svg>`;
}

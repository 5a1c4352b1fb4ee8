// Session detail view: diagnosis and timeline.
import { useState } from "./vendor/hooks.js";
import { request, useResource } from "./api.js";
import { Explanation, Findings } from "./findings.js";
import { causeLabel, duration, plural, sentence, sideOf } from "./format.js";
import { html } from "./html.js";
import {
  FormButtons,
  Copy,
  Dialog,
  PartialResults,
  Timestamp,
  UserText,
  ZnodeLink,
  ErrorMessage,
  Loading,
  useChange,
  useTitle,
} from "./parts.js";
import { to, toEventsAround, toServer } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Life, LifeEvent, OneSession } from "./types.d.ts" */

/** Kinds of findings that a session's explanation covers. */
const EXPLAINED = ["contested", "reply_too_large", "oversized_request"];
/** A session counts as being slowed for this long after the last report, as in its explanation. */
const SLOWED_MS = 5_000;

/** @param {{ id: string }} properties */
export function Session({ id }) {
  const [isKilling, setKilling] = useState(false);
  /** @type {Resource<OneSession>} */
  const { data, error, refresh } = useResource(`sessions/${encodeURIComponent(id)}`, { everyMs: 5_000 });
  useTitle(`Session ${id}`);
  const back = html`<p class="back"><a href=${to("sessions")}>Sessions</a></p>`;
  if (!data) {
    return html`${back}<h1 class="code">${id}</h1><${Loading} error=${error} refresh=${refresh} />`;
  }
  const { life, diagnosis, events, may_end } = data;
  const { end } = life;
  const { findings = [] } = data;
  const trouble = findings.find(({ kind, session }) => EXPLAINED.includes(kind) && session === life.session);
  const isSlowed = life.now_ms - (life.notes?.slowed?.until_ms ?? 0) <= SLOWED_MS;
  const cause = (diagnosis.cause === "alive" && (trouble?.kind ?? (isSlowed && "slowed"))) || diagnosis.cause;
  const side = cause === "alive" ? "well" : sideOf(cause);
  return html`
    ${back}
    <article class="session">
      <header>
        <h1><span class="code">${id}</span> <${Copy} text=${id} what="session id" /></h1>
        <p class="fate">
          <span class="side ${side}"></span>${" "}<strong>${statusText(life, cause, data.circumstances)}</strong>
          ${end && html`, <${Timestamp} at=${end.at_ms} />`}
        </p>
      </header>
      <div class="beside">
        <section class="why">
          <h2>${end ? "Cause" : "Status"}</h2>
          <p class="explanation"><${Explanation} session=${data} /></p>
          <${Findings} findings=${findings.filter((finding) => finding !== trouble)} source=${life} here=${life.session} />
          <${Details} session=${data} />
          ${
            life.state === "live" &&
            may_end &&
            html`<button type="button" class="grave" onClick=${() => setKilling(true)}>Kill session…</button>`
          }
          <${ErrorMessage} error=${error} hasData />
          <${PartialResults} list=${data.no_answer} />
        </section>
        <section>
          <h2>Timeline</h2>
          <${Timeline} life=${life} events=${events} />
          ${end && html`<a href=${toEventsAround(end.at_ms)}>Events of the ensemble at that time</a>`}
        </section>
      </div>
    </article>
    ${isKilling && html`<${KillDialog} session=${data} close=${() => setKilling(false)} done=${refresh} />`}
  `;
}

/**
 * @param {Life} life
 * @param {string} cause
 * @param {OneSession["circumstances"]} circumstances
 */
function statusText({ state, end, connections }, cause, { proxy, host_answers } = {}) {
  const finding = state === "live" ? cause !== "alive" && connections.at(-1)?.finding : end?.evidence?.finding;
  const culprit = proxy === "failed" ? "proxy" : "client_or_proxy";
  const failure = causeLabel(proxy && finding ? `${culprit}_${finding === "client_gone" ? "gone" : "silent"}` : cause);
  const verdict = host_answers ? "process paused or blocked" : "host or network unreachable";
  const label = host_answers === undefined ? failure : `${failure} (${verdict})`;
  if (state === "live") return cause === "alive" ? "Live" : `Live: ${label}`;
  if (end?.cause !== "expired") return sentence(label);
  return cause === "unknown" ? "Expired" : `Expired: ${label}`;
}

/** @param {{ session: OneSession }} properties */
function Details({ session }) {
  const { life } = session;
  const last = life.connections.at(-1);
  const { ephemerals = 0, ephemeral_paths: paths = [] } = life.end ?? session;
  const others = ephemerals - paths.length;
  return html`<dl class="facts">
    <dt>Client</dt><dd class="code">${life.end?.peer ?? last?.peer ?? "unknown"}</dd>
    ${last?.identities && html`<dt>Identity</dt><dd class="code"><${UserText} text=${last.identities} /></dd>`}
    ${last?.is_proxied && html`<dt>Route</dt><dd>through a proxy, which moves the session between servers</dd>`}
    <dt>Server</dt><dd><a href=${toServer(life.owner)}>server ${life.owner}</a></dd>
    <dt>Timeout</dt><dd>${duration(life.timeout_ms)}</dd>
    <dt>Connections</dt><dd>${life.attached}</dd>
    ${
      ephemerals > 0 &&
      html`<dt>${life.end ? "Deleted ephemerals" : "Ephemerals"}</dt>
        <dd>${paths.map((path) => html`<${ZnodeLink} path=${path} />`)}
          ${others > 0 && (paths.length ? `and ${plural(others, "other")}` : plural(others, "znode"))}</dd>`
    }
  </dl>`;
}

/** State of the session after an event. @type {Record<string, string>} */
const STATE_AFTER = {
  opened: "connected",
  attached: "connected",
  late: "connected",
  came_back: "over",
  disconnected: "away",
  heard: "silent",
  ended: "over",
};
/** @type {Record<string, string>} */
const STATE_LABELS = { connected: "connected", away: "disconnected", silent: "without a heartbeat", over: "" };

/**
 * Lists the events, with the session's state between each pair.
 * @param {{ life: Life, events: LifeEvent[] }} properties
 */
function Timeline({ life, events }) {
  const all = withLastHeartbeat(life, events);
  // Only the first and the latest connections are recorded.
  const hasGaps = life.attached > life.connections.length;
  let state = "connected";
  return html`<ol class="timeline">
    ${all.map((event, at) => {
      // The previous connection may close after the client has moved, or after the session has ended.
      const isPrevious = event.kind === "disconnected" && (state === "over" || isConnected(life, event.at_ms));
      // A server stall does not change the connection state.
      if (!isPrevious) state = STATE_AFTER[event.kind] ?? state;
      const next = all[at + 1]?.at_ms ?? (life.state === "live" ? life.now_ms : undefined);
      const passed = next === undefined ? 0 : next - event.at_ms;
      const gap =
        next !== undefined && passed >= 1_000
          ? `${duration(passed)} ${(!(hasGaps && state === "away") && STATE_LABELS[state]) || "later"}`
          : "";
      return html`<li key=${`${event.at_ms} ${at}`} class="${event.kind} then-${next === undefined ? "nothing" : state}">
        <${Timestamp} at=${event.at_ms} />
        <div>
          <p><${UserText} text=${sentence(event.text)} /></p>
          ${gap && html`<p class="gap ${passed > LONG_MS ? "long" : ""}">${gap}</p>`}
        </div>
      </li>`;
    })}
    ${life.state === "live" && html`<li class="present then-nothing"><${Timestamp} at=${life.now_ms} /><div><p>Now</p></div></li>`}
  </ol>`;
}

/**
 * Returns whether the session's newest connection at a time was open.
 * @param {Life} life
 * @param {number} at
 */
function isConnected({ connections }, at) {
  const newest = connections.findLast(({ opened_ms }) => opened_ms <= at);
  return newest !== undefined && (newest.closed_ms ?? Infinity) > at;
}

/** States that last longer than this get more vertical space. */
const LONG_MS = 600_000;

/**
 * Adds a "last heartbeat" event if the session expired while its connection was open.
 * @param {Life} life
 * @param {LifeEvent[]} events
 */
function withLastHeartbeat({ end }, events) {
  if (!end?.silent_ms || end.cause !== "expired") return events;
  const heard = end.last_heard_ms ?? end.at_ms - end.silent_ms;
  const isLost = events.some(({ kind, at_ms }) => kind === "disconnected" && at_ms >= heard && at_ms <= end.at_ms);
  if (isLost) return events;
  return [...events, { at_ms: heard, kind: "heard", text: "last heartbeat" }].sort((a, b) => a.at_ms - b.at_ms);
}

/** @param {{ session: OneSession, close: () => void, done: () => void }} properties */
function KillDialog({ session, close, done }) {
  const { life } = session;
  const change = useChange(async () => {
    await request(`sessions/${encodeURIComponent(life.session)}`, { method: "DELETE" });
    close();
    done();
  });
  const { ephemerals, ephemeral_paths: paths = [] } = session;
  const others = (ephemerals ?? 0) - paths.length;
  const peer = life.connections.at(-1)?.peer;
  return html`<${Dialog} title="Kill this session?" close=${close}>
    <form onSubmit=${change.submit}>
      <p>
        Its client${peer && html` at <span class="code">${peer}</span>`} will see its session expire and must open a new one.
      </p>
      ${
        ephemerals === undefined
          ? html`<p>Its ephemeral znodes will be deleted, releasing any locks, registrations and leadership that depend on them.</p>`
          : ephemerals === 0
            ? html`<p>It has no ephemeral znodes.</p>`
            : html`<p>
                  <strong>${plural(ephemerals, "ephemeral znode")} will be deleted</strong>, releasing any locks, registrations and
                  leadership that depend on them:
                </p>
                <ul class="goes">
                  ${paths.map((path) => html`<li class="code"><${UserText} text=${path} /></li>`)}
                  ${others > 0 && html`<li>and ${plural(others, "other")}</li>`}
                </ul>`
      }
      <${FormButtons} verb="Kill session" isDestructive ...${change} close=${close} />
    </form>
  <//>`;
}

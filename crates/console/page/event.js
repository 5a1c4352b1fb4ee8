// A list of the ensemble's events. An event of lost sessions has its cause, victims and recovery.
import { useState } from "./vendor/hooks.js";
import { useResource } from "./api.js";
import { count, duration, moment, plural, sentence } from "./format.js";
import { html } from "./html.js";
import { Explanation } from "./findings.js";
import { Loading, Prose, StatusIcon, Timestamp, UserText, ZnodeLink } from "./parts.js";
import { to, toEventsAround, toLostSessions, toServer, toSession } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { EnsembleEvent, LossEvent, OneSession } from "./types.d.ts" */

/** @type {Record<string, string>} */
export const KINDS = {
  sessions_lost: "Sessions lost",
  quorum_lost: "Quorum lost",
  server_down: "Server unavailable",
  link_down: "Link down",
  server_drained: "Server drained",
  server_started: "Server started",
  leader_elected: "Leader elected",
  leader_transferred: "Leader transferred",
  slow_service: "Slow service",
  stall: "Stall",
  slow_fsync: "Slow fsync",
  memory_alarm: "Memory alarm",
  disk_alarm: "Disk alarm",
  connections_refused: "Connections refused",
  client_slowed: "Client slowed",
  tenant_refused: "Tenant at a limit",
  requests_denied: "Requests denied",
  limit_approaching: "Limit approaching",
  configuration_problem: "Configuration problem",
  backup_failed: "Backup failed",
  membership_changed: "Membership changed",
  upgraded: "Upgraded",
  repaired: "Repaired",
};

/** Kinds that can last for weeks without affecting the service. */
export const ADVANCE_WARNINGS = ["limit_approaching", "configuration_problem"];
/** Kinds whose summaries quote paths and identities, in which backticks are not markup. */
const VERBATIM = ["limit_approaching", "requests_denied"];

/** @type {Record<string, string>} */
const RECOVERY = { recovered: "Recovered", partial: "Partly recovered", not_recovered: "Not recovered", unknown: "Recovery unknown" };

/** More parent znodes than this are listed in a table. */
const MAX_INLINE = 3;

/** @param {string} kind */
export const kindLabel = (kind) => KINDS[kind] ?? sentence(kind.replaceAll("_", " "));

/**
 * @param {EnsembleEvent} event
 * @param {number} now
 */
export const endOf = ({ at_ms, until_ms, is_ongoing }, now) => (is_ongoing ? now : (until_ms ?? at_ms));

/**
 * @param {{ events: EnsembleEvent[], now: number, isBrief?: boolean }} properties `now`: when the server reported the events.
 *   `isBrief`: omit remedies and details
 */
export function EventList({ events, now, isBrief = false }) {
  const newestLoss = events.find(({ loss }) => loss);
  return html`<ol class="events">
    ${events.map((event) => {
      const { id, kind, level, at_ms, summary, remedy, servers = [], loss } = event;
      return html`<li key=${id} id=${`event-${id}`} data-kind=${kind} tabindex="-1">
        <a href=${toEventsAround(at_ms)}><${Timestamp} at=${at_ms} /></a>
        <${StatusIcon} level=${level} />
        <div>
          <p class=${level === "info" ? "" : "summary"}><${VERBATIM.includes(kind) ? UserText : Prose} text=${summary} source=${loss} /></p>
          ${loss && html`<${Loss} loss=${loss} isBrief=${isBrief} isExplained=${!isBrief && event === newestLoss} />`}
          ${kind !== "sessions_lost" && html`<${Duration} event=${event} now=${now} />`}
          ${
            loss?.is_redacted
              ? event === newestLoss && html`<${HowToSeeClients} />`
              : !isBrief && remedy && html`<p class="remedy"><${Prose} text=${remedy} source=${loss} /></p>`
          }
        </div>
        ${!isBrief && html`<small class="where">${servers.map((server) => html`<a href=${toServer(server)}>server ${server}</a>`)}</small>`}
      </li>`;
    })}
  </ol>`;
}

function HowToSeeClients() {
  return html`<p class="remedy">
    For addresses and paths, run <code>sudo ostler events</code> on a server's machine, or${" "}
    <a href=${to("sessions", { show: "lost" })}>log in</a>.
  </p>`;
}

/** @param {{ event: EnsembleEvent, now: number }} properties */
function Duration({ event: { kind, at_ms, until_ms, is_ongoing, level }, now }) {
  if (is_ongoing) return html`<p class="outcome"><span class="tag ongoing ${level}">Ongoing</span> for ${duration(now - at_ms)}</p>`;
  if (until_ms === undefined || until_ms <= at_ms) return null;
  // The summary of an outage has its length.
  const length = kind === "server_down" || kind === "quorum_lost" ? "" : `, after ${duration(until_ms - at_ms)}`;
  return html`<p class="outcome ended">Ended at <${Timestamp} at=${until_ms} />${length}</p>`;
}

/** @param {{ loss: LossEvent, isBrief: boolean, isExplained: boolean }} properties `isExplained`: the explanation is open at first */
function Loss({ loss, isBrief, isExplained }) {
  const [isOpen, setOpen] = useState(isExplained);
  const { from_ms, until_ms, ephemerals = 0, examples: [example] = [], recovery } = loss;
  const { state = "unknown", text = "", recovered_ms, znodes = [] } = recovery ?? {};
  const label =
    (RECOVERY[state] ?? sentence(state.replaceAll("_", " "))) +
    (state === "recovered" && recovered_ms ? ` at ${moment(recovered_ms)}` : "");
  const outcome = html`<p class="outcome"><span class="tag ${state}">${label}</span> <${UserText} text=${text} /></p>`;
  if (loss.is_redacted) return outcome;
  return html`
    ${outcome}
    ${
      !isBrief &&
      znodes.length > MAX_INLINE &&
      html`<table class="victims">
        <thead><tr><th scope="col">Parent znode</th><th scope="col">Lost</th><th scope="col">Back</th></tr></thead>
        <tbody>
          ${znodes.map(
            ({ path, lost, of, back }) => html`<tr key=${path}>
              <th scope="row"><${ZnodeLink} path=${path} /></th><td>${count(lost)} of ${count(of)}</td><td>${count(back)}</td>
            </tr>`,
          )}
        </tbody>
      </table>`
    }
    <p class="details">
      ${!isBrief && until_ms - from_ms >= 1_000 && html`<span>Lost within ${duration(until_ms - from_ms)}</span>`}
      ${
        !isBrief &&
        ephemerals > 0 &&
        html`<span>${plural(ephemerals, "ephemeral znode")} deleted${
          znodes.length <= MAX_INLINE && znodes.map(({ path }, at) => html`${at ? ", " : " below "}<${ZnodeLink} path=${path} />`)
        }</span>`
      }
      <a href=${toVictims(loss)}>List the sessions</a>
      ${example && html`<button type="button" class="quiet fold" aria-expanded=${String(isOpen)} onClick=${() => setOpen(!isOpen)}>Cause and remedy</button>`}
    </p>
    ${example && isOpen && html`<${Example} id=${example} />`}
  `;
}

/** Returns the URL of a loss's sessions, with the filters that separate it from other losses of that time. @param {LossEvent} loss */
function toVictims(loss) {
  const { sessions, ephemerals, servers = [], recovery } = loss;
  const parent = recovery?.znodes?.find(({ lost }) => lost === sessions && lost === ephemerals);
  return toLostSessions(loss, { server: servers.length === 1 ? servers[0] : undefined, text: parent?.path });
}

/** Shows the diagnosis of one session as an example, because the server explains only single sessions. @param {{ id: string }} properties */
function Example({ id }) {
  /** @type {Resource<OneSession>} */
  const { data, error } = useResource(`sessions/${encodeURIComponent(id)}`);
  if (!data) return html`<${Loading} error=${error} />`;
  return html`<p class="remedy example">
    Example session <a class="code" href=${toSession(id)}>${id}</a>: <${Explanation} session=${data} />
  </p>`;
}

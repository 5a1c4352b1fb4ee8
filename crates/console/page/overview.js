// Overview: health, approaching limits, servers, the latest events, recent metrics and lost sessions.
import { useState } from "./vendor/hooks.js";
import { useResource } from "./api.js";
import { Ensemble } from "./ensemble.js";
import { ADVANCE_WARNINGS, EventList } from "./event.js";
import { Findings } from "./findings.js";
import { bytes, count, duration, fullTimestamp, moment, plural, sentence } from "./format.js";
import { html } from "./html.js";
import { Limits } from "./limits.js";
import { Losses } from "./losses.js";
import { Loading, Prose, StatusIcon, useTitle } from "./parts.js";
import { Rates } from "./rates.js";
import { to, toServer } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { EnsembleEvent, Events, Limit, Overview as Facts, Problem, Sessions } from "./types.d.ts" */

/** Number of events listed. */
const EVENTS = 6;
/** Number of problems listed below the most urgent one, until the user asks for all. */
const PROBLEMS = 2;
/** Lengths of a headline, in characters. */
const [MIN_HEADLINE, MAX_HEADLINE] = [20, 90];

/** @param {{ overview: Facts, isOutdated: boolean }} properties `isOutdated`: the server no longer responds */
export function Overview({ overview, isOutdated }) {
  const { health, members, now_ms } = overview;
  const limits = overview.limits?.filter(({ is_distant }) => !is_distant) ?? [];
  // During an incident, the servers and events need the first screen.
  const areLimitsFirst = health.problems.some((problem) => problem.text === health.summary && isAbout(limits, problem));
  /** @type {Resource<Events>} */
  const events = useResource("events", { everyMs: 3_000 });
  useTitle(isOutdated ? "Not responding" : health.level === "ok" ? "Healthy" : health.summary.replaceAll("`", ""));
  return html`
    ${
      isOutdated
        ? html`<h1 class="last-known">Last known state, at ${moment(now_ms)}: <${Prose} text=${health.summary} /></h1>`
        : html`<${HealthSummary} health=${health} limits=${limits} areLimitsFirst=${areLimitsFirst} />`
    }
    ${areLimitsFirst && html`<${Limits} limits=${limits} />`}
    <div class="situation">
      <section aria-label="Servers and clients">
        <${Ensemble} overview=${overview} events=${events.data?.events} />
        <${ClientFaults} sessions=${overview.totals.sessions ?? 0} />
      </section>
      <${LatestEvents} events=${events} />
      <section>
        <h2>Last 10 minutes</h2>
        <${Rates} events=${events.data?.events} />
      </section>
    </div>
    ${!areLimitsFirst && html`<${Limits} limits=${limits} />`}
    <${Losses} />
    <${Totals} overview=${overview} isBehind=${members.find(({ id }) => id === overview.server)?.state !== "serving"} />
  `;
}

/**
 * Each kind of limit has one problem, with the same remedy.
 * @param {Limit[]} limits
 * @param {Problem} problem
 */
const isAbout = (limits, problem) => limits.some(({ remedy }) => remedy === problem.remedy);

/** @param {{ health: Facts["health"], limits: Limit[], areLimitsFirst: boolean }} properties */
function HealthSummary({ health, limits, areLimitsFirst }) {
  const [isAll, showAll] = useState(false);
  const { level, summary, problems } = health;
  const worst = problems.find(({ text }) => text === summary);
  const others = problems.filter((problem) => problem !== worst);
  // The end of a long summary is evidence, such as the error of a connection.
  const cut = summary.length > MAX_HEADLINE ? summary.indexOf(": ", MIN_HEADLINE) : -1;
  const [headline, evidence] = cut < 0 ? [summary, ""] : [`${summary.slice(0, cut)}.`, sentence(summary.slice(cut + 2))];
  const advice = `${evidence} ${areLimitsFirst ? "" : (worst?.remedy ?? "")}`.trim();
  const shown = isAll || others.length <= PROBLEMS + 1 ? others : others.slice(0, PROBLEMS);
  return html`<section class="verdict ${level}">
    <${StatusIcon} level=${level} />
    <div>
      <div role="status"><h1><${Prose} text=${headline} /></h1></div>
      ${advice && html`<p class="remedy"><${Prose} text=${advice} /></p>`}
      ${
        others.length > 0 &&
        html`<ul>
          ${shown.map((problem) => html`<${OtherProblem} key=${problem.text.replace(/[\d,.]+/g, "") + problem.server} problem=${problem} limits=${limits} />`)}
          ${
            shown.length < others.length &&
            html`<li><button type="button" class="quiet" onClick=${() => showAll(true)}>${plural(others.length - shown.length, "more problem")}</button></li>`
          }
        </ul>`
      }
    </div>
  </section>`;
}

/** The remedy of a limit is in the list of limits. @param {{ problem: Problem, limits: Limit[] }} properties */
function OtherProblem({ problem, limits }) {
  const { level, server, text, remedy } = problem;
  return html`<li>
    <${StatusIcon} level=${level} />
    ${
      isAbout(limits, problem)
        ? html`<button type="button" class="link" onClick=${() => document.getElementById("limits")?.focus()}><${Prose} text=${text} /></button>`
        : html`<details>
            <summary><${Prose} text=${text} /></summary>
            <p><${Prose} text=${remedy ?? ""} /> ${server !== undefined && html`<a href=${toServer(server)}>Open server ${server}</a>`}</p>
          </details>`
    }
  </li>`;
}

/** Shows the first findings about clients, to users who may list sessions. @param {{ sessions: number }} properties */
function ClientFaults({ sessions }) {
  // The servers list all their sessions for each request.
  /** @type {Resource<Sessions>} */
  const { data } = useResource("sessions?limit=1", { everyMs: sessions > 2_000 ? 180_000 : 15_000 });
  const { findings = [] } = data ?? {};
  return html`
    <${Findings} findings=${findings.slice(0, PROBLEMS)} />
    ${findings.length > PROBLEMS && html`<a href=${to("sessions")}>${plural(findings.length - PROBLEMS, "more finding")}</a>`}
  `;
}

/**
 * Selects the events for the overview. The starts and elections that end an incident must not displace the incident.
 * @param {EnsembleEvent[]} events newest first
 */
function mostImportant(events) {
  const first = [
    ...events.filter(({ kind, level }) => kind === "sessions_lost" && level !== "info").slice(0, 2),
    ...events.filter(({ kind, is_ongoing }) => is_ongoing && !ADVANCE_WARNINGS.includes(kind)),
    ...events.filter(({ kind }) => kind === "sessions_lost").slice(0, 1),
    ...events
      .slice(0, 3 * EVENTS)
      .filter(({ level }) => level !== "info")
      .slice(0, EVENTS - 1),
  ];
  const chosen = [...new Set([...first, ...events])].slice(0, EVENTS);
  return events.filter((event) => chosen.includes(event));
}

/** @param {{ events: Resource<Events> }} properties */
function LatestEvents({ events: { data, error, refresh } }) {
  const shown = mostImportant(data?.events ?? []);
  const all = data && data.events.length > shown.length ? `All ${count(data.events.length)}${data.next ? "+" : ""} events` : "All events";
  return html`<section class="latest">
    <header class="title"><h2>Latest events</h2><a href=${to("events")}>${all}</a></header>
    ${data ? html`<${EventList} events=${shown} now=${data.now_ms} isBrief />` : html`<${Loading} error=${error} refresh=${refresh} />`}
    ${data?.events.length === 0 && html`<p class="nothing">None in the last 24 hours.</p>`}
  </section>`;
}

/** @param {{ overview: Facts, isBehind: boolean }} properties `isBehind`: the server may have missed changes */
function Totals({ overview: { totals, backup, now_ms }, isBehind }) {
  /** @type {[string, string | undefined, string | undefined][]} */
  const facts = [
    ["sessions", shown(totals.sessions), to("sessions")],
    ["about to expire", shown(totals.about_to_expire), undefined],
    ["expired in the last hour", shown(totals.expired_last_hour), to("sessions", { show: "lost" })],
    ["znodes", shown(totals.znodes), to("tree", { path: "/" })],
    ["ephemeral znodes", shown(totals.ephemerals), undefined],
    ["of data", totals.data_bytes === undefined ? undefined : bytes(totals.data_bytes), undefined],
    ["watches", shown(totals.watches), to("hot")],
  ];
  return html`<ul class="totals" aria-label="Totals">
    ${isBehind && html`<li>Last known:</li>`}
    ${facts.map(([name, value, address]) => {
      const text = html`<strong>${value}</strong> ${name}`;
      return value !== undefined && html`<li key=${name}>${address ? html`<a href=${address}>${text}</a>` : text}</li>`;
    })}
    <${Backup} backup=${backup} now=${now_ms} />
  </ul>`;
}

/** @param {{ backup: Facts["backup"], now: number }} properties */
function Backup({ backup, now }) {
  if (!backup) return html`<li>no backups (<code>ostler.backup.to</code>)</li>`;
  const { snapshot_ms, archived_ms } = backup;
  if (!snapshot_ms) return html`<li class="attention">no backup yet</li>`;
  const age = (/** @type {number} */ at) => html`<strong title=${fullTimestamp(at)}>${duration(now - at)}</strong>`;
  if (!archived_ms) return html`<li>last backup ${age(snapshot_ms)} ago, the state of its log is unknown</li>`;
  return html`<li>last backup ${age(snapshot_ms)} ago, its log ${age(archived_ms)} ago</li>`;
}

/** @param {number | undefined} value */
const shown = (value) => (value === undefined ? undefined : count(value));

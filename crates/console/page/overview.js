// Overview: health summary, lost sessions, servers and recent metrics.
import { html } from "./html.js";
import { Ensemble } from "./ensemble.js";
import { bytes, count } from "./format.js";
import { Losses } from "./losses.js";
import { UserText, StatusIcon, useTitle } from "./parts.js";
import { Rates } from "./rates.js";
import { to } from "./route.js";

/** @import { Overview as Facts } from "./types.d.ts" */

/** @param {{ overview: Facts }} properties */
export function Overview({ overview }) {
  const { health, members } = overview;
  useTitle(health.level === "ok" ? "Healthy" : health.summary);
  return html`
    <${HealthSummary} health=${health} />
    <${Losses} />
    <div class="beside">
      <section>
        <h2>${members.length > 1 ? "Ensemble" : "Server"}</h2>
        <${Ensemble} overview=${overview} />
      </section>
      <section>
        <h2>Last 10 minutes</h2>
        <${Rates} overview=${overview} />
      </section>
    </div>
    <${Totals} totals=${overview.totals} />
  `;
}

/** @param {{ health: Facts["health"] }} properties */
function HealthSummary({ health }) {
  const { level, summary, problems } = health;
  const worst = problems.find(({ text }) => text === summary);
  const others = problems.filter((problem) => problem !== worst);
  return html`<section class="verdict ${level}">
    <${StatusIcon} level=${level} />
    <div>
      <div role="status"><h1><${UserText} text=${summary} /></h1></div>
      ${worst?.remedy && html`<p><${UserText} text=${worst.remedy} /></p>`}
      ${
        others.length > 0 &&
        html`<ul>
          ${others.map(
            ({ level: its, text, remedy }) => html`<li key=${text}>
              <${StatusIcon} level=${its} />
              <span><b><${UserText} text=${text} /></b> ${remedy && html`<${UserText} text=${remedy} />`}</span>
            </li>`,
          )}
        </ul>`
      }
    </div>
  </section>`;
}

/** @param {{ totals: Facts["totals"] }} properties */
function Totals({ totals }) {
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
    ${facts.map(([name, value, address]) => {
      const text = html`<strong>${value}</strong> ${name}`;
      return value !== undefined && html`<li key=${name}>${address ? html`<a href=${address}>${text}</a>` : text}</li>`;
    })}
  </ul>`;
}

/** @param {number | undefined} value */
const shown = (value) => (value === undefined ? undefined : count(value));

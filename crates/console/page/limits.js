// The limits that znodes, clients and certificates approach, grouped by kind.
import { useState } from "./vendor/hooks.js";
import { loginIsOpen } from "./api.js";
import { bytes, count, duration } from "./format.js";
import { html } from "./html.js";
import { Prose, UserText, ZnodeLink } from "./parts.js";
import { toServer, toSession } from "./route.js";

/** @import { Limit } from "./types.d.ts" */

/** Number of entries listed of a kind, until the user asks for all. */
const ENTRIES = 3;

/** Describes what is left, by unit. @type {Record<string, (left: number) => string>} */
const LEFT = {
  numbers: (left) => `${count(left)} left`,
  bytes: (left) => `${bytes(left)} left`,
  ms: (left) => `${duration(left)} short of the timeout`,
  seconds: (left) => `expires in ${duration(left * 1_000)}`,
};

/** @param {{ limits: Limit[] }} properties */
export function Limits({ limits }) {
  if (!limits.length) return null;
  return html`<section id="limits" class="limits" aria-label="Approaching limits" tabindex="-1">
    <header class="title">
      <h2>Approaching limits</h2>
      ${
        limits.some(({ is_redacted }) => is_redacted) &&
        html`<p class="note">
          For paths and clients, <button type="button" class="link" onClick=${() => loginIsOpen.set(true)}>log in</button> as an administrator,
          ${" "}or run <code>sudo ostler status --verbose</code> on a server's machine.
        </p>`
      }
    </header>
    ${[...Map.groupBy(limits, ({ kind }) => kind)].map(([kind, entries]) => html`<${Group} key=${kind} entries=${entries} />`)}
  </section>`;
}

/** @param {{ entries: [Limit, ...Limit[]] }} properties */
function Group({ entries }) {
  const [isAll, showAll] = useState(false);
  const [{ title, remedy }] = entries;
  const shown = isAll || entries.length <= ENTRIES + 1 ? entries : entries.slice(0, ENTRIES);
  return html`<div class="group">
    <h3>${title}</h3>
    <ul aria-label=${title}>
      ${shown.map((limit) => html`<${Entry} ...${limit} />`)}
      ${
        shown.length < entries.length &&
        html`<li><button type="button" class="link" onClick=${() => showAll(true)}>${entries.length - shown.length} more</button></li>`
      }
    </ul>
    <p class="note"><${Prose} text=${remedy} /></p>
  </div>`;
}

/** @param {Limit} limit */
function Entry({ servers, path, session, client, identity, is_redacted, left, unit, seconds_left, text }) {
  // With nothing left, only the server's sentence has the reason: a certificate may have expired, or have lost its CA.
  const amount = left > 0 && LEFT[unit]?.(left);
  const time = unit !== "seconds" && typeof seconds_left === "number" && duration(seconds_left * 1_000);
  return html`<li>
    <p class="names">
      ${is_redacted && html`<span class="note">Name hidden</span>`}
      ${path && html`<${ZnodeLink} path=${path} />`}
      ${session && html`<a class="code" href=${toSession(session)}>${session}</a>`}
      ${client && html`<span class="code">${client}</span>`}
      ${identity && html`<${UserText} text=${identity} />`}
      ${!path && !is_redacted && servers.map((id) => html`<small><a href=${toServer(id)}>server ${id}</a></small>`)}
    </p>
    ${
      amount
        ? html`<p class="left" title=${text}><b class="attention">${amount}</b>${time && html` <small>${time} at this rate</small>`}</p>`
        : unit && html`<p class="reason attention"><${UserText} text=${text} /></p>`
    }
  </li>`;
}

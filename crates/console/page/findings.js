// What the servers conclude about sessions: the explanation of one, and the faults of clients.
import { html } from "./html.js";
import { Prose, StatusIcon, UserText } from "./parts.js";
import { to, toSession } from "./route.js";

/** @import { Finding, OneSession } from "./types.d.ts" */

/** @param {{ session: OneSession }} properties */
export function Explanation({ session: { diagnosis, life, ephemeral_paths, circumstances } }) {
  return html`<${Prose} text=${diagnosis.explanation} source=${[life, ephemeral_paths, circumstances]} />`;
}

/** @param {{ findings?: Finding[], source?: unknown, here?: string }} properties `here`: the session that the page shows */
export function Findings({ findings = [], source, here }) {
  if (!findings.length) return null;
  return html`<ul class="findings" aria-label="Findings">
    ${findings.map(({ kind, text, remedy, address, session }) => {
      const link = session
        ? session !== here && html`<a href=${toSession(session)}>Open the session</a>`
        : address && html`<a href=${to("sessions", { show: "live", text: address })}>List its sessions</a>`;
      return html`<li key=${`${kind} ${address} ${session}`}>
        <${StatusIcon} level="warning" />
        <details open=${findings.length === 1}>
          <summary><${UserText} text=${text} /></summary>
          <p><${Prose} text=${remedy} source=${source} /></p>
        </details>
        ${link}
      </li>`;
    })}
  </ul>`;
}

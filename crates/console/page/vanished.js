// The end of a session as the reason why a znode does not exist.
import { address, useResource } from "./api.js";
import { Explanation } from "./findings.js";
import { plural } from "./format.js";
import { Author } from "./history.js";
import { html } from "./html.js";
import { Loading, PartialResults, Timestamp } from "./parts.js";
import { to, toSession } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { ChangePage, OneSession, Sessions } from "./types.d.ts" */

/** @param {{ path: string }} properties */
export function Vanished({ path }) {
  /** @type {Resource<Sessions>} */
  const { data, error, refresh } = useResource(address("sessions", { state: "ended", path }), { everyMs: 30_000 });
  const owner = data?.sessions.find(({ matched_path, is_possible_match }) => matched_path === path && !is_possible_match);
  /** @type {Resource<OneSession>} */
  const { data: detail } = useResource(owner ? `sessions/${encodeURIComponent(owner.session)}` : null);
  /** @type {Resource<ChangePage>} */
  const { data: history } = useResource(address("znode/changes", { path, order: "newest", limit: 1 }), { everyMs: 30_000 });
  const last = history?.changes[0];
  if (last?.kind === "deleted" && last.author.kind === "client") {
    return html`<section class="vanished">
      <h3>Was it deleted with a session?</h3>
      <p>No. It was deleted on request at <b><${Timestamp} at=${last.time_ms} /></b>, <${Author} author=${last.author} /></p>
    </section>`;
  }
  const all = (/** @type {number} */ total) =>
    html`<a href=${to("sessions", { show: "all", text: path })}>${plural(total, "ended session")}</a>`;
  return html`<section class="vanished">
    <h3>Was it deleted with a session?</h3>
    ${!data && html`<${Loading} error=${error} refresh=${refresh} />`}
    ${
      owner &&
      html`<p>
        An ephemeral znode with this path was deleted at <b><${Timestamp} at=${owner.ended_ms} /></b>, when session${" "}
        <a class="code" href=${toSession(owner.session)}>${owner.session}</a>${owner.peer && html` of <span class="code">${owner.peer}</span>`} ended.
      </p>`
    }
    ${detail && html`<p class="explanation"><${Explanation} session=${detail} /></p>`}
    ${data && owner && data.total > 1 && html`<p>${all(data.total)} match this path.</p>`}
    ${data && !owner && data.total > 0 && html`<p>Possibly: ${all(data.total)} had ephemeral znodes below or beside it.</p>`}
    ${data?.total === 0 && html`<p class="note">No record of an ended session has this path.</p>`}
    <${PartialResults} list=${data?.no_answer} />
  </section>`;
}

// The recent changes of a znode and their authors, from this server's change history.
import { useState } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { html } from "./html.js";
import { ErrorMessage, Loading, RadioGroup, Timestamp, UserText } from "./parts.js";
import { toSession, toZnode } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Author as Cause, ChangePage } from "./types.d.ts" */

/** Number of changes shown at first, and after "Show more". */
const [FEW, MANY] = [10, 200];
/** @type {Record<string, string>} */
const KINDS = { created: "Created", deleted: "Deleted", data_changed: "Data changed", acl_changed: "ACL changed" };

/** @param {{ path: string, revision: string }} properties `revision`: a new value reloads the list */
export function History({ path, revision }) {
  const [scope, setScope] = useState("znode");
  return html`<section class="history">
    <header>
      <h3>Recent changes</h3>
      <${RadioGroup} label="Changes of" value=${scope} choose=${setScope} options=${[
        ["znode", "This znode"],
        ["subtree", "Subtree"],
      ]} />
    </header>
    <${List} key=${scope} path=${path} scope=${scope} revision=${revision} />
  </section>`;
}

/** @param {{ path: string, scope: string, revision: string }} properties */
function List({ path, scope, revision }) {
  const [limit, setLimit] = useState(FEW);
  // The fragment is not sent to the server.
  const resource = `${address("znode/changes", { path, scope, order: "newest", limit })}#${revision}`;
  /** @type {Resource<ChangePage>} */
  const { data, error, refresh } = useResource(resource, { everyMs: 5_000, keep: true });
  if (error?.needsLogin || error?.code === "history_disabled") return html`<p class="nothing">${error.message}</p>`;
  if (!data) return html`<${Loading} error=${error} refresh=${refresh} />`;
  const { changes, has_more, server, floor, oldest_ms } = data;
  return html`
    <${ErrorMessage} error=${error} hasData />
    <ol class="rows">
      ${changes.map(
        (change) => html`<li>
          <span><${Timestamp} at=${change.time_ms} /> <small class="code">${change.zxid}</small></span>
          <span>
            <b>${KINDS[change.kind] ?? change.kind}</b>${" "}
            ${scope === "subtree" && html`<a class="code" href=${toZnode(change.path)}><${UserText} text=${change.path} /></a>${" "}`}
            <${Author} author=${change.author} />
          </span>
        </li>`,
      )}
    </ol>
    ${has_more && limit === FEW && html`<button type="button" class="quiet" onClick=${() => setLimit(MANY)}>Show more</button>`}
    <p class="note">
      ${has_more ? "Older changes are not shown." : `No ${changes.length ? "older " : ""}changes that you may read.`}${" "}
      ${changes.some(({ author }) => author.identities?.length === 0) && "Only administrators see the names and addresses of authors. "}
      The history of server ${server} starts after zxid <span class="code">${floor}</span
      >${oldest_ms !== undefined && html`, at <${Timestamp} at=${oldest_ms} />`}.
    </p>
  `;
}

/** @param {{ author: Cause }} properties */
export function Author({ author: { kind, session, identities = [], cause } }) {
  if (!session) return html`by the ensemble`;
  const link = html`<a class="code" href=${toSession(session)}>${session}</a>`;
  if (kind === "session_end") return html`by the end of session ${link} (${cause})`;
  const name = (/** @type {{ scheme: string, id: string }} */ { scheme, id }) =>
    html`${" "}<small class="code identity"><${UserText} text=${id ? `${scheme}:${id}` : scheme} /></small>`;
  return html`by session ${link}${identities.map(name)}`;
}

// The search of a server's log and backups for the last deletion of a znode.
import { useEffect, useState } from "./vendor/hooks.js";
import { address, request } from "./api.js";
import { Author } from "./history.js";
import { html } from "./html.js";
import { Copy, ErrorMessage, Prose, Timestamp, UserText } from "./parts.js";

/** @import { ApiError } from "./api.js" */
/** @import { DeletionSearch } from "./types.d.ts" */

/** Interval between polls, in ms. The server abandons a search after 5 s without one. */
const POLL_MS = 300;

/** A search can read days of log, so it starts only on request. @param {{ path: string }} properties */
export function Deletion({ path }) {
  const [attempt, setAttempt] = useState(0);
  const [{ data, error }, setResult] = useState(/** @type {{ data?: DeletionSearch, error?: ApiError }} */ ({}));
  useEffect(() => {
    if (!attempt) return undefined;
    const unmounted = new AbortController();
    const poll = async () => {
      while (!unmounted.signal.aborted) {
        /** @type {DeletionSearch} */
        const data = await request(address("znode/deletion", { path }), { signal: unmounted.signal });
        setResult({ data });
        if (!isRunning(data)) return;
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      }
    };
    poll().catch((error) => unmounted.signal.aborted || setResult({ error }));
    return () => unmounted.abort();
  }, [path, attempt]);

  const { deletion, requests = [], notes = [], restore_command, at_ms } = data ?? {};
  return html`<section class="vanished deletion">
    <h3>Who deleted it?</h3>
    <${ErrorMessage} error=${error} />
    ${!data && html`<p><button type="button" onClick=${() => setAttempt(attempt + 1)}>Search the log and backups</button></p>`}
    ${data && isRunning(data) && html`<p role="status">Searching${at_ms !== undefined && html` the log at <${Timestamp} at=${at_ms} />`}…</p>`}
    ${
      deletion &&
      html`<p>
        Deleted at <b><${Timestamp} at=${deletion.time_ms} /></b> <small class="code">${deletion.zxid}</small>${" "}
        <${Author} author=${deletion.author} />
      </p>`
    }
    ${requests.map(
      ({ time_ms, author }) =>
        html`<p>Requested at <b><${Timestamp} at=${time_ms} /></b> <${Author} author=${author} />, with unknown outcome</p>`,
    )}
    ${notes.map((note) => html`<p class="note"><${Prose} text=${note} source=${path} /></p>`)}
    ${restore_command && html`<p><code><${UserText} text=${restore_command} /></code> <${Copy} text=${restore_command} what="the command" /></p>`}
  </section>`;
}

/** @param {DeletionSearch} search */
const isRunning = ({ state }) => state === "searching" || state === "waiting";

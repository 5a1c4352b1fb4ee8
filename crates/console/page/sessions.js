// List of live and ended sessions. Searching, filtering and sorting happen on the server.
import { useEffect, useState } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { Findings } from "./findings.js";
import { causeLabel, count, duration, plural } from "./format.js";
import { html } from "./html.js";
import { Losses } from "./losses.js";
import { RadioGroup, PartialResults, Timestamp, UserText, ErrorMessage, Loading, onValue, useTitle } from "./parts.js";
import { Period } from "./period.js";
import { changed, go, currentRoute, toSession, useRoute } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Parameters, Route } from "./route.js" */
/** @import { Session, Sessions as Page } from "./types.d.ts" */

const ROWS = 100;
/** URL parameters that filter the list. */
const FILTERS = ["text", "server", "network", "from_ms", "until_ms"];
/** @type {Record<string, { label: string, state: string, cause?: string }>} */
const TABS = {
  live: { label: "Live", state: "live" },
  lost: { label: "Lost", state: "ended", cause: "expired,killed,unknown" },
  closed: { label: "Closed by clients", state: "ended", cause: "closed" },
  all: { label: "All", state: "all" },
};

export function Sessions() {
  const route = useRoute();
  const { parameters } = route;
  const text = parameters.get("text")?.trim() ?? "";
  const hasPeriod = parameters.has("from_ms") || parameters.has("until_ms");
  // The session that an operator searches for has often ended.
  const show = parameters.get("show") ?? (text || hasPeriod ? "all" : "live");
  const of = TABS[show] ?? { label: "Live", state: "live" };
  const offset = Number(parameters.get("offset") ?? 0);
  const sort = parameters.get("sort") ?? "-since";
  const filters = Object.fromEntries(FILTERS.map((name) => [name, parameters.get(name)]));
  // As text, 10.1.7.6 would also match 10.1.7.60.
  const search = /^\d+(\.\d+){3}$|^[\da-f.:]+\/\d+$/i.test(text) ? { text: null, address: text } : { text };
  /** @type {Resource<Page>} */
  const { data, error, isStale, refresh } = useResource(
    address("sessions", { state: of.state, cause: of.cause, ...filters, ...search, sort, limit: ROWS, offset: offset || undefined }),
    // Poll rarely: listing 20,000 sessions loads every server.
    { everyMs: 30_000, keep: true },
  );
  useTitle(show === "live" ? "Sessions" : `Sessions: ${of.label.toLowerCase()}`);
  const options = Object.entries(TABS).map(([value, { label }]) => /** @type {[string, string]} */ ([value, label]));
  // Time filters apply only to ended sessions.
  const choose = (/** @type {string} */ next) => {
    const times = next === "live" ? { from_ms: null, until_ms: null } : {};
    go(changed(route, { show: next, offset: null, ...times }));
  };
  const setPeriod = (/** @type {Parameters} */ times) =>
    go(changed(route, { ...times, show: show === "live" ? "all" : show, offset: null }));
  const isFiltered = FILTERS.some((name) => parameters.has(name));
  return html`
    <h1 class="for-readers">Sessions</h1>
    <section aria-label="Session list">
      <div class="tools">
        <${RadioGroup} label="Session state" options=${options} value=${show} choose=${choose} />
        <${Search} route=${route} />
        <${Period} route=${route} first="Ended from" set=${setPeriod} />
        <p class="number" role="status">${data && plural(data.total, "session")}</p>
      </div>
      <${Filters} route=${route} />
      <${ErrorMessage} error=${error} refresh=${refresh} hasData=${Boolean(data)} />
      <${Findings} findings=${data?.findings} />
      ${show === "lost" && !isFiltered && data && html`<${Losses} />`}
      ${!data && !error && html`<${Loading} />`}
      ${data && html`<${Table} page=${data} show=${show} sort=${sort} route=${route} isStale=${isStale} />`}
      ${data && data.total > ROWS && html`<${Pages} page=${data} route=${route} />`}
      <${PartialResults} list=${data?.no_answer} />
    </section>
  `;
}

/** @param {{ route: Route }} properties */
function Search({ route }) {
  const given = route.parameters.get("text") ?? "";
  const [text, setText] = useState(given);
  useEffect(() => setText(given), [given]);
  useEffect(() => {
    if (text === given) return undefined;
    // Debounce: send the request when typing pauses.
    const timer = setTimeout(() => go(changed(currentRoute(), { text, offset: null }), { replace: true }), 250);
    return () => clearTimeout(timer);
  }, [text]);
  return html`<input type="search" aria-label="Search sessions by id, address, user or ephemeral znode" placeholder="Id, address, user or /ephemeral/znode"
    value=${text} onInput=${onValue(setText)} />`;
}

/** Shows the active URL filters, each with a link that removes it. @param {{ route: Route }} properties */
function Filters({ route }) {
  const { parameters } = route;
  const [network, server] = [parameters.get("network"), parameters.get("server")];
  /** @type {[string, Parameters][]} */
  const filters = [];
  if (network) filters.push([`from ${network}`, { network: null }]);
  if (server) filters.push([`on server ${server}`, { server: null }]);
  if (!filters.length) return null;
  return html`<ul class="filters" aria-label="Filters">
    ${filters.map(
      ([label, without]) => html`<li key=${label}>
        ${label} <a href=${changed(route, { ...without, offset: null })} aria-label="Remove filter: ${label}">×</a>
      </li>`,
    )}
  </ul>`;
}

/**
 * @param {{ page: Page, show: string, sort: string, route: Route, isStale: boolean }} properties
 */
function Table({ page, show, sort, route, isStale }) {
  if (!page.sessions.length) {
    const isFiltered = FILTERS.some((name) => route.parameters.has(name));
    const rest = changed(route, { ...Object.fromEntries(FILTERS.map((name) => [name, null])), offset: null });
    const none = `No ${show === "live" || show === "lost" ? `${show} ` : ""}sessions`;
    if (!isFiltered) return html`<p class="nothing">${none}.</p>`;
    return html`<p class="nothing">${none} match these filters.${" "}
      ${show !== "all" && html`<a href=${changed(route, { show: "all", offset: null })}>Search live and ended sessions</a> · `}
      <a href=${rest}>Remove the filters</a></p>`;
  }
  const head = { route, sort };
  const isLive = show === "live";
  return html`<table class="list sessions ${isStale ? "old" : ""}">
    <thead>
      <tr>
        <${Head} ...${head} by="since" name=${isLive ? "Opened" : show === "all" ? "Opened or ended" : "Ended"} />
        <${Head} ...${head} by="session" name="Session" />
        <${Head} ...${head} by="peer" name="Client" />
        ${!isLive && html`<${Head} ...${head} by="cause" name="Cause" />`}
        <${Head} ...${head} by="ephemerals" name="Ephemerals" />
        <${Head} ...${head} by="server" name="Server" />
        <${Head} ...${head} by="timeout" name="Timeout" />
      </tr>
    </thead>
    <tbody>
      ${page.sessions.map((session) => html`<${Row} key=${session.session} session=${session} isLive=${isLive} />`)}
    </tbody>
  </table>`;
}

/** @param {{ route: Route, sort: string, by: string, name: string }} properties */
function Head({ route, sort, by, name }) {
  const order = sort === by ? "ascending" : sort === `-${by}` ? "descending" : undefined;
  const next = order === "descending" || (!order && by !== "since") ? by : `-${by}`;
  return html`<th scope="col" aria-sort=${order}>
    <a href=${changed(route, { sort: next, offset: null })}>${name}<span class="order" aria-hidden="true"></span></a>
  </th>`;
}

/** @param {{ session: Session, isLive: boolean }} properties */
function Row({ session: it, isLive }) {
  const since = it.ended_ms ?? it.opened_ms;
  const lived = it.ended_ms && it.opened_ms ? html`<small>after ${duration(it.ended_ms - it.opened_ms)}</small>` : null;
  return html`<tr>
    <td class="since">${since ? html`<${Timestamp} at=${since} />` : "–"} ${lived}</td>
    <th scope="row"><a class="code" href=${toSession(it.session)}>${it.session}</a></th>
    <td class="client">
      <span class="code">${it.peer ?? "–"}</span>${" "}
      ${it.identities && html`<small><${UserText} text=${it.identities} /></small>`}
      ${it.is_proxied && html` <span class="tag">proxied</span>`}
      ${it.trouble && html` <span class="tag partial">${causeLabel(it.trouble)}</span>`}
      ${it.matched_path && html`<small class="code path">${it.is_possible_match && "possibly "}<${UserText} text=${it.matched_path} /></small>`}
    </td>
    ${!isLive && html`<td class="end ${it.cause ?? ""}">${it.state === "live" ? "live" : (it.cause ?? "ended")}</td>`}
    <td class="figure" data-name="ephemerals">${it.ephemerals ?? "–"}</td>
    <td class="server" data-name="server">${it.owner}</td>
    <td class="timeout" data-name="timeout">${duration(it.timeout_ms)}</td>
  </tr>`;
}

/** @param {{ page: Page, route: Route }} properties */
function Pages({ page, route }) {
  const { offset, total, sessions } = page;
  const pageLink = (/** @type {number} */ at, /** @type {string} */ label, /** @type {boolean} */ isEnabled) =>
    isEnabled
      ? html`<a class="button" href=${changed(route, { offset: at || null })}>${label}</a>`
      : html`<span class="button" aria-disabled="true">${label}</span>`;
  return html`<nav class="pages" aria-label="Pages">
    ${pageLink(Math.max(offset - ROWS, 0), "Previous", offset > 0)}
    <span>${count(offset + 1)} to ${count(offset + sessions.length)} of ${count(total)}</span>
    ${pageLink(offset + ROWS, "Next", offset + ROWS < total)}
  </nav>`;
}

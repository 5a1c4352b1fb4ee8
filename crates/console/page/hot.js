// Hot spots view: the znodes and clients that cause the most load.
import { useResource } from "./api.js";
import { bytes, count, measure, plural } from "./format.js";
import { html } from "./html.js";
import { PartialResults, Timestamp, ZnodeLink, ErrorMessage, Loading, useTitle } from "./parts.js";
import { toSession } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Content } from "./html.js" */
/** @import { Hot as Facts, HotPath } from "./types.d.ts" */

/** @typedef {{ key: string, what: Content, value: string, more?: string, share: number }} Row */

export function Hot() {
  /** @type {Resource<Facts>} */
  const { data, error, refresh } = useResource("hot?limit=12", { everyMs: 5_000 });
  useTitle("Hot spots");
  if (!data) return html`<h1>Hot spots</h1><${Loading} error=${error} refresh=${refresh} />`;
  const subtrees = data.largest_subtrees;
  return html`
    <h1>Hot spots</h1>
    <${ErrorMessage} error=${error} refresh=${refresh} hasData />
    <div class="rankings">
      <${Ranking} name="Busiest znodes" unit="requests/s" rows=${busiest(data.busiest_paths)} />
      <${Ranking} name="Slowest znodes" unit="average latency" rows=${slowest(data.slowest_paths)} />
      <${Ranking} name="Busiest clients" unit="requests/s" rows=${clients(data)} />
      <${Ranking} name="Most watched znodes" unit="watchers" rows=${watched(data)} />
      <${Ranking} name="Largest subtrees" unit=${subtrees ? html`znodes, <${Timestamp} at=${subtrees.at_ms} />` : "znodes"}
        rows=${largest(data)} />
    </div>
    <p class="note">Request rates and latencies cover the last 10 to 20 seconds.</p>
    <${PartialResults} list=${data.no_answer} />
  `;
}

/** @param {string} path */
const znode = (path) => html`<${ZnodeLink} path=${path} />`;

/**
 * Builds ranking rows, each with its size as a fraction of the largest.
 * @template T
 * @param {T[]} list
 * @param {(item: T) => number} size
 * @param {(item: T) => Omit<Row, "share">} row
 * @returns {Row[]}
 */
function ranked(list, size, row) {
  const most = Math.max(...list.map(size), 1e-9);
  return list.map((item) => ({ ...row(item), share: size(item) / most }));
}

/** @param {HotPath} path */
const requests = ({ reads_per_s, writes_per_s }) => reads_per_s + writes_per_s;

/** @param {HotPath} path */
const split = ({ reads_per_s, writes_per_s }) => `${measure(reads_per_s)} reads, ${measure(writes_per_s)} writes`;

/** @param {HotPath[]} paths */
const busiest = (paths) =>
  ranked(paths, requests, (path) => ({ key: path.path, what: znode(path.path), value: measure(requests(path)), more: split(path) }));

/** @param {HotPath[]} paths */
const slowest = (paths) =>
  ranked(
    paths,
    ({ latency_avg_ms = 0 }) => latency_avg_ms,
    (path) => ({
      key: path.path,
      what: znode(path.path),
      value: `${measure(path.latency_avg_ms ?? 0)} ms`,
      more: `max ${measure(path.latency_max_ms ?? 0)} ms`,
    }),
  );

/** @param {Facts} facts */
const clients = ({ busiest_clients: list }) =>
  ranked(
    list,
    ({ received_per_s }) => received_per_s,
    ({ session, address, server, received_per_s, queued }) => ({
      key: `${session} ${address}`,
      what: session ? html`<a class="code" href=${toSession(session)}>${address}</a>` : html`<span class="code">${address}</span>`,
      value: measure(received_per_s),
      more: `server ${server}${queued ? `, ${count(queued)} queued` : ""}`,
    }),
  );

/** @param {Facts} facts */
const watched = ({ most_watched: list }) =>
  ranked(
    list,
    ({ watchers }) => watchers,
    ({ path, watchers }) => ({ key: path, what: znode(path), value: count(watchers) }),
  );

/** @param {Facts} facts */
const largest = ({ largest_subtrees: ranking }) =>
  ranked(
    ranking?.subtrees ?? [],
    ({ znodes }) => znodes,
    ({ path, znodes, bytes: size }) => ({ key: path, what: znode(path), value: count(znodes), more: bytes(size) }),
  );

/** @param {{ name: string, unit: Content, rows: Row[] }} properties */
function Ranking({ name, unit, rows }) {
  return html`<section class="ranking">
    <header><h2>${name}</h2><small>${unit}</small></header>
    ${rows.length === 0 && html`<p class="nothing">None.</p>`}
    <ol aria-label="${name}: ${plural(rows.length, "row")}">
      ${rows.map(
        ({ key, what, value, more, share }) => html`<li key=${key}>
          <svg class="share" aria-hidden="true"><rect width="${share * 100}%" height="100%" /></svg>
          <span class="what">${what}</span> <small>${more}</small> <strong>${value}</strong>
        </li>`,
      )}
    </ol>
  </section>`;
}

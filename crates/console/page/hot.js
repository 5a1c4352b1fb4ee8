// Hot spots view: the znodes and clients that cause the most load.
import { useAnswer } from "./api.js";
import { bytes, count, measure, several } from "./format.js";
import { html } from "./html.js";
import { Missing, Moment, Name, Trouble, Waiting, useTitle } from "./parts.js";
import { toSession, toZnode } from "./route.js";

/** @import { Answer } from "./api.js" */
/** @import { Content } from "./html.js" */
/** @import { Hot as Facts, HotPath } from "./types.d.ts" */

/** @typedef {{ key: string, what: Content, figure: string, more?: string, share: number }} Row */

export function Hot() {
  /** @type {Answer<Facts>} */
  const { data, error, again } = useAnswer("hot?limit=12", { everyMs: 5_000 });
  useTitle("Hot spots");
  if (!data) return html`<h1>Hot spots</h1><${Waiting} error=${error} again=${again} />`;
  const subtrees = data.largest_subtrees;
  return html`
    <h1>Hot spots</h1>
    <${Trouble} error=${error} again=${again} />
    <div class="rankings">
      <${Ranking} name="Busiest znodes" unit="requests/s" rows=${busiest(data.busiest_paths)} />
      <${Ranking} name="Slowest znodes" unit="average latency" rows=${slowest(data.slowest_paths)} />
      <${Ranking} name="Busiest clients" unit="requests/s" rows=${clients(data)} />
      <${Ranking} name="Most watched znodes" unit="watchers" rows=${watched(data)} />
      <${Ranking} name="Largest subtrees" unit=${subtrees ? html`znodes, <${Moment} at=${subtrees.at_ms} />` : "znodes"}
        rows=${largest(data)} />
    </div>
    <p class="note">Request rates and latencies cover the last 10 to 20 seconds.</p>
    <${Missing} list=${data.no_answer} />
  `;
}

/** @param {string} path */
const znode = (path) => html`<a class="code path" href=${toZnode(path)}><${Name} text=${path} /></a>`;

/**
 * Builds ranking rows, each with its size as a fraction of the largest.
 * @template T
 * @param {T[]} list
 * @param {(some: T) => number} size
 * @param {(some: T) => Omit<Row, "share">} row
 * @returns {Row[]}
 */
function ranked(list, size, row) {
  const most = Math.max(...list.map(size), 1e-9);
  return list.map((some) => ({ ...row(some), share: size(some) / most }));
}

/** @param {HotPath} path */
const requests = ({ reads_per_s, writes_per_s }) => reads_per_s + writes_per_s;

/** @param {HotPath} path */
const split = ({ reads_per_s, writes_per_s }) => `${measure(reads_per_s)} reads, ${measure(writes_per_s)} writes`;

/** @param {HotPath[]} paths */
const busiest = (paths) =>
  ranked(paths, requests, (path) => ({ key: path.path, what: znode(path.path), figure: measure(requests(path)), more: split(path) }));

/** @param {HotPath[]} paths */
const slowest = (paths) =>
  ranked(
    paths,
    ({ latency_avg_ms = 0 }) => latency_avg_ms,
    (path) => ({
      key: path.path,
      what: znode(path.path),
      figure: `${measure(path.latency_avg_ms ?? 0)} ms`,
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
      figure: measure(received_per_s),
      more: `server ${server}${queued ? `, ${count(queued)} queued` : ""}`,
    }),
  );

/** @param {Facts} facts */
const watched = ({ most_watched: list }) =>
  ranked(
    list,
    ({ watchers }) => watchers,
    ({ path, watchers }) => ({ key: path, what: znode(path), figure: count(watchers) }),
  );

/** @param {Facts} facts */
const largest = ({ largest_subtrees: them }) =>
  ranked(
    them?.subtrees ?? [],
    ({ znodes }) => znodes,
    ({ path, znodes, bytes: size }) => ({ key: path, what: znode(path), figure: count(znodes), more: bytes(size) }),
  );

/** @param {{ name: string, unit: Content, rows: Row[] }} properties */
function Ranking({ name, unit, rows }) {
  return html`<section class="ranking">
    <header><h2>${name}</h2><small>${unit}</small></header>
    ${rows.length === 0 && html`<p class="nothing">None.</p>`}
    <ol aria-label="${name}: ${several(rows.length, "row")}">
      ${rows.map(
        ({ key, what, figure, more, share }) => html`<li key=${key}>
          <svg class="share" aria-hidden="true"><rect width="${share * 100}%" height="100%" /></svg>
          <span class="what">${what}</span> <small>${more}</small> <strong>${figure}</strong>
        </li>`,
      )}
    </ol>
  </section>`;
}

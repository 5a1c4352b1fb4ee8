// Load view: load, waiting time and limits by tenant, top-level znode and client address.
import { loginIsOpen, useResource } from "./api.js";
import { bytes, count, measure, plural } from "./format.js";
import { html } from "./html.js";
import { ErrorMessage, Loading, PartialResults, UserText, ZnodeLink, useTitle } from "./parts.js";
import { to } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Content } from "./html.js" */
/** @import { Load as Facts, LoadRates, LoadRow, LoadUsage } from "./types.d.ts" */

/** @typedef {[string, (row: LoadRow) => Content]} Column */

export function Load() {
  /** @type {Resource<Facts>} */
  const { data, error, refresh } = useResource("load?limit=12", { everyMs: 2_000 });
  useTitle("Load");
  if (!data) return html`<h1>Load</h1><${Loading} error=${error} refresh=${refresh} />`;
  const { total, tenants, tenant_count } = data;
  const rates = rateColumns(total);
  const some = tenants.length < tenant_count ? ` (${tenants.length} of ${count(tenant_count)})` : "";
  return html`
    <h1>Load</h1>
    <${ErrorMessage} error=${error} refresh=${refresh} hasData />
    <p>
      ${measure(total.reads_per_s)} reads and ${measure(total.writes_per_s)} writes per second.${" "}
      <strong>${total.slowed ? `Slowed: ${count(total.slowed)} of ${plural(total.connections, "connection")}.` : "No client is being slowed."}</strong>
    </p>
    <${PartialResults} list=${data.no_answer} />
    <${Table} title="Tenants${some}" name="Tenant" rows=${tenants} columns=${rates} />
    <${Table} title="Use and limits" name="Tenant" rows=${tenants} columns=${LIMITS} />
    <${Table} title="Top-level znodes" name="Znode" rows=${data.namespaces} columns=${rates} />
    <${Table} title="Client addresses" name="Address" rows=${data.addresses} columns=${rates} />
    <${Table} title="Addresses by znode" name="Client" rows=${data.clients} columns=${rates} />
    ${data.is_redacted && html`<p>Only administrators see client addresses. <button type="button" onClick=${() => loginIsOpen.set(true)}>Log in</button></p>`}
    <p class="note">
      Averages over 5 seconds. Load is the share of the servers' estimated work. Waiting time is summed over the connections; one that waits
      for half of the time counts as slowed.
    </p>
  `;
}

/**
 * @param {LoadRates} total
 * @returns {Column[]}
 */
const rateColumns = (total) => [
  ["Load", (row) => share((100 * row.cost_ms_per_s) / (total.cost_ms_per_s || 1))],
  ["Reads/s", (row) => traffic(row.reads_per_s, row.read_bytes_per_s)],
  ["Writes/s", (row) => traffic(row.writes_per_s, row.write_bytes_per_s)],
  ["Connections", (row) => count(row.connections)],
  ["Waiting, ms/s", waiting],
  ["Refused/s", (row) => html`<span class=${row.refused_per_s ? "tag critical" : ""}>${measure(row.refused_per_s)}</span>`],
];

/** @type {Column[]} */
const LIMITS = [
  ["Weight", ({ limits }) => String(limits?.weight ?? "")],
  ["Sessions", ({ limits }) => usage(limits?.sessions)],
  ["Writes/s", ({ limits }) => usage(limits?.writes_per_s)],
  ["Watches", ({ limits }) => usage(limits?.watches)],
  ["Znodes", ({ limits }) => usage(limits?.znodes)],
  ["Data", ({ limits }) => usage(limits?.bytes, bytes)],
];

/** @param {number} percent */
const share = (percent) =>
  html`<svg class="portion" aria-hidden="true"><rect width="${percent}%" height="100%" /></svg> ${count(percent)} %`;

/**
 * @param {number} requests
 * @param {number} size
 */
const traffic = (requests, size) => html`${measure(requests)} ${size > 0 && html`<small>(${bytes(Math.round(size))}/s)</small>`}`;

/** @param {LoadRates} rates */
function waiting({ share_wait_ms_per_s: forShare, limit_wait_ms_per_s: forLimit, slowed }) {
  const why = forLimit > forShare ? "write limit" : "fair share";
  return html`${count(forShare + forLimit)} ${slowed > 0 && html`<span class="tag warning">${count(slowed)} slowed: ${why}</span>`}`;
}

/** Use from this fraction of its limit is highlighted. */
const NEAR_LIMIT = 0.9;

/** @param {LoadUsage} [usage] */
function usage({ used, limit } = { used: 0 }, format = count) {
  if (limit === undefined) return format(used);
  return html`<span class=${used >= limit * NEAR_LIMIT ? "tag warning" : ""}>${format(used)} of ${format(limit)}</span>`;
}

/** @param {{ row: LoadRow }} properties */
function Origin({ row: { tenant, namespace, address } }) {
  const name = tenant && html`<${UserText} text=${tenant} />`;
  return html`${address && html`<a class="code" href=${to("sessions", { text: address })}>${address}</a>`}${" "}
    ${namespace && html`<${ZnodeLink} path=${namespace} />`} ${address && name ? html`<small>tenant ${name}</small>` : name}`;
}

/** @param {{ title: string, name: string, rows: LoadRow[], columns: Column[] }} properties */
function Table({ title, name, rows, columns }) {
  if (!rows.length) return null;
  return html`<section class="load">
    <h2>${title}</h2>
    <table class="list" aria-label=${title}>
      <thead><tr><th scope="col">${name}</th>${columns.map(([heading]) => html`<th scope="col">${heading}</th>`)}</tr></thead>
      <tbody>
        ${rows.map(
          (row) => html`<tr key=${`${row.tenant} ${row.address} ${row.namespace}`}>
            <th scope="row"><${Origin} row=${row} /></th>
            ${columns.map(([heading, cell]) => html`<td data-name=${heading}>${cell(row)}</td>`)}
          </tr>`,
        )}
      </tbody>
    </table>
  </section>`;
}

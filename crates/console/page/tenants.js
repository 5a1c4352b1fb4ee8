// Tenants view: lists, adds, changes and removes tenants.
import { useState } from "./vendor/hooks.js";
import { address, request, useResource } from "./api.js";
import { bytes, count, plural } from "./format.js";
import { html } from "./html.js";
import { Dialog, ErrorMessage, FormButtons, Loading, UserText, ZnodeLink, onValue, useChange, useTitle } from "./parts.js";
import { changed, go, useRoute } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Tenant, Tenants as Facts } from "./types.d.ts" */
/** @typedef {{ close: () => void, done: () => void }} Closing */

/** @type {[keyof Tenant["used"], string, (amount: number) => string][]} */
const RESOURCES = [
  ["znodes", "Znodes", count],
  ["bytes", "Bytes", bytes],
  ["sessions", "Sessions", count],
  ["watches", "Watches", count],
  ["writes_per_s", "Writes/s", count],
];

export function Tenants() {
  const route = useRoute();
  const [text, after] = [route.parameters.get("text") ?? "", route.parameters.get("after")];
  const [dialog, setDialog] = useState(/** @type {{ form: typeof Edit | typeof Remove, tenant?: Tenant } | undefined} */ (undefined));
  /** @type {Resource<Facts>} */
  const { data, error, refresh } = useResource(address("tenants", { text, after }), { everyMs: 2_000, keep: true });
  useTitle("Tenants");
  if (!data) return html`<h1>Tenants</h1><${Loading} error=${error} refresh=${refresh} />`;
  const { tenants, total, next, may_change } = data;
  const close = () => setDialog(undefined);
  const done = () => {
    close();
    refresh();
  };
  const actions = (/** @type {Tenant} */ tenant) => html`
    <button type="button" class="quiet" onClick=${() => setDialog({ form: Edit, tenant })} aria-label="Change ${tenant.name}">Change…</button>
    <button type="button" class="quiet" onClick=${() => setDialog({ form: Remove, tenant })} aria-label="Remove ${tenant.name}">Remove…</button>`;
  return html`
    <header class="title">
      <h1>Tenants</h1>
      <button type="button" disabled=${!may_change} onClick=${() => setDialog({ form: Edit })}>Add tenant</button>
    </header>
    <p class="lead">${total ? plural(total, "tenant") : "No tenants"}. A tenant is a subtree with its own share of the ensemble and its own limits.</p>
    ${!may_change && html`<p class="note">To change tenants, log in as the super user, or run <code>ostler tenant</code> on a server's machine.</p>`}
    <${ErrorMessage} error=${error} refresh=${refresh} hasData />
    ${
      total > 0 &&
      html`<p><input type="search" aria-label="Search tenants" placeholder="Name or subtree" value=${text}
          onInput=${onValue((value) => go(changed(route, { text: value, after: null }), { replace: true }))} /></p>
        <table class="list tenants">
          <thead><tr>
            ${["Tenant", "Subtree and clients", "Weight", ...RESOURCES.map(([, label]) => label)].map((label) => html`<th scope="col">${label}</th>`)}
            <th><span class="for-readers">Actions</span></th>
          </tr></thead>
          <tbody>${tenants.map((tenant) => html`<tr key=${tenant.name}><${Cells} ...${tenant} /><td>${may_change && actions(tenant)}</td></tr>`)}</tbody>
        </table>
        ${tenants.length === 0 && html`<p class="nothing">No tenant matches.</p>`}
        <p class="entry">
          ${after && html`<a href=${changed(route, { after: null })}>First page</a>`}
          ${next && html`<a href=${changed(route, { after: next })}>Next page</a>`}
        </p>`
    }
    ${dialog && html`<${dialog.form} tenant=${dialog.tenant} close=${close} done=${done} />`}
  `;
}

/** @param {Tenant} tenant */
function Cells({ name, subtree, weight, identities, networks, limits, used, warnings }) {
  return html`
    <th scope="row"><strong>${name}</strong></th>
    <td class="line">
      <${ZnodeLink} path=${subtree} />
      ${[...identities, ...networks].map((client) => html`<div class="code"><${UserText} text=${client} /></div>`)}
      ${warnings.map((warning) => html`<div class="attention"><${UserText} text=${warning} /></div>`)}
    </td>
    <td data-name="Weight">${weight}</td>
    ${RESOURCES.map(([key, label, format]) => {
      const limit = limits[key];
      return html`<td data-name=${label} class=${used[key] >= (limit ?? Infinity) ? "attention" : ""}>
        ${format(used[key])}${limit !== undefined && html`<small> of ${format(limit)}</small>`}
      </td>`;
    })}
  `;
}

/**
 * Sends only the edited fields, which keeps concurrent changes and the limits of an adopted quota.
 * @param {{ tenant?: Tenant } & Closing} properties
 */
function Edit({ tenant, close, done }) {
  const [edits, setEdits] = useState(/** @type {Record<string, string>} */ ({}));
  const bind = (/** @type {string} */ key, /** @type {string | number} */ initial = "") => ({
    value: edits[key] ?? initial,
    onInput: onValue((value) => setEdits((before) => ({ ...before, [key]: value }))),
  });
  const number = (/** @type {string} */ key) => (edits[key] ? Number(edits[key]) : null);
  const lines = (/** @type {string} */ key) => edits[key]?.split("\n").flatMap((line) => line.trim() || []);
  const change = useChange(async () => {
    const body = {
      name: tenant?.name ?? edits.name,
      subtree: edits.subtree,
      weight: number("weight"),
      identities: lines("identities"),
      networks: lines("networks"),
      limits: Object.fromEntries(RESOURCES.filter(([key]) => key in edits).map(([key]) => [key, number(key)])),
    };
    await request("tenants", { method: tenant ? "PUT" : "POST", body });
    done();
  });
  return html`<${Dialog} title=${tenant ? `Change tenant ${tenant.name}` : "Add tenant"} close=${close} isWide>
    <form onSubmit=${change.submit}>
      <div class="entry">
        <label class="field">Name <input required disabled=${Boolean(tenant)} spellcheck=${false} ...${bind("name", tenant?.name)} /></label>
        <label class="field wide">Subtree
          <input class="code" required disabled=${Boolean(tenant)} spellcheck=${false} ...${bind("subtree", tenant?.subtree)} /></label>
        <label class="field">Weight <input type="number" min="1" max="100" required ...${bind("weight", tenant?.weight ?? 1)} /></label>
      </div>
      <div class="entry">
        ${RESOURCES.map(
          ([key, label]) => html`<label class="field">${label}
            <input type="number" min="0" placeholder="No limit" ...${bind(key, tenant?.limits[key])} /></label>`,
        )}
      </div>
      <p class="note">Requests in the subtree belong to the tenant, and so do all requests of the following clients.</p>
      <label class="field">Identities, one per line
        <textarea rows="2" spellcheck=${false} placeholder="sasl:USER, x509:NAME or digest:USER:HASH"
          ...${bind("identities", tenant?.identities.join("\n"))}></textarea></label>
      <label class="field">Networks, one per line
        <textarea rows="2" spellcheck=${false} placeholder="ADDRESS/BITS" ...${bind("networks", tenant?.networks.join("\n"))}></textarea></label>
      <${FormButtons} verb="Save" ...${change} close=${close} />
    </form>
  <//>`;
}

/** @param {{ tenant: Tenant } & Closing} properties */
function Remove({ tenant: { name, subtree }, close, done }) {
  const change = useChange(() => request("tenants", { method: "DELETE", body: { name } }).then(done));
  return html`<${Dialog} title="Remove tenant ${name}?" close=${close}>
    <form onSubmit=${change.submit}>
      <p>Its weight and limits end. Its sessions and the znodes in <code><${UserText} text=${subtree} /></code> are kept.</p>
      <${FormButtons} verb="Remove tenant" isDestructive ...${change} close=${close} />
    </form>
  <//>`;
}

// Znode detail view: data, stat, ACL and watchers.
import { useState } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { Create, Delete, EditAcl, PERMISSIONS, parentOf } from "./changes.js";
import { Data } from "./data.js";
import { Deletion } from "./deletion.js";
import { Edit } from "./edit.js";
import { bytes, count, duration, plural } from "./format.js";
import { History } from "./history.js";
import { html } from "./html.js";
import { Lock } from "./lock.js";
import { Copy, PartialResults, Prose, Timestamp, UserText, ErrorMessage, Loading } from "./parts.js";
import { to, toSession, toZnode } from "./route.js";
import { Vanished } from "./vanished.js";

/** @import { Resource } from "./api.js" */
/** @import { Acl, Watchers as Watching, Znode as Facts } from "./types.d.ts" */

/** @param {{ path: string, changed: () => void }} properties `changed`: called after znodes were created or deleted */
export function Znode({ path, changed }) {
  // A dialog keeps the znode as it was when the dialog opened, so the version check detects concurrent changes.
  const [dialog, setDialog] = useState(/** @type {{ name: string, znode: Facts } | undefined} */ (undefined));
  /** @type {Resource<Facts>} */
  const { data: znode, error, refresh } = useResource(address("znode", { path }), { everyMs: 5_000 });
  const close = () => setDialog(undefined);
  const done = () => {
    close();
    refresh();
  };
  const leave = () => {
    close();
    changed();
  };
  const may = (/** @type {string} */ right) => znode?.may.includes(right) ?? false;
  const action = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string} */ right) => html`
    <button type="button" disabled=${!may(right)} title=${may(right) ? undefined : "Permission denied by the ACL"}
      onClick=${() => znode && setDialog({ name, znode })}>${label}</button>
  `;
  const properties = { znode: dialog?.znode, close, done };
  return html`<article class="znode">
    <header>
      <${Breadcrumbs} path=${path} />
      ${
        znode &&
        html`<div class="actions">
          ${action("edit", "Edit", "write")} ${znode.kind !== "ephemeral" && action("create", "New child", "create")}
          ${path !== "/" && action("delete", "Delete…", "delete")}
        </div>`
      }
    </header>
    <${ErrorMessage} error=${error} hasData=${Boolean(znode)}
      refresh=${refresh}>${error?.code === "no_node" && path !== "/" && html` <a href=${toZnode(parentOf(path))}>Open parent</a>`}<//>
    ${error?.code === "no_node" && html`<${Vanished} path=${path} /><${Deletion} key=${path} path=${path} />`}
    ${!znode && !error && html`<${Loading} />`}
    ${
      znode &&
      html`
        <${Kind} znode=${znode} />
        ${znode.stat?.num_children ? html`<${Lock} key=${path} path=${path} size=${znode.stat.num_children} />` : null}
        <${Data} znode=${znode} />
        <${Stat} znode=${znode} />
        <div class="columns">
          <${AclList} acl=${znode.acl} edit=${may("admin") && (() => setDialog({ name: "acl", znode }))} />
          <${Watchers} path=${path} />
        </div>
      `
    }
    ${(znode || error?.code === "no_node") && html`<${History} path=${path} revision=${`${znode?.stat?.mzxid}-${znode?.stat?.aversion}`} />`}
    ${dialog?.name === "edit" && html`<${Edit} ...${properties} />`} ${dialog?.name === "create" && html`<${Create} ...${properties} done=${leave} />`}
    ${dialog?.name === "delete" && html`<${Delete} ...${properties} done=${leave} />`}
    ${dialog?.name === "acl" && html`<${EditAcl} ...${properties} />`}
  </article>`;
}

/** Breadcrumbs: each component of the path links to its znode. @param {{ path: string }} properties */
function Breadcrumbs({ path }) {
  const names = path === "/" ? [] : path.slice(1).split("/");
  return html`<h2 class="trail code">
    <a href=${toZnode("/")} aria-label="root">/</a>${names.map((name, at) => {
      const whole = `/${names.slice(0, at + 1).join("/")}`;
      const isLast = at === names.length - 1;
      return html`<a href=${toZnode(whole)} aria-current=${isLast ? "page" : undefined}><${UserText} text=${name} />
        </a>${!isLast && html`<wbr />/`}`;
    })}
    ${" "}<${Copy} text=${path} what="path" />
  </h2>`;
}

/** @param {{ znode: Facts }} properties */
function Kind({ znode: { kind, owner, ttl_ms, quota } }) {
  const label = {
    persistent: "",
    ephemeral: html`Ephemeral: owned by session ${owner && html`<a class="code" href=${toSession(owner)}>${owner}</a>`}.`,
    container: "Container: deleted automatically after its last child is deleted.",
    ttl: `TTL: deleted automatically if it has no children and is not modified for ${duration(ttl_ms ?? 0)}.`,
  }[kind];
  return html`
    ${label && html`<p class="kind-of">${label}</p>`}
    ${
      quota &&
      html`<p class="kind-of">Quota of <a class="code" href=${toZnode(quota.path)}><${UserText} text=${quota.path} /></a>:
        ${" "}${part(quota.count, quota.count_limit, count)} znodes, ${part(quota.bytes, quota.byte_limit, bytes)} of data.</p>`
    }
  `;
}

/**
 * @param {number | undefined} used
 * @param {number | undefined} limit
 * @param {(value: number) => string} format
 */
function part(used = 0, limit, format) {
  const label = limit === undefined ? format(used) : `${format(used)} of ${format(limit)}`;
  return limit !== undefined && used >= limit ? html`<strong class="attention">${label}</strong>` : label;
}

/** @param {{ znode: Facts }} properties */
function Stat({ znode: { path, stat } }) {
  if (!stat) return null;
  return html`<dl class="stat">
    <div><dt>Modified</dt><dd><${Timestamp} at=${stat.mtime_ms} /> <small class="code">${stat.mzxid}</small></dd></div>
    <div><dt>Created</dt><dd><${Timestamp} at=${stat.ctime_ms} /> <small class="code">${stat.czxid}</small></dd></div>
    <div><dt>Version</dt><dd>${stat.version} <small>aversion ${stat.aversion}, cversion ${stat.cversion}</small></dd></div>
    <div><dt>Children</dt><dd>${count(stat.num_children)}</dd></div>
    <div><dt>Sessions</dt><dd><a href=${to("sessions", { show: "all", text: path })}>Search for owners of ephemerals</a></dd></div>
  </dl>`;
}

/** @param {{ acl?: Acl[], edit: false | (() => void) }} properties */
function AclList({ acl, edit }) {
  const label = (/** @type {string} */ perms) =>
    PERMISSIONS.every(([letter]) => perms.includes(letter))
      ? "all permissions"
      : PERMISSIONS.filter(([letter]) => perms.includes(letter))
          .map(([, word]) => word)
          .join(", ") || "no permissions";
  return html`<section>
    <header><h3>ACL</h3>${edit && html`<button type="button" class="quiet" onClick=${edit}>Change</button>`}</header>
    ${!acl && html`<p class="nothing">Permission denied: you cannot read this ACL.</p>`}
    <ul class="rows">
      ${acl?.map(
        ({ scheme, id, perms }) => html`<li key=${`${scheme} ${id} ${perms}`}>
          <span class="code"><${UserText} text=${`${scheme}:${id}:${perms}`} /></span>
          <small>${label(perms)}</small>
        </li>`,
      )}
    </ul>
  </section>`;
}

/** @param {{ path: string }} properties */
function Watchers({ path }) {
  /** @type {Resource<Watching>} */
  const { data, error } = useResource(address("znode/watchers", { path, limit: 20 }), { everyMs: 10_000 });
  const left = (data?.total ?? 0) - (data?.watchers.length ?? 0);
  return html`<section>
    <header><h3>${data ? plural(data.total, "watcher") : "Watchers"}</h3></header>
    ${error?.needsLogin ? html`<p class="nothing"><${Prose} text=${error.message} /></p>` : html`<${ErrorMessage} error=${error} hasData />`}
    <ul class="rows">
      ${data?.watchers.map(
        (watcher) => html`<li key=${`${watcher.session} ${watcher.path} ${watcher.kinds}`}>
          <a class="code" href=${toSession(watcher.session)}>${watcher.session}</a>
          <small>
            ${watcher.kinds.join(", ")}
            ${watcher.path !== path && html` from <a class="code" href=${toZnode(watcher.path)}><${UserText} text=${watcher.path} /></a>`}
          </small>
        </li>`,
      )}
    </ul>
    ${left > 0 && html`<p class="nothing">and ${plural(left, "other")}</p>`}
    <${PartialResults} list=${data?.no_answer} />
  </section>`;
}

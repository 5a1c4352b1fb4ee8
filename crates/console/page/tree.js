// Tree view: browse and search znodes.
import { useEffect, useRef, useState } from "./vendor/hooks.js";
import { address, request, useResource } from "./api.js";
import { count, plural } from "./format.js";
import { html } from "./html.js";
import { RadioGroup, UserText, ErrorMessage, Loading, onValue, useChange, useTitle } from "./parts.js";
import { go, to, toZnode, useRoute } from "./route.js";
import { Znode } from "./znode.js";

/** @import { Resource, ApiError } from "./api.js" */
/** @import { Child, Children, Search as Found } from "./types.d.ts" */

const ROWS = 100;

export function Tree() {
  const route = useRoute();
  const path = route.parameters.get("path") || "/";
  const find = route.parameters.get("find") ?? "";
  const within = route.parameters.get("in") ?? "names";
  // Incremented when this page modifies the tree, to reload the branches.
  const [changes, setChanges] = useState(0);
  useTitle(path);
  return html`
    <h1 class="for-readers">Tree</h1>
    <div class="tree-view">
      <nav aria-label="Znodes">
        <${Find} key=${find} path=${path} find=${find} within=${within} />
        ${
          find
            ? html`<${Results} key=${`${find} ${within}`} find=${find} within=${within} selected=${path} />`
            : html`<${Branches} key=${changes} selected=${path} />`
        }
      </nav>
      <${Znode} key=${path} path=${path} changed=${() => setChanges(changes + 1)} />
    </div>
  `;
}

/** @param {{ path: string, find: string, within: string }} properties */
function Find({ path, find, within }) {
  const [text, setText] = useState(find);
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    go(text.startsWith("/") ? toZnode(text) : to("tree", { path, find: text, in: within }));
  };
  const choose = (/** @type {string} */ where) => go(to("tree", { path, find, in: where }));
  return html`<form class="find" role="search" onSubmit=${submit}>
    <input type="search" value=${text} onInput=${onValue(setText)} aria-label="Path to open, or text to search for"
      placeholder="/path or search text" />
    <button type="submit">Search</button>
    ${
      find &&
      html`<div class="tools">
        <${RadioGroup} label="Search in" value=${within} choose=${choose} options=${[
          ["names", "Names"],
          ["data", "Data"],
          ["all", "Both"],
        ]} />
        <a href=${to("tree", { path })}>Back to tree</a>
      </div>`
    }
  </form>`;
}

/** @param {{ find: string, within: string, selected: string }} properties */
function Results({ find, within, selected }) {
  const [state, setState] = useState(
    /** @type {{ found: Found["found"], visited: number, next?: string, isBusy: boolean, error?: ApiError }} */ ({
      found: [],
      visited: 0,
      isBusy: true,
    }),
  );
  const search = async (/** @type {string | undefined} */ after) => {
    setState((old) => ({ ...old, isBusy: true }));
    try {
      /** @type {Found} */
      const answer = await request(address("search", { path: "/", text: find, in: within, limit: ROWS, after }));
      setState((old) => ({
        found: [...old.found, ...answer.found],
        visited: old.visited + answer.visited,
        next: answer.next,
        isBusy: false,
      }));
    } catch (error) {
      setState((old) => ({ ...old, isBusy: false, error: /** @type {ApiError} */ (error) }));
    }
  };
  useEffect(() => void search(undefined), []);
  const { found, visited, next, isBusy, error } = state;
  return html`<div class="results">
    <p class="note" role="status">${plural(found.length, "znode")} found, ${count(visited)} searched${next ? " so far" : ""}</p>
    <ul>
      ${found.map(
        (one) => html`<li key=${`${one.in} ${one.path}`}>
          <a class="code" aria-current=${one.path === selected ? "true" : undefined}
            href=${to("tree", { path: one.path, find, in: within })}><${UserText} text=${one.path} /></a>
        </li>`,
      )}
    </ul>
    <${ErrorMessage} error=${error} />
    ${isBusy ? html`<${Loading} />` : next && html`<button type="button" onClick=${() => search(next)}>Continue search</button>`}
  </div>`;
}

/** @param {string} path */
const ancestors = (path) => {
  const names = path.split("/").slice(1, -1);
  return ["/", ...names.map((_, at) => `/${names.slice(0, at + 1).join("/")}`)];
};

/** @param {{ selected: string }} properties */
function Branches({ selected }) {
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const [open, setOpen] = useState(() => new Set([...ancestors(selected), selected]));
  useEffect(() => setOpen((old) => new Set([...old, ...ancestors(selected), selected])), [selected]);
  const toggle = (/** @type {string} */ path, /** @type {boolean} */ isOpen) =>
    setOpen((old) => {
      const next = new Set(old);
      if (isOpen) next.add(path);
      else next.delete(path);
      return next;
    });
  return html`<ul class="branches" role="tree" aria-label="Znodes" ref=${list}
    onKeyDown=${(/** @type {KeyboardEvent} */ event) => move(event, toggle)}>
    <${Branch} path="/" child=${{ name: "", num_children: 1 }} level=${1} shared=${{ selected, open, toggle }} />
  </ul>`;
}

/** @typedef {{ selected: string, open: Set<string>, toggle: (path: string, isOpen: boolean) => void }} Shared */

/**
 * Handles the standard tree navigation keys: arrows, Home and End.
 * @param {KeyboardEvent} event
 * @param {Shared["toggle"]} toggle
 */
function move(event, toggle) {
  const here = /** @type {HTMLElement | null} */ (/** @type {HTMLElement} */ (event.target).closest("[role=treeitem]"));
  const tree = here?.closest("[role=tree]");
  if (!here || !tree || event.altKey || event.ctrlKey || event.metaKey) return;
  const items = /** @type {HTMLElement[]} */ ([...tree.querySelectorAll("[role=treeitem]")]);
  const at = items.indexOf(here);
  const { path = "/" } = here.dataset;
  const isOpen = here.getAttribute("aria-expanded");
  const parent = here.closest("[role=group]")?.parentElement?.querySelector("[role=treeitem]");
  /** @type {Record<string, () => void>} */
  const keys = {
    ArrowDown: () => items[at + 1]?.focus(),
    ArrowUp: () => items[at - 1]?.focus(),
    Home: () => items[0]?.focus(),
    End: () => items.at(-1)?.focus(),
    ArrowRight: () => (isOpen === "false" ? toggle(path, true) : items[at + 1]?.focus()),
    ArrowLeft: () => (isOpen === "true" ? toggle(path, false) : /** @type {HTMLElement | null} */ (parent)?.focus()),
  };
  const act = keys[event.key];
  if (!act) return;
  event.preventDefault();
  act();
}

/** @param {{ path: string, child: Child, level: number, shared: Shared }} properties */
function Branch({ path, child, level, shared }) {
  const { selected, open, toggle } = shared;
  const { kind = "persistent", num_children: children = 0 } = child;
  const hasChildren = children > 0;
  const isOpen = hasChildren && open.has(path);
  const isSelected = path === selected;
  const item = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    if (isSelected) item.current?.scrollIntoView({ block: "nearest" });
  }, [isSelected]);
  const twist = (/** @type {Event} */ event) => {
    event.preventDefault();
    toggle(path, !isOpen);
  };
  return html`<li role="none">
    <a role="treeitem" ref=${item} data-path=${path} style=${{ "--level": level }} href=${to("tree", { path })}
      tabindex=${isSelected ? 0 : -1}
      aria-level=${level} aria-expanded=${hasChildren ? String(isOpen) : undefined} aria-selected=${String(isSelected)}>
      <span class="twist" aria-hidden="true" onClick=${hasChildren ? twist : undefined}></span>
      <span class="leaf">${path === "/" ? "/" : html`<${UserText} text=${child.name} />`}</span>
      ${kind !== "persistent" && html`<small class="kind">${kind}</small>`}
      ${path !== "/" && hasChildren && html`<small class="number">${count(children)}</small>`}
    </a>
    ${isOpen && html`<${Group} path=${path} level=${level + 1} shared=${shared} />`}
  </li>`;
}

/** @param {{ path: string, level: number, shared: Shared }} properties */
function Group({ path, level, shared }) {
  /** @type {Resource<Children>} */
  const { data, error, refresh } = useResource(address("znode/children", { path, limit: ROWS }));
  const [more, setMore] = useState(/** @type {{ children: Child[], next?: string } | undefined} */ (undefined));
  const next = more ? more.next : data?.next;
  const load = useChange(async () => {
    /** @type {Children} */
    const answer = await request(address("znode/children", { path, limit: ROWS, after: next }));
    setMore({ children: [...(more?.children ?? []), ...answer.children], next: answer.next });
  });
  if (!data) {
    // An ARIA tree may contain only items, so hide the loading indicator from screen readers.
    const waiting = html`<span class="waiting" aria-hidden="true">…</span>`;
    return html`<div class="indented" style=${{ "--level": level }}>${error ? html`<${ErrorMessage} error=${error} refresh=${refresh} />` : waiting}</div>`;
  }
  const children = [...data.children, ...(more?.children ?? [])];
  const below = path === "/" ? "/" : `${path}/`;
  // Show the selected znode even if it is beyond the loaded pages. Assume that it has children until it is expanded.
  const [wanted] = shared.selected.startsWith(below) ? shared.selected.slice(below.length).split("/") : [];
  const isFar = wanted && next && !children.some(({ name }) => name === wanted) && wanted > next;
  const far = { name: wanted ?? "", num_children: 1 };
  return html`<ul role="group">
    ${children.map(
      (child) => html`<${Branch} key=${child.name} path=${below + child.name} child=${child} level=${level} shared=${shared} />`,
    )}
    ${
      next &&
      html`<li role="none" class="indented" style=${{ "--level": level }}>
        <button type="button" class="quiet" onClick=${load.submit}>${count(data.total - children.length)} more</button>
        <${ErrorMessage} error=${load.error} />
      </li>`
    }
    ${isFar && html`<${Branch} path=${below + wanted} child=${far} level=${level} shared=${shared} />`}
  </ul>`;
}

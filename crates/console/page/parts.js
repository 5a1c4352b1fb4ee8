// Components and hooks shared by all views.
import { useEffect, useLayoutEffect, useId, useRef, useState } from "./vendor/hooks.js";
import { loginIsOpen } from "./api.js";
import { fullTimestamp, moment } from "./format.js";
import { html } from "./html.js";
import { currentRoute, toZnode } from "./route.js";

/** @import { ApiError } from "./api.js" */
/** @import { Content } from "./html.js" */
/** @import { NoAnswer } from "./types.d.ts" */

/** Invisible and bidirectional control characters, which are shown as escapes. */
const HIDDEN = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}\u{e000}-\u{f8ff}])/u;
const HIDDEN_OR_PADDING = new RegExp(`(${HIDDEN.source.slice(1, -1)}|^ | $)`, "u");
/** Text in backticks that stands alone. Backticks within a word, as in a path, are not markup. */
const CODE = /(?<=^|[\s(])`([^`\s][^`]*)`(?=$|[\s.,;:)])/g;

/**
 * @param {string} text
 * @param {RegExp} hidden
 */
const escaped = (text, hidden) =>
  text.split(hidden).map((piece, at) => (at % 2 ? html`<span class="hidden-char">${named(piece)}</span>` : piece));

/**
 * Renders user-supplied text verbatim, with invisible characters escaped.
 * @param {{ text: string, isLine?: boolean }} properties `isLine`: the text is preformatted, so spaces at its ends are visible
 */
export function UserText({ text, isLine = false }) {
  return html`<bdi>${escaped(text, isLine ? HIDDEN : HIDDEN_OR_PADDING)}</bdi>`;
}

/**
 * Renders a message of the server, with text in backticks as code.
 * @param {{ text: string, source?: unknown }} properties `source`: the clients' data that the message may quote. Its strings stay verbatim
 */
export function Prose({ text, source }) {
  let masked = text;
  if (text.includes("`")) {
    const quoted = stringsOf(source).filter((string) => string.includes("`") && string.length > 1);
    for (const string of quoted.sort((a, b) => b.length - a.length)) masked = masked.replaceAll(string, "_".repeat(string.length));
  }
  const pieces = [];
  let done = 0;
  for (const { index, 0: span } of masked.matchAll(CODE)) {
    const code = text.slice(index + 1, index + span.length - 1);
    pieces.push(escaped(text.slice(done, index), HIDDEN), html`<code>${escaped(code, HIDDEN)}</code>`);
    done = index + span.length;
  }
  return html`<bdi>${pieces}${escaped(text.slice(done), HIDDEN)}</bdi>`;
}

/**
 * @param {unknown} value
 * @returns {string[]}
 */
function stringsOf(value) {
  if (typeof value === "string") return [value];
  return value && typeof value === "object" ? Object.values(value).flatMap(stringsOf) : [];
}

/** @param {{ path: string }} properties */
export function ZnodeLink({ path }) {
  return html`<a class="code path" href=${toZnode(path)}><${UserText} text=${path} /></a>`;
}

/** @param {string} character */
function named(character) {
  const known = { "\n": "\\n", "\r": "\\r", "\t": "\\t", " ": "\u2423" }[character];
  return known ?? `U+${character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}`;
}

/** @param {{ at: number }} properties */
export function Timestamp({ at }) {
  return html`<time datetime=${new Date(at).toISOString()} title=${fullTimestamp(at)}>${moment(at)}</time>`;
}

/**
 * Status icon. Each level has its own shape as well as its own colour.
 * @param {{ level: string }} properties
 */
export function StatusIcon({ level }) {
  const drawing = {
    ok: html`<circle cx="12" cy="12" r="10" /><path class="cut" d="m7.5 12.4 3 3 6-6.6" />`,
    info: html`<circle cx="12" cy="12" r="5" />`,
    warning: html`<path d="M12 2.2 23 21.5H1z" /><path class="cut" d="M12 9v6m0 2.6v.6" />`,
    critical: html`<path d="M7.8 2h8.4L22 7.8v8.4L16.2 22H7.8L2 16.2V7.8z" /><path class="cut" d="m8.5 8.5 7 7m0-7-7 7" />`,
  }[level];
  return html`<svg class="sign ${level}" viewBox="0 0 24 24" aria-hidden="true">${drawing}</svg>`;
}

/**
 * Shows an error with its remedy, and a button to log in or retry.
 * @param {{ error?: ApiError, refresh?: () => void, hasData?: boolean, children?: Content }} properties `hasData`: the view shows older data,
 *   so the application's banner is enough for a server that does not respond
 */
export function ErrorMessage({ error, refresh, hasData = false, children }) {
  if (!error || (hasData && error.code === "no_contact")) return null;
  // A message may quote the path or the search text of the view.
  const source = [...currentRoute().parameters.values()];
  return html`<div class="trouble" role="alert">
    <p><strong><${Prose} text=${error.message} source=${source} /></strong> ${error.remedy && error.remedy !== "Log in." && html`<${Prose} text=${error.remedy} source=${source} />`} ${children}</p>
    ${error.needsLogin && html`<button type="button" onClick=${() => loginIsOpen.set(true)}>Log in</button>`}
    ${refresh && !error.needsLogin && html`<button type="button" onClick=${refresh}>Retry</button>`}
    ${error.needsLogin && error.message.includes("ostler.admins") && html`<${HowToGetRights} />`}
  </div>`;
}

function HowToGetRights() {
  return html`<details open=${currentRoute().view === "sessions"}>
    <summary>No such user?</summary>
    <p>
      On a server's machine, root or the owner of its data directory can run <code>ostler session list</code>,${" "}
      <code>ostler session explain</code> and <code>ostler events</code> without a login. For this page, add a user or your network to${" "}
      <code>ostler.admins</code> in each <code>zoo.cfg</code>, such as <code>ostler.admins=ip:10.0.0.0/24</code>. The servers reload it
      ${" "}within seconds.
    </p>
  </details>`;
}

/** @param {{ list?: NoAnswer[] }} properties */
export function PartialResults({ list = [] }) {
  if (!list.length) return null;
  const servers = `${list.length > 1 ? "servers" : "server"} ${list.map(({ server }) => server).join(", ")}`;
  const errors = list.map(({ server, error }) => `Server ${server}: ${error}`).join("\n");
  return html`<p class="missing" title=${errors}>May be incomplete: ${servers} did not respond.</p>`;
}

/**
 * Placeholder for data that has not loaded: the error, or a loading message that appears after a delay (style.css).
 * @param {{ error?: ApiError, refresh?: () => void }} properties
 */
export function Loading({ error, refresh }) {
  if (error) return html`<${ErrorMessage} error=${error} refresh=${refresh} />`;
  return html`<p class="waiting" role="status">Loading…</p>`;
}

/** @param {{ text: string, what: string }} properties */
export function Copy({ text, what }) {
  const [isDone, setDone] = useState(false);
  useEffect(() => {
    const timer = isDone ? setTimeout(() => setDone(false), 1_500) : 0;
    return () => clearTimeout(timer);
  }, [isDone]);
  // The clipboard API is available only over HTTPS or on localhost.
  if (!navigator.clipboard) return null;
  const copy = () => navigator.clipboard.writeText(text).then(() => setDone(true));
  return html`<button type="button" class="quiet" onClick=${copy} aria-label="Copy ${what}">${isDone ? "Copied" : "Copy"}</button>`;
}

/**
 * A group of radio buttons.
 * @param {{ label: string, options: [string, string][], value: string, choose: (value: string) => void }} properties
 */
export function RadioGroup({ label, options, value, choose }) {
  const name = useId();
  return html`<fieldset class="choice">
    <legend class="for-readers">${label}</legend>
    ${options.map(
      ([option, label]) =>
        html`<label key=${option}>
          <input type="radio" name=${name} checked=${option === value} onChange=${() => choose(option)} />
          <span>${label}</span>
        </label>`,
    )}
  </fieldset>`;
}

/**
 * A modal dialog.
 * @param {{ title: string, close: () => void, children: Content, isWide?: boolean }} properties
 */
export function Dialog({ title, close, children, isWide = false }) {
  const box = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const isLeaving = useRef(false);
  const heading = useId();
  useLayoutEffect(() => {
    const dialog = box.current;
    dialog?.showModal();
    return () => {
      isLeaving.current = true;
      // Closing restores the previous focus.
      dialog?.close();
    };
  }, []);
  const closed = () => {
    if (isLeaving.current) return;
    close();
    // Browsers close a dialog on the second Escape even if the cancel event was prevented, so reopen it.
    setTimeout(() => isLeaving.current || box.current?.open || box.current?.showModal());
  };
  // The component that opened the dialog decides whether it closes.
  const cancel = (/** @type {Event} */ event) => {
    event.preventDefault();
    close();
  };
  return html`<dialog ref=${box} class=${isWide ? "wide" : ""} aria-labelledby=${heading} onClose=${closed} onCancel=${cancel}>
    <h2 id=${heading}>${title}</h2>
    ${children}
  </dialog>`;
}

/**
 * A form's error message and its cancel and submit buttons.
 * @param {{ verb: string, error?: ApiError, isBusy: boolean, close: () => void, back?: string, isDestructive?: boolean, isReady?: boolean }} properties
 *   `back`: label of the cancel button; if set, the button stays enabled while the request is in flight
 */
export function FormButtons({ verb, error, isBusy, close, back, isDestructive = false, isReady = true }) {
  return html`
    <${ErrorMessage} error=${error} />
    <div class="buttons">
      <button type="button" disabled=${isBusy && !back} onClick=${close}>${back ?? "Cancel"}</button>
      <button type="submit" class=${isDestructive ? "grave" : "main"} disabled=${isBusy || !isReady}>${isBusy ? "Working…" : verb}</button>
    </div>
  `;
}

/**
 * Submits a change and tracks its state. Ignores submissions while one is in flight.
 * @param {() => Promise<unknown>} change
 */
export function useChange(change) {
  const [state, setState] = useState(/** @type {{ isBusy: boolean, error?: ApiError }} */ ({ isBusy: false }));
  /** @param {Event} event */
  const submit = async (event) => {
    event.preventDefault();
    if (state.isBusy) return;
    setState({ isBusy: true });
    try {
      await change();
      setState({ isBusy: false });
    } catch (error) {
      setState({ isBusy: false, error: /** @type {ApiError} */ (error) });
    }
  };
  return { ...state, submit };
}

/**
 * Returns an input handler that passes the field's value to `set`.
 * @param {(value: string) => void} set
 */
export const onValue = (set) => (/** @type {{ currentTarget: { value: string } }} */ event) => set(event.currentTarget.value);

/** @param {string} title of the page, as tabs and bookmarks show it */
export function useTitle(title) {
  useEffect(() => {
    document.title = `${title} · Ostler`;
  }, [title]);
}

/**
 * Tracks the width of an element, for sizing charts.
 * @returns {[import("./vendor/preact.js").RefObject<HTMLElement | null>, number]}
 */
export function useWidth() {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (!element.current) return undefined;
    const observer = new ResizeObserver(([entry]) => setWidth(Math.round(entry?.contentRect.width ?? 0)));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return [element, width];
}

// Application shell: header, navigation and routing.
import { useEffect, useLayoutEffect, useRef, useState } from "./vendor/hooks.js";
import { render } from "./vendor/preact.js";
import { isUnreachable, useResource } from "./api.js";
import { Events } from "./events.js";
import { moment, parseTime, second, zone } from "./format.js";
import { Hot } from "./hot.js";
import { html } from "./html.js";
import { Load } from "./load.js";
import { Login } from "./login.js";
import { Members } from "./members.js";
import { Overview } from "./overview.js";
import { Prose, StatusIcon, Loading, useTitle } from "./parts.js";
import { go, to, toEventsAround, toSession, toZnode, useRoute } from "./route.js";
import { Server } from "./server.js";
import { Session } from "./session.js";
import { Sessions } from "./sessions.js";
import { choice, useStore } from "./store.js";
import { Tenants } from "./tenants.js";
import { Tree } from "./tree.js";

/** @import { Resource } from "./api.js" */
/** @import { Member, Overview as Facts, WhoAmI } from "./types.d.ts" */

/** @type {[string, string][]} */
const VIEWS = [
  ["overview", "Overview"],
  ["events", "Events"],
  ["sessions", "Sessions"],
  ["tree", "Tree"],
  ["load", "Load"],
  ["hot", "Hot spots"],
  ["tenants", "Tenants"],
  ["members", "Members"],
];

const theme = choice("theme", "auto");

function App() {
  const route = useRoute();
  const { view, rest } = route;
  /** @type {Resource<Facts>} */
  const overview = useResource("overview", { everyMs: view === "overview" ? 2_000 : 5_000, isQuick: true });
  /** @type {Resource<WhoAmI>} */
  const { data: user } = useResource("whoami");
  // A proxy in front of a dead server responds with errors.
  const isOutdated = useStore(isUnreachable) || Boolean(overview.error && overview.data);
  // Re-render everything when the time zone changes.
  useStore(zone);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const isFirst = useRef(true);
  // Move the focus before the view is painted, so that it receives early key presses.
  useLayoutEffect(() => {
    if (isFirst.current) isFirst.current = false;
    else main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [view, rest]);
  return html`
    <${Header} view=${view} user=${user} />
    ${isOutdated ? html`<${UnreachableBanner} last=${overview.data} />` : view !== "overview" && html`<${HealthBanner} health=${overview.data?.health} />`}
    <main ref=${main} tabindex="-1" class="${isOutdated ? "old" : ""} view-${VIEWS.some(([name]) => name === view) ? view : "none"}">
      <${View} view=${view} rest=${rest} overview=${overview} isOutdated=${isOutdated} />
    </main>
  `;
}

/** @param {{ view: string, rest: string, overview: Resource<Facts>, isOutdated: boolean }} properties */
function View({ view, rest, overview, isOutdated }) {
  if (view === "overview") {
    if (overview.data) return html`<${Overview} overview=${overview.data} isOutdated=${isOutdated} />`;
    return html`<${Loading} error=${overview.error} refresh=${overview.refresh} />`;
  }
  if (view === "events") return html`<${Events} members=${overview.data?.members} />`;
  if (view === "servers" && rest) return html`<${Server} key=${rest} id=${rest} members=${overview.data?.members} />`;
  if (view === "sessions") return rest ? html`<${Session} key=${rest} id=${rest} />` : html`<${Sessions} />`;
  if (view === "tree") return html`<${Tree} />`;
  if (view === "load") return html`<${Load} />`;
  if (view === "hot") return html`<${Hot} />`;
  if (view === "tenants") return html`<${Tenants} />`;
  if (view === "members") return html`<${Members} />`;
  return html`<${NotFound} />`;
}

function NotFound() {
  useTitle("Page not found");
  return html`<h1>Page not found</h1><p><a href=${to("overview")}>Go to the overview</a></p>`;
}

/** @param {{ health?: Facts["health"] }} properties */
function HealthBanner({ health }) {
  if (!health || health.level === "ok") return null;
  return html`<aside aria-label="Health">
    <a class="health ${health.level}" href=${to("overview")}><${StatusIcon} level=${health.level} /><span><${Prose} text=${health.summary} /></span></a>
  </aside>`;
}

/** @param {{ view: string, user?: WhoAmI }} properties */
function Header({ view, user }) {
  return html`<header class="top">
    <a class="brand" href=${to("overview")}>
      <svg viewBox="0 0 24 24" aria-hidden="true"><path d="M5.2 20.5C3.6 16.8 3 13.6 3 11a9 9 0 0 1 18 0c0 2.6-.6 5.8-2.2 9.5" /></svg
      >Ostler
    </a>
    <nav aria-label="Views">
      ${VIEWS.map(([name, label]) => html`<a key=${name} href=${to(name)} aria-current=${name === view ? "page" : undefined}>${label}</a>`)}
    </nav>
    <${GlobalSearch} isMain=${view === "overview"} />
    <div class="settings"><${Clock} /><${Theme} /><${Login} user=${user} /></div>
  </header>`;
}

/**
 * Returns the route for a znode path, session id, time or search text, as pasted from a log.
 * @param {string} text
 */
function pageOf(text) {
  if (text.startsWith("/")) return toZnode(text);
  if (/^0x[0-9a-f]+$/i.test(text)) return toSession(text.toLowerCase());
  // Some clients log the id of their session as a signed decimal number.
  if (/^-?\d{12,20}$/.test(text)) return toSession(`0x${BigInt.asUintN(64, BigInt(text)).toString(16)}`);
  const time = parseTime(text);
  if (time) return toEventsAround(time.from_ms);
  return to("sessions", { show: "all", text });
}

/** @param {{ isMain: boolean }} properties */
function GlobalSearch({ isMain }) {
  const field = useRef(/** @type {HTMLInputElement | null} */ (null));
  useLayoutEffect(() => {
    const key = (/** @type {KeyboardEvent} */ event) => {
      const isTyping = /** @type {HTMLElement} */ (event.target).closest("input, textarea, dialog");
      if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      field.current?.focus();
    };
    document.addEventListener("keydown", key);
    return () => document.removeEventListener("keydown", key);
  }, []);
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!field.current) return;
    const text = field.current.value.trim();
    field.current.value = "";
    if (text) go(pageOf(text));
  };
  return html`<form class="jump ${isMain ? "main" : ""}" role="search" aria-label="Global search" onSubmit=${submit}>
    <input ref=${field} type="search" spellcheck=${false} autocomplete="off"
      aria-label="Open a session by its id or client, a znode by its path, or the events around a time"
      title="Press / to search" placeholder="Session, client, /path, time" />
  </form>`;
}

function Clock() {
  const [, tick] = useState(0);
  const isUtc = useStore(zone) === "utc";
  useEffect(() => {
    const timer = setInterval(() => document.hidden || tick((times) => times + 1), 1_000);
    return () => clearInterval(timer);
  }, []);
  const label = isUtc ? "UTC" : "local";
  return html`<button type="button" class="quiet clock"
    title="Times are ${isUtc ? "in UTC, as in logs" : "in your local time zone"}. Click for ${isUtc ? "local time" : "UTC"}."
    onClick=${() => zone.set(isUtc ? "local" : "utc")}>${second(Date.now())} ${label}</button>`;
}

function Theme() {
  const now = useStore(theme);
  useEffect(() => {
    if (now === "auto") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = now;
  }, [now]);
  const isDark = now === "dark" || (now === "auto" && matchMedia("(prefers-color-scheme: dark)").matches);
  const next = isDark ? "light" : "dark";
  return html`<button type="button" class="quiet theme" aria-label="Switch to ${next} theme" title="Switch to ${next} theme"
    onClick=${() => theme.set(next)}>
    <svg viewBox="0 0 24 24" aria-hidden="true"><circle cx="12" cy="12" r="8.5" /><path d="M12 3.500a8.5 8.5 0 0 1 0 17z" /></svg>
  </button>`;
}

/**
 * Banner shown while the server is unreachable, with links to the consoles of other servers.
 * @param {{ last?: Facts }} properties
 */
function UnreachableBanner({ last }) {
  const others = (last?.members ?? []).filter(({ id, state }) => id !== last?.server && state !== "unreachable");
  const hosts = new Set(others.map(urlHost));
  const elsewhere = [...hosts].filter((host) => host && !LOCAL.test(host));
  const at = (/** @type {string} */ host) => `${location.protocol}//${host}:${location.port}${location.pathname}${location.hash}`;
  return html`<div class="silence" role="alert">
    <${StatusIcon} level="critical" />
    <p><strong>${last ? `Server ${last.server}, which serves this page,` : "The server of this page"} is not responding.</strong>
      ${last && ` What you see is from ${moment(last.now_ms)}, and the current state is unknown.`} Retrying automatically.
      ${elsewhere.length > 0 && html` Try the console on another server: ${elsewhere.map((host) => html` <a href=${at(host)}>${host}</a>`)}`}
    </p>
  </div>`;
}

/** Returns a member's host as URLs have it. @param {Member} member */
function urlHost({ address, host = "" }) {
  if (address) return address.replace(/:\d+$/, "");
  return host.includes(":") && !host.startsWith("[") ? `[${host}]` : host;
}

/** Loopback and wildcard addresses, which are useless as links in a remote browser. */
const LOCAL = /^(0\.0\.0\.0|\[::1?\]|127\..*|localhost)$/;

render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("page")));

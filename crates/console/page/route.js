// Hash routing. The URL encodes the view's state, so it can be shared: #/sessions?state=ended
import { address } from "./api.js";
import { store, useStore } from "./store.js";

/** @typedef {{ view: string, rest: string, parameters: URLSearchParams }} Route */
/** @typedef {Record<string, string | number | undefined | null>} Parameters */

const here = store(location.hash);
addEventListener("hashchange", () => here.set(location.hash));

/**
 * @param {string} hash
 * @returns {Route}
 */
function read(hash) {
  const [path = "", query = ""] = hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const [view, ...rest] = path.split("/");
  return { view: view || "overview", rest: decode(rest.join("/")), parameters: new URLSearchParams(query) };
}

/** @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @returns {Route} */
export const useRoute = () => read(useStore(here));

/** Returns the current route, for callbacks whose captured route may be stale. */
export const currentRoute = () => read(here.value);

/**
 * @param {string} view
 * @param {Parameters} [parameters]
 */
export function to(view, parameters) {
  return `#/${address(view === "overview" ? "" : view, parameters)
    .replaceAll("%2F", "/")
    .replaceAll("%3A", ":")}`;
}

/**
 * Returns the URL of `route` with some parameters changed.
 * @param {Route} route
 * @param {Parameters} changes
 */
export function changed(route, changes) {
  const rest = route.rest && `/${encodeURIComponent(route.rest)}`;
  return to(route.view + rest, { ...Object.fromEntries(route.parameters), ...changes });
}

/**
 * @param {string} address
 * @param {{ replace?: boolean }} [options] `replace`: replace the current history entry instead of adding one
 */
export function go(address, { replace = false } = {}) {
  if (replace) {
    history.replaceState(null, "", address);
    here.set(location.hash);
  } else {
    location.hash = address;
  }
}

/** @param {string} path may have trailing slashes if the user typed it */
export const toZnode = (path) => to("tree", { path: path.replace(/(.)\/+$/, "$1") });
/** @param {string} session */
export const toSession = (session) => to(`sessions/${encodeURIComponent(session)}`);
/** @param {number} id */
export const toServer = (id) => to(`servers/${id}`);
/**
 * @param {{ from_ms: number, until_ms: number, network?: string }} when
 * @param {Parameters} [filters]
 */
export const toLostSessions = ({ from_ms, until_ms, network }, filters) =>
  to("sessions", { show: "lost", from_ms: Math.floor(from_ms), until_ms: Math.ceil(until_ms), network, ...filters });
/** Returns the URL of the events within ten minutes of a time. @param {number} ms */
export const toEventsAround = (ms) => to("events", { from_ms: ms - 600_000, until_ms: ms + 600_000 });

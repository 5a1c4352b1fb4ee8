// Client for the HTTP API. All network access of the page is in this module.
import { useLayoutEffect, useRef, useState } from "./vendor/hooks.js";
import { store, useStore } from "./store.js";

const base = new URL("../api/v1/", document.baseURI);
/** Request timeout, in ms. Requests between servers time out sooner. */
const REQUEST_TIMEOUT_MS = 15_000;
/** Timeout of a poll that follows a successful one, in ms. It detects a server that hangs. */
const WATCH_TIMEOUT_MS = 6_000;
/** Maximum delay between retries while the server is unreachable, in ms. */
const MAX_RETRY_DELAY_MS = 4_000;

/** Whether the latest request got no response. */
export const isUnreachable = store(false);
/** Incremented on every login and logout, which refetches all resources. */
export const logins = store(0);
export const loginIsOpen = store(false);

/** An error response, or no response at all (`status` 0). */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} message
   * @param {string} [remedy]
   */
  constructor(status, code, message, remedy) {
    super(message);
    this.status = status;
    this.code = code;
    this.remedy = remedy;
  }

  /** Whether a login might help. */
  get needsLogin() {
    return this.code === "login_needed" || this.code === "not_allowed";
  }
}

/**
 * Returns the relative URL of a resource, omitting empty parameters.
 * @param {string} resource
 * @param {Record<string, string | number | boolean | undefined | null>} [parameters]
 */
export function address(resource, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null && value !== "");
  if (!given.length) return resource;
  return `${resource}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
}

/** @param {string} resource */
export const link = (resource) => new URL(resource, base).href;

/**
 * @param {string} resource
 * @param {{ method?: string, body?: unknown, signal?: AbortSignal, timeoutMs?: number }} [options]
 * @returns {Promise<any>}
 */
export async function request(resource, { method = "GET", body, signal, timeoutMs = REQUEST_TIMEOUT_MS } = {}) {
  const isChange = method !== "GET";
  const timeout = AbortSignal.timeout(timeoutMs);
  let response;
  try {
    response = await fetch(new URL(resource, base), {
      method,
      headers: isChange ? { "Content-Type": "application/json" } : {},
      body: isChange ? JSON.stringify(body ?? {}) : null,
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    isUnreachable.set(true);
    throw new ApiError(
      0,
      "no_contact",
      "This server is not responding.",
      isChange ? "The change may or may not have been applied. Check before you retry." : undefined,
    );
  }
  isUnreachable.set(false);
  const result = await response.json().catch(() => undefined);
  if (response.ok && result !== undefined) return result;
  const { code = "unclear", message = `Unexpected response from the server: HTTP ${response.status}.`, remedy } = result?.error ?? {};
  throw new ApiError(response.status, code, message, remedy);
}

/**
 * @template T
 * @typedef {{ data?: T, error?: ApiError, isStale: boolean, refresh: () => void }} Resource
 *   `isStale`: `data` is the response to a previous resource
 */

/**
 * Fetches a resource, and polls it while the page is visible.
 * @template T
 * @param {string | null} resource null: no request is sent
 * @param {{ everyMs?: number, keep?: boolean, isQuick?: boolean }} [options] `keep`: return the previous data until the new resource has
 *   loaded. `isQuick`: a healthy server answers at once
 * @returns {Resource<T>}
 */
export function useResource(resource, { everyMs = 0, keep = false, isQuick = false } = {}) {
  const identity = useStore(logins);
  const [result, setResult] = useState(/** @type {{ to: string | null, data?: T, error?: ApiError }} */ ({ to: null }));
  const fetchNow = useRef(() => {});

  // A layout effect sends the request before the browser paints.
  useLayoutEffect(() => {
    if (resource === null) return undefined;
    const unmounted = new AbortController();
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    let [pause, failures, isFetching, timeoutMs] = [everyMs, 0, false, REQUEST_TIMEOUT_MS];

    const next = async () => {
      clearTimeout(timer);
      if (document.hidden || isFetching) return;
      isFetching = true;
      try {
        const data = await request(resource, { signal: unmounted.signal, timeoutMs });
        if (isQuick) timeoutMs = WATCH_TIMEOUT_MS;
        failures = 0;
        pause = everyMs;
        setResult({ to: resource, data });
      } catch (error) {
        if (unmounted.signal.aborted) return;
        timeoutMs = REQUEST_TIMEOUT_MS;
        const failure = error instanceof ApiError ? error : new ApiError(0, "unclear", String(error));
        // Keep the last data while the server is unavailable. A banner shows its age.
        const isTransient = failure.status === 0 || failure.status >= 500;
        if (isTransient) {
          failures += 1;
          pause = Math.min(Math.max(everyMs, 1_000) * failures, MAX_RETRY_DELAY_MS);
        } else {
          // No need to poll: logging in refetches all resources.
          pause = failure.needsLogin ? 0 : everyMs;
        }
        setResult((old) => ({ to: resource, error: failure, data: isTransient && old.to === resource ? old.data : undefined }));
      } finally {
        isFetching = false;
      }
      if (pause) timer = setTimeout(next, pause);
    };
    fetchNow.current = next;
    document.addEventListener("visibilitychange", next);
    next();
    return () => {
      unmounted.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", next);
    };
  }, [resource, everyMs, identity]);

  const isStale = result.to !== resource;
  const refresh = () => fetchNow.current();
  if (isStale && !keep) return { isStale, refresh };
  return { data: result.data, error: isStale ? undefined : result.error, isStale, refresh };
}

// Formatting of numbers, durations and times.
import { choice } from "./store.js";

/** Display time zone: `utc`, as in logs and CLI output, or `local`. */
export const zone = choice("zone", "utc");

// Intl is avoided because loading it takes as long as loading the rest of the page.

/** @param {number} value */
export const count = (value) => String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ",");

/** Rounds to two significant digits. @param {number} value */
const twoDigits = (value) => (Math.abs(value) < 1e-6 ? "0" : String(Number(value.toPrecision(2))));

/**
 * Formats a measurement: two significant digits below ten, a whole number otherwise.
 * @param {number} value
 */
export const measure = (value) => (Math.abs(value) < 10 ? twoDigits : count)(value);

/**
 * @param {number} value
 * @param {string} one
 */
export const plural = (value, one) => `${count(value)} ${one}${value === 1 ? "" : "s"}`;

/** @param {number} value */
export function bytes(value) {
  if (value < 1024) return `${value} B`;
  const power = Math.min(Math.floor(Math.log(value) / Math.log(1024)), 4);
  return `${measure(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/**
 * `0.3 s`, `12 s`, `4 min 10 s`, `3 h 12 min`, `5 d 2 h`.
 * @param {number} ms
 */
export function duration(ms) {
  if (ms < 10_000) return `${twoDigits(Math.max(ms, 0) / 1000)} s`;
  const seconds = Math.round(ms / 1000);
  /** @type {[number, string, number, string][]} */
  const units = [
    [86_400, "d", 3_600, "h"],
    [3_600, "h", 60, "min"],
    [60, "min", 1, "s"],
  ];
  const unit = units.find(([size]) => seconds >= size);
  if (!unit) return `${seconds} s`;
  const [size, name, part, partName] = unit;
  const rest = Math.floor((seconds % size) / part);
  return `${Math.floor(seconds / size)} ${name}${rest ? ` ${rest} ${partName}` : ""}`;
}

/** Returns the UTC offset of the selected zone at the given time, in minutes. @param {number} ms */
export const utcOffset = (ms) => (zone.value === "utc" ? 0 : -new Date(ms).getTimezoneOffset());

/** Returns a date whose UTC fields show the time in the selected zone. @param {number} ms */
const inZone = (ms) => new Date(ms + utcOffset(ms) * 60_000);

/** @param {number} ms */
export const day = (ms) => {
  const date = inZone(ms);
  return `${date.getUTCDate()} ${MONTHS[date.getUTCMonth()]}`;
};
/** @param {number} ms */
export const minute = (ms) => inZone(ms).toISOString().slice(11, 16);
/** @param {number} ms */
export const second = (ms) => inZone(ms).toISOString().slice(11, 19);

/** Formats a time as `parseTime` reads it, or an invalid one as empty text. @param {number} ms */
export const stamp = (ms) => (Number.isNaN(inZone(ms).getTime()) ? "" : inZone(ms).toISOString().slice(0, 19).replace("T", " "));

/**
 * Parses a time as logs have it. Without a date it is the latest such time, and without `Z` or an offset it is in the selected zone.
 * @param {string} text `03:12`, `03:12:45,120`, `2026-12-27 03:12`, `2026-12-27T03:12:45.120Z`
 * @returns {{ from_ms: number, until_ms: number } | undefined} the minute or second that the text names
 */
export function parseTime(text) {
  const match = /^(?:(\d{4}-\d\d-\d\d)[T ])?(\d\d?):(\d\d)(?::(\d\d)(?:[.,]\d+)?)?(Z|[+-]\d\d:\d\d)?$/.exec(text);
  if (!match) return undefined;
  const [, date, hours = "", minutes, seconds, offset = zone.value === "utc" ? "Z" : ""] = match;
  const on = (/** @type {string} */ day) => Date.parse(`${day}T${hours.padStart(2, "0")}:${minutes}:${seconds ?? "00"}${offset}`);
  const daysAgo = (/** @type {number} */ days) => on(stamp(Date.now() - days * 86_400_000).slice(0, 10));
  // The end of a range may be slightly in the future.
  const from_ms = date ? on(date) : daysAgo(daysAgo(0) > Date.now() + 3_600_000 ? 1 : 0);
  return Number.isNaN(from_ms) ? undefined : { from_ms, until_ms: from_ms + (seconds ? 999 : 59_999) };
}

/** @param {number} ms */
function full(ms) {
  const [date, minutes] = [inZone(ms), utcOffset(ms)];
  const time = date.toISOString().slice(11, 23);
  const hours = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  const name = zone.value === "utc" ? "UTC" : `UTC${minutes < 0 ? "-" : "+"}${hours}`;
  return `${DAYS[date.getUTCDay()]}, ${day(ms)} ${date.getUTCFullYear()}, ${time} ${name}`;
}

const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const DAYS = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

/**
 * Formats the time of day, with the date unless it is today.
 * @param {number} ms
 * @param {(ms: number) => string} [clock]
 */
export function moment(ms, clock = second) {
  return day(ms) === day(Date.now()) ? clock(ms) : `${day(ms)}, ${clock(ms)}`;
}

/** @param {number} ms */
export const fullTimestamp = (ms) => `${full(ms)} · ${duration(Date.now() - ms)} ago`;

/** @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {string} cause a cause as reported by `ostler session explain` */
export const causeLabel = (cause) => CAUSES[cause]?.label ?? cause.replaceAll("_", " ");

/** @param {string} cause */
export const sideOf = (cause) => CAUSES[cause]?.side ?? "other";

/** @type {Record<string, { label: string, side: "client" | "server" | "other" }>} */
const CAUSES = {
  alive: { label: "live", side: "other" },
  silent: { label: "heartbeat overdue", side: "client" },
  disconnected: { label: "disconnected", side: "client" },
  closed_by_client: { label: "closed by its client", side: "other" },
  killed_by_operator: { label: "killed by an operator", side: "other" },
  rebalanced: { label: "not resumed after rebalancing", side: "other" },
  client_silent: { label: "heartbeats stopped", side: "client" },
  client_gone: { label: "client disconnected", side: "client" },
  proxy_gone: { label: "proxy exited", side: "client" },
  proxy_silent: { label: "proxy stopped responding", side: "client" },
  client_or_proxy_gone: { label: "client or proxy disconnected", side: "client" },
  client_or_proxy_silent: { label: "client or proxy stopped responding", side: "client" },
  client_late: { label: "client reconnected too late", side: "client" },
  client_misbehaved: { label: "client error", side: "client" },
  replaced_by_restart: { label: "replaced after its client restarted", side: "other" },
  reply_too_large: { label: "reply too large for the client", side: "client" },
  oversized_request: { label: "request too large", side: "client" },
  slowed: { label: "slowed", side: "client" },
  contested: { label: "used by two clients", side: "client" },
  server_unreachable: { label: "server unreachable", side: "server" },
  server_stalled: { label: "server stalled", side: "server" },
  server_stopped: { label: "server stopped", side: "server" },
  server_cut_off: { label: "server lost quorum", side: "server" },
  server_overloaded: { label: "server out of disk space or memory", side: "server" },
  slow_handshake: { label: "handshake too slow", side: "server" },
  unknown: { label: "unknown", side: "other" },
};

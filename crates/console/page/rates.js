// Charts of the last ten minutes, each with its current value.
import { useEffect, useState } from "./vendor/hooks.js";
import { useResource } from "./api.js";
import { count, measure, second } from "./format.js";
import { html } from "./html.js";
import { Loading, useWidth } from "./parts.js";

/** @import { Resource } from "./api.js" */
/** @import { History, Measured, Overview, ServerHistory } from "./types.d.ts" */

/** @typedef {{ at: number, requests: number | null, writes: number | null, latency: number | null, clients: number | null }} Point */

const WINDOW_MS = 600_000;
const HEIGHT = 56;

/** @param {{ overview: Overview }} properties */
export function Rates({ overview }) {
  /** @type {Resource<History>} */
  const { data, error, refresh } = useResource("history");
  const [points, setPoints] = useState(/** @type {Point[]} */ ([]));
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));

  useEffect(() => {
    if (data) setPoints(aggregate(data));
  }, [data]);
  useEffect(() => {
    if (!data) return;
    const point = now(overview);
    setPoints((old) => {
      const last = old.at(-1)?.at ?? 0;
      return point.at > last + 500 ? [...old.filter(({ at }) => at > point.at - WINDOW_MS), point] : old;
    });
  }, [overview.now_ms]);

  if (!data) return html`<${Loading} error=${error} refresh=${refresh} />`;
  const { rates } = overview;
  const shared = { points, hovered, point: setHovered };
  return html`<div class="rates" onPointerLeave=${() => setHovered(null)}>
    <${Chart} ...${shared} name="Requests" unit="/s" of="requests" format=${measure} />
    <${Chart} ...${shared} name="Writes" unit="/s" of="writes" format=${measure} />
    <${Chart} ...${shared} name="Latency" unit=" ms" of="latency" format=${measure}
      hint=${rates.fsync_p99_ms === undefined ? undefined : `fsync p99 ${measure(rates.fsync_p99_ms)} ms`} />
    <${Chart} ...${shared} name="Clients" unit="" of="clients" format=${count} />
  </div>`;
}

/** @param {(number | null | undefined)[]} values */
const known = (values) => values.filter((value) => typeof value === "number");
/** @param {(number | null | undefined)[]} values */
const sum = (values) => (known(values).length ? known(values).reduce((all, value) => all + value, 0) : null);
/** Maximum, used for the write rate because every server applies every write. @param {(number | null | undefined)[]} values */
const max = (values) => (known(values).length ? Math.max(...known(values)) : null);

/**
 * Returns the mean latency, weighted by request rate.
 * @param {(number | null | undefined)[]} latencies
 * @param {(number | null | undefined)[]} requests
 */
function mean(latencies, requests) {
  let [all, weight] = [0, 0];
  latencies.forEach((latency, at) => {
    if (typeof latency !== "number") return;
    const share = Math.max(requests[at] ?? 0, 1e-9);
    all += latency * share;
    weight += share;
  });
  return weight ? all / weight : null;
}

/**
 * Aggregates the servers' samples into one point per timestamp.
 * @param {History} history
 * @returns {Point[]}
 */
function aggregate({ every_ms, servers }) {
  /** @type {Map<number, { server: ServerHistory, at: number }[]>} */
  const times = new Map();
  for (const server of servers) {
    const length = server.received_per_s?.length ?? 0;
    for (let at = 0; at < length; at += 1) {
      const time = Math.round((server.until_ms - (length - 1 - at) * every_ms) / every_ms) * every_ms;
      times.set(time, [...(times.get(time) ?? []), { server, at }]);
    }
  }
  return [...times.keys()]
    .sort((a, b) => a - b)
    .map((at) => {
      const rows = times.get(at) ?? [];
      const all = (/** @type {"received_per_s" | "transactions_per_s" | "latency_avg_ms" | "connections"} */ name) =>
        rows.map((row) => /** @type {Measured | undefined} */ (row.server[name])?.[row.at]);
      const requests = all("received_per_s");
      return {
        at,
        requests: sum(requests),
        writes: max(all("transactions_per_s")),
        latency: mean(all("latency_avg_ms"), requests),
        clients: sum(all("connections")),
      };
    });
}

/**
 * @param {Overview} overview
 * @returns {Point}
 */
function now({ now_ms, rates, members }) {
  return {
    at: now_ms,
    requests: rates.received_per_s ?? null,
    writes: rates.transactions_per_s ?? null,
    latency: rates.latency_avg_ms ?? null,
    clients: sum(members.map(({ connections }) => connections)),
  };
}

/**
 * @param {{ name: string, unit: string, of: Exclude<keyof Point, "at">, format: (value: number) => string, hint?: string,
 *   points: Point[], hovered: number | null, point: (at: number | null) => void }} properties
 */
function Chart({ name, unit, of, format, hint, points, hovered, point }) {
  const [box, width] = useWidth();
  const values = points.map((some) => some[of]);
  const [from, until] = [points[0]?.at ?? 0, points.at(-1)?.at ?? 1];
  const highest = Math.max(...known(values), 0);
  const top = Math.max(highest, 1e-9) * 1.08;
  const x = (/** @type {number} */ at) => ((at - from) / Math.max(until - from, 1)) * width;
  const y = (/** @type {number} */ value) => HEIGHT - 1 - (value / top) * (HEIGHT - 6);
  const at = hovered === null ? -1 : points.findLastIndex((some) => some.at <= hovered);
  const shown = (at < 0 ? known(values).at(-1) : values[at]) ?? null;
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const follow = (event) => {
    const place = (event.clientX - event.currentTarget.getBoundingClientRect().left) / width;
    point(from + place * (until - from));
  };
  const lines = segments(points, of).map((part) => part.map(([time, value]) => `${x(time).toFixed(1)} ${y(value).toFixed(1)}`));
  return html`<figure class="curve" ref=${box} onPointerMove=${follow}>
    <figcaption>
      <span>${name}</span>
      <strong>${shown === null ? "–" : format(shown)}<small>${unit}</small></strong>
      <small class="hint">${at >= 0 ? second(points[at]?.at ?? 0) : (hint ?? `max ${format(highest)}`)}</small>
    </figcaption>
    ${
      width > 0 &&
      html`<svg width=${width} height=${HEIGHT} aria-hidden="true">
        ${lines.map((part) => {
          const line = `M${part.join("L")}`;
          return html`<path class="area" d="${line}V${HEIGHT}H${part[0]?.split(" ")[0]}z" /><path class="line" d=${line} />`;
        })}
        ${at >= 0 && html`<path class="cross" d="M${x(points[at]?.at ?? 0)} 0V${HEIGHT}" />`}
      </svg>`
    }
  </figure>`;
}

/**
 * Splits a series into segments at missing values.
 * @param {Point[]} points
 * @param {Exclude<keyof Point, "at">} of
 */
function segments(points, of) {
  /** @type {[number, number][][]} */
  const parts = [[]];
  for (const point of points) {
    const value = point[of];
    if (value === null) parts.push([]);
    else parts.at(-1)?.push([point.at, value]);
  }
  return parts.filter((part) => part.length > 1);
}

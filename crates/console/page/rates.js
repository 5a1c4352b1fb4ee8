// Charts of the last ten minutes, with one line per server and marks for events.
import { useState } from "./vendor/hooks.js";
import { useResource } from "./api.js";
import { TimeAxis, ValueAxis, roundUp, xOf } from "./chart.js";
import { ADVANCE_WARNINGS, endOf, kindLabel } from "./event.js";
import { count, measure, second } from "./format.js";
import { html } from "./html.js";
import { Loading, PartialResults, useWidth } from "./parts.js";

/** @import { Resource } from "./api.js" */
/** @import { Plot } from "./chart.js" */
/** @import { EnsembleEvent, History, Metric, ServerHistory } from "./types.d.ts" */

/** @typedef {(metric: Metric) => (number | null)[]} Samples The values of a metric at one time, one per server */
/** @typedef {{ name: string, unit: string, metric: Metric, least: number, total: (samples: Samples) => number | null }} Measure */

const WINDOW_MS = 600_000;
/** A shorter history, as of a new ensemble, is stretched over the chart down to this length. */
const MIN_WINDOW_MS = 120_000;
const HEIGHT = 96;
const LEVELS = ["info", "warning", "critical"];
/** Number of line colours in style.css. */
const COLOURS = 7;

/** `least` is the minimum of the value axis. @type {Measure[]} */
const MEASURES = [
  { name: "Requests", unit: "per second", metric: "received_per_s", least: 2, total: (of) => sum(of("received_per_s")) },
  // Every server applies every write.
  { name: "Writes", unit: "per second", metric: "transactions_per_s", least: 2, total: (of) => max(of("transactions_per_s")) },
  { name: "Latency", unit: "ms", metric: "latency_avg_ms", least: 1, total: (of) => mean(of("latency_avg_ms"), of("received_per_s")) },
  { name: "Clients", unit: "connections", metric: "connections", least: 2, total: (of) => sum(of("connections")) },
];

/** @param {{ events?: EnsembleEvent[], server?: number }} properties `server`: draw only this server */
export function Rates({ events = [], server }) {
  /** @type {Resource<History>} */
  const { data, error, refresh } = useResource("history", { everyMs: 4_000 });
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));
  if (!data) return html`<${Loading} error=${error} refresh=${refresh} />`;
  const { every_ms: every } = data;
  const all = data.servers.toSorted((a, b) => a.server - b.server);
  const lines = all
    .map((history, at) => ({ history, colour: at % COLOURS }))
    .filter((line) => (server ?? line.history.server) === line.history.server);
  const now = Math.max(...all.map(({ until_ms }) => until_ms));
  const oldest = Math.min(...all.map(({ until_ms, connections = [] }) => until_ms - connections.length * every));
  const from = Math.max(now - WINDOW_MS, Math.min(oldest, now - MIN_WINDOW_MS));
  const marks = events.filter(
    (event) =>
      endOf(event, now) >= from &&
      !ADVANCE_WARNINGS.includes(event.kind) &&
      (event.level !== "info" || event.kind === "leader_elected" || event.until_ms || event.is_ongoing),
  );
  const at = hovered ?? now;
  const under = hovered === null ? [] : marks.filter((event) => event.at_ms - 3 * every <= at && at <= endOf(event, now) + 3 * every);
  const shared = { lines, every, from, until: now, marks, at, isHovered: hovered !== null, hover: setHovered };
  return html`
    <div class="rates" onPointerLeave=${() => setHovered(null)}>
      ${MEASURES.map((it) => html`<${Chart} key=${it.metric} measure=${it} ...${shared} />`)}
    </div>
    <p class="legend">
      ${lines.length > 1 && lines.map(({ history, colour }) => html`<span><span class="key line-${colour}"></span> server ${history.server}</span>`)}
      ${
        hovered === null
          ? LEVELS.map((level) => {
              const names = kindsOf(marks.filter((event) => event.level === level));
              return names && html`<span><span class="key mark ${level}"></span> ${names}</span>`;
            })
          : html`<span><b>${second(at)}</b> ${kindsOf(under)}</span>`
      }
    </p>
    <${PartialResults} list=${data.no_answer?.filter((silent) => !all.some(({ server }) => server === silent.server))} />
  `;
}

/** @param {EnsembleEvent[]} events */
const kindsOf = (events) => [...new Set(events.map(({ kind }) => kindLabel(kind).toLowerCase()))].join(", ");

/**
 * @param {ServerHistory} history
 * @param {Metric} metric
 * @param {number} every
 * @returns {[number, number | null][]} times and values
 */
const points = (history, metric, every) =>
  (history[metric] ?? []).map((value, at, all) => [history.until_ms - (all.length - 1 - at) * every, value]);

/** @param {(number | null)[]} values */
const known = (values) => values.filter((value) => value !== null);
/** @param {(number | null)[]} values */
const sum = (values) => (known(values).length ? known(values).reduce((all, value) => all + value, 0) : null);
/** @param {(number | null)[]} values */
const max = (values) => (known(values).length ? Math.max(...known(values)) : null);

/**
 * Returns the mean latency, weighted by request rate.
 * @param {(number | null)[]} latencies
 * @param {(number | null)[]} requests
 */
function mean(latencies, requests) {
  let [all, weight] = [0, 0];
  latencies.forEach((latency, at) => {
    if (latency === null) return;
    const share = Math.max(requests[at] ?? 0, 1e-9);
    all += latency * share;
    weight += share;
  });
  return weight ? all / weight : null;
}

/**
 * @param {{ measure: Measure, lines: { history: ServerHistory, colour: number }[], every: number, from: number, until: number,
 *   marks: EnsembleEvent[], at: number, isHovered: boolean, hover: (at: number) => void }} properties `at`: the time of the caption's value
 */
function Chart({ measure: { name, unit, metric, least, total }, lines, every, from, until, marks, at, isHovered, hover }) {
  const [box, width] = useWidth();
  /** @type {Plot} */
  const plot = { from, until, left: 40, right: width, top: 9, floor: HEIGHT - 20 };
  const series = lines.map(({ history }) => points(history, metric, every).filter(([time]) => time >= from));
  const most = roundUp(Math.max(max(series.flat().map(([, value]) => value)) ?? 0, least));
  const shown = total((wanted) =>
    lines.map(({ history }) => {
      const values = history[wanted] ?? [];
      return values[values.length - 1 - Math.round((history.until_ms - at) / every)] ?? null;
    }),
  );
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const follow = (event) => {
    const place = (event.clientX - event.currentTarget.getBoundingClientRect().left - plot.left) / (plot.right - plot.left);
    hover(Math.round((from + Math.max(place, 0) * (until - from)) / every) * every);
  };
  return html`<figure class="curve" ref=${box} onPointerMove=${follow}>
    <figcaption>
      <span>${name} <small>${unit}</small></span>
      <strong>${lines.length > 1 && html`<small>ensemble </small>`}${shown === null ? "–" : (metric === "connections" ? count : measure)(shown)}</strong>
    </figcaption>
    <svg width="100%" height=${HEIGHT} aria-hidden="true">
      ${
        width > 0 &&
        html`
          <${Marks} events=${marks} plot=${plot} />
          <${TimeAxis} plot=${plot} /><${ValueAxis} plot=${plot} most=${most} />
          ${series.map((some, line) => html`<path class="line line-${lines[line]?.colour}" d=${pathOf(some, plot, most)} />`)}
          ${isHovered && html`<path class="cross" d="M${xOf(plot, at)} 0V${plot.floor}" />`}
        `
      }
    </svg>
  </figure>`;
}

/** Draws each event as a bar above the plot and a band behind it. @param {{ events: EnsembleEvent[], plot: Plot }} properties */
function Marks({ events, plot }) {
  const ordered = LEVELS.flatMap((level) => events.filter((event) => event.level === level));
  const rectangles = (/** @type {number} */ y, /** @type {number} */ height) =>
    ordered.map((event) => {
      const x = xOf(plot, event.at_ms);
      return html`<rect class="mark ${event.level}" x=${x} y=${y} width=${Math.max(xOf(plot, endOf(event, plot.until)) - x, 2)} height=${height} />`;
    });
  return html`<g class="bands">${rectangles(plot.top, plot.floor - plot.top)}</g><g>${rectangles(plot.top - 5, 5)}</g>`;
}

/**
 * Returns an SVG path that is interrupted at missing values.
 * @param {[number, number | null][]} series
 * @param {Plot} plot
 * @param {number} most
 */
function pathOf(series, plot, most) {
  const step = (/** @type {[number, number | null]} */ [time, value], /** @type {number} */ at) => {
    if (value === null) return "";
    const place = `${xOf(plot, time).toFixed(1)} ${(plot.floor - (value / most) * (plot.floor - plot.top)).toFixed(1)}`;
    // `h0` draws a sample without neighbours as a dot.
    return (series[at - 1]?.[1] ?? null) === null ? `M${place}h0` : `L${place}`;
  };
  return series.map(step).join("");
}

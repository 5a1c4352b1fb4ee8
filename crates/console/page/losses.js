// Chart of lost sessions by time and cause.
import { useState } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { TimeAxis, ValueAxis, roundUp, xOf } from "./chart.js";
import { causeLabel, count, duration, minute, moment, plural, sideOf } from "./format.js";
import { html } from "./html.js";
import { RadioGroup, PartialResults, Loading, useWidth } from "./parts.js";
import { SPANS, startOfLast } from "./period.js";
import { go, to, toLostSessions } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Plot } from "./chart.js" */
/** @import { Losses as Lost } from "./types.d.ts" */

const HEIGHT = 132;
/** Minimum of the vertical scale, so that a few losses do not draw a tall bar. */
const MIN_SCALE = 20;
const SIDES = /** @type {const} */ (["server", "client", "other"]);
const SIDE_NAMES = { server: "server fault", client: "client or network fault", other: "other or unknown causes" };

export function Losses() {
  const [hours, setHours] = useState("24");
  /** @type {Resource<Lost>} */
  const { data: losses, error, refresh } = useResource(address("losses", { from_ms: startOfLast(hours) }), { everyMs: 10_000, keep: true });
  const span = SPANS.find(([value]) => value === hours)?.[2] ?? "";
  if (!losses) {
    return html`<section class="losses">
      <h2>Lost sessions</h2>
      <${Loading} error=${error} refresh=${refresh} />
    </section>`;
  }
  const { total } = losses;
  return html`<section class="losses" aria-label="Lost sessions">
    <header>
      <h2>${total ? plural(total, "session") : "No sessions"} lost in the last ${span}</h2>
      ${
        total > 0 &&
        html`<a href=${toLostSessions(losses)}>List them</a>
          <a href=${to("events", { kind: "sessions_lost", hours })}>Causes and recovery</a>`
      }
      <${RadioGroup} label="Time range" options=${SPANS} value=${hours} choose=${setHours} />
    </header>
    ${total > 0 && html`<${Bars} losses=${losses} />`}
    <${PartialResults} list=${losses.no_answer} />
  </section>`;
}

/** @param {{ losses: Lost }} properties */
function Bars({ losses }) {
  const [box, width] = useWidth();
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));
  const { from_ms, until_ms, every_ms, points, known_since_ms = 0 } = losses;
  /** @type {Plot} */
  const plot = { from: from_ms, until: until_ms, left: 40, right: width - 8, top: 26, floor: HEIGHT - 22 };
  const x = (/** @type {number} */ ms) => xOf(plot, ms);
  const sums = points.map(({ causes }) => Object.values(causes).reduce((sum, number) => sum + number, 0));
  const most = roundUp(Math.max(...sums, MIN_SCALE));
  const { floor } = plot;
  const plotHeight = floor - plot.top;
  const column = Math.max(x(from_ms + every_ms) - plot.left - 1, 2.5);
  const shown = hovered === null ? undefined : points[hovered];
  const sides = SIDES.filter((side) => points.some(({ causes }) => Object.keys(causes).some((cause) => sideOf(cause) === side)));

  const bars = points.map(({ at_ms, causes }, at) => {
    let height = 0;
    const pieces = SIDES.map((side) => {
      const number = Object.entries(causes).reduce((sum, [cause, some]) => sum + (sideOf(cause) === side ? some : 0), 0);
      if (!number) return null;
      const size = Math.max((number / most) * plotHeight, 2);
      height += size;
      return html`<rect class=${side} x=${x(at_ms)} y=${floor - height} width=${column} height=${size} />`;
    });
    const open = () => go(toLostSessions({ from_ms: at_ms, until_ms: at_ms + every_ms }));
    return html`<g key=${at_ms} class="bar" onPointerEnter=${() => setHovered(at)} onClick=${open}>
      <rect class="reach" x=${x(at_ms) - 2} y="0" width=${column + 4} height=${floor} />${pieces}
    </g>`;
  });

  return html`<figure class="bars" ref=${box} onPointerLeave=${() => setHovered(null)}>
    ${
      width > 0 &&
      html`<svg width=${width} height=${HEIGHT} aria-hidden="true">
        ${known_since_ms > from_ms && html`<${NoData} plot=${plot} until=${known_since_ms} />`}
        <${TimeAxis} plot=${plot} /><${ValueAxis} plot=${plot} most=${most} />
        ${bars} ${labels(losses, sums, x, width, (sum) => floor - Math.max((sum / most) * plotHeight, 2))}
      </svg>`
    }
    <figcaption class="legend">
      <span>Sessions lost per ${duration(every_ms)}</span>
      ${
        shown
          ? html`<span><b>${moment(shown.at_ms, minute)}–${minute(shown.at_ms + every_ms)}</b> ${causesOf(shown.causes)}</span>`
          : sides.map((side) => html`<span><span class="side ${side}"></span> ${SIDE_NAMES[side]}</span>`)
      }
    </figcaption>
  </figure>`;
}

/** @param {Record<string, number>} causes */
const causesOf = (causes) =>
  Object.entries(causes)
    .sort(([, a], [, b]) => b - a)
    .map(([cause, number]) => `${count(number)} ${causeLabel(cause)}`)
    .join(", ");

/** @param {{ plot: Plot, until: number }} properties */
function NoData({ plot, until }) {
  const width = xOf(plot, until) - plot.left;
  return html`<g class="unknown">
    <rect x=${plot.left} y=${plot.top} width=${width} height=${plot.floor - plot.top} />
    ${width > 170 && html`<text x=${plot.left + 8} y=${plot.top + 18}>no data for this period</text>`}
  </g>`;
}

/**
 * Labels the tallest bars with their count and time, skipping labels that would overlap.
 * @param {Lost} losses
 * @param {number[]} sums
 * @param {(ms: number) => number} x
 * @param {number} width
 * @param {(sum: number) => number} top
 */
function labels({ points, events, every_ms }, sums, x, width, top) {
  const [LABEL_WIDTH, MIN_LABELLED] = [118, 10];
  /** @type {number[]} */
  const taken = [];
  const order = sums.map((_, at) => at).sort((a, b) => (sums[b] ?? 0) - (sums[a] ?? 0));
  return order.slice(0, 6).map((at) => {
    const [sum = 0, begin = 0] = [sums[at], points[at]?.at_ms];
    const middle = x(begin + every_ms / 2);
    if (sum < MIN_LABELLED || taken.some((other) => Math.abs(other - middle) < LABEL_WIDTH)) return null;
    taken.push(middle);
    const event = events.find(({ from_ms, until_ms }) => until_ms >= begin && from_ms < begin + every_ms);
    const anchor = middle < LABEL_WIDTH / 2 ? "start" : middle > width - LABEL_WIDTH / 2 ? "end" : "middle";
    const text = `${event ? minute(Math.max(event.from_ms, begin)) : minute(begin)}`;
    return html`<text class="label" x=${middle} y=${top(sum) - 8} text-anchor=${anchor}>
      <tspan class="strong">${count(sum)}</tspan> at ${text}
    </text>`;
  });
}

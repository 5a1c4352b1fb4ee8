// Scales and axes shared by the charts.
import { count, day, minute, second, utcOffset } from "./format.js";
import { html } from "./html.js";

/** @typedef {{ from: number, until: number, left: number, right: number, top: number, floor: number }} Plot A time range and its pixels */

const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000];
const STEPS = [
  ...[1, 5, 15, 30].map((seconds) => seconds * SECOND),
  ...[1, 2, 3, 5, 10, 15, 30].map((minutes) => minutes * MINUTE),
  ...[1, 2, 3, 6, 12].map((hours) => hours * HOUR),
  DAY,
];

/**
 * Returns the horizontal position of a time, limited to the plot.
 * @param {Plot} plot
 * @param {number} ms
 */
export const xOf = ({ from, until, left, right }, ms) => left + Math.min(Math.max((ms - from) / (until - from), 0), 1) * (right - left);

/**
 * Returns the smallest round number that is at least `value` and has a round half.
 * @param {number} value positive
 */
export function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return Number((([1, 2, 3, 4, 6, 8].find((digit) => digit * power >= value) ?? 10) * power).toPrecision(2));
}

/** @param {{ plot: Plot }} properties */
export function TimeAxis({ plot }) {
  const { from, until, left, right, top, floor } = plot;
  const fits = (/** @type {number} */ step) => (step / (until - from)) * (right - left) >= (step < MINUTE ? 64 : 50);
  const step = STEPS.find(fits) ?? Math.ceil((until - from) / 4 / DAY) * DAY;
  const shift = utcOffset(until) * MINUTE;
  const ticks = [];
  for (let at = Math.ceil((from + shift) / step) * step - shift; at <= until; at += step) {
    const text = step < MINUTE ? second(at) : step >= HOUR && minute(at) === "00:00" ? day(at) : minute(at);
    const x = xOf(plot, at);
    const isInside = right - x >= text.length * 3.6;
    ticks.push(html`<path d="M${x} ${top}V${floor + 4}" />${isInside && html`<text x=${x} y=${floor + 17}>${text}</text>`}`);
  }
  return html`<g class="axis time">${ticks}<path class="ground" d="M${left} ${floor + 0.5}H${right}" /></g>`;
}

/** @param {{ plot: Plot, most: number }} properties `most`: the value at the top of the plot */
export function ValueAxis({ plot: { left, right, top, floor }, most }) {
  return html`<g class="axis value">
    ${[0, 0.5, 1].map((share) => {
      const y = Math.round(floor - share * (floor - top)) + 0.5;
      return html`${share > 0 && html`<path d="M${left} ${y}H${right}" />`}<text x=${left - 6} y=${y + 4}>${short(most * share, most)}</text>`;
    })}
  </g>`;
}

/**
 * @param {number} value
 * @param {number} most the largest label of the axis, which determines the unit of all
 */
function short(value, most) {
  if (value && most >= 1e6) return `${value / 1e6}M`;
  if (value && most >= 1e4) return `${value / 1e3}k`;
  return value >= 1e3 ? count(value) : String(value);
}

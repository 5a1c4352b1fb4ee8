// Choice of a time range.
import { parseTime, stamp } from "./format.js";
import { html } from "./html.js";

/** @import { Parameters, Route } from "./route.js" */

/** Time ranges that end now: hours, selector label, and wording in a sentence. @type {[string, string, string][]} */
export const SPANS = [
  ["1", "1 h", "hour"],
  ["6", "6 h", "6 hours"],
  ["24", "24 h", "24 hours"],
  ["72", "3 days", "3 days"],
];

/**
 * Returns `from_ms` for the last hours, or undefined for the API's default range, so that all consoles send the same request.
 * @param {string} hours
 */
export function startOfLast(hours) {
  if (hours === "24" || !(Number(hours) > 0)) return undefined;
  return Math.floor((Date.now() - Number(hours) * 3_600_000) / 60_000) * 60_000;
}

/**
 * Fields for the URL parameters `from_ms` and `until_ms`.
 * @param {{ route: Route, first: string, set: (changes: Parameters) => void }} properties `first`: label of the first field
 */
export function Period({ route, first, set }) {
  const field = (/** @type {string} */ name, /** @type {string} */ label) => {
    const given = stamp(Number(route.parameters.get(name) || NaN));
    const read = (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget: input }) => {
      const text = input.value.trim();
      const time = parseTime(text);
      input.setCustomValidity(text && !time ? "Enter a time such as 03:12, 03:12:45 or 2026-12-27 03:12." : "");
      if (input.reportValidity()) set({ [name]: name === "from_ms" ? time?.from_ms : time?.until_ms });
    };
    // The field is uncontrolled, because polling renders it again while the user types.
    return html`<label key=${`${name} ${given}`}>${label}
      <input defaultValue=${given} placeholder="hh:mm" spellcheck=${false} autocomplete="off" onChange=${read} />
    </label>`;
  };
  return html`<div class="period">${[field("from_ms", first), field("until_ms", "to")]}</div>`;
}

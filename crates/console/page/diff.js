// Shows the lines in which two texts differ.
import { diffArrays } from "./vendor/diff-array.js";
import { useLayoutEffect, useMemo, useRef } from "./vendor/hooks.js";
import { plural } from "./format.js";
import { html } from "./html.js";
import { UserText } from "./parts.js";

/** @typedef {{ sign: " " | "-" | "+", text: string }} Line */

/** Number of unchanged lines shown on each side of a change. */
const CONTEXT = 3;
/** Limits on the search that aligns the lines, which blocks the page. Beyond them, all lines between the common ends count as replaced. */
const LIMITS = { maxEditLength: 3_000, timeout: 2_000 };

/** Takes the focus, so that the keyboard scrolls it and a second Enter does not submit a form. @param {{ before: string, after: string }} properties */
export function Diff({ before, after }) {
  const lines = useMemo(() => compare(before.split("\n"), after.split("\n")), [before, after]);
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => box.current?.focus(), []);
  const isShown = (/** @type {number} */ at) => lines.slice(Math.max(at - CONTEXT, 0), at + CONTEXT + 1).some(({ sign }) => sign !== " ");
  let skipped = 0;
  const shown = lines.map(({ sign, text }, at) => {
    if (!isShown(at)) {
      skipped += 1;
      return (at + 1 === lines.length || isShown(at + 1)) && html`<span class="note">… ${plural(skipped, "unchanged line")}</span>`;
    }
    skipped = 0;
    if (sign === " ") return html`<span>${"  "}<${UserText} text=${text} isLine /></span>`;
    return html`<${sign === "-" ? "del" : "ins"}>${`${sign} `}${marked(text, counterpart(lines, at))}<//>`;
  });
  return html`<pre ref=${box} class="data diff" tabindex="0" role="group" aria-label="Changes">${shown}</pre>`;
}

/**
 * Returns the lengths of the common start and of the common end, which do not overlap.
 * @param {string[]} a
 * @param {string[]} b
 * @returns {[number, number]}
 */
function commonEnds(a, b) {
  const most = Math.min(a.length, b.length);
  let [start, end] = [0, 0];
  while (start < most && a[start] === b[start]) start += 1;
  while (start + end < most && a.at(-1 - end) === b.at(-1 - end)) end += 1;
  return [start, end];
}

/**
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Line[]}
 */
function compare(before, after) {
  const [start, end] = commonEnds(before, after);
  const [a, b] = [before.slice(start, before.length - end), after.slice(start, after.length - end)];
  /** @type {(sign: Line["sign"]) => (text: string) => Line} */
  const signed = (sign) => (text) => ({ sign, text });
  const aligned = diffArrays(a, b, LIMITS)?.flatMap(({ added, removed, value }) => value.map(signed(added ? "+" : removed ? "-" : " ")));
  const changed = aligned ?? [...a.map(signed("-")), ...b.map(signed("+"))];
  return [...before.slice(0, start).map(signed(" ")), ...changed, ...before.slice(before.length - end).map(signed(" "))];
}

/** Returns the other version of a line that has been replaced on its own. @param {Line[]} lines @param {number} at */
function counterpart(lines, at) {
  const first = lines[at]?.sign === "-" ? at : at - 1;
  const signs = [-1, 0, 1, 2].map((offset) => lines[first + offset]?.sign ?? " ").join("");
  return signs === " -+ " ? lines[first === at ? at + 1 : first]?.text : undefined;
}

/** Highlights the part of a line that differs from its other version. @param {string} text @param {string | undefined} other */
function marked(text, other) {
  if (other === undefined) return html`<${UserText} text=${text} isLine />`;
  const characters = [...text];
  const [start, end] = commonEnds(characters, [...other]);
  const part = (/** @type {number} */ from, /** @type {number} */ to) =>
    html`<${UserText} text=${characters.slice(from, to).join("")} isLine />`;
  return html`${part(0, start)}<mark>${part(start, characters.length - end)}</mark>${part(characters.length - end, characters.length)}`;
}

// The dialog that edits a znode's data, and shows the changes before it saves them.
import { useState } from "./vendor/hooks.js";
import { ApiError, address, request } from "./api.js";
import { reindent, toBytes } from "./data.js";
import { Diff } from "./diff.js";
import { bytes } from "./format.js";
import { html } from "./html.js";
import { Dialog, FormButtons, UserText, onValue, useChange } from "./parts.js";

/** @import { Properties } from "./changes.js" */
/** @import { Znode } from "./types.d.ts" */

/**
 * Detects the line ending of a text. A textarea normalizes it to `\n`, so it is restored on save.
 * @param {string} text
 * @returns {"\n" | "\r\n" | undefined} undefined: mixed line endings
 */
function lineEnd(text) {
  if (!text.includes("\r")) return "\n";
  return /[\r\n]/.test(text.replaceAll("\r\n", "")) ? undefined : "\r\n";
}

/** @param {Properties} properties */
export function Edit({ znode, close, done }) {
  const { path, data } = znode;
  // The znode that a save replaces. It changes only after a conflict.
  const [current, setCurrent] = useState(znode);
  const end = data?.base64 === undefined ? lineEnd(data?.text ?? "") : undefined;
  const old = toBytes(data ?? { bytes: 0 });
  const [value, setValue] = useState(() => (end ? (data?.text ?? "") : hexOf(old)));
  const [isReview, setReview] = useState(false);
  const given = end ? undefined : bytesOf(value);
  const change = useChange(async () => {
    const body = end
      ? { text: value.replace(/\r?\n/g, end) }
      : { base64: btoa((given ?? []).map((byte) => String.fromCharCode(byte)).join("")) };
    try {
      await request("znode", { method: "PUT", body: { path, version: current.stat?.version, czxid: current.stat?.czxid, ...body } });
    } catch (error) {
      if (/** @type {ApiError} */ (error).code !== "bad_version") throw error;
      /** @type {Znode} */
      const other = await request(address("znode", { path }));
      if (!other.stat || other.data?.is_cut) throw error;
      setCurrent(other);
      const remedy = "Your text is now compared with the new data. Save again to replace that.";
      throw new ApiError(409, "bad_version", "Another client has changed or replaced this znode.", remedy);
    }
    done();
  });
  if (data?.is_cut) {
    return html`<${Dialog} title="Too large to edit here" close=${close}>
      <p>The data is ${bytes(data.bytes)}. Download it, then write the edited data with <code>ostler shell</code>.</p>
      <div class="buttons"><button type="button" onClick=${close}>Close</button></div>
    <//>`;
  }
  if (isReview) {
    const text = end ? value : new TextDecoder().decode(Uint8Array.from(given ?? []));
    const problem = jsonProblem(data?.text ?? "") ? undefined : jsonProblem(text);
    const replaced = toBytes(current.data ?? { bytes: 0 });
    const [before, after] = end
      ? [current.data?.text ?? new TextDecoder().decode(replaced), value].map((text) => text.replaceAll("\r\n", "\n"))
      : [replaced, Uint8Array.from(given ?? [])].map(hexOf);
    return html`<${Dialog} title="Save these changes?" close=${close} isWide>
      <form key="review" onSubmit=${change.submit}>
        <p class="code"><${UserText} text=${path} /></p>
        ${problem && html`<p class="attention" role="alert"><strong>The data was valid JSON, and the new data is not:</strong> <${UserText} text=${problem} /></p>`}
        <${Changes} before=${before} after=${after} isNull=${!current.data} />
        <${FormButtons} verb=${problem ? "Save anyway" : "Save"} isDestructive=${Boolean(problem)} ...${change} back="Back" close=${() => setReview(false)} />
      </form>
    <//>`;
  }
  const review = (/** @type {Event} */ event) => {
    event.preventDefault();
    setReview(true);
  };
  return html`<${Dialog} title="Edit data" close=${close} isWide>
    <form key="edit" onSubmit=${review}>
      <p class="code"><${UserText} text=${path} /></p>
      <label class="field">${end ? "Text" : "Bytes (hex)"}
        <textarea ref=${focus} rows="14" spellcheck=${false} value=${value} onInput=${onValue(setValue)}></textarea>
      </label>
      ${!end && !given && html`<p class="attention">Invalid hex. Enter two digits per byte: 00 ff 1a.</p>`}
      <${FormButtons} verb="Review changes" isBusy=${change.isBusy} close=${close} isReady=${Boolean(end || given)} />
    </form>
  <//>`;
}

/** @param {HTMLElement | null} field */
const focus = (field) => field?.focus();

/** @param {{ before: string, after: string, isNull: boolean }} properties `isNull`: the znode has no data, not even empty data */
function Changes({ before, after, isNull }) {
  if (before === after) {
    return html`<p>${isNull ? "The data changes from null to empty." : "The data is unchanged."} Saving increments the version and triggers watches.</p>`;
  }
  // JSON is often stored as one line, in which changes are hard to find.
  const [a, b] = [before, after].map((text) => (text.trim().includes("\n") ? undefined : reindent(text)));
  if (a === undefined || b === undefined || a === b) return html`<${Diff} before=${before} after=${after} />`;
  return html`<${Diff} before=${a} after=${b} /><p class="note">The JSON is indented here, and is saved as you entered it.</p>`;
}

/** Returns the reason why a text is not JSON. @param {string} text */
function jsonProblem(text) {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/** @param {Uint8Array} data */
const hexOf = (data) =>
  [...data]
    .map((byte, at) => byte.toString(16).padStart(2, "0") + (at % 16 === 15 ? "\n" : " "))
    .join("")
    .trim();

/** @param {string} hex */
function bytesOf(hex) {
  const digits = hex.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return undefined;
  return (digits.match(/../g) ?? []).map((pair) => parseInt(pair, 16));
}

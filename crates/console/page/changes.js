// Dialogs that create and delete znodes and change their ACLs.
import { useEffect, useRef, useState } from "./vendor/hooks.js";
import { ApiError, address, request, useResource } from "./api.js";
import { bytes, duration, plural } from "./format.js";
import { html } from "./html.js";
import { FormButtons, RadioGroup, Dialog, UserText, Loading, onValue, useChange } from "./parts.js";
import { go, toSession, toZnode } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Acl, Subtree, Znode } from "./types.d.ts" */
/** @typedef {{ znode: Znode, close: () => void, done: () => void }} Properties */

/** @param {string} path */
export const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

/** @type {[string, string][]} */
export const PERMISSIONS = [
  ["c", "create children"],
  ["d", "delete children"],
  ["r", "read"],
  ["w", "write"],
  ["a", "change the ACL"],
];

/** @type {[string, string][]} */
const KINDS = [
  ["persistent", "Persistent"],
  ["container", "Container"],
  ["ttl", "Time to live"],
];

/** @param {Properties} properties */
export function Create({ znode, close, done }) {
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [kind, setKind] = useState("persistent");
  const [seconds, setSeconds] = useState("3600");
  const [isSequential, setSequential] = useState(false);
  const below = znode.path === "/" ? "/" : `${znode.path}/`;
  const change = useChange(async () => {
    const body = { path: below + name, text, kind, sequential: isSequential, ttl_ms: kind === "ttl" ? Number(seconds) * 1_000 : undefined };
    /** @type {{ path: string }} */
    const { path } = await request("znode", { method: "POST", body });
    done();
    go(toZnode(path));
  });
  return html`<${Dialog} title="New znode" close=${close} isWide>
    <form onSubmit=${change.submit}>
      <label class="field">Name
        <span class="prefixed"><span class="code"><${UserText} text=${below} /></span>
        <input class="code" required=${!isSequential} spellcheck=${false} value=${name} onInput=${onValue(setName)} /></span>
      </label>
      <label class="check"><input type="checkbox" checked=${isSequential}
        onChange=${() => setSequential(!isSequential)} /> Sequential (append a sequence number to the name)</label>
      <${RadioGroup} label="Type" options=${KINDS} value=${kind} choose=${setKind} />
      ${
        kind === "ttl" &&
        html`<label class="field">TTL in seconds (deleted if not modified for this long)
          <input type="number" min="1" required value=${seconds} onInput=${onValue(setSeconds)} />
          <small>${duration(Number(seconds) * 1_000)}</small></label>`
      }
      <label class="field">Data <textarea rows="8" spellcheck=${false} value=${text} onInput=${onValue(setText)}></textarea></label>
      <p class="note">The znode gets an open ACL: anyone can read and modify it until you change the ACL.</p>
      <${FormButtons} verb="Create" ...${change} close=${close} />
    </form>
  <//>`;
}

/** @param {Properties} properties */
export function Delete({ znode, close, done }) {
  const { path } = znode;
  const [stat, setStat] = useState(znode.stat);
  /** @type {Resource<Subtree>} */
  const { data: subtree, error, refresh } = useResource(address("znode/subtree", { path }));
  const [typedName, setTypedName] = useState("");
  const [deleted, setDeleted] = useState(0);
  // Cleared when the user stops the deletion or leaves the dialog.
  const shouldContinue = useRef(true);
  useEffect(() => () => void (shouldContinue.current = false), []);
  const isMany = (subtree?.znodes ?? 1) > 1;
  const name = path.slice(path.lastIndexOf("/") + 1);
  const change = useChange(async () => {
    shouldContinue.current = true;
    // The server deletes only what this dialog has shown.
    const shown = isMany ? { recursive: true, zxid: subtree?.zxid } : { version: stat?.version, czxid: stat?.czxid };
    const showAgain = async (/** @type {ApiError} */ error) => {
      if (error.status === 409) {
        setTypedName("");
        setStat(/** @type {Znode} */ (await request(address("znode", { path }))).stat);
        refresh();
      }
      throw error;
    };
    // A large subtree takes several requests.
    for (let sum = deleted; ;) {
      /** @type {{ deleted: number, is_complete?: boolean }} */
      const answer = await request("znode", { method: "DELETE", body: { path, ...shown } }).catch(showAgain);
      sum += answer.deleted;
      setDeleted(sum);
      if (answer.is_complete !== false) break;
      if (!shouldContinue.current) throw new ApiError(0, "stopped", `Stopped: ${plural(sum, "znode")} deleted. The rest were not deleted.`);
    }
    done();
    go(toZnode(parentOf(path)));
  });
  const leave = () => {
    if (change.isBusy) shouldContinue.current = false;
    else if (deleted) done();
    else close();
  };
  return html`<${Dialog} title=${isMany ? "Delete this subtree?" : "Delete this znode?"} close=${leave}>
    <form onSubmit=${change.submit}>
      <p class="code"><${UserText} text=${path} /></p>
      ${subtree ? html`<${DeletionSummary} subtree=${subtree} />` : html`<${Loading} error=${error} />`}
      ${
        isMany &&
        html`<label class="field"><span>Type <b class="code"><${UserText} text=${name} /></b> to confirm</span>
          <input class="code" autocomplete="off" spellcheck=${false} value=${typedName} onInput=${onValue(setTypedName)} /></label>`
      }
      ${change.isBusy && deleted > 0 && html`<p role="status">${plural(deleted, "znode")} deleted so far</p>`}
      <${FormButtons} back=${change.isBusy ? "Stop" : deleted ? "Close" : "Cancel"} verb=${isMany ? `Delete ${plural(subtree?.znodes ?? 0, "znode")}` : "Delete"} isDestructive ...${change} close=${leave}
        isReady=${Boolean(subtree) && (!isMany || typedName === name)} />
    </form>
  <//>`;
}

/** Summarizes the znodes and sessions that a deletion affects. @param {{ subtree: Subtree }} properties */
function DeletionSummary({ subtree }) {
  const { path, znodes, bytes: size, ephemerals, sessions = [], examples = [], is_complete } = subtree;
  const others = examples.filter((example) => example !== path);
  return html`<div class="toll">
    <p>
      <strong>${is_complete ? "" : "More than "}${plural(znodes, "znode")}</strong> with ${bytes(size)} of data will be deleted. They can
      be restored only from a backup.
    </p>
    ${
      ephemerals > 0 &&
      html`<p class="attention"><strong>${plural(ephemerals, "ephemeral")}</strong> of live sessions included. Clients will lose their locks,
        registrations or leadership.
        ${sessions.map((session) => html` <a class="code" href=${toSession(session)}>${session}</a>`)}</p>`
    }
    ${
      others.length > 0 &&
      html`<ul class="goes">${others.map((example) => html`<li class="code"><${UserText} text=${example} /></li>`)}
        ${znodes - 1 > others.length && html`<li>and ${plural(znodes - 1 - others.length, "other")}</li>`}</ul>`
    }
  </div>`;
}

const SCHEMES = ["world", "auth", "digest", "ip", "x509", "sasl"];

/** @param {Properties} properties */
export function EditAcl({ znode, close, done }) {
  const [acl, setAcl] = useState(() => znode.acl ?? []);
  const change = useChange(async () => {
    await request("znode/acl", { method: "PUT", body: { path: znode.path, acl, ...znode.acl_condition } });
    done();
  });
  const set = (/** @type {number} */ at, /** @type {Partial<Acl>} */ part) =>
    setAcl(acl.map((entry, place) => (place === at ? { ...entry, ...part } : entry)));
  const without = (/** @type {string} */ perms, /** @type {string} */ letter) =>
    perms.includes(letter) ? perms.replace(letter, "") : perms + letter;
  return html`<${Dialog} title="Edit ACL" close=${close} isWide>
    <form onSubmit=${change.submit}>
      <p class="code"><${UserText} text=${znode.path} /></p>
      ${acl.map(
        (entry, at) => html`<fieldset class="entry" key=${at}>
          <legend class="for-readers">Entry ${at + 1}</legend>
          <label class="field">Scheme <input class="code" required size="7" list="schemes" value=${entry.scheme}
            onInput=${onValue((scheme) => set(at, { scheme }))} /></label>
          <label class="field wide">Id <input class="code" value=${entry.id} onInput=${onValue((id) => set(at, { id }))} /></label>
          ${PERMISSIONS.map(
            ([letter, word]) => html`<label class="check" key=${letter}>
              <input type="checkbox" checked=${entry.perms.includes(letter)}
                onChange=${() => set(at, { perms: without(entry.perms, letter) })} /> <span><code>${letter}</code> ${word}</span>
            </label>`,
          )}
          <button type="button" class="quiet" disabled=${acl.length === 1}
            onClick=${() => setAcl(acl.filter((_, place) => place !== at))}>Remove</button>
        </fieldset>`,
      )}
      <datalist id="schemes">${SCHEMES.map((scheme) => html`<option value=${scheme} />`)}</datalist>
      <p><button type="button" onClick=${() => setAcl([...acl, { scheme: "auth", id: "", perms: "cdrwa" }])}>Add entry</button></p>
      <p class="note">The <code>auth</code> scheme expands to your own identities. The ACLs of child znodes are not changed.</p>
      <${FormButtons} verb="Save" ...${change} close=${close} isReady=${acl.every(({ perms }) => perms)} />
    </form>
  <//>`;
}

// Members view: lists, adds and removes servers.
import { useState } from "./vendor/hooks.js";
import { request, useResource } from "./api.js";
import { LEVELS, Node, stateOf } from "./ensemble.js";
import { count, duration, plural } from "./format.js";
import { html } from "./html.js";
import {
  FormButtons,
  RadioGroup,
  Dialog,
  Prose,
  Timestamp,
  UserText,
  ErrorMessage,
  Loading,
  onValue,
  useChange,
  useTitle,
} from "./parts.js";
import { toServer } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { MemberLine, Members as Facts } from "./types.d.ts" */

export function Members() {
  const [dialog, setDialog] = useState(/** @type {"add" | MemberLine | undefined} */ (undefined));
  /** @type {Resource<Facts>} */
  const { data, error, refresh } = useResource("members", { everyMs: 2_000 });
  useTitle("Members");
  if (!data) return html`<h1>Members</h1><${Loading} error=${error} refresh=${refresh} />`;
  const { members, change, last_change: last, may_change, why_not } = data;
  const close = () => setDialog(undefined);
  const properties = { data, close, refresh };
  const isIdle = may_change && !change;
  const canRemove = isIdle && members.length > 1;
  return html`
    <header class="title">
      <h1>Members</h1>
      <button type="button" disabled=${!isIdle} onClick=${() => setDialog("add")}>Add server</button>
    </header>
    <p class="lead">${members.length > 0 && tolerance(data.quorum)}</p>
    ${!may_change && why_not && html`<p class="note"><${Prose} text=${why_not} /></p>`}
    <${ErrorMessage} error=${error} refresh=${refresh} hasData />
    ${
      change &&
      html`<p class="under-way" role="status">
        <strong><${Prose} text=${change.text} /></strong>, since <${Timestamp} at=${change.since_ms} /> (${duration(Date.now() - change.since_ms)})
      </p>`
    }
    ${
      !change &&
      last &&
      (last.error
        ? html`<p class="trouble">
            <span>
              <strong>The last change failed at <${Timestamp} at=${last.ended_ms} />.</strong>${" "}
              <${Prose} text=${`${last.error.message} ${last.error.remedy ?? ""}`} />
            </span>
          </p>`
        : html`<p class="note">The last change completed at <${Timestamp} at=${last.ended_ms} />.</p>`)
    }
    ${
      members.length > 0
        ? html`<table class="list members">
            <thead><tr><th scope="col">Server</th><th scope="col">State</th><th scope="col">Configuration</th><th scope="col">Lag</th>
            <th><span class="for-readers">Actions</span></th></tr></thead>
            <tbody>
              ${members.map((member) => html`<${Row} key=${member.id} member=${member} remove=${canRemove && (() => setDialog(member))} />`)}
            </tbody>
          </table>`
        : html`<p class="nothing">This is a standalone server, not part of an ensemble.</p>`
    }
    ${dialog === "add" && html`<${Add} ...${properties} />`}
    ${typeof dialog === "object" && html`<${Remove} ...${properties} member=${dialog} />`}
  `;
}

/** @param {{ member: MemberLine, remove: false | (() => void) }} properties */
function Row({ member, remove }) {
  const { id, line, state = "unreachable", lag } = member;
  return html`<tr class=${LEVELS[state]}>
    <th scope="row"><a href=${toServer(id)} aria-label="Server ${id}"><${Node} member=${member} /></a></th>
    <td class="name"><strong>${stateOf(member)}</strong></td>
    <td class="code line"><${UserText} text=${line ? `server.${id}=${line}` : "–"} /></td>
    <td data-name="lag">${lag === undefined ? "–" : count(lag)}</td>
    <td>${remove && html`<button type="button" class="quiet" onClick=${remove} aria-label="Remove server ${id}">Remove…</button>`}</td>
  </tr>`;
}

/** @param {number} count */
const failures = (count) => (count ? plural(count, "failure") : "no failures");

/** @param {Facts["quorum"]} quorum */
function tolerance({ voters, needed, counting, tolerated_failures }) {
  const size = `${plural(voters, "participant")}: quorum is ${needed}`;
  if (counting === voters) return `${size}, so the ensemble tolerates ${failures(tolerated_failures)}.`;
  return `${size}, and ${counting} ${counting === 1 ? "counts" : "count"} now, so the ensemble tolerates ${failures(tolerated_failures)}.`;
}

/**
 * Describes the quorum of a membership that does not exist yet.
 * @param {{ role: string }[]} members
 */
function quorumSummary(members) {
  const voters = members.filter(({ role }) => role === "participant").length;
  const spare = Math.floor((voters - 1) / 2);
  if (voters < 1) return "";
  return `${plural(voters, "participant")}: quorum is ${Math.floor(voters / 2) + 1}, so the ensemble will tolerate ${spare ? "at most " : ""}${failures(spare)}.`;
}

/** @param {{ data: Facts, close: () => void, refresh: () => void }} properties */
function Add({ data, close, refresh }) {
  const [version] = useState(data.version);
  const [id, setId] = useState(String(Math.max(0, ...data.members.map((member) => member.id)) + 1));
  const [host, setHost] = useState("");
  const [role, setRole] = useState("participant");
  const [ports, setPorts] = useState({ quorum: "2888", election: "3888", client: "2181" });
  const address = host.includes(":") && !host.startsWith("[") ? `[${host}]` : host;
  const isTaken = data.members.some((member) => member.id === Number(id));
  const line = `server.${id}=${address}:${ports.quorum}:${ports.election}:${role};${ports.client}`;
  const change = useChange(async () => {
    await request("members", { method: "POST", body: { joining: [line], leaving: [], version } });
    close();
    refresh();
  });
  const port = (/** @type {keyof typeof ports} */ name, /** @type {string} */ label) =>
    html`<label class="field">${label}
      <input type="number" min="1" max="65535" required value=${ports[name]} onInput=${onValue((value) => setPorts({ ...ports, [name]: value }))} />
    </label>`;
  return html`<${Dialog} title="Add server" close=${close} isWide>
    <form onSubmit=${change.submit}>
      <p>Start the new server first, with the current members and itself in its configuration. It becomes a member once it has caught up.</p>
      <div class="entry">
        <label class="field">Server id <input type="number" required value=${id} onInput=${onValue(setId)} /></label>
        <label class="field wide">Host name or address <input class="code" required value=${host}
          onInput=${onValue((value) => setHost(value.trim()))} /></label>
      </div>
      <div class="entry">${port("quorum", "Quorum port")} ${port("election", "Election port")} ${port("client", "Client port")}</div>
      <${RadioGroup} label="Role" value=${role} choose=${setRole} options=${[
        ["participant", "Participant"],
        ["observer", "Observer"],
      ]} />
      <p class="code line">${line}</p>
      ${isTaken ? html`<p class="attention">Server ${id} is a member already. Choose another id.</p>` : html`<p>${quorumSummary([...data.members, { role }])}</p>`}
      <${FormButtons} verb="Add server ${id}" ...${change} close=${close} isReady=${!isTaken} />
    </form>
  <//>`;
}

/** @param {{ data: Facts, member: MemberLine, close: () => void, refresh: () => void }} properties */
function Remove({ data, member, close, refresh }) {
  const [version] = useState(data.version);
  const { id, mode } = member;
  const rest = data.members.filter((other) => other.id !== id);
  const change = useChange(async () => {
    await request("members", { method: "POST", body: { joining: [], leaving: [id], version } });
    close();
    refresh();
  });
  return html`<${Dialog} title="Remove server ${id}?" close=${close}>
    <form onSubmit=${change.submit}>
      <p>
        Its clients fail over and keep their sessions, provided that their connection strings list other servers.
        ${mode === "leader" && " It is the current leader, so another server will take over."}
      </p>
      <p><strong>${quorumSummary(rest)}</strong></p>
      <${FormButtons} verb="Remove server ${id}" isDestructive ...${change} close=${close} />
    </form>
  <//>`;
}

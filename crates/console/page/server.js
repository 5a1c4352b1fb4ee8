// Server view: the state, resources, replication, events and settings of one server.
import { address, useResource } from "./api.js";
import { LAG_WARNING, LEVELS, Node, stateOf } from "./ensemble.js";
import { EventList } from "./event.js";
import { bytes, count, duration, measure, plural, sentence } from "./format.js";
import { html } from "./html.js";
import { ErrorMessage, Loading, PartialResults, Prose, StatusIcon, Timestamp, UserText, useTitle } from "./parts.js";
import { Rates } from "./rates.js";
import { to, toServer } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Content } from "./html.js" */
/** @import { Events, Member, ServerDetail } from "./types.d.ts" */

/** Number of events listed. */
const EVENTS = 5;
/** Share of a resource above which its meter is highlighted. */
const NEARLY_FULL = 0.9;

/** @param {{ id: string, members?: Member[] }} properties */
export function Server({ id, members = [] }) {
  /** @type {Resource<ServerDetail>} */
  const { data, error, refresh } = useResource(`servers/${encodeURIComponent(id)}`, { everyMs: 4_000 });
  /** @type {Resource<Events>} */
  const events = useResource(address("events", { server: id }), { everyMs: 4_000 });
  useTitle(`Server ${id}`);
  if (!data) return html`<h1>Server ${id}</h1><${Loading} error=${error} refresh=${refresh} />`;
  const { now_ms, member, problems = [], settings } = data;
  const reason = member.reason ?? member.error;
  const hasReported = member.state === "serving" || member.state === "not_serving";
  return html`
    <header class="title ${LEVELS[member.state]}">
      <h1 class="name">Server ${member.id}: <strong>${stateOf(member)}</strong></h1>
      <nav class="siblings" aria-label="Servers">
        ${
          members.length > 1 &&
          members.map(
            (other) => html`<a key=${other.id} href=${toServer(other.id)} aria-label="Server ${other.id}"
            aria-current=${other.id === member.id ? "page" : undefined}><${Node} member=${other} /></a>`,
          )
        }
      </nav>
    </header>
    ${!problems.length && reason && html`<p class="lead"><${Prose} text=${`${sentence(reason)}.`} /></p>`}
    <${ErrorMessage} error=${error} refresh=${refresh} hasData />
    ${
      problems.length > 0 &&
      html`<ul class="findings" aria-label="Problems">
        ${problems.map(
          ({ level, text, remedy }) => html`<li key=${text}>
            <${StatusIcon} level=${level} />
            <p><b><${Prose} text=${text} /></b> ${remedy && html`<${Prose} text=${remedy} />`}</p>
          </li>`,
        )}
      </ul>`
    }
    ${
      hasReported
        ? html`<div class="panels"><${Process} member=${member} now=${now_ms} /><${Resources} server=${data} /><${Replication} server=${data} /></div>`
        : html`<p class="note">Its memory, disks and settings are unknown until it responds.</p>`
    }
    <div class="beside">
      <section>
        <h2>Last 10 minutes</h2>
        <${Rates} events=${events.data?.events} server=${member.id} />
      </section>
      <section>
        <header class="title"><h2>Its events</h2><a href=${to("events", { server: id })}>Show all</a></header>
        ${!events.data && html`<${Loading} error=${events.error} refresh=${events.refresh} />`}
        ${events.data?.events.length === 0 && html`<p class="nothing">None in the last 24 hours.</p>`}
        ${events.data && html`<${EventList} events=${events.data.events.slice(0, EVENTS)} now=${events.data.now_ms} isBrief />`}
      </section>
    </div>
    ${
      hasReported &&
      html`<section>
        <h2>Settings</h2>
        ${!settings && html`<p class="nothing">Not reported to you. Settings need the same permission as the command <code>conf</code>.</p>`}
        <dl class="settings-list code">
          ${settings?.toSorted((a, b) => (a.name.toLowerCase() < b.name.toLowerCase() ? -1 : 1)).map(({ name, value }) => html`<div key=${name}><dt>${name}</dt><dd><${UserText} text=${String(value)} /></dd></div>`)}
        </dl>
      </section>`
    }
    <${PartialResults} list=${data.no_answer?.filter(({ server }) => hasReported || server !== member.id)} />
  `;
}

/** @param {{ name: string, facts: [string, Content | undefined][] }} properties facts without a value are omitted */
function Facts({ name, facts }) {
  const known = facts.filter(([, value]) => value !== undefined);
  if (!known.length) return null;
  return html`<section>
    <h2>${name}</h2>
    <dl class="facts">${known.map(([term, value]) => html`<dt>${term}</dt><dd>${value}</dd>`)}</dl>
  </section>`;
}

/**
 * @template T
 * @param {T | undefined} value
 * @param {(value: T) => Content} format
 */
const shown = (value, format) => (value === undefined ? undefined : format(value));

/** @param {{ member: Member, now: number }} properties */
function Process({ member, now }) {
  const { id, host, address = host, version, up_since_ms, connections, outstanding, latency_avg_ms, latency_max_ms = 0 } = member;
  return html`<${Facts} name="Process" facts=${[
    ["Address", shown(address, (text) => html`<span class="code"><${UserText} text=${text} /></span>`)],
    ["Version", version],
    ["Started", shown(up_since_ms, (at) => html`<${Timestamp} at=${at} /> <small>${duration(now - at)} ago</small>`)],
    ["Clients", shown(connections, (number) => html`<a href=${to("sessions", { server: id })}>${count(number)}</a>`)],
    ["Outstanding", shown(outstanding, (number) => plural(number, "request"))],
    ["Latency", shown(latency_avg_ms, (ms) => html`${measure(ms)} ms <small>max ${measure(latency_max_ms)} ms since the start</small>`)],
  ]} />`;
}

/** @param {{ server: ServerDetail }} properties */
function Replication({ server: { member, replication } }) {
  if (!replication) return null;
  const { zxid, lag, term, leader, applied_index, last_index, snapshot_index, fsync_p99_ms } = replication;
  const behind = (/** @type {number} */ number) =>
    html`<span class=${number > LAG_WARNING ? "attention" : ""}>${plural(number, "transaction")}</span>`;
  return html`<${Facts} name="Replication" facts=${[
    // Without a leader there is nothing to be behind.
    ["Lag", member.state === "serving" ? shown(lag, behind) : undefined],
    ["Leader", html`${leader === undefined ? "none" : html`<a href=${toServer(leader)}>server ${leader}</a>`} <small>term ${term}</small>`],
    ["Last zxid", html`<span class="code">${zxid}</span>`],
    ["Log", `${count(applied_index)} of ${count(last_index)} entries applied`],
    ["Snapshot", shown(snapshot_index, (index) => (index ? `at entry ${count(index)}` : "none yet"))],
    ["fsync p99", shown(fsync_p99_ms, (ms) => `${measure(ms)} ms`)],
  ]} />`;
}

/** @param {{ server: ServerDetail }} properties */
function Resources({ server: { memory, disks = [] } }) {
  if (!memory && !disks.length) return null;
  return html`<section>
    <h2>Memory and disk</h2>
    ${
      memory &&
      html`<${Meter} name="Memory" used=${memory.used_bytes} total=${memory.limit_bytes}>
        ${plural(memory.znodes, "znode")} with ${bytes(memory.data_bytes)} of data${memory.limit_source && html`; limit: <${Prose} text=${memory.limit_source} />`}
      <//>`
    }
    ${[...Map.groupBy(disks, ({ role, path }) => path ?? role).values()].map((roles) => html`<${Disk} roles=${roles} />`)}
  </section>`;
}

/** @param {{ roles: NonNullable<ServerDetail["disks"]> }} properties `roles`: the uses of one directory */
function Disk({ roles }) {
  if (!roles[0]) return null;
  const { path, free_bytes, total_bytes } = roles[0];
  const uses = roles.map(({ role, used_bytes }) =>
    used_bytes === undefined ? "" : `; ${role === "dataLogDir" ? "the log takes" : "snapshots take"} ${bytes(used_bytes)}`,
  );
  return html`<${Meter} name="Disk of ${roles.map(({ role }) => role).join(" and ")}" used=${total_bytes - free_bytes} total=${total_bytes}>
    ${bytes(free_bytes)} free${uses} ${path && html`<span class="code path"><${UserText} text=${path} /></span>`}
  <//>`;
}

/** @param {{ name: string, used?: number, total?: number, children: Content }} properties */
function Meter({ name, used, total, children }) {
  const share = total && used !== undefined ? Math.min(used / total, 1) : undefined;
  return html`<div class="meter ${share && share >= NEARLY_FULL ? "full" : ""}">
    <p><span>${name}</span> <b>${used === undefined ? "unknown" : bytes(used)}${total ? ` of ${bytes(total)}` : ", no limit"}</b></p>
    ${share !== undefined && html`<svg aria-hidden="true"><rect width="${share * 100}%" height="100%" /></svg>`}
    <small>${children}</small>
  </div>`;
}

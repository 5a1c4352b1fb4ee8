// Events view: one timeline of what happened to the servers and their sessions.
import { useMemo } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { TimeAxis, xOf } from "./chart.js";
import { EventList, KINDS, endOf, kindLabel } from "./event.js";
import { moment, second } from "./format.js";
import { html } from "./html.js";
import { ErrorMessage, Loading, PartialResults, RadioGroup, Timestamp, onValue, useTitle, useWidth } from "./parts.js";
import { Period, SPANS, startOfLast } from "./period.js";
import { changed, go, to, toLostSessions, useRoute } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { Parameters } from "./route.js" */
/** @import { EnsembleEvent, Events as Page, Member } from "./types.d.ts" */

const DAY = 86_400_000;

/** @param {{ members?: Member[] }} properties */
export function Events({ members = [] }) {
  const route = useRoute();
  const [kind = "", server = "", after, fromText, untilText, last] = ["kind", "server", "after", "from_ms", "until_ms", "hours"].map(
    (name) => route.parameters.get(name) || undefined,
  );
  const hours = fromText || untilText ? "" : (last ?? "24");
  // A moving start would reload the list every minute.
  const start = useMemo(() => startOfLast(hours), [hours]);
  const resource = address("events", { from_ms: fromText ?? start, until_ms: untilText, kind, server, after });
  /** @type {Resource<Page>} */
  const { data, error, refresh } = useResource(resource, { everyMs: 4_000 });
  useTitle("Events");
  const set = (/** @type {Parameters} */ changes) => go(changed(route, { ...changes, after: null }));
  const until = Number(untilText ?? data?.now_ms);
  const from = Number(fromText ?? start ?? until - DAY);
  const kinds = [...new Set([...Object.keys(KINDS), ...(data?.events ?? []).map((event) => event.kind), kind])].filter(Boolean);
  const servers = [...new Set([...members.map(({ id }) => String(id)), server])].filter(Boolean);
  return html`
    <h1 class="for-readers">Events</h1>
    <div class="tools">
      <${RadioGroup} label="Time range" options=${SPANS} value=${hours}
        choose=${(/** @type {string} */ hours) => set({ hours, from_ms: null, until_ms: null })} />
      <${Period} route=${route} first="From" set=${(/** @type {Parameters} */ times) => set({ ...times, hours: null })} />
      <select aria-label="Kind" value=${kind} onChange=${onValue((kind) => set({ kind }))}>
        <option value="">All kinds</option>
        ${kinds.map((name) => html`<option key=${name} value=${name}>${kindLabel(name)}</option>`)}
      </select>
      <select aria-label="Server" value=${server} onChange=${onValue((server) => set({ server }))}>
        <option value="">All servers</option>
        ${servers.map((id) => html`<option key=${id} value=${id}>Server ${id}</option>`)}
      </select>
    </div>
    ${!data && html`<${Loading} error=${error} refresh=${refresh} />`}
    ${
      data &&
      html`<section aria-label="Timeline">
        <${ErrorMessage} error=${error} refresh=${refresh} hasData />
        ${
          data.events.length > 0
            ? html`<${Lanes} events=${data.events} now=${data.now_ms} from=${from} until=${Math.min(until, data.now_ms)} />
                <${EventList} events=${data.events} now=${data.now_ms} />`
            : html`<p class="nothing">No events match. <a href=${to("events")}>Show all of the last 24 hours</a></p>`
        }
        <p class="more">
          ${after && html`<a href=${changed(route, { after: null })}>Newest events</a>`}
          ${data.next && html`<a href=${changed(route, { after: data.next })}>Older events</a>`}
          <a href=${toLostSessions({ from_ms: from, until_ms: until })}>All sessions lost in this period</a>
          ${(data.known_since_ms ?? 0) > from && html`<span>The history begins at <${Timestamp} at=${data.known_since_ms} />.</span>`}
        </p>
        <${PartialResults} list=${data.no_answer} />
      </section>`
    }
  `;
}

/** Height of a lane, in pixels. */
const LANE = 22;
/** Kinds that concern all servers, and their lanes. @type {Record<string, string>} */
const SHARED_LANES = { sessions_lost: "Sessions", quorum_lost: "Ensemble", membership_changed: "Ensemble" };

/** @param {EnsembleEvent} event */
function lanesOf({ kind, servers = [] }) {
  const shared = SHARED_LANES[kind] ?? (servers.length ? undefined : "Ensemble");
  return shared ? [shared] : servers.map((id) => `Server ${id}`);
}

/**
 * Draws the events against time, one lane per server, to show what came first and what overlapped.
 * @param {{ events: EnsembleEvent[], now: number, from: number, until: number }} properties
 */
function Lanes({ events, now, from, until }) {
  const [box, width] = useWidth();
  const lanes = [...new Set(events.flatMap(lanesOf))].sort((a, b) => a.length - b.length || (a < b ? -1 : 1));
  lanes.sort((a, b) => Number(a.startsWith("Server")) - Number(b.startsWith("Server")));
  // The axis spans the events rather than the whole period, in which an incident would be a few pixels wide.
  const first = Math.max(Math.min(...events.map(({ at_ms }) => at_ms)), from);
  const last = Math.min(Math.max(...events.map((event) => endOf(event, now))), until);
  const margin = Math.max((last - first) / 40, 2_000);
  const plot = { from: first - margin, until: Math.max(last, first) + margin, left: 74, right: width, top: 0, floor: lanes.length * LANE };
  const bars = events
    .toSorted((a, b) => endOf(b, now) - b.at_ms - (endOf(a, now) - a.at_ms))
    .flatMap((event) => {
      const [x, end] = [xOf(plot, event.at_ms), endOf(event, now)];
      const length = xOf(plot, end) - x;
      const label = kindLabel(event.kind).toLowerCase();
      return lanesOf(event).map((lane) => {
        const y = lanes.indexOf(lane) * LANE;
        return html`<g key=${`${event.id} ${lane}`} class="mark ${event.level}" onClick=${() => document.getElementById(`event-${event.id}`)?.focus()}>
        <title>${moment(event.at_ms)}${end > event.at_ms ? ` to ${second(end)}` : ""}: ${label}</title>
        <rect x=${x - 2} y=${y + 3} width=${length + 4} height=${LANE - 6} rx="2" />
        ${length > label.length * 7 + 16 && html`<text x=${x + length / 2} y=${y + 15}>${label}</text>`}
      </g>`;
      });
    });
  return html`<figure class="lanes" ref=${box}>
    <svg width="100%" height=${plot.floor + 22} aria-hidden="true">
      ${
        width > 0 &&
        html`<${TimeAxis} plot=${plot} />
          ${lanes.map((lane, at) => html`<text class="lane" x="0" y=${at * LANE + 15}>${lane}</text>`)} ${bars}`
      }
    </svg>
  </figure>`;
}

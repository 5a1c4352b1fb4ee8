// Chart and list of lost sessions by time and cause.
import { useState } from "./vendor/hooks.js";
import { address, useResource } from "./api.js";
import { causeLabel, count, duration, minute, moment, plural, sideOf, zone } from "./format.js";
import { html } from "./html.js";
import { RadioGroup, PartialResults, Timestamp, UserText, Loading, useWidth } from "./parts.js";
import { go, to, toSession } from "./route.js";

/** @import { Resource } from "./api.js" */
/** @import { LossEvent, Losses as Lost, OneSession } from "./types.d.ts" */

const HOUR = 3_600_000;
/** Time ranges: hours, selector label, and wording in the headline. @type {[string, string, string][]} */
const SPANS = [
  ["1", "1 h", "hour"],
  ["6", "6 h", "6 hours"],
  ["24", "24 h", "24 hours"],
  ["72", "3 days", "3 days"],
];
const HEIGHT = 132;
/** Margins for the labels above the bars and the time axis below them. */
const [TOP, BOTTOM] = [26, 22];
/** Minimum of the vertical scale, so that a few losses do not draw a tall bar. */
const MIN_SCALE = 20;
const SIDES = /** @type {const} */ (["server", "client", "other"]);
const SIDE_NAMES = { server: "server fault", client: "client or network fault", other: "other causes" };

/**
 * Returns the route that lists the sessions lost in a time range.
 * @param {{ from_ms: number, until_ms: number, network?: string }} when
 */
const toSessions = ({ from_ms, until_ms, network }) =>
  to("sessions", { show: "lost", from_ms: Math.floor(from_ms), until_ms: Math.ceil(until_ms), network });

/** @param {{ isMain?: boolean }} properties `isMain`: always show the chart, even without losses */
export function Losses({ isMain = false }) {
  const [hours, setHours] = useState("24");
  // Omit `from_ms` for the default range, so that all consoles send the same request.
  const step = HOUR / 60;
  const from = hours === "24" ? undefined : Math.floor((Date.now() - Number(hours) * HOUR) / step) * step;
  /** @type {Resource<Lost>} */
  const { data: losses, error, refresh } = useResource(address("losses", { from_ms: from }), { everyMs: 10_000, keep: true });
  const span = SPANS.find(([value]) => value === hours)?.[2] ?? "";
  if (!losses) {
    return html`<section class="losses">
      <h2>Lost sessions</h2>
      <${Loading} error=${error} refresh=${refresh} />
    </section>`;
  }
  return html`<section class="losses" aria-label="Lost sessions">
    <header>
      <h2>${headline(losses, span)}</h2>
      <${RadioGroup} label="Time range" options=${SPANS} value=${hours} choose=${setHours} />
    </header>
    ${(losses.total > 0 || isMain) && html`<${Bars} losses=${losses} />`}
    <${Events} losses=${losses} />
    <${PartialResults} list=${losses.no_answer} />
  </section>`;
}

/**
 * @param {Lost} losses
 * @param {string} span
 */
function headline({ total, events }, span) {
  if (!total) return `No sessions lost in the last ${span}`;
  const lost = `${plural(total, "session")} lost in the last ${span}`;
  return events.some(({ is_over }) => !is_over) ? `${lost} (ongoing)` : lost;
}

/** @param {{ losses: Lost }} properties */
function Events({ losses }) {
  const [all, showAll] = useState(false);
  const { events, total } = losses;
  const shown = all ? events : events.slice(0, 4);
  const hidden = events.length - shown.length;
  const others = total - events.reduce((sum, { sessions }) => sum + sessions, 0);
  return html`
    ${
      events.length > 0 &&
      html`<ol class="events">
        ${shown.map((event) => html`<${Event} key=${`${event.from_ms} ${event.network} ${event.cause}`} event=${event} />`)}
      </ol>`
    }
    ${
      (hidden > 0 || others > 0) &&
      html`<p class="more">
        ${hidden > 0 && html`<button type="button" class="quiet" onClick=${() => showAll(true)}>${plural(hidden, "more event")}</button>`}
        ${others > 0 && html`<a href=${toSessions(losses)}>${plural(others, "other session")} lost individually</a>`}
      </p>`
    }
  `;
}

/** Events more recent than this are expanded by default, in ms. */
const RECENT = 2 * HOUR;

/** @param {{ event: LossEvent }} properties */
function Event({ event }) {
  const { from_ms, until_ms, summary, ephemerals = 0, servers = [], cause, is_over, examples = [] } = event;
  const [isOpen, setOpen] = useState(!is_over || Date.now() - until_ms < RECENT);
  const took = until_ms - from_ms;
  const [example] = examples;
  return html`<li>
    <p class="when"><${Timestamp} at=${from_ms} />${took >= 1_000 && html`<small>lasted ${duration(took)}</small>`}</p>
    <div class="what">
      <p><span class="side ${sideOf(cause)}"></span>${" "}<a href=${toSessions(event)}><bdi>${summary}</bdi></a></p>
      <small>
        ${ephemerals > 0 && `${plural(ephemerals, "ephemeral znode")} deleted`}
        ${ephemerals > 0 && servers.length > 0 && " · "}
        ${servers.length > 0 && `${servers.length === 1 ? "server" : "servers"} ${servers.join(", ")}`}
      </small>
      ${
        example &&
        html`<button type="button" class="quiet" aria-expanded=${String(isOpen)} onClick=${() => setOpen(!isOpen)}>
          Cause and remedy
        </button>`
      }
      ${example && isOpen && html`<${Example} id=${example} />`}
    </div>
    <${Outcome} event=${event} />
  </li>`;
}

/** Shows the diagnosis of one session as an example, because the server diagnoses only single sessions. @param {{ id: string }} properties */
function Example({ id }) {
  /** @type {Resource<OneSession>} */
  const { data, error } = useResource(`sessions/${encodeURIComponent(id)}`);
  if (!data) return html`<${Loading} error=${error} />`;
  return html`<p class="example">
    Example session <a class="code" href=${toSession(id)}>${id}</a>:${" "}
    <${UserText} text=${data.diagnosis.explanation} />
  </p>`;
}

/** Shows whether an event is ongoing and the number of clients that reconnected. @param {{ event: LossEvent }} properties */
function Outcome({ event: { is_over, returned, sessions } }) {
  const back =
    returned === undefined
      ? ""
      : returned >= sessions
        ? "all clients reconnected"
        : `${count(returned)} of ${count(sessions)} clients reconnected`;
  return html`<p class="state"><span class=${is_over ? "over" : "now"}>${is_over ? "Ended" : "Ongoing"}</span> <small>${back}</small></p>`;
}

/** @param {{ losses: Lost }} properties */
function Bars({ losses }) {
  const [box, width] = useWidth();
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));
  const { from_ms, until_ms, every_ms, points, known_since_ms = 0 } = losses;
  const x = (/** @type {number} */ ms) => ((ms - from_ms) / (until_ms - from_ms)) * width;
  const sums = points.map(({ causes }) => Object.values(causes).reduce((sum, number) => sum + number, 0));
  const most = Math.max(...sums, MIN_SCALE);
  const plotHeight = HEIGHT - TOP - BOTTOM;
  const floor = HEIGHT - BOTTOM;
  const column = Math.max(x(from_ms + every_ms) - 1, 2.5);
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
    const open = () => go(toSessions({ from_ms: at_ms, until_ms: at_ms + every_ms }));
    return html`<g key=${at_ms} onPointerEnter=${() => setHovered(at)} onClick=${open}>
      <rect class="reach" x=${x(at_ms) - 2} y="0" width=${column + 4} height=${floor} />${pieces}
    </g>`;
  });

  return html`<figure class="bars" ref=${box} onPointerLeave=${() => setHovered(null)}>
    ${
      width > 0 &&
      html`<svg width=${width} height=${HEIGHT} aria-hidden="true">
        ${known_since_ms > from_ms && html`<${NoData} until=${x(Math.min(known_since_ms, until_ms))} floor=${floor} />`}
        ${hours(from_ms, until_ms, width).map(
          ({ at, text }) =>
            html`<g class="tick"><path d="M${x(at)} ${TOP}V${floor + 4}" /><text x=${x(at)} y=${HEIGHT - 4}>${text}</text></g>`,
        )}
        <path class="ground" d="M0 ${floor + 0.5}H${width}" />
        ${bars} ${labels(losses, sums, x, width, (sum) => floor - Math.max((sum / most) * plotHeight, 2))}
      </svg>`
    }
    <figcaption>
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

/** @param {{ until: number, floor: number }} properties */
const NoData = ({ until, floor }) => html`<g class="unknown">
  <rect x="0" y=${TOP} width=${until} height=${floor - TOP} />
  ${until > 170 && html`<text x="8" y=${TOP + 18}>no data for this period</text>`}
</g>`;

/**
 * Returns the ticks of the time axis.
 * @param {number} from
 * @param {number} until
 * @param {number} width
 */
function hours(from, until, width) {
  const fits = Math.max(width / 76, 2);
  const steps = [5, 10, 15, 30, 60, 120, 180, 360, 720, 1_440].map((minutes) => minutes * 60_000);
  const step = steps.find((some) => (until - from) / some <= fits) ?? 2 * 24 * HOUR;
  const shift = zone.value === "utc" ? 0 : new Date(until).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let at = Math.ceil((from - shift) / step) * step + shift; at < until; at += step) {
    const isEdge = (at - from) / (until - from) < 24 / width || (until - at) / (until - from) < 20 / width;
    if (!isEdge) ticks.push({ at, text: minute(at) });
  }
  return ticks;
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

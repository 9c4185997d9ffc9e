// @ts-check
// The canary of a service: both versions and the steps on one time axis, and the buttons that steer it.
import { path, url } from '../api.js';
import * as endpoints from '../endpoints.js';
import { clock, count, duration, number, percent } from '../format.js';
import { html, nothing, svg } from '../lit.js';
import { inNamespace } from '../namespace.js';
import { href } from '../router.js';
import { propose } from './change.js';
import { facts, section } from './controls.js';
import { weft } from './equivalents.js';
import { mark } from './marks.js';
import { empty, lacking, note, shown } from './states.js';
import { table } from './table.js';

/** @typedef {[time: number, value: number | null | undefined][]} Points */

/** @type {Record<string, string>} */
const LOOKS = { running: 'healthy', promoted: 'healthy', paused: 'degraded', 'rolled-back': 'failing' };
const VERSIONS = ['old', 'new'];
/** The time that the chart shows before the first event and after the last one. */
const MARGIN_MS = 20_000;

/** @type {[verbs: [string, string], phases: string[], effect: string][]} */
const ACTIONS = [
  [['Pause', 'Paused'], ['running'], 'The weights stay. A bad version is still rolled back.'],
  [['Resume', 'Resumed'], ['paused'], 'The step restarts with its own weights.'],
  [['Promote', 'Promoted'], ['running', 'paused'], 'The new version gets all calls, without further steps.'],
  [['Abort', 'Aborted'], ['pending', 'running', 'paused'], 'The old version gets all calls.'],
];

/** @type {(status: any) => string} */
const label = ({ Phase, Step }) => (Phase === 'running' ? Step : Phase.replace('-', ' '));
/** @type {(status: any) => boolean} */
const hasEnded = ({ Phase }) => !ACTIONS.some(([, phases]) => phases.includes(Phase));
/** @type {(name: string) => any} */
const listed = (name) => endpoints.canaries().value?.find((canary) => canary.Name === name);

/** @param {string} name points to the canary of a service until it has ended */
export function canaryNote(name) {
  const canary = listed(name);
  if (!canary || hasEnded(canary)) return nothing;
  const link = html`<a href=${href(['services', name, 'canary'])}>canary</a>`;
  return note('', html`<p>A ${link} is ${canary.Phase}: ${canary.Settings.To} gets ${canary.Weight} % of the calls.</p>`);
}

/** @param {string} name marks a service in a list until its canary has ended */
export function canaryChip(name) {
  const canary = listed(name);
  if (!canary || hasEnded(canary)) return nothing;
  const text = canary.Phase === 'running' ? `${canary.Weight} %` : canary.Phase;
  return html`<a class="chip" href=${href(['services', name, 'canary'])}>canary ${text}</a>`;
}

/** A section with the canaries that have not ended, if there are any. */
export function canarySection() {
  const rows = (endpoints.canaries().value ?? []).filter((canary) => !hasEnded(canary) && inNamespace(canary.Name));
  /** @type {import('./table.js').Column[]} */
  const columns = [
    { name: 'Service', cell: ({ Name }) => html`<a href=${href(['services', Name, 'canary'])}>${Name}</a>` },
    { name: 'Phase', cell: ({ Phase }) => mark(LOOKS[Phase] ?? 'unknown', Phase) },
    { name: 'Versions', cell: ({ Settings }) => `${Settings.From} → ${Settings.To}` },
    { name: 'Calls to the new version', cell: ({ Weight }) => `${Weight} %` },
    { name: 'Reason', cell: ({ Reason }) => Reason, look: 'wrap' },
  ];
  return rows.length ? section('Running canaries', table('Running canaries', columns, rows)) : nothing;
}

/**
 * @param {string} name
 * @returns {import('../pages/service.js').Tab}
 */
export function canaryTab(name) {
  const none = () => empty(`${name} has no canary. Start one:`, weft('canary start', name, '--from=v1', '--to=v2'));
  return {
    commands: [weft('canary status', name)],
    body: shown(endpoints.canaries(), () => (listed(name) ? shown(endpoints.canary(name), details) : none())),
  };
}

/** @param {any} canary */
function details(canary) {
  const { Phase, Reason, Settings, Steps, Weight, Waiting, Deadline, Figures, Events } = canary;
  const names = [Settings.From, Settings.To];
  /** @type {(metrics: any) => string} */
  const summary = ({ Requests, Errors, Latency }) =>
    Requests
      ? `${count(Requests, 'request')}, ${percent(Errors / Requests)} errors, p${Settings.Percentile ?? 95} ${duration(Latency)}`
      : 'no requests';
  /** @type {import('./table.js').Column[]} */
  const columns = [
    { name: 'Time', cell: (event) => clock(event.Time) },
    { name: 'Revision', cell: (event) => event.Revision },
    { name: 'Step', cell: label },
    { name: 'Reason', cell: (event) => event.Reason, look: 'wrap' },
    ...names.map((name, at) => ({ name, cell: (event) => (event.Figures ? summary(event.Figures[at]) : '') })),
  ];
  /** @type {[string, unknown][]} */
  const rows = [
    ['Phase', html`${mark(LOOKS[Phase] ?? 'unknown', Phase.replace('-', ' '))} <span class="muted">${Reason}</span>`],
    ['Versions', `from ${names[0]} to ${names[1]}${Settings.Release ? ` (${Settings.Release})` : ''}`],
    ['Weight', `${Weight} %`],
    ['Steps', Steps.join(', ')],
    ['This step', Figures?.map((metrics, at) => html`<div>${names[at]}: ${summary(metrics)}</div>`)],
    ['Waiting', Waiting],
    ['Deadline', Deadline && clock(Deadline)],
  ];
  return html`
    ${facts(rows.filter(([, value]) => value))} ${hasEnded(canary) ? nothing : buttons(canary)}
    ${Events.length ? section('Both versions', timeline(canary, names), 'dots are the metrics of decisions') : nothing}
    ${Events.length ? section('Revisions', table('Revisions of the canary', columns, Events.toReversed())) : nothing}`;
}

/** @param {any} canary */
function buttons({ Name, Phase }) {
  const denial = lacking({ Resource: 'service', Segment: Name, Access: 'write' });
  const all = ACTIONS.filter(([, phases]) => phases.includes(Phase)).map(([verbs, , effect]) => {
    const action = verbs[0].toLowerCase();
    const ask = () =>
      propose({
        subject: `the canary of ${Name}`,
        verbs,
        request: { url: url(path`/v1/weft/canaries/${Name}`, { action }), method: 'POST' },
        command: weft(`canary ${action}`, Name),
        effects: () => html`<p>${effect}</p>`,
        reachesProxies: action !== 'pause',
        next: href(['services', Name, 'canary']),
      });
    return html`<button ?disabled=${Boolean(denial)} @click=${ask}>${verbs[0]}</button>`;
  });
  return html`<div class="actions">${all}</div>${denial}`;
}

/**
 * @param {any} canary
 * @param {string[]} names of the old and the new version
 */
function timeline(canary, names) {
  const events = canary.Events.map((event) => ({ ...event, time: Date.parse(event.Time) }));
  const [start, last] = [events[0].time - MARGIN_MS, events.at(-1).time];
  const end = hasEnded(canary) ? last + MARGIN_MS : Math.max(last + MARGIN_MS, Date.now());
  /** @type {(time: number) => string} */
  const x = (time) => ((100 * (time - start)) / (end - start)).toFixed(1);
  const window = Date.now() - start < 600_000 ? '10m' : '1h';
  /** @type {(key: string) => Points[]} */
  const reported = (key) =>
    canary.Versions.map(({ Service, Subset }) => {
      const { Points = [], Step = 0 } = endpoints.history({ to: Service, subset: Subset, window }).value ?? {};
      const all = Points.map((point) => [Date.parse(point.Time) + Step / 2, point[key]]);
      return all.filter(([time]) => start <= time && time <= end);
    });
  /** @type {(value: (metrics: any) => number) => Points[]} */
  const judged = (value) =>
    VERSIONS.map((_, at) => events.map(({ time, Figures }) => [time, Figures?.[at].Requests ? value(Figures[at]) : null]));
  /** @type {Points} */
  const weights = [{ time: start, Weight: 0 }, ...events].flatMap(({ time, Weight }, at) => [
    [time, Weight / 100],
    [events[at]?.time ?? end, Weight / 100],
  ]);
  /** @type {(name: string, format: (value: number) => string, lines: Points[], dots?: Points[]) => unknown} */
  const chart = (name, format, lines, dots = []) => {
    const values = [...lines, ...dots].flat().flatMap(([, value]) => value ?? []);
    const top = Math.max(0, ...values);
    /** @type {(all: Points[], look: string) => unknown} */
    const draw = (all, look) =>
      all.map((points, version) => {
        const pieces = points.map(([time, value], at) => {
          const command = look || points[at - 1]?.[1] == null ? 'M' : 'L';
          return value == null ? '' : `${command}${x(time)},${(100 - (90 * value) / (top || 1)).toFixed(1)}h0`;
        });
        return svg`<path class="line ${VERSIONS[version]} ${look}" d=${pieces.join('')}/>`;
      });
    return html`
      <small><span>${name}</span><span>${values.length ? `peak ${format(top)}` : 'no metrics'}</span></small>
      <svg class="curve" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
        <path class="line event" d=${events.map(({ time }) => `M${x(time)},0V100`).join('')}/>
        ${draw(lines, '')}${draw(dots, 'judged')}
      </svg>`;
  };
  const percentile = [50, 99].includes(canary.Settings.Percentile) ? canary.Settings.Percentile : 95;
  const latencies = percentile === (canary.Settings.Percentile ?? 95) ? judged(({ Latency }) => Latency) : [];
  return html`
    <figure class="timeline">
      <figcaption><span class="old">╌╌ ${names[0]}</span><span class="new">── ${names[1]}</span></figcaption>
      <svg class="labels" aria-hidden="true">
        ${events.map((event, at) => svg`<text x="${x(event.time)}%" y=${at % 2 ? 32 : 16} text-anchor="middle">${label(event)}</text>`)}
      </svg>
      ${chart(`Weight of ${names[1]}`, percent, [[], weights])}
      ${chart('Requests per second', number, reported('RequestsPerSecond'))}
      ${chart('Errors', percent, reported('ErrorRate'), judged(({ Errors, Requests }) => Errors / Requests))}
      ${chart(`Latency, p${percentile}`, duration, reported(`P${percentile}`), latencies)}
      <small><span>${clock(start)}</span><span>${clock(end)}</span></small>
    </figure>`;
}

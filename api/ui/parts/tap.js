// @ts-check
// The live requests of a service. The tap takes a connection of its own and makes the proxies report each request,
// so it runs only after a click, and ends when the page is left or hidden.
import { lines, send, url } from '../api.js';
import { UNKNOWN, clock, duration, ruleName } from '../format.js';
import { html, nothing } from '../lit.js';
import { redraw, setForm, state } from '../store.js';
import { field, form } from './controls.js';
import { callerLink, mark, serviceLink } from './marks.js';
import { empty, problem } from './states.js';
import { numberColumn, table } from './table.js';

const ROWS_MAX = 200;
const REQUESTS_PER_SECOND_MAX = 20;

/** @type {{controller: AbortController, request: {url: string}, rows: any[], head?: any, error?: any} | undefined} */
let running;

/** Ends a tap that nobody sees. */
export function syncTap() {
  if (running && (document.hidden || state.form.tap !== running)) running.controller.abort();
}

/** @param {string} service */
async function start(service) {
  const { path, status } = state.form;
  const request = { url: url('/v1/weft/tap', { service, path, status, 'max-rps': REQUESTS_PER_SECOND_MAX }) };
  /** @type {NonNullable<typeof running>} */
  const tap = (running = { controller: new AbortController(), request, rows: [] });
  setForm({ tap });
  try {
    for await (const line of lines(await send(request, tap.controller.signal))) {
      const row = line.trim() && JSON.parse(line);
      if (row.Time) tap.rows = [row, ...tap.rows.slice(0, ROWS_MAX - 1)];
      else if (row.Tapping !== undefined) tap.head = row;
      redraw();
    }
  } catch (error) {
    if (!tap.controller.signal.aborted) tap.error = error;
  }
  tap.controller.abort();
  redraw();
}

/** @param {string} service */
export function tapView(service) {
  const { tap, path = '', status = '' } = state.form;
  const isRunning = tap && !tap.controller.signal.aborted;
  const progress = tap?.head ? `Tapping ${tap.head.Tapping} of ${tap.head.Proxies} proxies` : 'Starting';
  return html`
    ${form(
      () => (isRunning ? tap.controller.abort() : start(service)),
      html`
      <div class="fields">
        ${field('Path begins with', path, (path) => setForm({ path }), { hint: '/', readonly: isRunning })}
        ${field('Status', status, (status) => setForm({ status }), { hint: '5xx', readonly: isRunning })}
        <button class="primary">${isRunning ? 'Stop' : 'Start'}</button>
        <span role="status">${isRunning ? mark('healthy', progress) : tap ? mark('unknown', 'Stopped') : nothing}</span>
      </div>`,
    )}
    ${tap?.error ? problem(tap.error, tap.request) : nothing}
    ${
      tap?.rows.length
        ? requestTable(tap.rows)
        : empty(`A tap shows up to ${REQUESTS_PER_SECOND_MAX} HTTP requests per second, without headers and bodies.`)
    }`;
}

/** @param {any[]} rows */
function requestTable(rows) {
  return table(
    'Requests',
    [
      { name: 'Time', cell: (row) => clock(row.Time) },
      { name: 'Caller', cell: callerLink },
      { name: 'Callee', cell: (row) => (row.To ? serviceLink(row.To) : UNKNOWN) },
      { name: 'Request', cell: (row) => html`<code>${row.Method} ${row.Path}</code>`, look: 'wrap' },
      numberColumn(
        'Status',
        (row) => row.Status,
        (status) => (status >= 500 ? mark('failing', status) : status),
      ),
      numberColumn('Duration', (row) => row.Duration, duration),
      { name: 'Details', cell: (row) => row.Details },
      { name: 'Rule', cell: (row) => ruleName(row.Rule) },
    ],
    rows,
  );
}

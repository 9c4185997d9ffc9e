// @ts-check
// Who may call whom, as a table: rows call columns. A large mesh is shown by groups first.
import { byText, clock, count } from '../format.js';
import { html, nothing } from '../lit.js';
import { groupBy, isUsed } from '../mesh.js';
import { ruleOf } from '../precedence.js';
import { hrefWith, param } from '../router.js';
import { fits } from './controls.js';
import { DECISIONS, SHAPES, intentionHref, mark } from './marks.js';
import { idlePairs, pairKey, periodNote } from './remembered.js';
import { noneFits, noneInNamespace } from './states.js';

/** @typedef {import('../mesh.js').Service} Service */
/** @typedef {{address: string, look: string, content: unknown, sentence: string}} Cell */

const SIDE_MAX = 40;

/**
 * @param {import('../mesh.js').Mesh} mesh with the metrics of the last hour
 * @param {ReturnType<typeof import('../precedence.js').evaluator>} decide
 */
export function matrix({ services, calls }, decide) {
  const all = services.filter((service) => service.row?.Mesh);
  if (!all.length) return noneInNamespace('service with a sidecar');
  const side = (group) =>
    all.filter((service) => (!param(group) || service.group === param(group)) && fits(service.name));
  const [callers, callees] = [side('callers'), side('callees')];
  if (!callers.length || !callees.length) return noneFits(all.length);
  const back = param('callers')
    ? html`<p><a href=${hrefWith({ callers: '', callees: '' })}>Back to all groups</a></p>`
    : nothing;
  const groups = groupBy(callers, (service) => service.group);
  if (!param('callers') && callers.length > SIDE_MAX && groups.size > 1 && groups.size <= SIDE_MAX) {
    const sides = [...groups].map(([name, members]) => ({ name, members })).sort((a, b) => byText(a.name, b.name));
    return grid('Rows call columns. A cell counts the pairs of services that may call.', sides, sides, (from, to) =>
      groupCell(from, to, decide),
    );
  }
  const seen = new Map(calls.map((call) => [call.from.id + call.to.id, call]));
  const lastCalls = new Map(idlePairs({ services, calls }).map(({ from, to, last }) => [pairKey(from, to), last]));
  const traffic = (from, to) => trafficText(seen.get(from.id + to.id), lastCalls.get(pairKey(from.name, to.name)));
  const cell = (from, to) => serviceCell(from, to, decide(from.name, to.name), traffic(from, to));
  const most = Math.max(callers.length, callees.length);
  return html`
    ${back}
    ${
      most > SIDE_MAX
        ? html`<p>The matrix shows the first ${SIDE_MAX} of ${most} services. Use the filter to see the others.</p>`
        : nothing
    }
    ${grid('Rows call columns.', callers.slice(0, SIDE_MAX), callees.slice(0, SIDE_MAX), cell)}
    <p class="legend">
      ${mark('allow', 'allowed by an intention')} ${mark('deny', 'denied by an intention')} ${mark('depends', 'by path or method')}
      <span>Grey: by the default policy</span> <span>Filled: called or tried</span>
    </p>
    ${periodNote()}`;
}

function trafficText(call, lastCall) {
  if (call?.refused) return `${count(call.refused, 'try', 'tries')} refused in the last hour`;
  if (isUsed(call?.edge)) return 'used in the last hour';
  return lastCall && `last call ${clock(lastCall)}`;
}

/** @returns {Cell} */
function serviceCell(from, to, verdict, traffic) {
  return {
    address: intentionHref(from.name, to.name),
    look: `${verdict.decision} ${verdict.intention ? '' : 'default'} ${traffic ? 'seen' : ''}`,
    content: SHAPES[verdict.decision],
    sentence: `${from.name} calls ${to.name}: ${DECISIONS[verdict.decision]} by ${ruleOf(verdict)}, ${traffic ?? 'no call seen'}`,
  };
}

/** @returns {Cell} */
function groupCell(from, to, decide) {
  let open = 0;
  for (const caller of from.members)
    for (const callee of to.members) if (decide(caller.name, callee.name).decision !== 'deny') open += 1;
  return {
    address: hrefWith({ callers: from.name, callees: to.name }),
    look: open ? 'allow' : 'default',
    content: open,
    sentence: `${open} of ${from.members.length * to.members.length} pairs may call from ${from.name} to ${to.name}`,
  };
}

/** @type {(caption: string, rows: any[], columns: any[], cellOf: (row: any, column: any) => Cell) => unknown} */
function grid(caption, rows, columns, cellOf) {
  // The Tab key stops at the first cell only; the arrow keys lead to the others.
  const cell = ({ address, look, content, sentence }, isFirst) =>
    html`<td><a class=${look} href=${address} title=${sentence}
      aria-label=${sentence} tabindex=${isFirst ? 0 : -1}>${content}</a></td>`;
  const line = (row, y) =>
    html`<tr><th scope="row">${row.name}</th>${columns.map((column, x) => cell(cellOf(row, column), x + y === 0))}</tr>`;
  return html`
    <div class="matrix scroll" data-arrows>
      <table>
        <caption>${caption}</caption>
        <thead><tr><td></td>${columns.map(({ name }) => html`<th scope="col"><span>${name}</span></th>`)}</tr></thead>
        <tbody>${rows.map(line)}</tbody>
      </table>
    </div>`;
}

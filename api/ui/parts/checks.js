// @ts-check
// Health checks.
import { html } from '../lit.js';
import { HEALTHS, healthOfStatus, worst } from '../mesh.js';
import { mark, statusMark } from './marks.js';
import { table } from './table.js';

/** @param {any[]} checks the state of what they check */
export function checksMark(checks) {
  return mark(worst(['healthy', ...checks.map((check) => healthOfStatus(check.Status))]));
}

/**
 * @param {any[]} checks shown with the worst first
 * @param {import('./table.js').Column} owner the column that says whose check it is
 */
export function checkTable(checks, owner) {
  const rank = (check) => HEALTHS.indexOf(healthOfStatus(check.Status));
  return table(
    'Health checks',
    [
      { name: 'Check', cell: (check) => check.Name },
      { name: 'Status', cell: (check) => statusMark(check.Status) },
      owner,
      {
        name: 'Output',
        cell: (check) => html`<code class="lines">${check.Output || check.Notes}</code>`,
        look: 'wrap',
      },
    ],
    checks.toSorted((a, b) => rank(a) - rank(b)),
  );
}

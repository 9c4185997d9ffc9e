// @ts-check
// The findings of `weft lint`.
import { html } from '../lit.js';
import { mark } from './marks.js';
import { table } from './table.js';

/** @param {any[]} findings */
export function findingTable(findings) {
  return table(
    'Findings',
    [
      { name: 'Object', cell: ({ Kind, Name }) => html`<span class="muted">${Kind}</span> ${Name}` },
      {
        name: 'Code',
        cell: ({ Severity, Code }) =>
          mark({ error: 'failing', warning: 'degraded' }[Severity] ?? 'unknown', `${Severity} ${Code}`),
      },
      {
        name: 'Finding',
        cell: ({ Message, Fix }) => html`${Message}<br><span class="muted">${Fix}</span>`,
        look: 'wrap',
      },
    ],
    findings,
  );
}

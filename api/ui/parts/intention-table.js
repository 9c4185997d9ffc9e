// @ts-check
// Intentions with the traffic that they have decided about.
import { clock, count, number } from '../format.js';
import { html, nothing } from '../lit.js';
import { isUsed } from '../mesh.js';
import { evaluator } from '../precedence.js';
import { href } from '../router.js';
import { intentionHref, mark, serviceLink } from './marks.js';
import { idlePairs, periodNote } from './remembered.js';
import { numberColumn, table, textColumn } from './table.js';
import { readMesh } from './traffic.js';

/**
 * @param {any[]} rows
 * @param {any[]} all the intentions that may take precedence over them
 */
export function intentionTable(rows, all) {
  const usage = usageOf(all);
  const source = ({ SourceName, SourcePeer }) =>
    serviceLink({ name: SourceName, place: SourcePeer && `peer ${SourcePeer}` });
  const action = ({ Action, Permissions, Audit }) =>
    html`${Action ? mark(Action, Action) : mark('depends', count(Permissions.length, 'permission'))}
      ${Audit ? html`<span class="chip">audit only</span>` : nothing}`;
  const edit = ({ SourceName, SourcePeer, DestinationName }) => {
    const address = SourcePeer
      ? href(['config', 'service-intentions', DestinationName])
      : intentionHref(SourceName, DestinationName);
    return html`<a href=${address} aria-label="Edit ${SourceName} → ${DestinationName}">Edit</a>`;
  };
  const list = table(
    'Intentions',
    [
      textColumn('Caller', (row) => row.SourceName, source),
      textColumn(
        'Callee',
        (row) => row.DestinationName,
        (row) => serviceLink(row.DestinationName),
      ),
      textColumn('Action', (row) => row.Action, action),
      numberColumn('Precedence', (row) => row.Precedence, number),
      textColumn('Use', usage, (row) => html`<span class="muted">${usage(row)}</span>`),
      { name: 'Description', cell: (row) => row.Description, look: 'wrap' },
      { name: 'Change', cell: edit },
    ],
    rows,
    { sortable: true },
  );
  return html`${list}${periodNote()}`;
}

/** @returns {(intention: any) => string} */
function usageOf(intentions) {
  const { topology, edges, mesh } = readMesh('1h');
  if (!topology.value || !edges.value) return () => '';
  const decide = evaluator(intentions, topology.value);
  const refusals = new Map();
  for (const { from, to, edge, refused } of mesh.calls) {
    const { intention } = decide(from.name, to.name);
    if (!to.place && (refused || isUsed(edge))) refusals.set(intention, (refusals.get(intention) ?? 0) + refused);
  }
  const lastCalls = new Map(idlePairs(mesh).map(({ from, to, last }) => [decide(from, to).intention, last]));
  return (intention) => {
    if (intention.SourcePeer || intention.Audit) return '';
    const refused = intention.Action !== 'allow' && refusals.get(intention);
    if (refused) return `${count(refused, 'try', 'tries')} refused in the last hour`;
    if (refusals.has(intention)) return 'used in the last hour';
    return lastCalls.has(intention) ? `last call ${clock(lastCalls.get(intention))}` : 'no call seen';
  };
}

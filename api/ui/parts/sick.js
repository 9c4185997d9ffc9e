// @ts-check
// The instances that proxies and health checks report as sick, and what the mesh does about them.
import { nothing } from '../lit.js';
import { section } from './controls.js';
import { mark, serviceLink, some } from './marks.js';
import { table } from './table.js';

const ROWS_MAX = 20;

/**
 * @param {any} edges the answer of `/v1/weft/edges`, if it has arrived
 * @param {(service: string) => boolean} isShown selects rows by their called service or by one of their callers
 */
export function sickSection(edges, isShown) {
  const all = edges?.SickInstances ?? [];
  const rows = all.filter((row) => [row.Service, ...row.Callers].some((name) => isShown(name)));
  if (!rows.length) return nothing;

  const content = table(
    'Sick instances',
    [
      { name: 'Symptom', cell: ({ Fault, Symptom }) => mark(Fault ? 'failing' : 'degraded', Symptom) },
      { name: 'Finding', cell: ({ Message }) => Message, look: 'wrap' },
      { name: 'Seen by', cell: ({ Callers }) => some(Callers.map(serviceLink)), look: 'wrap' },
    ],
    rows.slice(0, ROWS_MAX),
  );
  const extent = rows.length > ROWS_MAX ? `${ROWS_MAX} of ${rows.length}, ` : '';
  return section('Sick instances', content, `${extent}as proxies and health checks report them now`);
}

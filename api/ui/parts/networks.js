// @ts-check
// The intentions whose source is a network.
import * as endpoints from '../endpoints.js';
import { html, nothing } from '../lit.js';
import { concernsEntry } from '../namespace.js';
import { href } from '../router.js';
import { section } from './controls.js';
import { table, textColumn } from './table.js';

const KIND = 'network-intentions';

/**
 * A section with the networks that may call a service, or any service, if there are some.
 * @param {string} [service]
 */
export function networkSection(service) {
  const entries = endpoints.entries(KIND).value ?? [];
  const rows = entries
    .filter((entry) => (service ? entry.Name === service : concernsEntry(entry)))
    .flatMap(({ Name, Sources }) => Sources.map((source) => ({ ...source, Name })));
  if (!rows.length) return nothing;

  const columns = [
    { name: 'Network', cell: (row) => html`<a href=${href(['config', KIND, row.Name])}>${row.Network}</a>` },
    textColumn('Destination', (row) => row.Name),
    textColumn('Port', (row) => String(row.Port ?? 'all')),
    textColumn('Description', (row) => row.Description ?? ''),
  ];
  return section('Allowed without mutual TLS', table('Source networks', columns, rows));
}

// @ts-check
// Intentions: who may call whom? As a list, as a matrix, and explained for one call.
import * as endpoints from '../endpoints.js';
import { html, nothing } from '../lit.js';
import { concernsIntention, scoped } from '../namespace.js';
import { filterField, fits, suggestions, tabs } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { explainBox, explainCommand } from '../parts/explain.js';
import { grantSection, grants } from '../parts/grants.js';
import { intentionTable } from '../parts/intention-table.js';
import { matrix } from '../parts/matrix.js';
import { networkSection } from '../parts/networks.js';
import { empty, noneFits, noneInNamespace, note, shown } from '../parts/states.js';
import { missingMetrics, readMesh } from '../parts/traffic.js';
import { evaluator } from '../precedence.js';
import { href, param } from '../router.js';

/** @type {[value: string, name: string, view: () => unknown][]} */
const VIEWS = [
  ['', 'List', list],
  ['matrix', 'Matrix', matrixView],
  ['explain', 'Explain a call', explainBox],
];

/** @returns {import('../parts/frame.js').Page} */
export function intentions() {
  const current = VIEWS.find(([value]) => value === param('view')) ?? VIEWS[0];
  const topology = endpoints.topology().value;
  return {
    title: 'Intentions',
    status: topology ? html`<span class="chip">default policy: ${topology.DefaultPolicy}</span>` : nothing,
    actions: html`<a class="button primary" href=${href(['intentions', 'create'])}>New intention</a>`,
    commands: [current[0] === 'explain' ? explainCommand() : weft('intention list')],
    body: html`
      ${grantSection()}
      ${networkSection()}
      ${tabs(
        'Views of the intentions',
        VIEWS.map((view) => [view[1], href(['intentions'], { view: view[0] }), view === current]),
      )}
      ${current[2]()}
      ${suggestions(topology?.Services.map((service) => service.Name) ?? [])}`,
  };
}

function list() {
  const answer = endpoints.intentions();
  return shown(answer, (all) => {
    if (!all.length) {
      const text = 'There is no intention yet, so the default policy decides about all calls. Create the first one:';
      return empty(text, 'weft intention create web api', { answer, resource: 'intention' });
    }
    const own = all.filter(concernsIntention);
    if (!own.length) return noneInNamespace('intention');
    const rows = own.filter((row) => fits(row.SourceName, row.DestinationName, row.Description));
    return html`
      <div class="toolbar">${filterField('Filter by service or description')}</div>
      ${rows.length ? intentionTable(rows, all) : noneFits(own.length)}`;
  });
}

function matrixView() {
  const [answer, { topology, edges, mesh }] = [endpoints.intentions(), readMesh('1h')];
  const view = (all) => html`
    <div class="toolbar">${filterField('Filter by service')}</div>
    ${
      answer.filtered
        ? note('degraded', html`<p>The token may not read all intentions. A hidden one can override a cell.</p>`)
        : nothing
    }
    ${missingMetrics(edges)}
    ${matrix(scoped(mesh), evaluator(all, topology.value, grants()))}`;
  const hasMesh = mesh.services.some((service) => service.row?.Mesh);
  return shown(topology, () =>
    hasMesh
      ? shown(answer, view)
      : empty('No service has a sidecar yet.', undefined, { answer: topology, resource: 'service' }),
  );
}

// @ts-check
// The overview: is something broken, who is hurt, who was refused, and is the newest change in force?
import * as endpoints from '../endpoints.js';
import { count, number } from '../format.js';
import { html, nothing } from '../lit.js';
import { HEALTHS, callState, isTroubled, isUsed, refusedPairs } from '../mesh.js';
import { chosenNamespace, concernsEntry, inNamespace, isOwn, ownProxies, scoped } from '../namespace.js';
import { canarySection } from '../parts/canary.js';
import { signals } from '../parts/charts.js';
import { section } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { findingTable } from '../parts/findings.js';
import { grantSection } from '../parts/grants.js';
import { graph } from '../parts/graph.js';
import { needsLogin } from '../parts/login.js';
import { machineSummary } from '../parts/machines.js';
import { mark, nodeLink, serviceLink, some } from '../parts/marks.js';
import { picture } from '../parts/picture.js';
import { inForce, shownProxies } from '../parts/rollout.js';
import { sickSection } from '../parts/sick.js';
import { noneInNamespace, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import {
  callTable,
  coveredText,
  currentWindow,
  missingMetrics,
  readMesh,
  refusalTable,
  windowChoice,
  windowText,
} from '../parts/traffic.js';
import { href, param } from '../router.js';
import { noServices } from './services.js';

const ROWS_MAX = 10;
/** A larger mesh shows its busiest calls instead of a graph. */
const GRAPH_SERVICES_MAX = 20;

/** @returns {import('../parts/frame.js').Page} */
export function overview() {
  // The calls and the proxies of one namespace are selected here, from the whole lists.
  const extent = chosenNamespace() ? {} : { brief: 'true' };
  const { topology, edges, refusals, mesh: whole, total } = readMesh(currentWindow(), extent);
  const mesh = scoped(whole);
  const pairs = refusedPairs(refusals.value).filter(({ From, To }) => inNamespace(From, To));
  const refused = () =>
    pairs.length
      ? refusalTable(pairs.toSorted((a, b) => b.Count - a.Count).slice(0, ROWS_MAX))
      : html`<p class="muted">No call ${refusals.filtered ? 'of a service that the token may read ' : ''}was refused.</p>`;
  if (topology.value && !topology.value.Services.length && (topology.filtered || needsLogin('service')))
    return { title: 'Overview', body: noServices(topology) };
  return {
    title: 'Overview',
    actions: windowChoice(),
    commands: [
      weft('stat', `--window=${currentWindow()}`),
      weft('edges', '--refused'),
      weft('proxies', '--all'),
      weft('lint'),
    ],
    body: html`
      <div class="summary">
        ${shown(topology, ({ Services }) => (Services.length ? headline(mesh) : noServices(topology)))}
        ${shownProxies(endpoints.proxies(extent), (all) => rollout(ownProxies(all)))}
        ${servers()} ${machineSummary()}
      </div>
      ${missingMetrics(edges)}
      ${notInMesh()}
      ${troubled(mesh, topology.value?.OmitsCalls)}
      ${sickSection(edges.value, inNamespace)}
      ${canarySection()}
      ${grantSection()}
      ${
        edges.value
          ? section(
              'Traffic',
              signals(total),
              `${chosenNamespace() && 'of all namespaces, '}as the callers see it, ${coveredText(edges.value)}`,
            )
          : nothing
      }
      ${calls(mesh)}
      ${section('Refused calls', shown(refusals, refused), firstOf(pairs, windowText()))}
      ${topology.value ? findings() : nothing}`,
  };
}

/** @type {(rows: any[], text: string) => string} */
const firstOf = (rows, text) => (rows.length > ROWS_MAX ? `${ROWS_MAX} of ${number(rows.length)}, ${text}` : text);

/** @param {import('../mesh.js').Mesh} mesh */
function headline({ services }) {
  const registered = services.filter((service) => service.row && isOwn(service));
  if (!registered.length) return noneInNamespace('service');
  const [failing, degraded] = ['failing', 'degraded'].map(
    (health) => registered.filter((service) => service.health === health).length,
  );
  const total = count(registered.length, 'service');
  const text = failing
    ? mark('failing', `${failing} of ${total} failing${degraded ? `, ${degraded} degraded` : ''}`)
    : degraded
      ? mark('degraded', `${degraded} of ${total} degraded`)
      : mark('healthy', `${total}, all healthy`);
  const recovered = registered.filter((service) => service.health === 'recovered').map(serviceLink);
  return html`
    <p class="verdict">${text}</p>
    ${recovered.length ? html`<p>${mark('recovered', 'Recovered:')} ${some(recovered)}.</p>` : nothing}`;
}

/** @param {any} proxies */
const rollout = (proxies) => (proxies.Total ? html`<p>${inForce(proxies)}</p>` : nothing);

/** The overview does without this line if the token lacks `operator:read`. */
function servers() {
  const { value } = endpoints.servers();
  if (!value) return nothing;
  const all = Object.values(value.Servers);
  const [healthy, leader] = [all.filter((server) => server.Healthy), value.Servers[value.Leader]];
  const text = `${healthy.length} of ${count(all.length, 'server')} healthy; ${value.FailureTolerance || 'none'} may fail.`;
  return html`
    <p>${mark(value.Healthy ? 'healthy' : 'degraded', text)}
      ${leader ? html`The leader is ${nodeLink(leader.Name)}.` : nothing}</p>`;
}

/**
 * @param {import('../mesh.js').Mesh} mesh
 * @param {boolean} [omitsCalls] whether the callers of troubled services have to be read separately
 */
function troubled({ services, calls: known }, omitsCalls) {
  const rows = services
    .filter((service) => isTroubled(service) && isOwn(service))
    .sort((a, b) => HEALTHS.indexOf(a.health) - HEALTHS.indexOf(b.health));
  if (!rows.length) return nothing;
  const calls = omitsCalls ? readMesh().mesh.calls : known;
  const callers = ({ id }) =>
    calls.filter((call) => call.to.id === id && callState(call) !== 'denied').map((call) => serviceLink(call.from));
  const content = table(
    'Services that need attention',
    [
      { name: 'Service', cell: serviceLink },
      { name: 'State', cell: (service) => mark(service.health) },
      { name: 'Why', cell: (service) => service.reason },
      { name: 'Callers that depend on it', cell: (service) => some(callers(service)), look: 'wrap' },
    ],
    rows.slice(0, ROWS_MAX),
  );
  return section(
    'Needs attention',
    content,
    html`<a href=${href(['services'], { only: 'wrong', window: param('window') })}>${firstOf(rows, 'show as a list')}</a>`,
  );
}

/** @param {import('../mesh.js').Mesh} mesh */
function calls(mesh) {
  const link = html`<a href=${href(['topology'], { window: param('window') })}>open the topology</a>`;
  if (!mesh.calls.length) return nothing;
  if (mesh.services.length <= GRAPH_SERVICES_MAX) return section('Calls', graph(picture(mesh)), link);
  const busiest = mesh.calls.filter((call) => isUsed(call.edge)).sort((a, b) => b.edge.Requests - a.edge.Requests);
  return busiest.length
    ? section('Busiest calls', callTable('Busiest calls', busiest.slice(0, ROWS_MAX)), link)
    : nothing;
}

/** @param {{Code: string}} finding */
const isNotInMesh = ({ Code }) => Code === 'machine-fault';

/** The services of transparent machines that have lost their protection. */
function notInMesh() {
  const all = (endpoints.lint().value ?? []).filter(concernsEntry).filter(isNotInMesh);
  const link = html`<a href=${href(['config'])}>${firstOf(all, 'findings')}</a>`;
  return all.length ? section('Not in the mesh', findingTable(all.slice(0, ROWS_MAX)), link) : nothing;
}

function findings() {
  const all = (endpoints.lint().value ?? []).filter((finding) => concernsEntry(finding) && !isNotInMesh(finding));
  const link = html`<a href=${href(['config'])}>${firstOf(all, 'config entries')}</a>`;
  return all.length ? section('Findings in the configuration', findingTable(all.slice(0, ROWS_MAX)), link) : nothing;
}

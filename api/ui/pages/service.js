// @ts-check
// One service: why is it bad? The tabs have the addresses of Consul's.
import * as endpoints from '../endpoints.js';
import { folds } from '../folding.js';
import { clock, json, ruleName, spiffeId, withWildcards } from '../format.js';
import { html, nothing } from '../lit.js';
import { around, isGateway, protocolOf } from '../mesh.js';
import { canaryNote, canaryTab } from '../parts/canary.js';
import { signals } from '../parts/charts.js';
import { checkTable, checksMark } from '../parts/checks.js';
import { facts, section, tabs } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { graph } from '../parts/graph.js';
import { intentionTable } from '../parts/intention-table.js';
import { callerLink, chips, intentionHref, mark, nodeLink, serviceLink } from '../parts/marks.js';
import { networkSection } from '../parts/networks.js';
import { foremost, omitted, picture } from '../parts/picture.js';
import { rememberedSection, socket } from '../parts/remembered.js';
import { proxyTable, shownProxies } from '../parts/rollout.js';
import { sickSection } from '../parts/sick.js';
import { empty, note, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import { tapView } from '../parts/tap.js';
import {
  callTable,
  coveredText,
  currentWindow,
  missingMetrics,
  portTable,
  readMesh,
  subsetTable,
  windowChoice,
  windowText,
} from '../parts/traffic.js';
import { href, param } from '../router.js';
import { documentOf } from './config.js';

/** @typedef {Pick<import('../parts/frame.js').Page, 'body' | 'commands' | 'actions'>} Tab */

/** @type {[segment: string, name: string, view: (service: string) => Tab][]} */
const TABS = [
  ['topology', 'Traffic', traffic],
  ['instances', 'Instances', instances],
  ['intentions', 'Intentions', intentions],
  ['routing', 'Configuration', configuration],
  ['canary', 'Canary', canaryTab],
  ['tap', 'Live requests', (name) => ({ body: tapView(name), commands: [weft('tap', name)] })],
];
/** Consul's tabs whose content is on another tab here. */
const ALIASES = { tags: 'instances', upstreams: 'topology', services: 'topology' };
const REFUSALS_MAX = 10;

/**
 * @param {string} name
 * @returns {import('../parts/frame.js').Page}
 */
export function service(name, segment = '') {
  const current = TABS.find(([own]) => own === (ALIASES[segment] ?? segment)) ?? TABS[0];
  const own = find(readMesh().mesh, name);
  const { body, ...rest } = current[2](name);
  const address = (segment) => href(['services', name, segment], { window: param('window') });
  return {
    ...rest,
    title: name,
    parents: [['Services', href(['services'])]],
    status: own?.row ? html`${mark(own.health)} <span class="muted">${own.reason}</span>` : nothing,
    body: html`${tabs(
      'Views of the service',
      TABS.map((tab) => [tab[1], address(tab[0]), tab === current]),
    )}${body}`,
  };
}

/** @type {(mesh: import('../mesh.js').Mesh, name: string) => import('../mesh.js').Service | undefined} */
const find = (mesh, name) => mesh.services.find((service) => service.name === name && !service.place);

/** @type {(name: string, answer: import('../reads.js').Answer) => unknown} */
const notRegistered = (name, answer) =>
  empty(`No instance of ${name} is registered. Register one:`, 'weft services register service.hcl', {
    answer,
    resource: 'service',
  });

const TCP_NOTE =
  'The protocol of this service is tcp, so only its connections are counted. ' +
  'Requests and latency need the protocol http, http2 or grpc in its service-defaults.';

/** @param {import('../mesh.js').Service} service */
function protocolNote(service) {
  const { Detected, Unobserved } = service.metrics ?? {};
  if (Unobserved) return 'No proxy counts the requests to this service. Declare its protocol, even if it is tcp.';
  if (!Detected?.some((protocol) => protocol !== 'tcp')) return TCP_NOTE;
  return `The protocol is ${protocolOf(service)}. Routes, canaries and the metrics of Envoy need it in the service-defaults.`;
}

/** @returns {Tab} */
function traffic(name) {
  const { topology, edges, mesh } = readMesh();
  const own = find(mesh, name);
  const view = (own) => {
    const near = around(mesh, [own]);
    const hosts = endpoints.outside({ window: currentWindow(), from: name }).value?.Calls ?? [];
    // The connections to a direct destination are in no edge.
    const isListed = (call) => call.from === own && hosts.some((row) => row.Destination === call.to.name);
    const side = (title, end, other) => {
      const calls = near.calls.filter((call) => call[end] === own && !isListed(call));
      return calls.length ? section(title, callTable(title, calls, [other]), windowText()) : nothing;
    };
    const recent = endpoints.refusals({ window: currentWindow(), service: name }).value?.Recent ?? [];
    return html`
      ${canaryNote(name)} ${missingMetrics(edges)} ${edges.value ? silence(own) : nothing}
      ${sickSection(edges.value, (service) => service === name)}
      ${own.row?.Mesh && !isGateway(own.row) && own.row.Protocol === 'tcp' ? note('', html`<p>${protocolNote(own)}</p>`) : nothing}
      ${edges.value ? signalSection(own, coveredText(edges.value)) : nothing}
      ${own.metrics?.Ports ? section('Ports', portTable(own.metrics), windowText()) : nothing}
      ${own.metrics?.Subsets ? section('Subsets', subsetTable(own.metrics.Subsets), windowText()) : nothing}
      ${
        near.calls.length
          ? section(
              'Callers and callees',
              neighbours(near, own),
              html`<a href=${href(['topology'], { focus: name, hops: 2 })}>show two hops</a>`,
            )
          : empty(`${name} has no upstream, no intention names it, and no call was seen lately.`)
      }
      ${side('Callers', 'to', 'from')} ${side('Callees', 'from', 'to')}
      ${hosts.length ? section('Hosts outside the mesh', outsideTable(hosts), windowText()) : nothing}
      ${recent.length ? section('Newest refusals', recentRefusals(recent)) : nothing}
      ${rememberedSection(name)}`;
  };
  return {
    actions: windowChoice(),
    commands: [weft('stat', `--window=${currentWindow()}`, name), weft('edges', `--window=${currentWindow()}`)],
    body: shown(topology, () => (own ? view(own) : notRegistered(name, topology))),
  };
}

/** @type {(near: import('../mesh.js').Mesh, own: import('../mesh.js').Service) => unknown} */
function neighbours(near, own) {
  const all = picture(near, own, folds(near.services, [own]));
  const content = foremost(all, [own]);
  return html`${graph(content)}<p class="legend">${omitted(content, all) || nothing}</p>`;
}

/** @type {(service: import('../mesh.js').Service, covered: string) => unknown} */
function signalSection({ name, row, metrics }, covered) {
  return isGateway(row)
    ? section('Calls through the gateway', signals(metrics, { from: name }), `as it forwards them, ${covered}`)
    : section('Calls to the service', signals(metrics, { to: name }), `as its callers see them, ${covered}`);
}

/** @param {import('../mesh.js').Service} service says why the calls that it makes have no metrics */
function silence({ name, row, metrics }) {
  if (!row || metrics?.Reporting) return nothing;
  if (isGateway(row)) return note('', html`<p>No instance of the gateway ${name} reports metrics.</p>`);
  const cause = row.Mesh
    ? `No sidecar of ${name} reports metrics: none runs, its agent does not answer, or an older weft started it. ` +
      'Start it again with "weft connect proxy" or "weft connect envoy".'
    : `${name} has no sidecar, so there are no metrics. Add "connect { sidecar_service {} }" to its registration.`;
  return note('', html`<p>${cause}</p>`);
}

/** @param {any[]} calls of `/v1/weft/outside` */
function outsideTable(calls) {
  return table(
    'Hosts outside the mesh',
    [
      { name: 'Host', cell: (row) => (row.Host ? html`<code>${socket(row)}</code>` : 'further hosts'), look: 'wrap' },
      { name: 'Connections', cell: (row) => row.Connections },
      { name: 'Refused', cell: (row) => row.Refused },
      { name: 'Last', cell: (row) => clock(row.Last) },
      { name: 'Rule', cell: (row) => (row.Host ? `${row.Allowed ? 'allowed' : 'denied'} by ${row.Rule}` : '') },
    ],
    calls,
  );
}

function recentRefusals(refusals) {
  return table(
    'Newest refusals',
    [
      { name: 'Time', cell: (row) => clock(row.Time) },
      { name: 'Caller', cell: (row) => html`${callerLink(row)} <span class="muted">${row.Address}</span>` },
      { name: 'Callee', cell: (row) => serviceLink(row.To) },
      {
        name: 'Request',
        cell: (row) => (row.Method ? html`<code>${row.Method} ${row.Path}</code>` : 'TCP connection'),
        look: 'wrap',
      },
      { name: 'Refused by', cell: (row) => ruleName(row.Rule) },
    ],
    refusals.toSorted((a, b) => Date.parse(b.Time) - Date.parse(a.Time)).slice(0, REFUSALS_MAX),
  );
}

/** @returns {Tab} */
function instances(name) {
  const [answer, sidecars, proxies] = [
    endpoints.instances(name),
    endpoints.sidecars(name).value ?? [],
    endpoints.proxies({ service: name }),
  ];
  const checksOf = ({ Node, Service, Checks }) => {
    const own = sidecars.filter(
      (sidecar) => sidecar.Node.Node === Node.Node && sidecar.Service.Proxy?.DestinationServiceID === Service.ID,
    );
    return [...Checks, ...own.flatMap((sidecar) => sidecar.Checks.filter((check) => check.ServiceID))];
  };
  const view = (rows) => {
    const failed = new Map(
      rows
        .flatMap(checksOf)
        .filter((check) => check.Status !== 'passing')
        .map((check) => [`${check.Node}/${check.CheckID}`, check]),
    );
    return html`
      ${table(
        'Instances',
        [
          { name: 'Instance', cell: (row) => row.Service.ID },
          { name: 'State', cell: (row) => checksMark(checksOf(row)) },
          { name: 'Node', cell: (row) => nodeLink(row.Node.Node) },
          {
            name: 'Address',
            cell: ({ Node, Service }) => html`<code>${Service.Address || Node.Address}:${Service.Port}</code>`,
          },
          {
            name: 'Tags and metadata',
            cell: ({ Service }) =>
              chips([...(Service.Tags ?? []), ...Object.entries(Service.Meta ?? {}).map((pair) => pair.join('='))]),
            look: 'wrap',
          },
        ],
        rows,
      )}
      ${
        failed.size
          ? section(
              'Checks that do not pass',
              checkTable([...failed.values()], {
                name: 'Of',
                cell: (check) => html`${check.ServiceID} on ${nodeLink(check.Node)}`,
              }),
            )
          : nothing
      }
      ${shownProxies(proxies, ({ Proxies }) => (Proxies.length ? section('Proxies', proxyTable(Proxies)) : nothing))}`;
  };
  return {
    commands: [weft('catalog nodes', `--service=${name}`)],
    body: shown(answer, (rows) => (rows.length ? view(rows) : notRegistered(name, answer))),
  };
}

/** @returns {Tab} */
function intentions(name) {
  const answer = endpoints.intentions();
  const view = (all) => {
    const rows = all.filter((row) => withWildcards(name).includes(row.DestinationName) || row.SourceName === name);
    if (rows.length) return intentionTable(rows, all);
    return empty(
      `No intention names ${name}, so the default policy decides.`,
      weft('intention create', 'CALLER', name),
    );
  };
  return {
    actions: html`<a class="button primary" href=${intentionHref('', name)}>New intention</a>`,
    commands: [weft('intention match', name)],
    body: html`${shown(answer, view)}${networkSection(name)}`,
  };
}

/** @returns {Tab} */
function configuration(name) {
  const kinds = ['proxy-defaults', 'service-defaults', 'service-router', 'service-splitter', 'service-resolver'];
  const answers = kinds.map((kind) => endpoints.entries(kind));
  const unanswered = answers.find((answer) => answer.value === undefined);
  const entries = answers
    .flatMap((answer) => answer.value ?? [])
    .filter((entry) => entry.Kind === kinds[0] || entry.Name === name);
  const [roots, sidecar] = [endpoints.roots().value, endpoints.sidecars(name).value?.[0]];
  const root = roots?.Roots.find((root) => root.Active);
  const entry = (entry) =>
    html`<h3><a href=${href(['config', entry.Kind, entry.Name])}>${entry.Kind} ${entry.Name}</a></h3><pre>${documentOf(entry)}</pre>`;
  const summary = ({ Chain }) =>
    facts([
      ['Protocol', Chain.Protocol],
      [
        'Calls go to',
        chips(
          Object.values(Chain.Targets).map((target) =>
            [target.ServiceSubset, target.Service, target.Datacenter].filter(Boolean).join('.'),
          ),
        ),
      ],
      [
        'Identity',
        root && html`<code>${spiffeId(roots.TrustDomain, Chain)}</code>`,
      ],
      ['Root certificate', root && `${root.Name}, valid until ${clock(root.NotAfter)}`],
    ]);
  const create = html`<a href=${href(['config', 'service-defaults', name])}>edit service-defaults</a>`;
  const none = html`<p class="muted">None: the service has the default settings.</p>`;
  return {
    commands: entries.map(({ Kind, Name }) => weft('config read', `--kind=${Kind}`, `--name=${Name}`)),
    body: html`
      ${shown(endpoints.chain(name), summary)}
      ${section(
        'Config entries that apply',
        [entries.map(entry), shown(unanswered ?? answers[0], () => (entries.length ? nothing : none))],
        create,
      )}
      ${
        sidecar
          ? section(
              'Settings of a sidecar',
              html`<pre>${json(sidecar.Service.Proxy)}</pre>`,
              `${sidecar.Service.ID}, merged with the config entries`,
            )
          : nothing
      }`,
  };
}

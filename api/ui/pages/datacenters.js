// @ts-check
// The datacenters and the cluster peers: can the servers talk, how old are the copies, and can calls cross?
import * as endpoints from '../endpoints.js';
import { UNKNOWN, clock, count, duration } from '../format.js';
import { html, nothing } from '../lit.js';
import { section } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { mark, some } from '../parts/marks.js';
import { empty, notAllowed, note, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import { href } from '../router.js';

/** Servers confirm their copies every few seconds, so a copy of this age has missed several confirmations. */
const LAGGING_MS = 15_000;
const PEERING_HEALTHS = { ACTIVE: 'healthy', FAILING: 'failing', TERMINATED: 'failing' };

const notKnown = () => mark('unknown', 'not known');
const withDetail = (main, detail) => html`<div><div>${main}</div><div class="muted">${detail}</div></div>`;

/** @returns {import('../parts/frame.js').Page} */
export function datacenters() {
  const view = ({ Datacenters, Peers }) => html`
    ${problems(Datacenters, Peers ?? []).map((text) => note('degraded', html`<p>${text}</p>`))}
    ${section('Datacenters', datacenterTable(Datacenters), `as ${Datacenters[0].Name} sees them`)}
    ${section('Peers', Peers ? peerTable(Peers) : notAllowed({ Resource: 'peering', Access: 'read' }))}`;
  return {
    title: 'Datacenters and peers',
    commands: [weft('datacenter', 'list'), weft('peering', 'list')],
    body: shown(endpoints.links(), view),
  };
}

function problems(datacenters, peers) {
  const about = (name, texts) => texts.filter(Boolean).map((text) => `${name}: ${text}`);
  return [
    ...datacenters.flatMap(({ Name, NotKnown, Problems }) => about(Name, [NotKnown, ...Problems])),
    ...peers.flatMap(({ Peering }) => about(`Peer ${Peering.Name}`, [Peering.StreamStatus.LastError])),
  ];
}

function datacenterTable(rows) {
  const [own] = rows;
  const link = ({ Reachable, RoundTripMs, LastContact }) =>
    Reachable
      ? withDetail(mark('healthy', 'connected'), `round trip ${duration(RoundTripMs)}`)
      : withDetail(mark('failing', 'unreachable'), LastContact ? `last answer ${clock(LastContact)}` : nothing);
  return table(
    'Datacenters',
    [
      { name: 'Datacenter', cell: ({ Name }) => html`<a href=${href(['overview'], {}, Name)}>${Name}</a>` },
      { name: 'Role', cell: (row) => row.Role },
      { name: 'Link', cell: (row) => (row === own ? 'this datacenter' : link(row)) },
      { name: 'Lag', cell: (row) => (row.Role === 'secondary' ? lag(row) : UNKNOWN) },
      { name: 'Mesh gateways', cell: (row) => gateways(row, row.Reachable) },
      { name: 'Trust', cell: (row) => trust(row, row === own ? 'own CA' : undefined) },
    ],
    rows,
  );
}

function peerTable(rows) {
  if (!rows.length)
    return empty('This datacenter has no cluster peer. Invite one:', 'weft peering generate-token --name east');
  const services = (names) => withDetail(count(names.length, 'service'), some(names, 3));
  const link = ({ Peering: { State } }) => mark(PEERING_HEALTHS[State] ?? 'unknown', State.toLowerCase());
  return table(
    'Peers',
    [
      { name: 'Peer', cell: ({ Peering }) => Peering.Name },
      { name: 'Link', cell: link },
      { name: 'Lag', cell: lag },
      { name: 'Imported', cell: ({ Peering }) => services(Peering.StreamStatus.ImportedServices) },
      { name: 'Exported', cell: ({ Peering }) => services(Peering.StreamStatus.ExportedServices) },
      { name: 'Mesh gateways', cell: (row) => gateways(row, row.Peering.State === 'ACTIVE') },
      { name: 'Trust', cell: (row) => trust(row) },
    ],
    rows,
  );
}

function lag({ LagMs }) {
  return LagMs == null ? notKnown() : mark(LagMs < LAGGING_MS ? 'healthy' : 'degraded', `at most ${duration(LagMs)}`);
}

/** Without a link, the list is the last copy. */
function gateways({ Gateways }, isCurrent) {
  if (!Gateways) return notKnown();
  if (!Gateways.length) return 'none';
  const healthy = Gateways.filter((gateway) => gateway.Healthy).length;
  const health = healthy === Gateways.length ? 'healthy' : healthy ? 'degraded' : 'failing';
  const text = `${healthy} of ${Gateways.length} healthy`;
  const addresses = Gateways.map(({ Address, Port }) => `${Address.includes(':') ? `[${Address}]` : Address}:${Port}`);
  return withDetail(isCurrent ? mark(health, text) : mark('unknown', `last seen ${text}`), some(addresses, 2));
}

function trust({ Trust }, good = Trust?.TrustsUs ? 'mutual' : 'trusted here') {
  if (!Trust) return notKnown();
  const verdict = !Trust.Trusted
    ? mark('failing', 'its root is not trusted here')
    : Trust.TrustsUs === false
      ? mark('degraded', 'has not confirmed our active root')
      : mark('healthy', good);
  return withDetail(html`${verdict}, root valid until ${Trust.Expires?.slice(0, 10) ?? UNKNOWN}`, Trust.Domain);
}

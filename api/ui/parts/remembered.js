// @ts-check
// Remembered edges: the calls that are older than the metrics, and the period that they cover.
import * as endpoints from '../endpoints.js';
import { clock } from '../format.js';
import { html, nothing } from '../lit.js';
import { isUsed } from '../mesh.js';
import { section } from './controls.js';
import { serviceLink } from './marks.js';
import { note } from './states.js';
import { table, textColumn } from './table.js';

/**
 * The pairs of services with a remembered call and none in the metrics of `mesh`. The latest call is last.
 * @param {import('../mesh.js').Mesh} mesh
 * @returns {{from: string, to: string, last: string}[]}
 */
export function idlePairs({ calls }) {
  const isActive = (call) => !call.to.place && (call.refused || isUsed(call.edge));
  const active = new Set(calls.filter(isActive).map((call) => pairKey(call.from.name, call.to.name)));
  const edges = endpoints.remembered().value?.Edges ?? [];

  const byTime = (a, b) => Date.parse(a.last) - Date.parse(b.last);
  const idle = edges
    .filter(({ From, To, Peer }) => To && !Peer && !active.has(pairKey(From, To)))
    .map(({ From, To, Last }) => ({ from: From, to: To, last: Last }));
  // Several datacenters can have the same pair.
  const latest = new Map(idle.sort(byTime).map((pair) => [pairKey(pair.from, pair.to), pair]));
  return [...latest.values()].sort(byTime);
}

/** @type {(from: string, to: string) => string} */
export const pairKey = (from, to) => JSON.stringify([from, to]);

/** Says which time was observed. Until a server has answered, that is the hour of the metrics. */
export function periodNote(period = endpoints.remembered().value?.Period) {
  const sentences = [
    period?.Since ? `Calls were observed since ${clock(period.Since)}.` : 'Only the calls of the last hour are known.',
    ...(period?.Gaps ?? []).map(([first, last]) => `No proxy has reported from ${clock(first)} to ${clock(last)}.`),
    ...(period?.NotKnown ?? []).map((reason) => `Calls may be missing: ${reason}.`),
  ];
  return html`<p class="muted">${sentences.join(' ')}</p>`;
}

/** @param {any} losses the remembered edges that a plan would refuse */
export function lossNotes(losses) {
  if (!losses) return nothing;
  const warning = ({ Edge, Last, Certain }) =>
    html`<p>${Edge} ${Certain ? 'will' : 'may'} be refused. Its last call was at ${clock(Last)}.</p>`;
  return html`${losses.Refused.length ? note('degraded', losses.Refused.map(warning)) : nothing}${periodNote(losses.Period)}`;
}

/** @param {string} service lists all its remembered edges */
export function rememberedSection(service) {
  const answer = endpoints.remembered({ service }).value;
  if (!answer) return nothing;

  const link = (name, dc, peer) => serviceLink({ name, place: peer ? `peer ${peer}` : dc, dc: peer ? undefined : dc });
  const caller = (row) => link(row.From, row.FromDatacenter);
  const callee = (row) => (row.To ? link(row.To, row.Datacenter, row.Peer) : 'further services');
  const rows = [
    ...answer.Edges.map((row) => ({ ...row, from: caller(row), to: callee(row) })),
    ...answer.Hosts.map((row) => ({ ...row, from: caller(row), to: row.Host ? socket(row) : 'further hosts' })),
    ...answer.PlainCallers.map((row) => ({
      ...row,
      from: `${row.Network ?? row.Address ?? 'further addresses'} without TLS`,
      to: callee(row),
    })),
  ];
  if (!rows.length) return nothing;

  /** @type {import('./table.js').Column[]} */
  const columns = [
    { name: 'From', cell: (row) => row.from },
    { name: 'To', cell: (row) => row.to, look: 'wrap' },
    textColumn('First call', (row) => clock(row.First)),
    textColumn('Last call', (row) => clock(row.Last)),
  ];
  return section('Remembered edges', html`${table('Remembered edges', columns, rows)}${periodNote(answer.Period)}`);
}

/** @param {{Host: string, Port: number}} row of a host outside the mesh */
export const socket = ({ Host, Port }) => (Host.includes(':') ? `[${Host}]:${Port}` : `${Host}:${Port}`);

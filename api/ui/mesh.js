// @ts-check
// Joins what is declared (`/v1/weft/topology`) with what proxies have seen (edges and refusals). Pure functions.
import { byText, fullName, percent, ruleName, splitName } from './format.js';

/**
 * @typedef {'healthy' | 'degraded' | 'failing' | 'recovered' | 'unknown'} Health
 *
 * @typedef {object} Service
 * @property {string} id unique, also among the services of other datacenters and peers
 * @property {string} name
 * @property {string} group
 * @property {Health} health
 * @property {string} [reason] why the service is not healthy
 * @property {string} [place] the other datacenter or the peer that has the service
 * @property {string} [dc] the other datacenter
 * @property {any} [row] its row of the topology; missing if it is not registered here
 * @property {any} [metrics] the sum of its callers' edges; of a gateway, the sum of its own
 *
 * @typedef {object} Call
 * @property {Service} from
 * @property {Service} to
 * @property {'allow' | 'deny' | 'depends'} [decision]
 * @property {string} [rule]
 * @property {any} [edge] its metrics
 * @property {number} refused the number of refusals
 *
 * @typedef {{services: Service[], calls: Call[]}} Mesh
 */

export const OUTSIDE = 'outside the mesh';
/** The endpoints of a Kubernetes Service that have no proxy: the name of its resolver, or the form that `weft ui` gives it. */
const UNMESHED_SERVICE = /^[a-z0-9-]+((_[a-z0-9-]+){3}|\.[a-z0-9-]+\.svc)(_[a-z0-9]+-\d+)?$/;
/** @type {Health[]} from worst to best */
export const HEALTHS = ['failing', 'degraded', 'unknown', 'recovered', 'healthy'];

/**
 * Any of the three answers may be missing.
 * @param {string} dc
 * @param {boolean} [isFiltered] whether ACLs have hidden services of the topology
 * @returns {Mesh}
 */
export function join(dc, topology, edges, refusals, isFiltered) {
  const metrics = new Map(edges?.Services.map((row) => [row.Name, row]));
  const faults = (edges?.SickInstances ?? []).filter((row) => row.Fault && !row.Datacenter && !row.Peer);
  const withSickInstance = new Set(faults.map((row) => row.Service));
  /** @type {Map<string, Service>} */
  const services = new Map();
  for (const row of topology?.Services ?? []) {
    const seen = metrics.get(row.Name);
    const id = JSON.stringify([row.Name]);
    const verdict = health(row, seen, withSickInstance.has(row.Name));
    services.set(id, { id, name: row.Name, group: groupOf(row), row, metrics: seen, ...verdict });
  }
  const egress = new Set(topology?.EgressDestinations);
  const service = (name, datacenter, peer) => {
    const place = peer ? `peer ${peer}` : datacenter && datacenter !== dc ? datacenter : undefined;
    const id = JSON.stringify(place ? [name, place] : [name]);
    const absence = isFiltered ? 'not readable' : 'not registered';
    const group = place ?? (egress.has(name) || UNMESHED_SERVICE.test(name) ? OUTSIDE : absence);
    if (!services.has(id))
      services.set(id, { id, name, group, place, dc: peer ? undefined : place, health: 'unknown' });
    return /** @type {Service} */ (services.get(id));
  };

  /** @type {Map<string, Call>} */
  const calls = new Map();
  const call = (from, to) => {
    if (!calls.has(from.id + to.id)) calls.set(from.id + to.id, { from, to, refused: 0 });
    return /** @type {Call} */ (calls.get(from.id + to.id));
  };
  const callOf = (row) => call(service(row.From, row.FromDatacenter), service(row.To, row.Datacenter, row.Peer));
  const [declared, observed] = [topology?.Calls ?? [], [...(edges?.Edges ?? []), ...(edges?.Incoming ?? [])]];
  // An intention holds in all datacenters, so it does not mean that a service of another one is missing here.
  const remote = new Set(
    [...declared, ...observed].map((row) => (row.FromDatacenter ? row.From : row.Datacenter && row.To)),
  );
  const isRemote = (name) => remote.has(name) && !services.get(JSON.stringify([name]))?.row;
  for (const row of declared.filter(({ Upstream, From, To }) => Upstream || ![From, To].some(isRemote)))
    Object.assign(callOf(row), { decision: row.Decision, rule: row.Rule });
  for (const edge of observed) {
    const seen = Object.assign(callOf(edge), { edge });
    if (edge.Allowed != null) seen.decision ??= edge.Allowed ? 'allow' : 'deny';
    seen.rule ??= edge.AllowedBy;
  }
  for (const pair of refusedPairs(refusals)) {
    // A refusal does not name the datacenter of its caller.
    const edge = isRemote(pair.From) && edges?.Incoming?.find(({ From, To }) => From === pair.From && To === pair.To);
    const from = service(pair.From ?? OUTSIDE, edge?.FromDatacenter, pair.Peer);
    const refused = call(from, service(pair.To, pair.Datacenter));
    refused.refused += pair.Count;
    refused.rule ??= ruleName(pair.Rule);
  }
  return { services: [...services.values()].sort((a, b) => byText(a.name, b.name)), calls: [...calls.values()] };
}

/**
 * Gives the rows of an answer of `/v1/weft/edges` that are troubled in its window, and healthy lately, the state
 * `recovered`. A row without recent calls keeps its state, because nothing shows that a call would succeed.
 * @param {any} edges
 * @param {any} recent the same answer for a short window
 */
export function withRecoveries(edges, recent) {
  const judged = (row, lately) =>
    hasErrors(row) && lately?.State === 'healthy' ? { ...row, State: 'recovered' } : row;
  const list = (name) => {
    const lately = new Map(recent[name]?.map((row) => [rowKey(row), row]));
    return edges[name]?.map((row) => judged(row, lately.get(rowKey(row))));
  };
  const [Services, Edges, Incoming] = ['Services', 'Edges', 'Incoming'].map(list);
  return { ...edges, Services, Edges, Incoming, Total: judged(edges.Total, recent.Total) };
}

/** @type {(edges: any, recent: any) => boolean} Whether `recent` has a row for each call that has errors in `edges`. */
export function coversErrors(edges, recent) {
  const listed = new Set(recent.Edges.map(rowKey));
  return edges.Edges.filter(hasErrors).every((row) => listed.has(rowKey(row)));
}

const rowKey = (row) => JSON.stringify([row.Name, row.From, row.FromDatacenter, row.To, row.Datacenter, row.Peer]);

/**
 * The metrics of a gateway, whose clients have no sidecar that could report them: the calls that it forwards.
 * @param {any} row of the topology
 * @param {any} own its row of `/v1/weft/edges`
 * @param {any} forwarded the answer of `/v1/weft/edges?from=GATEWAY`, if it has edges
 */
export function gatewayMetrics({ Name, Kind }, own, forwarded) {
  const trends = forwarded?.Services.map((service) => service.Trend) ?? [];
  const sum = (rates) => (rates.some((rate) => rate != null) ? rates.reduce((a, b) => a + b, 0) : null);
  const Trend = trends[0]?.map((_, step) => sum(trends.map((trend) => trend[step])));
  const metrics = { ...own, ...forwarded?.Total, Name, Trend };
  // These kinds pass connections on, and do not see the requests in them.
  const isBlind = !metrics.Requests && ['mesh-gateway', 'terminating-gateway'].includes(Kind);
  return isBlind ? { ...metrics, RequestsPerSecond: null } : metrics;
}

/** @param {any} row of the topology */
export function isGateway(row) {
  return Boolean(row?.Kind?.endsWith('gateway'));
}

/** @param {{Name: string, Group?: string}} row The server's default group ends at a dash in the namespace too. */
function groupOf({ Name, Group }) {
  const [namespace, local] = splitName(Name);
  return Group === Name.split('-')[0] ? fullName(namespace, local.split('-')[0]) : Group || Name;
}

/** The calls that were refused here, and those from here that another datacenter has refused. */
export function refusedPairs(refusals) {
  return [...(refusals?.Pairs ?? []), ...(refusals?.Outgoing ?? [])];
}

/** @returns {{health: Health, reason?: string}} the worse of what the checks and the callers say */
function health({ State, Status, Instances, Passing }, metrics, hasSickInstance = false) {
  const [byChecks, byErrors] = [State ?? healthOfStatus(Status), healthOfErrors(metrics)];
  const reasons = [
    byChecks !== 'healthy' && `${Passing} of ${Instances} instances pass their checks`,
    hasErrors(metrics) && `${percent(metrics.ErrorRate)} of the calls fail`,
    byErrors === 'recovered' &&
      `${percent(metrics.ErrorRate)} of the calls failed, but those of the last minute succeed`,
    hasSickInstance && 'proxies report a sick instance',
    metrics?.Unobserved && 'no proxy counts its requests',
  ];
  const byEvidence = metrics?.Unobserved ? 'unknown' : 'healthy';
  const bySymptoms = hasSickInstance ? 'degraded' : 'healthy';
  return { health: worst([byChecks, byErrors, bySymptoms, byEvidence]), reason: reasons.filter(Boolean).join('; ') };
}

/** @param {Service} service */
export function protocolOf({ row, metrics }) {
  if (metrics?.Detected) return `${metrics.Detected.join(', ')} (detected)`;
  return metrics?.Unobserved ? 'unknown' : row.Protocol;
}

/** @returns {Health} */
export function healthOfStatus(/** @type {string} */ status) {
  return /** @type {const} */ ({ passing: 'healthy', warning: 'degraded', critical: 'failing' })[status] ?? 'unknown';
}

/** @returns {Health} the API's verdict on metrics; without one, the page marks nothing */
export function healthOfErrors(metrics) {
  return hasErrors(metrics) || metrics?.State === 'recovered' ? metrics.State : 'healthy';
}

/** @param {any} metrics whether the verdict on them is failing or degraded */
export function hasErrors(metrics) {
  return isTroubled({ health: metrics?.State });
}

/** @param {Health[]} healths */
export function worst(healths) {
  return HEALTHS.find((health) => healths.includes(health)) ?? 'unknown';
}

/** @param {{health: Health}} service */
export function isTroubled({ health }) {
  return health === 'failing' || health === 'degraded';
}

/** Whether an edge had traffic in its window. Servers of 0.1.0 send no verdict. */
export function isUsed(edge) {
  const counts = ['Requests', 'Errors', 'Connections', 'ConnectionsOpened', 'BytesSent', 'BytesReceived'];
  return Boolean(edge && (edge.Used ?? counts.some((name) => edge[name])));
}

/**
 * `refused`: the rules refuse calls that are tried. `denied`: they would, and nobody tries.
 * @param {Call} call
 * @returns {'refused' | 'denied' | 'unused' | Health}
 */
export function callState({ decision, refused, edge }) {
  if (decision === 'deny') return refused || isUsed(edge) ? 'refused' : 'denied';
  if (refused && decision !== 'allow') return 'refused';
  return isUsed(edge) ? healthOfErrors(edge) : 'unused';
}

/** @param {Call} call */
export function isWrong(call) {
  return ['refused', 'failing', 'degraded'].includes(callState(call));
}

/**
 * The services that `steps` calls lead to from `start`, or with `side` 'from' that lead to it.
 * @param {Call[]} calls
 * @param {Service[]} start
 * @param {'from' | 'to'} side
 */
export function reach(calls, start, side, steps = Infinity) {
  const found = new Set(start);
  for (let step = 0; step < steps; step += 1) {
    const next = calls.filter((call) => found.has(call[side === 'to' ? 'from' : 'to']) && !found.has(call[side]));
    if (!next.length) break;
    for (const call of next) found.add(call[side]);
  }
  return found;
}

/**
 * The part of a mesh with the callers and callees of some services, up to `hops` calls away.
 * @param {Mesh} mesh
 * @param {Service[]} centre
 * @returns {Mesh}
 */
export function around({ services, calls }, centre, hops = 1) {
  const near = (side, steps) => reach(calls, centre, side, steps);
  const [callers, callees] = [near('from', hops - 1), near('to', hops - 1)];
  return part(
    services,
    centre,
    calls.filter((call) => callers.has(call.to) || callees.has(call.from)),
  );
}

/**
 * The part of a mesh with troubled services, refused and failing calls, and the direct callers of troubled services.
 * @param {Mesh} mesh
 */
export function onlyWrong({ services, calls }) {
  const isHurt = (call) => isTroubled(call.to) && callState(call) !== 'denied';
  return part(
    services,
    services.filter(isTroubled),
    calls.filter((call) => isWrong(call) || isHurt(call)),
  );
}

/** @type {(all: Service[], kept: Service[], calls: Call[]) => Mesh} */
function part(all, kept, calls) {
  const shown = new Set([...kept, ...calls.flatMap((call) => [call.from, call.to])]);
  return { services: all.filter((service) => shown.has(service)), calls };
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 */
export function groupBy(items, keyOf) {
  /** @type {Map<string, T[]>} */
  const groups = new Map();
  for (const item of items) groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]);
  return groups;
}

// @ts-check
// Which intention decides about a pair of services. The matrix and the editor need this for more pairs than they
// could ask `/v1/weft/explain` about; a browser test compares the two.
import { isWildcard, splitName, withWildcards } from './format.js';

/** @typedef {{decision: 'allow' | 'deny' | 'depends', intention?: any}} Verdict without `intention`: the default policy */

/**
 * @param {any[]} intentions
 * @param {{DefaultPolicy: 'allow' | 'deny', Services: any[]}} topology
 * @param {import('./parts/grants.js').Grant[]} grants
 * @returns {(from: string, to: string) => Verdict}
 */
export function evaluator(intentions, topology, grants = []) {
  const enforced = intentions.filter((intention) => !intention.Audit && !intention.SourcePeer);
  const tcp = new Set(topology.Services.filter((row) => row.Protocol === 'tcp').map((row) => row.Name));
  /** @type {Map<string, {intention: any, action?: 'allow' | 'deny'}>} */
  const rules = new Map();
  for (const intention of enforced) {
    const names = [intention.SourceName, intention.DestinationName];
    rules.set(names.join('\n'), { intention, action: intention.Action });
    // A restricting intention of `default` with `*` denies the other namespaces too.
    const implied = names.map((name) => (name === '*' ? '*/*' : name)).join('\n');
    const restricts = intention.Action !== 'allow' && names.every((name) => splitName(name)[0] === 'default');
    if (restricts && !rules.has(implied)) rules.set(implied, { intention, action: 'deny' });
  }
  /** @type {(from: string, to: string) => Verdict} */
  const withoutGrants = (from, to) => {
    const sources = withWildcards(from);
    const matches = withWildcards(to).flatMap((callee) => sources.map((caller) => rules.get(`${caller}\n${callee}`)));
    const rule = matches.find(Boolean);
    if (!rule) return { decision: topology.DefaultPolicy };
    return { intention: rule.intention, decision: rule.action || (tcp.has(to) ? 'deny' : 'depends') };
  };
  const granted = new Set(grants.map((grant) => grant.To));
  return (from, to) => {
    const verdict = withoutGrants(from, to);
    if (verdict.decision === 'allow' || !granted.has(to)) return verdict;
    const own = grants.filter((grant) => grant.To === to && withWildcards(from).includes(grant.From));
    const grant = own.find((one) => !one.Permissions) ?? (tcp.has(to) ? undefined : own[0]);
    if (!grant) return verdict;
    const intention = { SourceName: grant.From, DestinationName: to, Grant: grant.Name };
    return { intention, decision: grant.Permissions ? 'depends' : 'allow' };
  };
}

/** @type {(from: string, to: string) => number} */
export const precedence = (from, to) => 3 * rank(to) + rank(from) + 1;

/** @type {(name: string) => number} */
const rank = (name) => Number(name !== '*/*') + Number(!isWildcard(name));

/** The name of the rule behind a verdict. */
export function ruleOf(/** @type {Verdict} */ { intention }) {
  if (intention?.Grant) return `the grant ${intention.Grant}`;
  return intention ? `${intention.SourceName} → ${intention.DestinationName}` : 'default policy';
}

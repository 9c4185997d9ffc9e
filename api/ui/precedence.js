// @ts-check
// Which intention decides about a pair of services. The matrix and the editor need this for more pairs than they
// could ask `/v1/weft/explain` about; a browser test compares the two.

/** @typedef {{decision: 'allow' | 'deny' | 'depends', intention?: any}} Verdict without `intention`: the default policy */

/**
 * @param {any[]} intentions
 * @param {{DefaultPolicy: 'allow' | 'deny', Services: any[]}} topology
 * @returns {(from: string, to: string) => Verdict}
 */
export function evaluator(intentions, topology) {
  const enforced = intentions.filter((intention) => !intention.Audit && !intention.SourcePeer);
  const byCallee = new Map(enforced.map((intention) => [intention.DestinationName, new Map()]));
  for (const intention of enforced) byCallee.get(intention.DestinationName)?.set(intention.SourceName, intention);
  const match = (from, to) => byCallee.get(to)?.get(from) ?? byCallee.get(to)?.get('*');
  const tcp = new Set(topology.Services.filter((row) => row.Protocol === 'tcp').map((row) => row.Name));
  return (from, to) => {
    const intention = match(from, to) ?? match(from, '*');
    if (!intention) return { decision: topology.DefaultPolicy };
    return { intention, decision: intention.Action || (tcp.has(to) ? 'deny' : 'depends') };
  };
}

/** @type {(from: string, to: string) => number} */
export const precedence = (from, to) => (to === '*' ? 5 : 8) + (from === '*' ? 0 : 1);

/** The name of the rule behind a verdict. */
export function ruleOf(/** @type {Verdict} */ { intention }) {
  return intention ? `${intention.SourceName} → ${intention.DestinationName}` : 'default policy';
}

// @ts-check
// The chosen namespace, which is the parameter `ns` of each address, and what belongs to it.
import { splitName } from './format.js';
import { around } from './mesh.js';
import { param } from './router.js';

/** The kinds of config entries that apply to all namespaces, unless their name has one. */
const MESH_KINDS = ['proxy-defaults', 'cluster-defaults', 'mesh', 'exported-services', 'jwt-provider', 'invariant'];

/** Empty: all namespaces. */
export const chosenNamespace = () => param('ns');

/** @param {(string | null | undefined)[]} names whether one of these full names or wildcards is in the namespace */
export function inNamespace(...names) {
  const chosen = chosenNamespace();
  return !chosen || names.some((name) => name && [chosen, '*'].includes(splitName(name)[0]));
}

/** @param {{SourceName: string, SourcePeer?: string, DestinationName: string, Action?: string}} intention */
export function concernsIntention({ SourceName, SourcePeer, DestinationName, Action }) {
  const names = [SourceName, DestinationName];
  // A restricting intention of `default` with `*` denies the other namespaces too.
  const reachesAll =
    Action !== 'allow' && names.includes('*') && names.every((name) => splitName(name)[0] === 'default');
  return reachesAll || inNamespace(DestinationName, SourcePeer ? undefined : SourceName);
}

/** @param {{Kind: string, Name?: string, From?: string, To?: string}} entry also a finding or an object of a revision */
export function concernsEntry({ Kind, Name = '', From, To }) {
  if (Kind === 'setting') return true;
  if (Kind === 'namespace') return inNamespace(`${Name}/*`);
  if (MESH_KINDS.includes(Kind) && !Name.includes('/')) return true;
  return !Name || inNamespace(Name, ...(Kind === 'grant' ? [From, To] : []));
}

/** @param {import('./mesh.js').Service} service */
export const isOwn = (service) => !chosenNamespace() || (!service.place && inNamespace(service.name));

/** @param {import('./mesh.js').Mesh} mesh the services of the namespace, with their callers and callees */
export const scoped = (mesh) => (chosenNamespace() ? around(mesh, mesh.services.filter(isOwn)) : mesh);

/** @param {any} answer of `endpoints.proxies`, with the proxies of the namespace and their counts */
export function ownProxies(answer) {
  if (!chosenNamespace()) return answer;
  const Proxies = answer.Proxies.filter((proxy) => inNamespace(proxy.Service));
  return { ...answer, Proxies, Total: Proxies.length, InForce: Proxies.filter((proxy) => proxy.InForce).length };
}

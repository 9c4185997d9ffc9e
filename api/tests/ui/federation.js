// The pages with two datacenters and a peer.
import { it } from 'node:test';
import { assertAccessible, shows, visit, withTab } from './support/browser.js';
import { eventually, startFederation, startService } from './support/processes.js';

const TOKEN = '7b9e2c40-1f5a-4d83-b6c7-0a4e8d2f6b15';

/** `web` calls `api` in dc2, and has an upstream to `pay` at the peer `east`, whose mesh gateway is down. */
export async function startMesh(token) {
  const [dc1, dc2, east] = await startFederation({ token });
  const { PeeringToken } = await eventually('a peering token', () =>
    east.request('POST', '/v1/peering/token', { PeerName: 'home' }),
  );
  await eventually('a peering', () => dc1.request('POST', '/v1/peering/establish', { PeerName: 'east', PeeringToken }));
  const Services = [{ Name: 'pay', Consumers: [{ Peer: 'home' }] }];
  await east.put('/v1/config', { Kind: 'exported-services', Name: 'default', Services });
  const gateway = { Kind: 'mesh-gateway', Name: 'gateway', Address: '127.0.0.1', Port: 8443 };
  await dc2.put('/v1/agent/service/register', gateway);
  await east.put('/v1/agent/service/register', { ...gateway, Check: { TTL: '1h' } });
  for (const entry of [
    { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http' } },
    { Kind: 'service-resolver', Name: 'api', Redirect: { Datacenter: 'dc2' } },
    { Kind: 'service-resolver', Name: 'pay', Redirect: { Service: 'pay', Peer: 'east' } },
    { Kind: 'service-intentions', Name: 'api', Sources: [{ Name: 'web', Action: 'allow' }] },
  ])
    await dc1.put('/v1/config', entry);
  await startService(dc2, { name: 'api' });
  const call = await startService(dc1, { name: 'web', upstreams: ['api', 'pay'] });
  await eventually('web calls api', async () => (await call('api')) === 200);
  return { dc1, dc2, east };
}

const hasRow = (tab, pattern) => tab.getByRole('row', { name: pattern }).waitFor();

export function federation() {
  it('the pages show other datacenters and peers, and follow calls to them', async () => {
    const { dc1, dc2, east } = await startMesh(TOKEN);
    await withTab(dc1, async (tab) => {
      await visit(tab, 'datacenters');
      await hasRow(tab, /dc2 secondary connected round trip .* at most .* 1 of 1 healthy 127.0.0.1:8443 mutual/);
      await hasRow(tab, /east active at most .* 1 service pay 0 services 0 of 1 healthy .* mutual/);
      await assertAccessible(tab);
      await visit(tab, 'intentions?view=explain&from=web&to=api');
      await shows(tab, 'Allowed by', 'In force on 1 of 1 proxies of api in dc2');
      await visit(tab, 'intentions?view=explain&from=web&to=pay');
      await shows(tab, 'Fails: the peer east has no healthy mesh gateway', 'The peer has to run one');
      await visit(tab, 'services/web');
      await hasRow(tab, /pay peer east .* not known/);
      await tab.goto('../dc2/services/api');
      await hasRow(tab, /web dc1 .*\d m?s .* allowed by web → api/);

      await tab.goto('about:blank');
      await Promise.all([dc2.kill(), east.kill()]);
      await eventually('both links are down', async () => {
        const { Datacenters, Peers } = await dc1.get('/v1/weft/links');
        return !Datacenters[1].Reachable && Peers[0].Peering.State === 'FAILING';
      });
      await visit(tab, 'datacenters');
      await hasRow(tab, /dc2 secondary unreachable .* not known last seen 1 of 1 healthy .* not known/);
      await hasRow(tab, /east failing/);
      await assertAccessible(tab);
      await visit(tab, 'overview');
      await shows(tab, 'Calls from dc2 are not known');
      await visit(tab, 'intentions?view=explain&from=web&to=api');
      await shows(tab, 'Not known: dc2 has not told how api decides');
    });
  });
}

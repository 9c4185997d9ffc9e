// A service with two versions and a caller, for canaries.
import { eventually, keepDoing, startAgent, startService } from './processes.js';

export async function startRelease() {
  const [agent, Subsets] = [await startAgent(), {}];
  const Config = { protocol: 'http', report_interval_ms: 1000 };
  await agent.put('/v1/config', { Kind: 'proxy-defaults', Name: 'global', Config });
  let [isBroken, served] = [false, 0];
  for (const version of ['v1', 'v2']) {
    const respond = (response) => {
      response.statusCode = isBroken && version === 'v2' && ++served % 3 === 0 ? 500 : 200;
      setTimeout(() => response.end(), 4 + 8 * Math.random());
    };
    await startService(agent, { name: 'api', ID: `api-${version}`, Meta: { version }, respond });
    Subsets[version] = { Filter: `Service.Meta.version == ${version}` };
  }
  await agent.put('/v1/config', { Kind: 'service-resolver', Name: 'api', DefaultSubset: 'v1', Subsets });
  const call = await startService(agent, { name: 'web', upstreams: ['api'] });
  await eventually('both versions run', async () => (await agent.get('/v1/health/connect/api?passing')).length === 2);
  keepDoing(
    () => call('api', '/'),
    () => 25,
  );
  const settings = { From: 'v1', To: 'v2', MaxErrorRate: 5, MaxLatency: '5s', MinRequests: 20 };
  return {
    agent,
    start: (more) => agent.put('/v1/weft/canaries/api', { ...settings, ...more }),
    breakNewVersion: () => (isBroken = true),
  };
}

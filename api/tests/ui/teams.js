// A real mesh of two teams, with a gateway, a canary, a machine, and a service that fails for a while.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { before, it } from 'node:test';
import { assertAccessible, shows, visit, withTab } from './support/browser.js';
import { answerWith } from './support/generated.js';
import {
  eventually,
  freePort,
  keepDoing,
  startAgent,
  startGateway,
  startMachine,
  startService,
} from './support/processes.js';

const rowsOf = (tab, name) => tab.getByRole('table', { name, exact: true }).locator('tbody tr');
const tidy = (texts) => texts.map((text) => text.replace(/\s+/g, ' ').trim());
const firstColumn = async (tab, name) => tidy(await rowsOf(tab, name).locator('th').allTextContents()).sort();
const cellsOf = async (tab, name, row) =>
  tidy(await rowsOf(tab, name).filter({ hasText: row }).locator('th, td').allTextContents());

export function teams() {
  let [agent, callWeb, isBroken] = [undefined, undefined, false];
  before(async () => {
    agent = await startAgent({ token: randomUUID(), takesMachines: true });
    const [Port, Name] = [await freePort(), 'edge'];
    const allow = (Name, source) => ({
      Kind: 'service-intentions',
      Name,
      Sources: [{ Name: source, Action: 'allow' }],
    });
    const route = (Value, Name) => ({ Matches: [{ Path: { Match: 'prefix', Value } }], Services: [{ Name }] });
    const Subsets = { v1: { Filter: 'Service.Meta.version == v1' }, v2: { Filter: 'Service.Meta.version == v2' } };
    for (const entry of [
      { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http', report_interval_ms: 1000 } },
      { Kind: 'api-gateway', Name, Listeners: [{ Name: 'http', Port, Protocol: 'http' }] },
      { Kind: 'http-route', Name, Parents: [{ Name }], Rules: [route('/web', 'web'), route('/docs', 'docs')] },
      { Kind: 'service-resolver', Name: 'team-b/pay', DefaultSubset: 'v1', Subsets },
      allow('web', Name),
      allow('docs', Name),
      allow('team-a/orders', 'web'),
      allow('team-b/pay', 'team-a/orders'),
    ])
      await agent.put('/v1/config', entry);
    const respond = (response) => response.writeHead(isBroken ? 500 : 200).end();
    for (const [Name, version] of [
      ['team-a/orders', 'v1'],
      ['team-b/pay', 'v1'],
      ['team-b/pay', 'v2'],
    ]) {
      const Connect = { SidecarService: { Port: await freePort(), Check: { TTL: '1h', Status: 'passing' } } };
      await agent.put('/v1/agent/service/register', {
        Name,
        ID: `${Name}-${version}`,
        Port: 1,
        Meta: { version },
        Connect,
      });
    }
    await Promise.all([
      startService(agent, { name: 'web', respond }),
      startService(agent, { name: 'docs' }),
      startMachine(agent, 'vm-1', ['team-a/orders']),
    ]);

    // A call that the gateway gets before its service is healthy would count as an error of that service.
    for (const name of ['web', 'docs'])
      await eventually(
        `${name} is healthy`,
        async () => (await agent.get(`/v1/health/connect/${name}?passing`)).length,
      );
    await startGateway(agent, Name);

    const call = async (path) => (await fetch(`http://127.0.0.1:${Port}${path}`, { method: 'HEAD' })).status;
    callWeb = () => call('/web');
    await eventually('the gateway routes', async () => (await callWeb()) === 200 && (await call('/docs')) === 200);
    for (let calls = 0; calls < 40; calls += 1) await call(calls % 2 ? '/web' : '/docs');
  });

  it('the chosen namespace applies to each list, and stays in the address', () =>
    withTab(agent, async (tab) => {
      const choice = tab.getByLabel('Namespace', { exact: true });
      const open = async (section, text) => {
        await tab.getByRole('navigation', { name: 'Sections' }).getByText(section).click();
        await shows(tab, text);
      };
      await tab.goto('services');
      await shows(tab, '5 services', 'team-b');
      assert.deepEqual(await choice.locator('option').allTextContents(), [
        'All namespaces',
        'default',
        'team-a',
        'team-b',
      ]);
      await choice.selectOption('team-b');
      await tab.reload();
      await shows(tab, '1 service;');
      assert.deepEqual(await firstColumn(tab, 'Services'), ['team-b/pay']);
      await open('Intentions', 'Precedence');
      assert.deepEqual(await firstColumn(tab, 'Intentions'), ['team-a/orders']);
      await tab.getByRole('link', { name: 'Matrix' }).click();
      await shows(tab, 'Rows call columns');
      assert.deepEqual(await tab.locator('.matrix tbody th').allTextContents(), ['team-a/orders', 'team-b/pay']);
      await open('Config entries', 'Modify index');
      assert.deepEqual(await firstColumn(tab, 'Config entries'), ['global', 'team-b/pay', 'team-b/pay']);
      await open('History', 'The history begins');
      assert.equal(
        await rowsOf(tab, 'Revisions')
          .filter({ hasText: /edge|docs|team-a/ })
          .count(),
        0,
      );
      assert.equal(await rowsOf(tab, 'Revisions').filter({ hasText: 'team-b/pay' }).count(), 2);
      await open('Proxies', 'of 2 proxies');
      assert.equal(await rowsOf(tab, 'Proxies').count(), 2);
      await open('Topology', '2 services');
      await open('Overview', /Services.*1 registered/);
      await open('Nodes', 'server-1');
      await tab.getByRole('link', { name: 'server-1' }).click();
      await shows(tab, 'Health checks');
      assert.equal(await rowsOf(tab, 'Instances').count(), 2);
      assert.equal(new URL(tab.url()).search, '?ns=team-b');

      await visit(tab, 'services?ns=none');
      await shows(tab, 'The namespace none has no service');
      await tab.getByRole('button', { name: 'Show all namespaces' }).click();
      await shows(tab, '5 services');
    }));

  it('a cluster that does not list its namespaces offers those of its services', () =>
    withTab(
      agent,
      async (tab) => {
        await answerWith(tab, { '/v1/namespaces': 404 });
        await tab.goto('kv');
        await tab.getByLabel('Namespace', { exact: true }).selectOption('team-a');
        await tab.waitForURL('kv?ns=team-a');
      },
      { expected: /404 .*\/v1\/(namespaces|kv)/ },
    ));

  it('a gateway shows the sum of the requests that it forwards', () =>
    withTab(agent, async (tab) => {
      const edges = await eventually('the gateway has reported', async () => {
        const answer = await agent.get('/v1/weft/edges?from=edge');
        return answer.Total.Requests >= 42 && answer;
      });
      assert.equal(edges.Edges.length, 2);
      await tab.goto('services?q=edge');
      // The rate of a fixed number of requests falls with time, so it is compared with the answer that the page has.
      const hasRate = async (text) => {
        const expected = await tab.evaluate(async () => {
          const [{ usedAnswers }, { number }] = await Promise.all([import('/ui/reads.js'), import('/ui/format.js')]);
          const { value } = usedAnswers().find(({ request }) => /edges\?.*window=5m&from=edge/.test(request.url));
          return number(value.Edges.reduce((sum, edge) => sum + edge.RequestsPerSecond, 0));
        });
        return Number(expected) > 0 && (await text()) === expected;
      };
      await eventually('the list has the rate', () => hasRate(async () => (await cellsOf(tab, 'Services', 'edge'))[3]));
      await visit(tab, 'services/edge');
      await shows(tab, 'Calls through the gateway');
      await eventually('the page has the rate', () => hasRate(() => tab.locator('.signal strong').first().innerText()));
      assert.equal(await tab.locator('main .note').count(), 0);
    }));

  it('the overview shows machines and running canaries, and the list marks a canary', () =>
    withTab(agent, async (tab) => {
      await agent.request('POST', '/v1/weft/machines', { Node: 'vm-2', Services: ['docs'] });
      await agent.put('/v1/weft/canaries/team-b%2Fpay', { From: 'v1', To: 'v2', Steps: [20, 100], Interval: '10m' });
      await tab.goto('overview');
      await shows(tab, '1 of 1 machine healthy', '1 join token is unused', '20 %');
      const canary = await cellsOf(tab, 'Running canaries', 'pay');
      assert.deepEqual(canary.slice(0, 4), ['team-b/pay', '● running', 'v1 → v2', '20 %']);
      await assertAccessible(tab);
      await tab.getByRole('link', { name: 'Show the machines' }).click();
      await shows(tab, 'May run');
      assert.deepEqual(await firstColumn(tab, 'Machines'), ['vm-1', 'vm-2']);
      assert.match((await cellsOf(tab, 'Machines', 'vm-1')).join('|'), /^vm-1\|● healthy\|.+\|team-a\/orders$/);
      assert.match((await cellsOf(tab, 'Machines', 'vm-2'))[1], /may join until/);
      await visit(tab, 'services');
      await shows(tab, '5 services');
      assert.deepEqual(
        (await firstColumn(tab, 'Services')).filter((name) => name.includes('canary')),
        ['team-b/pay canary 20 %'],
      );
      await agent.request('POST', '/v1/weft/canaries/team-b%2Fpay?action=abort');
      await tab.locator('tbody .chip').waitFor({ state: 'detached' });
      await visit(tab, 'overview');
      await shows(tab, 'machine healthy');
      assert.equal(await rowsOf(tab, 'Running canaries').count(), 0);
    }));

  it('a service has recovered when its recent calls succeed, and not while nobody calls it', () =>
    withTab(agent, async (tab) => {
      // The shortest window of the server stands for the last minute, which saves the test 50 s.
      await tab.route(/\/v1\/weft\/edges\?.*window=1m/, (route) =>
        route.continue({ url: route.request().url().replace('window=1m', 'window=10s') }),
      );
      const states = async () => tidy(await rowsOf(tab, 'Services').locator('td:nth-child(2)').allTextContents());
      isBroken = true;
      for (let calls = 0; calls < 200; calls += 1) await callWeb();
      isBroken = false;
      await eventually(
        'the errors are reported',
        async () => (await agent.get('/v1/weft/edges?to=web')).Total.Errors >= 200,
      );
      await eventually(
        'the errors are old',
        async () => !(await agent.get('/v1/weft/edges?to=web&window=10s')).Total.Errors,
      );
      await tab.goto('services?ns=default');
      await shows(tab, '3 services');
      assert.deepEqual(await states(), ['■ failing', '■ failing', '● healthy']);

      keepDoing(callWeb, () => 500);
      await eventually(
        'web and its gateway have recovered',
        async () => (await states()).join() === '↻ recovered,↻ recovered,● healthy',
      );
      assert.equal((await agent.get('/v1/weft/edges?to=web')).Total.State, 'failing');
      await visit(tab, 'overview?ns=default');
      await shows(tab, /Services.*3 registered/);
      assert.equal(await tab.locator('.graph .failing:not(marker)').count(), 0);
    }));
}

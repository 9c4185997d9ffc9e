// 500 services with 2,000 instances and a change every 100 ms: the page stays usable, and its memory flat.
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { browser, shows, visit, withTab } from './support/browser.js';
import { keepDoing, startAgent, stopAll } from './support/processes.js';

const MINUTES = Number(process.env.MINUTES || 10);
const GROWTH_MAX = 1.2;

after(async () => {
  stopAll();
  await browser.close();
});

it(`the page follows a noisy catalog for ${MINUTES} minutes`, async (test) => {
  const agent = await startAgent();
  const register = (at, Status) => {
    const [ID, service] = [`instance-${at}`, at % 500];
    const Service = { ID, Service: `group${service % 20}-${service}`, Port: 80 };
    return agent.put('/v1/catalog/register', {
      Node: `node-${at % 50}`,
      Address: '127.0.0.2',
      Service,
      Check: { CheckID: ID, Name: 'up', ServiceID: ID, Status },
    });
  };
  for (let at = 0; at < 2000; at += 50)
    await Promise.all(Array.from({ length: 50 }, (_, more) => register(at + more, 'passing')));
  let changes = 0;
  keepDoing(
    () => register((++changes * 7) % 2000, Math.floor(changes / 50) % 3 ? 'passing' : 'critical'),
    () => 100,
  );

  await withTab(agent, async (tab) => {
    let reads = 0;
    tab.on('request', (request) => (reads += request.url().includes('/v1/weft/topology')));
    const devtools = await tab.context().newCDPSession(tab);
    const samples = [];
    const start = Date.now();
    while (Date.now() - start < MINUTES * 60_000) {
      for (const address of ['overview', 'topology', 'services']) {
        await visit(tab, address);
        await sleep(address === 'services' ? 20_000 : 5000);
      }
      const typed = Date.now();
      await tab.getByLabel('Filter by name').fill('group7-');
      await shows(tab, '25 services', /Live\s+as of/);
      const filterMs = Date.now() - typed;
      await devtools.send('HeapProfiler.collectGarbage');
      const [{ usedSize }, { nodes }] = [
        await devtools.send('Runtime.getHeapUsage'),
        await devtools.send('Memory.getDOMCounters'),
      ];
      samples.push({ heapKiB: Math.round(usedSize / 1024), nodes, filterMs });
    }
    test.diagnostic(`${changes} changes, ${reads} reads; ${JSON.stringify(samples)}`);
    assert.ok(reads <= (Date.now() - start) / 2000 + 1, 'at most one read in two seconds');
    // The first rounds fill the caches of the browser.
    const [early, last] = [samples[Math.floor(samples.length / 4)], samples.at(-1)];
    assert.ok(last.heapKiB < early.heapKiB * GROWTH_MAX && last.nodes < early.nodes * GROWTH_MAX, 'the memory is flat');
  });
});

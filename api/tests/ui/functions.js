// The pure modules, tested at their values. They run in the browser, which is newer than Debian's Node.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { it } from 'node:test';
import { shows, withTab } from './support/browser.js';

export function functions(agent) {
  it('layout, diff, curves and shell words keep their laws', () =>
    withTab(agent, async (tab) => {
      await tab.goto('nodes');
      await shows(tab, 'server-1');
      const call = (file, name, ...args) =>
        tab.evaluate(async ([file, name, args]) => (await import(`/ui/${file}`))[name](...args), [file, name, args]);

      const links = Array.from({ length: 60 }, (_, at) => [at % 30, (at * at + 7) % 29]).filter(
        ([from, to]) => from !== to,
      );
      const { nodes, ends } = await tab.evaluate(async (links) => {
        const { nodes, routes } = (await import('/ui/layout.js')).layout(new Array(30).fill(40), links);
        return {
          nodes: nodes.map(({ rank, y }) => ({ rank, y })),
          ends: routes.map((route) => [nodes.indexOf(route[0]), nodes.indexOf(route.at(-1))]),
        };
      }, links);
      assert.deepEqual(ends, links, 'each route leads from its caller to its callee, also in cycles');
      for (const a of nodes)
        for (const b of nodes)
          assert.ok(a === b || a.rank !== b.rank || Math.abs(a.y - b.y) >= 40, 'boxes do not overlap');
      const chain = await call(
        'layout.js',
        'layout',
        [40, 40, 40],
        [
          [2, 0],
          [0, 1],
          [2, 1],
        ],
      );
      assert.deepEqual(
        chain.nodes.map((node) => node.rank),
        [1, 2, 0],
      );

      for (const [before, after, kept] of [
        ['abcabba', 'cbabac', 4],
        ['', 'ab', 0],
        ['ab', '', 0],
        ['a'.repeat(3000), `${'a'.repeat(3000)}b`, 3000],
      ]) {
        const lines = await call('parts/diff.js', 'diffLines', [...before], [...after]);
        const without = (...signs) =>
          lines
            .filter(([sign]) => !signs.includes(sign))
            .map(([, line]) => line)
            .join('');
        assert.deepEqual([without('+'), without('-'), without('+', '-').length], [before, after, kept]);
      }

      const { line } = await call('parts/charts.js', 'paths', [0, 0, null, 0, 0]);
      assert.equal(line, 'M0.0,100.0L25.0,100.0h0M75.0,100.0L100.0,100.0h0', 'a gap is not a zero');

      const escaped = { Namespace: 'default', Datacenter: 'dc 1', ServiceName: "a_b~c!$&()*,;='é%" };
      const id = 'spiffe://td/ns/default/dc/dc%201/svc/a_b~c%21$&%28%29%2A,;=%27%C3%A9%25';
      assert.equal(await call('format.js', 'spiffeId', 'td', escaped), id, 'the ID that the CA signs');

      const word = `it's "$(echo x)" \`echo y\` *; \\\n!`;
      assert.equal(execFileSync('sh', ['-c', await call('format.js', 'shell', 'printf', '%s', word)]).toString(), word);
    }));
}

// The search of the manual's site, opened from a folder as the package ships it.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { WAIT_MAX_MS, browser } from './support/browser.js';

const BUILD = fileURLToPath(new URL('../../../scripts/manual.sh', import.meta.url));

const ANSWERS = {
  'How can I get rid of a dead node in Consul?': '#remove-a-failed-node',
  'Why does Istio say "no healthy upstream"?': '#common-errors',
  'forgot the master token': '#recover-a-lost-management-token',
  outboundTrafficPolicy: '#deny-egress-by-default',
  deregister_critical_service_after: '#health-checks',
  wasm: '#webassembly',
  websoc: '#websockets',
};

export function manual() {
  it('a search finds the answer among its first three results', async () => {
    const site = await mkdtemp(`${tmpdir()}/weft-manual-`);
    const tab = await browser.newPage();
    tab.setDefaultTimeout(WAIT_MAX_MS);
    try {
      await promisify(execFile)(BUILD, [process.env.WEFT_BIN, site]);
      await tab.goto(`file://${site}/reference/dns.html`);
      await tab.click('#mdbook-search-toggle');

      for (const [question, section] of Object.entries(ANSWERS)) {
        await tab.fill('#mdbook-searchbar', question);
        await tab.press('#mdbook-searchbar', 'End');
        await tab.locator('#mdbook-searchresults-header', { hasText: question }).waitFor();

        const found = await tab.$$eval('#mdbook-searchresults a', (links) => links.slice(0, 3).map((link) => link.hash));
        assert.ok(found.includes(section), `"${question}" finds ${found}`);
      }

      const stale = await tab.evaluate(() =>
        Object.keys(window.searchKeywords).filter((url) => !window.search.doc_urls.includes(url)),
      );
      assert.deepEqual(stale, [], 'docs/search-keywords.js names only existing sections');
    } finally {
      await tab.close();
      await rm(site, { recursive: true });
    }
  });
}

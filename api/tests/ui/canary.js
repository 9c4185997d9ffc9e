// A canary between two subsets with real sidecars, steered from its page.
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { assertAccessible, press, shows, visit, withTab } from './support/browser.js';
import { startRelease } from './support/release.js';

export function canary() {
  it('draws both versions, pauses, and shows the rollback', async () => {
    const { agent, start, breakNewVersion } = await startRelease();
    await withTab(agent, async (tab) => {
      await visit(tab, 'services/api/canary');
      await shows(tab, 'api has no canary');
      await start({ Steps: [50, 100], Interval: '10m' });
      await shows(tab, 'from v1 to v2', /v2: \d+ requests/);
      await press(tab, 'Pause');
      await shows(tab, 'Pause the canary of api?');
      await press(tab, 'Pause');
      await shows(tab, 'paused on request');
      breakNewVersion();
      await shows(tab, 'errors, and the bound is 5%');
      assert.deepEqual(await tab.locator('.timeline text').allTextContents(), ['50%', 'paused', 'rolled back']);
      const requests = tab.locator('.timeline .curve').nth(1);
      for (const version of ['old', 'new']) await requests.locator(`.${version}[d^=M]`).waitFor({ state: 'attached' });
      await assertAccessible(tab);
      await visit(tab, 'services/api');
      await shows(tab, /Subsets.*v1.*v2/s);
    });
  });
}

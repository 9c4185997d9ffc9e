// The browser tests of `make ui`. They run in one process, because they share one browser.
import { after, describe } from 'node:test';
import { browser } from './support/browser.js';
import { startAgent, stopAll } from './support/processes.js';
import { startShop } from './support/shop.js';
import { access } from './access.js';
import { canary } from './canary.js';
import { editors } from './editors.js';
import { federation } from './federation.js';
import { functions } from './functions.js';
import { gateway } from './gateway.js';
import { history } from './history.js';
import { large } from './large.js';
import { live } from './live.js';
import { manual } from './manual.js';
import { oauth2Proxy } from './oauth2-proxy.js';
import { pages } from './pages.js';
import { signOn } from './sign-on.js';
import { states } from './states.js';
import { status } from './status.js';
import { teams } from './teams.js';
import { topology } from './topology.js';

const [plain, shop] = await Promise.all([startAgent(), startShop({ pace: 0.25 })]);

describe('the web UI', () => {
  after(async () => {
    stopAll();
    await browser.close();
  });
  describe('pure functions', () => functions(plain));
  describe('large meshes', () => large(plain));
  describe('the manual', manual);
  // Some tests mostly wait, so several groups run at a time. With all at once, two cores would load no page in time.
  describe('real agents', { concurrency: 3 }, () => {
    describe('at rest', { concurrency: 1 }, () => {
      describe('states', () => states(plain));
      describe('topology', () => topology(plain));
      describe('editors', () => editors(plain));
      describe('history', () => history(plain));
      describe('pages', () => pages(shop));
      describe('access', () => access(shop));
    });
    describe('status', { concurrency: 1 }, status);
    describe('teams', { concurrency: 1 }, teams);
    describe('live', { concurrency: 1 }, live);
    describe('single sign-on', { concurrency: 1 }, signOn);
    describe('canary', canary);
    describe('federation', federation);
    describe('gateway', gateway);
    describe('oauth2-proxy', { concurrency: 1 }, oauth2Proxy);
  });
});

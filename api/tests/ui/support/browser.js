// One Chromium for all tests, and a context for each.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';

// The packages are installed outside the clone; `require` finds them by NODE_PATH.
const require = createRequire(import.meta.url);
const { chromium } = require('playwright-core');
const axe = require('axe-core');

const FLAGS = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
];
export const WAIT_MAX_MS = 60_000;
export const WIDE = { width: 1400, height: 900 };
export const NARROW = { width: 375, height: 700 };

export const launch = (...flags) =>
  chromium.launch({ executablePath: process.env.CHROMIUM, args: [...FLAGS, ...flags] });
export const browser = await launch();

/**
 * Runs `use` with a tab. Afterwards, the context must have had no console error, no alert and no request elsewhere.
 * Chromium logs each failed request as an error: `expected` matches those that the test causes.
 */
export async function withTab(agent, use, { token = agent.token, expected = /^$/, agents = [agent] } = {}) {
  const context = await browser.newContext({
    viewport: WIDE,
    baseURL: `${agent.origin}/ui/dc1/`,
    reducedMotion: 'reduce',
  });
  context.setDefaultTimeout(WAIT_MAX_MS);
  const faults = [];
  context.on('console', (message) => {
    const text = `${message.text()} ${message.location().url}`;
    if (message.type() === 'error' && !expected.test(text)) faults.push(text);
  });
  context.on('weberror', (error) => faults.push(error.error().stack));
  context.on('dialog', (dialog) => faults.push(`alert: ${dialog.message()}`) && dialog.dismiss());
  const isOwn = (url) => agents.some(({ origin }) => url.startsWith(`${origin}/`));
  context.on('request', (request) => isOwn(request.url()) || faults.push(`request to ${request.url()}`));
  if (token)
    await context.addInitScript((token) => location.host && sessionStorage.setItem('weft.token', token), token);
  const tab = await context.newPage();
  try {
    await use(tab);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(
      `${tab.url()} shows:\n${(await tab.innerText('body').catch(() => '')).slice(0, 2000)}\n${faults.join('\n')}`,
    );
    throw error;
  } finally {
    await context.close();
  }
}

/** Waits until the page has its answers and shows all of the texts. */
export async function shows(tab, ...texts) {
  for (const text of texts) await tab.locator('body:has(main[aria-busy=false])', { hasText: text }).waitFor();
}

/** Goes to an address as the browser's history does, without loading the document again. */
export async function visit(tab, address) {
  if (tab.url() === 'about:blank') return tab.goto(address);
  return tab.evaluate((address) => {
    history.pushState(null, '', `/ui/dc1/${address}`);
    dispatchEvent(new PopStateEvent('popstate'));
  }, address);
}

export const press = (tab, name) => tab.getByRole('button', { name, exact: true }).last().click();

/** Checks the page with axe-core in both colour schemes, and that the document does not scroll sideways. */
export async function assertAccessible(tab) {
  if (await tab.evaluate(() => !globalThis.axe)) await tab.evaluate(axe.source);
  for (const [colorScheme, viewport] of [
    ['dark', NARROW],
    ['light', WIDE],
  ]) {
    await Promise.all([tab.emulateMedia({ colorScheme }), tab.setViewportSize(viewport)]);
    const { violations } = await tab.evaluate(() => axe.run({ resultTypes: ['violations'], preload: false }));
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
    );
    assert.deepEqual(found, [], `axe-core, ${colorScheme}:\n${found.join('\n')}`);
    const width = await tab.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= viewport.width, `the document is ${width} px wide in a window of ${viewport.width} px`);
  }
}

// @ts-check
// The web UI. A page is a function of the state and of the agent's answers:
//
//   address, input ─> store.js ─┐
//                               ├─> pages/*.js ─> parts/frame.js ─> render
//   stream.js ─> reads.js ──────┘
import * as endpoints from './endpoints.js';
import { onKey } from './keyboard.js';
import { html, render } from './lit.js';
import { access } from './pages/access.js';
import { config } from './pages/config.js';
import { configEntry } from './pages/config-entry.js';
import { datacenters } from './pages/datacenters.js';
import { history, revision } from './pages/history.js';
import { intention } from './pages/intention.js';
import { intentions } from './pages/intentions.js';
import { kv } from './pages/kv.js';
import { node } from './pages/node.js';
import { nodes } from './pages/nodes.js';
import { overview } from './pages/overview.js';
import { proxies } from './pages/proxies.js';
import { proxy } from './pages/proxy.js';
import { service } from './pages/service.js';
import { services } from './pages/services.js';
import { topology } from './pages/topology.js';
import { frame } from './parts/frame.js';
import { returnFromProvider } from './parts/login.js';
import { shown } from './parts/states.js';
import { syncTap } from './parts/tap.js';
import { syncViewport } from './parts/viewport.js';
import { tracking } from './reads.js';
import { BASE, follow, followLink, go, href } from './router.js';
import { CALLBACK } from './session.js';
import { onUpdate, state, update } from './store.js';
import { startPolling, syncStream } from './stream.js';

/** @typedef {import('./parts/frame.js').Page} Page */

/** @type {Map<string, (...rest: string[]) => Page>} The pages by the first segment after the datacenter. */
const ROUTES = new Map(
  Object.entries({
    overview,
    services: (name, tab) => (name ? service(name, tab) : services()),
    topology,
    intentions: (id) => (id ? intention(id) : intentions()),
    nodes: (name) => (name ? node(name) : nodes()),
    kv,
    config: (kind, name) => (name ? configEntry(kind, name) : config(kind)),
    history: (index) => (index ? revision(index) : history()),
    proxies: (node, id) => (id ? proxy(node, id) : proxies()),
    datacenters,
    acls: access,
  }),
);

/** @returns {Page} */
function currentPage() {
  const {
    dc,
    path: [section, ...rest],
  } = state.route;
  if (!dc) {
    const toOverview = ([own]) => go(href(['overview'], {}, own), { replace: true });
    return { title: 'Overview', body: shown(endpoints.datacenters(), toOverview) };
  }
  const page = ROUTES.get(section || 'overview')?.(...rest);
  return (
    page ?? {
      title: 'No such page',
      body: html`<p>This address names no page. <a href=${href(['overview'])}>Go to the overview</a>.</p>`,
    }
  );
}

let drawnPath = '';

function draw() {
  tracking(() => {
    const page = currentPage();
    document.title = `${page.title} · weft`;
    document.documentElement.dataset.theme = state.theme;
    render(frame(page), document.body);
  });
  const dialog = /** @type {HTMLDialogElement} */ (document.querySelector('dialog'));
  if (state.dialog && !dialog.open) dialog.showModal();
  if (!state.dialog && dialog.open) dialog.close();
  // After a link, keyboards and screen readers continue at the heading of the new page.
  if (drawnPath && drawnPath !== location.pathname) {
    document.querySelector('h1')?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  drawnPath = state.route.dc && location.pathname;
  syncStream();
  syncTap();
  if (syncViewport()) draw();
}

document.head.append(Object.assign(document.createElement('link'), { rel: 'icon', href: `${BASE}icon.svg` }));
document.addEventListener('click', followLink);
document.addEventListener('keydown', onKey);
document.addEventListener('visibilitychange', () => update());
addEventListener('popstate', follow);
onUpdate(draw);
startPolling();
if (location.pathname === CALLBACK) returnFromProvider();
else follow();

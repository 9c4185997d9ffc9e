// The graph in a window of 1440 × 900: what fits, what is folded, and how it is zoomed and moved.
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { assertAccessible, press, shows, visit, withTab } from './support/browser.js';
import { answerWith, describeMesh, generate } from './support/generated.js';

/** Names of 13 px stay above 9 px. */
const READABLE_SCALE = 0.7;

/** The graph after the next drawing, in pixels of the window. */
function measure(tab) {
  return tab.evaluate(async () => {
    for (let frames = 0; frames < 2; frames += 1) await new Promise(requestAnimationFrame);
    const all = (selector) => [...document.querySelectorAll(selector)];
    const place = (element) => element.getBoundingClientRect().toJSON();
    const { a: scale, e: x, f: y } = document.querySelector('.scene').transform.baseVal.consolidate().matrix;
    const names = all('.frame-name').map((name) => name.textContent);
    return {
      view: { scale, x, y },
      canvas: place(document.querySelector('.canvas')),
      boxes: all('.box').map((box) => ({ ...place(box), name: box.querySelector('title').textContent.split(':')[0] })),
      frames: all('.frame').map((frame, at) => ({ ...place(frame), name: names[at] })),
      pageHeight: document.documentElement.scrollHeight,
    };
  });
}

const holds = (outer, inner) =>
  outer.left <= inner.left && inner.right <= outer.right && outer.top <= inner.top && inner.bottom <= outer.bottom;

async function assertFits(tab, count) {
  const graph = await measure(tab);
  const { view, canvas, boxes, pageHeight } = graph;
  assert.equal(boxes.length, count);
  assert.equal(pageHeight, 900, 'the page does not scroll');
  assert.deepEqual(
    boxes.filter((box) => !holds(canvas, box)),
    [],
  );
  assert.ok(view.scale >= READABLE_SCALE, `the scale is ${view.scale}`);
  return graph;
}

/** Draws the topology of other answers, without the time that a new tab takes. */
async function showMesh(tab, served, answers) {
  Object.assign(served, answers);
  await tab.setViewportSize({ width: 1440, height: 900 });
  await tab.mouse.move(0, 0);
  await visit(tab, 'nodes');
  await tab.evaluate(async () => (await import('/ui/reads.js')).forget());
  await visit(tab, 'topology');
  await shows(tab, /\d services, last/);
}

/** 200 services, of which each calls the next one and two far ones. */
function denseMesh(nameOf) {
  const callees = (at) =>
    [at + 1, at * 7 + 30, at * at + 60].map((to) => nameOf(to % 200)).filter((to) => to !== nameOf(at));
  return describeMesh(Object.fromEntries(Array.from({ length: 200 }, (_, at) => [nameOf(at), callees(at)])));
}

export function topology(agent) {
  it('the graph', (test) => withTab(agent, (tab) => cases(test, tab)));
}

async function cases(test, tab) {
  const served = describeMesh();
  await answerWith(tab, served);
  const withMesh = (answers, use) => showMesh(tab, served, answers).then(use);

  await test.test('long names stay in their boxes, and a Service without proxies is outside the mesh', () => {
    const answers = describeMesh({ 'bookinfo-productpage': ['wwwwwwwwwwwwwwww'], wwwwwwwwwwwwwwww: [] });
    answers['/v1/weft/topology'].Calls.push({ From: 'bookinfo-productpage', To: 'db.shop.svc', Upstream: true });
    return withMesh(answers, async () => {
      await shows(tab, 'outside the mesh');
      const ends = await tab
        .locator('.box text')
        .evaluateAll((texts) => texts.map((text) => text.getBBox().x + text.getBBox().width));
      assert.ok(ends.length === 9 && Math.max(...ends) < 156, `${ends}`);
    });
  });

  await test.test('15 services fit the window and use its width, in frames by namespace, datacenter and peer', () =>
    withMesh(describeMesh(), async () => {
      const { canvas, boxes, frames } = await assertFits(tab, 15 + 2);
      const used = Math.max(...boxes.map((box) => box.right)) - Math.min(...boxes.map((box) => box.left));
      assert.ok(used > 0.9 * canvas.width && canvas.width > 1100, `${used} of ${canvas.width} px`);
      const within = (frame) =>
        boxes
          .filter((box) => holds(frame, box))
          .map((box) => box.name)
          .join(' ');
      assert.deepEqual(Object.fromEntries(frames.map((frame) => [frame.name, within(frame)])), {
        default: 'admin auth edge web',
        shop: 'shop/cache shop/cart shop/catalog shop/checkout shop/inventory shop/search',
        billing: 'billing/fraud billing/invoices billing/ledger billing/payments billing/reports',
        'datacenter dc2': 'api',
        'peer east': 'bank',
      });
      const labels = tab.locator('.graph .label');
      assert.equal(await labels.count(), 1, 'only the refused call has a label');
      await tab.locator('.box a[href$="/web"]').hover();
      assert.equal(await labels.count(), 1 + 6);
      await assertAccessible(tab);
    }),
  );

  await test.test('15 services also fit as a chain, as a star, and without calls', async () => {
    const names = Array.from({ length: 15 }, (_, at) => `s${at}`);
    const each = (callees) => Object.fromEntries(names.map((name, at) => [name, callees(at)]));
    for (const callees of [each((at) => names.slice(at + 1, at + 2)), { s0: names.slice(1) }, each(() => [])])
      await withMesh(describeMesh(callees), () => assertFits(tab, 15));
  });

  await test.test('buttons, wheel, pointer and keys zoom and move the graph', () =>
    withMesh(describeMesh(), async () => {
      const view = async () => (await measure(tab)).view;
      const web = async () => (await measure(tab)).boxes.find((box) => box.name === 'web');
      const assertNear = (actual, expected) =>
        assert.ok(Math.abs(actual / expected - 1) < 0.01, `${actual} is not ${expected}`);
      const fitted = await view();
      await press(tab, 'Zoom in');
      assertNear((await view()).scale, fitted.scale * 1.3);
      await press(tab, 'Zoom out');
      await tab.keyboard.press('-');
      assertNear((await view()).scale, fitted.scale / 1.3);
      await press(tab, 'Fit');
      assert.deepEqual(await view(), fitted);

      const before = await web();
      const [x, y] = [before.left + before.width / 2, before.top + before.height / 2];
      await tab.mouse.move(x, y);
      await tab.mouse.wheel(0, -500 * Math.LN2);
      await tab.locator('.zoom', { hasNotText: `${Math.round(fitted.scale * 100)} %` }).waitFor();
      const zoomed = await web();
      assertNear(zoomed.width, 2 * before.width);
      assertNear(zoomed.left + zoomed.width / 2, x);
      await tab.mouse.down();
      await tab.mouse.move(x + 120, y - 50, { steps: 3 });
      await tab.mouse.up();
      assertNear((await web()).left, zoomed.left + 120);
      assert.ok(tab.url().endsWith('/topology'), 'a drag that begins on a box does not open it');

      await tab.locator('.canvas').press('ArrowRight');
      assertNear((await web()).left, zoomed.left + 120 - 80);
      await tab.locator('.box a[href$=ledger]').focus();
      const { canvas, boxes } = await measure(tab);
      assert.ok(
        holds(
          canvas,
          boxes.find((box) => box.name === 'billing/ledger'),
        ),
        'the box in focus is in sight',
      );
      await tab.keyboard.press('0');
      assert.deepEqual(await view(), fitted);
      await tab.locator('.box a[href$="/web"]').click();
      await tab.waitForURL('services/web');
    }),
  );

  await test.test('200 services are folded by namespace, and a click or a name opens a part', () =>
    withMesh(generate(200, { hasNamespaces: true }), async () => {
      await assertFits(tab, 9);
      await tab.locator('.box a', { hasText: 'billing' }).click();
      await shows(tab, 'Show more than billing');
      const { boxes } = await assertFits(tab, 27);
      assert.equal(boxes.filter((box) => box.name.startsWith('billing/')).length, 25);
      await visit(tab, 'topology?q=platform-auth');
      await shows(tab, '2 hops');
      await assertFits(tab, 1 + 8);
    }),
  );

  await test.test(
    '200 services that all call each other keep their main arrows, or without groups their main boxes',
    async () => {
      await withMesh(
        denseMesh((at) => `team-${Math.floor(at / 20)}/s${at}`),
        async () => {
          await assertFits(tab, 10);
          const arrows = tab.locator('.scene > path.arrow');
          const main = await arrows.count();
          assert.ok(main <= 2 * 10 + 1);
          await shows(tab, `the ${main} main arrows of`);
          await tab.locator('.box a').first().focus();
          assert.ok((await arrows.count()) > main);
        },
      );
      await withMesh(
        denseMesh((at) => `s${at}`),
        async () => {
          await shows(tab, 'shows 30 of 200 boxes');
          await assertFits(tab, 30);
        },
      );
    },
  );
}

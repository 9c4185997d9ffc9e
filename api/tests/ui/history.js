// The history, former policy and rollbacks, with a real agent.
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { assertAccessible, press, shows, visit, withTab } from './support/browser.js';

const HOSTILE = '<img src=x onerror=alert(1)>';

export function history(agent) {
  const exact = '/v1/connect/intentions/exact?source=till&destination=ledger';
  const write = async (Action, note) => {
    await agent.put(`${exact}&${new URLSearchParams({ note })}`, { Action, Description: note });
    return (await agent.get('/v1/weft/revisions?name=ledger')).Revisions[0].Index;
  };

  it('a grant stands on the page until it is revoked', () =>
    withTab(agent, async (tab) => {
      await agent.put('/v1/config?for=1h', { Kind: 'grant', Name: 'inc', From: 'till', To: 'safe', Reason: HOSTILE });
      await tab.goto('intentions?view=explain&from=till&to=safe');
      await shows(tab, 'Temporary access', HOSTILE, 'the grant safe.inc');
      await assertAccessible(tab);
      await press(tab, 'Revoke safe.inc');
      await press(tab, 'Delete');
      await shows(tab, 'Deleted the grant safe.inc');
      assert.deepEqual(await agent.get('/v1/config/grant'), []);
    }));

  it('a revision shows its author and diff, the policy as of it, and is rolled back', () =>
    withTab(
      agent,
      async (tab) => {
        const [allowed, denied] = [await write('allow', 'release 81'), await write('deny', HOSTILE)];
        await tab.goto('history?name=ledger');
        await shows(tab, 'release 81', HOSTILE, '127.0.0.1');
        await assertAccessible(tab);

        await visit(tab, 'intentions?view=explain&from=till&to=ledger');
        await shows(tab, 'Refused', `Written in revision ${denied} by 127.0.0.1`);
        await visit(tab, `intentions?view=explain&from=till&to=ledger&as-of=${allowed}`);
        await shows(tab, 'Allowed', `policy as of ${allowed}`);

        await visit(tab, `history/${allowed}`);
        await tab.getByRole('link', { name: 'Config entries as of this revision' }).click();
        // Until all kinds have arrived, the rows move.
        await shows(tab, `policy as of ${allowed}`);
        await tab.getByRole('link', { name: 'ledger', exact: true }).click();
        await shows(tab, `policy as of ${allowed}`, '"Action": "allow"');
        assert.equal(await tab.getByRole('button', { name: 'Review the change' }).count(), 0);
        await assertAccessible(tab);

        const later = await write('deny', 'again');
        await visit(tab, `history/${denied}`);
        await shows(tab, '"Action": "deny"');
        await assertAccessible(tab);
        await press(tab, 'Review the rollback');
        await shows(tab, `was changed again in revision ${later}`);
        await press(tab, 'Overwrite the later changes');
        await shows(tab, 'till may call ledger: now nothing; afterwards everything', 'The change concerns 0 proxies');
        await assertAccessible(tab);
        assert.equal((await agent.get(exact)).Action, 'deny');
        await press(tab, 'Roll back');
        await shows(tab, `Rolled back revision ${denied}`, `rollback of ${denied}`);
        assert.equal((await agent.get(exact)).Action, 'allow');
      },
      { expected: /409 .*\/v1\/weft\/rollback\// },
    ));
}

// Single sign-on at a real OpenID provider, in the web UI and with `weft login`.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { promisify } from 'node:util';
import { press, shows, visit, withTab } from './support/browser.js';
import { eventually, folder, freePort, startAgent } from './support/processes.js';
import { CLIENT, startProvider } from './support/provider.js';

export function signOn() {
  const auditLog = join(folder, 'audit.json');
  let agent, provider, listener;

  const weft = (args, env) => {
    const { PATH, WEFT_BIN } = process.env;
    return promisify(execFile)(WEFT_BIN, args, { timeout: 60_000, env: { PATH, WEFT_HTTP_ADDR: agent.origin, ...env } });
  };
  const asVisitor = (use) => {
    const agents = [agent, provider, { origin: `http://${listener}` }];
    return withTab(agent, use, { token: '', agents, expected: /status of 403|favicon/ });
  };
  const signIn = async (tab, account) => {
    await tab.getByLabel('Account').fill(account);
    await press(tab, 'Sign in');
  };
  const recorded = (pattern) => eventually(`${pattern} is recorded`, () => pattern.test(readFileSync(auditLog, 'utf8')));

  before(async () => {
    const audit = `audit { enabled = true sink "test" { path = "${auditLog}" } }`;
    agent = await startAgent({ token: randomUUID(), flags: ['--hcl', audit] });
    listener = `localhost:${await freePort()}`;
    const AllowedRedirectURIs = [`${agent.origin}/ui/oidc/callback`, `http://${listener}/oidc/callback`];
    provider = await startProvider(AllowedRedirectURIs, { dana: ['platform'], kim: ['platform'], guest: [] });

    const claims = { OIDCScopes: ['email', 'groups'], ListClaimMappings: { groups: 'groups' } };
    const Config = { OIDCDiscoveryURL: provider.origin, AllowedRedirectURIs, ...CLIENT, ...claims };
    await agent.put('/v1/acl/auth-method', { Name: 'sso', Type: 'oidc', DisplayName: 'Example ID', Config });
    await agent.put('/v1/acl/role', { Name: 'operators', Policies: [{ Name: 'global-management' }] });
    const rule = { AuthMethod: 'sso', Selector: 'platform in list.groups', BindType: 'role', BindName: 'operators' };
    await agent.put('/v1/acl/binding-rule', rule);
  });
  after(() => provider.stop());

  it('the button logs in with the role of a group, and returns to the page', () =>
    asVisitor(async (tab) => {
      await tab.goto('nodes?q=server');
      await press(tab, 'Log in with Example ID');
      const callback = tab.waitForRequest(/\/v1\/acl\/oidc\/callback/);
      await signIn(tab, 'dana');
      await shows(tab, 'dana@example.com', 'server-1');
      assert.equal(tab.url(), `${agent.origin}/ui/dc1/nodes?q=server`);

      const [token] = await agent.get('/v1/acl/tokens?authmethod=sso');
      assert.equal(token.Roles[0].Name, 'operators');
      assert.equal(new Date(token.ExpirationTime) - new Date(token.CreateTime), 8 * 3600_000);
      const again = agent.request('POST', '/v1/acl/oidc/callback', (await callback).postData());
      await assert.rejects(again, /403 .*refused the code/);

      await visit(tab, 'acls');
      await press(tab, 'Log out');
      await recorded(/"person":"dana@example.com".*acl\/logout.*"result":"ok"/);
    }));

  it('a cancelled login and a person without a role get the reason', () =>
    asVisitor(async (tab) => {
      await tab.goto('acls');
      await press(tab, 'Log in with Example ID');
      await press(tab, 'Cancel');
      await shows(tab, 'The login failed: access_denied');

      await press(tab, 'Log in with Example ID');
      await signIn(tab, 'guest');
      await shows(tab, 'no binding rule of sso gives guest@example.com');
      await recorded(/"kind":"login","person":"guest@example.com".*"result":"denied"/);
    }));

  it('weft login opens a browser, and the history and the audit log name the author of a grant', () =>
    asVisitor(async (tab) => {
      const BROWSER = join(folder, 'browser');
      writeFileSync(BROWSER, '#!/bin/sh\ncp "$1" "$0.html"\n', { mode: 0o700 });
      const login = weft(['login', '--oidc-callback-listen-addr', listener], { BROWSER });
      const page = await eventually('a browser has started', () => readFileSync(`${BROWSER}.html`, 'utf8'));
      assert.equal((await fetch(`http://${listener}/oidc/callback?state=other&code=1`)).status, 404);

      await tab.setContent(page, { waitUntil: 'commit' });
      await signIn(tab, 'kim');
      await tab.getByText('You can close this tab').waitFor();
      const { stdout, stderr } = await login;
      assert.match(stderr, /Logged in as kim@example.com until/);

      const WEFT_HTTP_TOKEN = stdout.trim();
      await weft(['grant', 'web', 'db', '--for', '1h', '--reason', 'a repair'], { WEFT_HTTP_TOKEN });
      assert.match((await weft(['history'], { WEFT_HTTP_TOKEN })).stdout, /kim@example.com.*grant/);
      await recorded(/"person":"kim@example.com".*"type":"grant"/);
      const records = readFileSync(auditLog, 'utf8');
      assert.ok(!records.includes(WEFT_HTTP_TOKEN) && !records.includes(CLIENT.OIDCClientSecret));
    }));
}

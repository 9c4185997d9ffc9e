// The real oauth2-proxy protects one path of an API gateway, and Chromium logs in at a real OpenID provider.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before, it } from 'node:test';
import { eventually, freePort, start, startAgent, startGateway, startService, startSidecar } from './support/processes.js';
import { CLIENT, startProvider } from './support/provider.js';
import { CERTIFICATE, launchVisitor } from './support/sites.js';

const PROXIES = ['proxy', 'envoy'];

/** The rules of the manual's example. */
function rules(login) {
  const at = (Value) => [{ Path: { Match: 'prefix', Value } }];
  const ExtAuthz = {
    Service: login,
    Path: '/oauth2/auth',
    SignInURL: '/oauth2/start?rd={escaped_path}',
    Headers: ['x-auth-request-*'],
    ClientHeaders: ['set-cookie'],
  };
  return [
    { Matches: at('/admin'), Services: [{ Name: 'web' }], ExtAuthz },
    { Matches: at('/oauth2/'), Services: [{ Name: login }] },
    { Services: [{ Name: 'web' }] },
  ];
}

/** Starts a gateway with its own oauth2-proxy, which admits the group `staff`. */
async function startSite(agent, provider, proxy, Port) {
  const Name = `edge-${proxy}`;
  const login = `login-${proxy}`;
  const port = await freePort();
  const flags = {
    'http-address': `127.0.0.1:${port}`,
    provider: 'oidc',
    'oidc-issuer-url': provider.origin,
    'client-id': CLIENT.OIDCClientID,
    'client-secret': CLIENT.OIDCClientSecret,
    'code-challenge-method': 'S256',
    'redirect-url': `https://shop.test:${Port}/oauth2/callback`,
    scope: 'openid email groups',
    'allowed-group': 'staff',
    'email-domain': '*',
    'cookie-secret': randomBytes(16).toString('hex'),
    'set-xauthrequest': true,
  };
  start(Object.entries(flags).map(([name, value]) => `--${name}=${value}`), {}, process.env.OAUTH2_PROXY);
  await startSidecar(agent, { name: login, port });

  const TLS = { Certificates: [{ Kind: CERTIFICATE.Kind, Name: CERTIFICATE.Name }] };
  await agent.put('/v1/config', { Kind: 'api-gateway', Name, Listeners: [{ Name: 'https', Port, Protocol: 'http', TLS }] });
  await agent.put('/v1/config', { Kind: 'http-route', Name, Parents: [{ Name }], Rules: rules(login) });
  await startGateway(agent, Name, { proxy });
}

export function oauth2Proxy() {
  let provider;
  let visitor;
  const origins = {};

  before(async () => {
    const agent = await startAgent();
    await agent.put('/v1/config', { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http' } });
    await agent.put('/v1/config', CERTIFICATE);
    const respond = (response, { url, headers }) =>
      response.setHeader('content-type', 'text/html').end(`${url} for ${headers['x-auth-request-email'] ?? 'anybody'}`);
    await startService(agent, { name: 'web', respond });

    for (const proxy of PROXIES) origins[proxy] = new URL(`https://shop.test:${await freePort()}`);
    const callbacks = PROXIES.map((proxy) => `${origins[proxy]}oauth2/callback`);
    provider = await startProvider(callbacks, { dana: ['staff'], guest: [] });
    for (const proxy of PROXIES) await startSite(agent, provider, proxy, Number(origins[proxy].port));
    visitor = await launchVisitor();
  });
  after(async () => {
    await visitor?.close();
    await provider?.stop();
  });

  /** Opens the protected page in a new browser context, which also forges a header, and logs in. */
  const logIn = async (proxy, account) => {
    const context = await visitor.newContext({ extraHTTPHeaders: { 'x-auth-request-email': 'root@example.com' } });
    const tab = await context.newPage();
    for (const path of ['', 'oauth2/sign_in']) {
      await eventually(`${proxy} serves /${path}`, async () => (await tab.goto(origins[proxy] + path)).ok());
    }

    await tab.goto(`${origins[proxy]}admin/users?page=2&sort=name`);
    await tab.getByLabel('Account').fill(account);
    await tab.getByRole('button', { name: 'Sign in' }).click();
    await tab.waitForURL((url) => url.hostname === 'shop.test');
    return tab;
  };

  for (const proxy of PROXIES) {
    it(`${proxy}: a member logs in, and returns to the protected page`, async () => {
      const tab = await logIn(proxy, 'dana');
      assert.equal(await tab.innerText('body'), '/admin/users?page=2&sort=name for dana@example.com');

      await tab.goto(`${origins[proxy]}oauth2/sign_out?rd=/`);
      const afterwards = await tab.goto(`${origins[proxy]}admin`);
      assert.ok(afterwards.request().redirectedFrom(), 'the page needs a new login');
    });

    it(`${proxy}: a stranger with an account stays outside`, async () => {
      const tab = await logIn(proxy, 'guest');
      assert.match(await tab.innerText('body'), /Forbidden/);
    });
  }
}

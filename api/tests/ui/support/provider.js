// A real OpenID provider on 127.0.0.1. It requires PKCE, and everybody can log in with a name.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { stopServer } from './processes.js';

// Version 9 needs a newer Node.js than Debian 12 has.
const { default: Provider } = await import(createRequire(import.meta.url).resolve('oidc-provider'));

export const CLIENT = { OIDCClientID: 'weft', OIDCClientSecret: 'a secret: with & signs' };

// The package's own pages load fonts from the internet.
const PAGE = `<!doctype html><link rel="icon" href="data:,"><form><label>Account <input name="account"></label>
  <button>Sign in</button><button name="cancel" value="1">Cancel</button></form>`;

/** `groups` has the groups of each account. */
export async function startProvider(redirectUris, groups) {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const origin = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(origin, {
    clients: [{ client_id: CLIENT.OIDCClientID, client_secret: CLIENT.OIDCClientSecret, redirect_uris: redirectUris }],
    claims: { email: ['email', 'email_verified'], groups: ['groups'] },
    pkce: { required: () => true },
    features: { devInteractions: { enabled: false } },
    ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: groups[sub] }),
    }),
  });

  const answer = provider.callback();
  server.on('request', async (request, response) => {
    const { pathname, searchParams: form } = new URL(request.url, origin);
    if (!pathname.startsWith('/interaction/')) return answer(request, response);
    if (!form.has('account')) return response.setHeader('Content-Type', 'text/html').end(PAGE);
    if (form.has('cancel')) return provider.interactionFinished(request, response, { error: 'access_denied' });

    const accountId = form.get('account');
    const grant = new provider.Grant({ accountId, clientId: CLIENT.OIDCClientID });
    grant.addOIDCScope('openid email groups');
    const consent = { grantId: await grant.save() };
    return provider.interactionFinished(request, response, { login: { accountId }, consent });
  });
  return { origin, stop: () => stopServer(server) };
}

// @ts-check
// The token of the tab. It is kept in `sessionStorage`, so it ends with the tab.
import { send, url } from './api.js';
import { forget } from './reads.js';
import { BASE, go } from './router.js';
import { update } from './store.js';

/** The address to which an OpenID provider sends the tab back. */
export const CALLBACK = `${BASE}oidc/callback`;

/** @param {string} secret Throws if the agent does not know the token. */
export async function logIn(secret) {
  if (!/^[!-~]+$/.test(secret)) throw new Error('Expected the secret ID of a token, without spaces.');
  await send({ url: url('/v1/acl/token/self', { 'hide-secret': 'true' }) }, undefined, secret);
  setToken(secret);
}

/**
 * @param {string} AuthMethod
 * @param {string} BearerToken
 */
export async function logInByMethod(AuthMethod, BearerToken) {
  await logInAt('/v1/acl/login', { AuthMethod, BearerToken });
}

/** @param {string} AuthMethod leaves the UI for the page of this method's OpenID provider */
export async function beginSignOn(AuthMethod) {
  const ClientNonce = crypto.getRandomValues(new Uint32Array(8)).join('-');
  const RedirectURI = location.origin + CALLBACK;
  const { AuthURL } = await post('/v1/acl/oidc/auth-url', { AuthMethod, RedirectURI, ClientNonce });

  const State = new URL(AuthURL).searchParams.get('state');
  const page = location.pathname + location.search;
  sessionStorage.setItem('weft.signOn', JSON.stringify({ page, AuthMethod, ClientNonce, State }));
  location.assign(AuthURL);
}

/** Returns from the provider to the page on which the login began, and exchanges the code for a token. */
export async function finishSignOn() {
  const answer = new URLSearchParams(location.search);
  const { page = BASE, ...begun } = JSON.parse(sessionStorage.getItem('weft.signOn') ?? '{}');
  sessionStorage.removeItem('weft.signOn');
  go(page, { replace: true });

  if (answer.get('state') !== begun.State) throw new Error('This tab has not begun that login.');
  if (answer.has('error')) throw new Error(`${answer.get('error_description') ?? answer.get('error')}`);
  await logInAt('/v1/acl/oidc/callback', { ...begun, Code: answer.get('code') ?? '', Issuer: answer.get('iss') ?? '' });
}

/** @type {(endpoint: string, body: object) => Promise<void>} */
async function logInAt(endpoint, body) {
  setToken((await post(endpoint, body)).SecretID);
  sessionStorage.setItem('weft.login', url('/v1/acl/logout'));
}

/** @type {(endpoint: string, body: object) => Promise<any>} */
async function post(endpoint, body) {
  return (await send({ url: url(endpoint), method: 'POST', body: JSON.stringify(body) }, undefined, '')).json();
}

/** Forgets the token, and destroys it if the page has created it by a login. */
export function logOut() {
  const logout = sessionStorage.getItem('weft.login');
  // A token that has expired cannot be destroyed, and needs not be.
  if (logout) send({ url: logout, method: 'POST' }).catch(() => {});
  setToken('');
}

/** @param {string} token */
function setToken(token) {
  sessionStorage.setItem('weft.token', token);
  sessionStorage.removeItem('weft.login');
  forget();
  update({ token, form: {}, dialog: null });
}

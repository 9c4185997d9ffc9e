// @ts-check
// Requests to the agent. The token goes in a header and never in a cookie, so other sites cannot forge requests.
import { search } from './router.js';
import { state } from './store.js';

/** @typedef {{url: string, method?: string, body?: string}} Request */
/** @typedef {{code?: string, fix?: string, permission?: {resource: string, access: string, name?: string}}} Details */

const DEADLINE_MS = 15_000;
const PROBLEM = 'application/problem+json';

/** The texts of the error codes that pages act on, for servers that send no code. */
const PHRASES = { 'acl-not-found': 'ACL not found', 'changed-again': 'was changed again in revision' };

/** A request that failed; `status` is 0 if the agent did not answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {Details} [details]
   */
  constructor(status, message, { code, fix, permission } = {}) {
    super(message);
    this.status = status;
    this.code = code;
    this.fix = fix;
    this.permission = permission;
  }
}

/**
 * Tags a path whose values are names: path`/v1/kv/${key}`.
 * @param {TemplateStringsArray} parts
 * @param {string[]} names
 */
export function path(parts, ...names) {
  return String.raw(parts, ...names.map(encodeURIComponent));
}

/**
 * The URL of an endpoint in the datacenter of the page.
 * @param {string} endpoint
 * @param {import('./router.js').Query} query
 */
export function url(endpoint, query = {}) {
  return endpoint + search({ dc: state.route.dc, ...query });
}

/**
 * Sends a request, and throws an `ApiError` unless it succeeds.
 * @param {Request} request
 */
export async function send({ url, method, body }, signal = AbortSignal.timeout(DEADLINE_MS), token = state.token) {
  const headers = { Accept: `*/*, ${PROBLEM}`, 'X-Weft-Names': 'full', ...(token && { 'X-Consul-Token': token }) };
  // The agent redirects paths with dot segments, which would turn the name of a key into another endpoint.
  const sent = fetch(state.agent + url, { method, body, headers, signal, cache: 'no-store', redirect: 'error' });
  const response = await sent.catch(() => {
    throw new ApiError(0, 'The agent does not answer.');
  });
  if (!response.ok) throw await errorOf(response);
  return response;
}

/** @param {Response} response */
async function errorOf(response) {
  if (response.headers.get('Content-Type') === PROBLEM) {
    const problem = await response.json();
    return new ApiError(response.status, problem.detail, problem);
  }

  // An older server sends only a text.
  const message = (await response.text()).trim() || `Status ${response.status}`;
  const ofPhrase = Object.entries(PHRASES).find(([, phrase]) => message.includes(phrase))?.[0];
  const [, resource, access, name] = /lacks permission '(\w+):(\w+)'(?: on "((?:[^"\\]|\\.)*)")?/.exec(message) ?? [];
  const permission = resource ? { resource, access, name: name?.replace(/\\(["\\])/g, '$1') } : undefined;
  return new ApiError(response.status, message, { code: response.headers.get('X-Weft-Error') ?? ofPhrase, permission });
}

/**
 * The lines of a response that streams.
 * @param {Response} response
 */
export async function* lines(response) {
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const complete = (rest + chunk.value).split('\n');
    rest = complete.pop() ?? '';
    yield* complete;
  }
}

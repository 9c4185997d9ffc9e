// @ts-check
// Every write goes this way: its diff in a dialog, the request, and then on how many proxies it is in force.
import { ApiError, send } from '../api.js';
import * as endpoints from '../endpoints.js';
import { html, nothing } from '../lit.js';
import { refresh } from '../reads.js';
import { go } from '../router.js';
import { setDialog, state, update } from '../store.js';
import { diff } from './diff.js';
import { equivalents } from './equivalents.js';
import { inForce } from './rollout.js';
import { note, problem } from './states.js';

/**
 * @typedef {object} Change
 * @property {string} subject such as `the key a/b`
 * @property {string} [before] missing if the object is new
 * @property {string} [after] missing if the change deletes the object
 * @property {[string, string]} [verbs] the button's text and its past tense, for a change whose `effects` show its diff
 * @property {import('../api.js').Request} request
 * @property {string} [command]
 * @property {() => unknown} [effects] what else the user should know before
 * @property {boolean} reachesProxies
 * @property {string} next the address to go to afterwards
 */

/** @param {Change} change */
export function propose(change) {
  const [verb, done] = change.verbs ?? (change.after === undefined ? ['Delete', 'Deleted'] : ['Save', 'Saved']);
  const view = () => html`
    ${change.verbs ? nothing : diff(change.before, change.after)}
    ${change.effects?.()}
    <details>
      <summary>As command and as request</summary>
      ${equivalents(change.command ? [change.command] : [], [change.request])}
    </details>
    <div role="alert">${state.dialog?.error ? problem(state.dialog.error, change.request) : nothing}</div>
    <div class="actions">
      <button class=${verb === 'Save' ? 'primary' : 'danger'}
        @click=${() => state.dialog?.isSending || write(change, done)}>${verb}</button>
      <button @click=${() => update({ dialog: null })}>Cancel</button>
    </div>`;
  update({ dialog: { title: `${verb} ${change.subject}?`, view } });
}

/**
 * @param {Change} change
 * @param {string} done the first word of the message after the write
 */
async function write({ subject, request, reachesProxies, next }, done) {
  setDialog({ isSending: true, error: undefined });
  try {
    const response = await send(request);
    if ((await response.json()) === false) {
      throw new ApiError(
        409,
        `Somebody else has written ${subject} meanwhile. Nothing was changed. Copy your text, and load the page again.`,
      );
    }
    go(next);
    const notices = response.headers.get('X-Weft-Notice');
    update({ form: {}, saved: { text: `${done} ${subject}.`, at: Date.now(), notices, reachesProxies } });
    refresh();
  } catch (error) {
    const unknown = new ApiError(0, 'The agent did not answer. The change may or may not have been written.');
    setDialog({ isSending: false, error: error.status ? error : unknown });
  }
}

export function savedMessage() {
  if (!state.saved) return nothing;
  const { text, at, notices, reachesProxies } = state.saved;
  const proxies = reachesProxies ? endpoints.proxies() : undefined;
  // An answer from before the write is about the change before it.
  const rollout = proxies?.value?.Total && (proxies.at ?? 0) >= at ? inForce(proxies.value) : nothing;
  return note(
    notices ? 'degraded' : 'healthy',
    html`<p>${text} ${rollout}</p>${notices ? html`<p>${notices}</p>` : nothing}`,
  );
}

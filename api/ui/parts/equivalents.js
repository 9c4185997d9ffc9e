// @ts-check
// A view or a change "as command" and "as request", to copy.
import { shell } from '../format.js';
import { html, nothing } from '../lit.js';
import { state } from '../store.js';
import * as endpoints from '../endpoints.js';

/**
 * @param {string[]} commands
 * @param {import('../api.js').Request[]} requests
 */
export function equivalents(commands, requests) {
  return html`
    ${commands.length ? html`<h3>As command</h3>${copyable(commands.join('\n'), 'the command')}` : nothing}
    <h3>As request</h3>
    ${copyable(requests.map(curl).join('\n'), 'the request')}`;
}

/**
 * A command line of weft, for the datacenter of the page.
 * @param {string} command such as `config read`
 * @param {Parameters<typeof shell>} words
 */
export function weft(command, ...words) {
  const { dc } = state.route;
  const isOther = dc !== (endpoints.datacenters().value?.[0] ?? dc);
  return shell('weft', ...command.split(' '), isOther && `--datacenter=${dc}`, ...words);
}

/** @param {import('../api.js').Request} request The command names the token's variable, never its secret. */
function curl({ url, method, body }) {
  const token = state.token ? ' -H "X-Consul-Token: $WEFT_HTTP_TOKEN"' : '';
  return `curl${token} ${shell(method && '-X', method, body && '--data-raw', body, state.agent + url)}`;
}

/**
 * @param {string} text
 * @param {string} what
 */
export function copyable(text, what) {
  // Browsers offer the clipboard only to HTTPS and to localhost. Elsewhere the button selects the text.
  const copy = ({ currentTarget }) => {
    getSelection()?.selectAllChildren(currentTarget.previousElementSibling);
    navigator.clipboard?.writeText(text).catch(() => {});
  };
  return html`<div class="copyable"><pre>${text}</pre><button aria-label="Copy ${what}" @click=${copy}>Copy</button></div>`;
}

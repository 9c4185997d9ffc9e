// @ts-check
// The search for services and nodes.
import * as endpoints from '../endpoints.js';
import { html } from '../lit.js';
import { go, href } from '../router.js';
import { setDialog, state, update } from '../store.js';
import { form } from './controls.js';

const RESULTS_MAX = 12;

export function openSearch() {
  update({ dialog: { title: 'Search', view, text: '' } });
}

function view() {
  const wanted = state.dialog?.text.trim().toLowerCase();
  const all = [
    ...(endpoints.topology().value?.Services ?? []).map(({ Name }) => ({ name: Name, kind: 'service' })),
    ...(endpoints.nodes().value ?? []).map(({ Node }) => ({ name: Node, kind: 'node' })),
  ];
  const position = ({ name }) => name.toLowerCase().indexOf(wanted);
  const found = all.filter((item) => position(item) >= 0).sort((a, b) => position(a) - position(b));
  const address = ({ name, kind }) => href([`${kind}s`, name]);
  const result = (item) =>
    html`<li><a href=${address(item)}>${item.name} <span class="muted">${item.kind}</span></a></li>`;
  return form(
    () => found[0] && go(address(found[0])),
    html`
    <input type="text" class="wide" autofocus autocomplete="off" aria-label="Name of a service or node"
      placeholder="Name of a service or node" @input=${({ target }) => setDialog({ text: target.value })}>
    <ul class="results">${found.slice(0, RESULTS_MAX).map(result)}</ul>
    <p class="muted" role="status">${found.length} of ${all.length} fit. Enter opens the first one.</p>`,
  );
}

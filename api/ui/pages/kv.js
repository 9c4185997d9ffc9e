// @ts-check
// The key/value store: folders, and the editor of one key. Writes use check-and-set, and keep the key's flags.
import { path, url } from '../api.js';
import * as endpoints from '../endpoints.js';
import { count, piped } from '../format.js';
import { html, nothing } from '../lit.js';
import { propose } from '../parts/change.js';
import { facts, field, filterField, fits, form, textField } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { mark } from '../parts/marks.js';
import { empty, lacking, noneFits, note, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import { href } from '../router.js';
import { setForm, state } from '../store.js';

/** @typedef {import('../parts/frame.js').Page} Page */

/**
 * Consul's addresses: `kv/a/` is a folder, `kv/a/b/edit` a key, `kv/a/create` a new key.
 * @param {string[]} segments
 * @returns {Page}
 */
export function kv(...segments) {
  const before = segments.slice(0, -1).join('/');
  if (segments.at(-1) === 'edit' && before) return key(before);
  if (segments.at(-1) === 'create') return newKey(before && `${before}/`);
  return folder(segments.join('/').replace(/[^/]$/, '$&/'));
}

const folderHref = (prefix) => href(['kv', ...prefix.split('/')]);
const keyHref = (name) => href(['kv', ...name.split('/'), 'edit']);
const folderOf = (name) => name.slice(0, name.lastIndexOf('/') + 1);

/** @param {string} prefix the root and the folders down to it */
function parentsOf(prefix) {
  const names = prefix.split('/').slice(0, -1);
  const folders = names.map((name, at) => [name || '/', folderHref(`${names.slice(0, at + 1).join('/')}/`)]);
  return /** @type {[string, string][]} */ ([['Key/value', href(['kv'])], ...folders]);
}

/** @returns {Page} */
function folder(prefix) {
  const answer = endpoints.keys(prefix);
  const parents = parentsOf(prefix);
  const view = (names) => {
    const all = names.filter((name) => name !== prefix);
    if (!all.length)
      return empty('There is no key here. Write the first one:', weft('kv put', `${prefix}greeting`, 'hello'), {
        answer,
        resource: 'key',
      });
    const rows = all.filter((name) => fits(name.slice(prefix.length)));
    const columns = [
      {
        name: 'Name',
        cell: (name) =>
          html`<a href=${name.endsWith('/') ? folderHref(name) : keyHref(name)}>${name.slice(prefix.length)}</a>`,
      },
      { name: 'Type', cell: (name) => (name.endsWith('/') ? 'folder' : 'key') },
    ];
    return html`
      <div class="toolbar">${filterField('Filter by name')}</div>
      ${rows.length ? table('Keys', columns, rows) : noneFits(all.length)}`;
  };
  return {
    title: parents[parents.length - 1][0],
    parents: parents.slice(0, -1),
    actions: html`<a class="button primary" href="${folderHref(prefix)}create">New key</a>`,
    commands: [weft('kv get', '--keys', prefix)],
    body:
      answer.error?.status === 404
        ? (lacking({ Resource: 'key', Segment: prefix, Access: 'read' }) ?? view([]))
        : shown(answer, view),
  };
}

/** @returns {Page} */
function newKey(prefix) {
  return { title: 'New key', parents: parentsOf(prefix), body: editor(state.form.name ?? prefix, undefined) };
}

/** @returns {Page} */
function key(name) {
  const answer = endpoints.key(name);
  // The edit begins at the version that the user saw, so that a write of somebody else is noticed.
  const stored = state.form.stored ?? answer.value?.[0];
  const missing =
    answer.error?.status === 404 && empty(`The key ${name} does not exist.`, weft('kv put', name, 'VALUE'));
  const isOutdated = answer.value && answer.value[0].ModifyIndex !== stored.ModifyIndex;
  return {
    title: name.slice(folderOf(name).length) || name,
    parents: parentsOf(folderOf(name)),
    commands: [weft('kv get', '--detailed', name)],
    body: html`
      ${
        isOutdated
          ? note('degraded', html`<p>Somebody else has written this key since you began to edit it.</p>`)
          : nothing
      }
      ${stored ? editor(name, stored) : missing || shown(answer, () => nothing)}`,
  };
}

/** @param {string | null} base64 the text of a value; `undefined` if it is not UTF-8 */
function decode(base64) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(
      Uint8Array.from(atob(base64 ?? ''), (byte) => byte.charCodeAt(0)),
    );
  } catch {
    return undefined;
  }
}

function editor(name, stored) {
  const before = stored && decode(stored.Value);
  const isBinary = stored && before === undefined;
  const text = state.form.text ?? before?.replaceAll('\r\n', '\n') ?? '';
  // A text area has only line feeds.
  const after = before?.includes('\r\n') ? text.replaceAll('\n', '\r\n') : text;
  const obstacle = lacking({ Resource: 'key', Segment: name, Access: 'write' });
  const [cas, flags] = [stored?.ModifyIndex ?? 0, stored?.Flags || undefined];
  const change = { subject: `the key ${name}`, before: isBinary ? '(binary data)' : before, reachesProxies: false };
  const save = () =>
    propose({
      ...change,
      after,
      request: { url: url(path`/v1/kv/${name}`, { cas, flags }), method: 'PUT', body: after },
      command: piped(after, weft('kv put', '--cas', `--modify-index=${cas}`, flags && `--flags=${flags}`, name, '-')),
      next: name.endsWith('/') ? folderHref(name) : keyHref(name),
    });
  const remove = () =>
    propose({
      ...change,
      request: { url: url(path`/v1/kv/${name}`, { cas }), method: 'DELETE' },
      command: weft('kv delete', '--cas', `--modify-index=${cas}`, name),
      next: folderHref(folderOf(name)),
    });
  return form(
    save,
    html`
    ${
      stored
        ? details(stored)
        : html`<div class="fields"><div class="grow">${field('Key', name, (name) => setForm({ name }), { required: true })}</div></div>`
    }
    ${
      isBinary
        ? html`<p>The value is not text. In Base64:</p><pre>${stored.Value}</pre>`
        : textField('Value', text, (text) => setForm({ text, stored }))
    }
    <p role="status">${jsonCheck(text)}</p>
    ${obstacle}
    <div class="actions">
      ${isBinary ? nothing : html`<button class="primary" ?disabled=${obstacle}>Review the change</button>`}
      ${stored ? html`<button type="button" ?disabled=${obstacle} @click=${remove}>Delete</button>` : nothing}
    </div>`,
  );
}

function details({ Value, Flags, Session, ModifyIndex }) {
  return facts([
    ['Size', count(atob(Value ?? '').length, 'byte')],
    ['Modify index', ModifyIndex],
    ['Flags', Flags],
    ['Locked by session', Session && html`<code>${Session}</code>`],
  ]);
}

/** @param {string} text checked if it begins like JSON */
function jsonCheck(text) {
  if (!/^\s*[[{]/.test(text)) return nothing;
  try {
    JSON.parse(text);
    return mark('allow', 'Valid JSON');
  } catch (error) {
    return mark('degraded', `Not valid JSON: ${error.message}`);
  }
}

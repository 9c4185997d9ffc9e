// @ts-check
// The editor of one config entry: its JSON, and fields for the usual settings. Writes use check-and-set.
import { path, url } from '../api.js';
import * as endpoints from '../endpoints.js';
import { isWildcard, json, piped } from '../format.js';
import { html, nothing } from '../lit.js';
import { propose } from '../parts/change.js';
import { field, form, section, select, textField } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { findingTable } from '../parts/findings.js';
import { mark, serviceLink, some } from '../parts/marks.js';
import { asOf, asOfFlag, asOfNotice } from '../parts/revision.js';
import { empty, lacking, note, shown } from '../parts/states.js';
import { href } from '../router.js';
import { setForm, state } from '../store.js';
import { KINDS, documentOf, nameOf } from './config.js';

/** The name in the address of a new entry. */
const NEW = '+';
/** The settings that have a field beside the text, with their values if there is a choice. */
const FIELDS = {
  'service-defaults': { Protocol: ['tcp', 'http', 'http2', 'grpc'], MutualTLSMode: ['strict', 'permissive'] },
  'proxy-defaults': { Mode: ['direct', 'transparent'], MutualTLSMode: ['strict', 'permissive'] },
  'service-resolver': { DefaultSubset: null, ConnectTimeout: null, RequestTimeout: null },
};

/**
 * @param {string} kind
 * @param {string} name
 * @returns {import('../parts/frame.js').Page}
 */
export function configEntry(kind, name) {
  const parents = /** @type {[string, string][]} */ ([
    ['Config entries', href(['config'], asOf())],
    [kind, href(['config', kind], asOf())],
  ]);
  const read = weft('config read', `--kind=${kind}`, `--name=${name}`, asOfFlag());
  if (!KINDS.has(kind))
    return { title: name, parents, body: empty(`The page does not show entries of the kind ${kind}.`, read) };
  const view = (entries) => {
    const current = entries.find((entry) => nameOf(entry) === name);
    if (asOfFlag()) return current ? html`<pre>${documentOf(current)}</pre>` : empty('The entry did not exist.');
    // The edit begins at the version that the user saw, so that a write of somebody else is noticed.
    const stored = 'text' in state.form ? state.form.stored : current;
    return html`
      ${
        current?.ModifyIndex === stored?.ModifyIndex
          ? nothing
          : note('degraded', html`<p>Somebody else has written this entry since you began to edit it.</p>`)
      }
      ${editor(
        stored,
        state.form.text ?? (stored ? documentOf(stored) : json({ Kind: kind, Name: name === NEW ? '' : name })),
      )}
      ${current?.Status ? section('Status', html`<pre>${json(current.Status)}</pre>`) : nothing}`;
  };
  return {
    title: name === NEW ? 'New entry' : name,
    parents,
    actions: name === NEW ? nothing : html`<a class="button" href=${href(['history'], { kind, name })}>History</a>`,
    commands: name === NEW ? [] : [read],
    body: html`${asOfNotice()}${shown(endpoints.entries(kind, asOf()), view)}`,
  };
}

/** @returns {{entry?: any, fault?: string}} */
function parse(text) {
  try {
    const entry = JSON.parse(text);
    return typeof entry?.Kind === 'string' ? { entry } : { fault: 'Expected an object with the field Kind.' };
  } catch (error) {
    return { fault: `Not valid JSON: ${error.message}` };
  }
}

function editor(stored, text) {
  const { entry, fault } = parse(text);
  const setText = (text) => setForm({ text, stored });
  const obstacle =
    entry && lacking({ Resource: KINDS.get(entry.Kind) ?? 'mesh', Segment: String(entry.Name ?? ''), Access: 'write' });
  return form(
    () => save(stored, entry),
    html`
    <div class="split">
      ${textField('Entry as JSON', text, setText)}
      <div class="stack">${entry ? fields(entry, Boolean(stored), (fields) => setText(json({ ...entry, ...fields }))) : nothing}</div>
    </div>
    <p role="status">${fault ? mark('degraded', fault) : nothing}</p>
    ${obstacle}
    <div class="actions">
      <button class="primary" ?disabled=${fault || obstacle}>Review the change</button>
      ${
        stored
          ? html`<button type="button" ?disabled=${obstacle} @click=${() => remove(stored)}>Delete</button>`
          : nothing
      }
    </div>`,
  );
}

function fields(entry, isStored, set) {
  const options = (values) => values.map((value) => [value, value || 'default']);
  const setting = ([name, values]) => {
    const setValue = (value) => set({ [name]: value || undefined });
    return values
      ? select(name, entry[name] ?? '', setValue, options(['', ...values]))
      : field(name, entry[name] ?? '', setValue);
  };
  return html`
    ${isStored ? nothing : select('Kind', entry.Kind, (Kind) => set({ Kind }), options([...KINDS.keys()]))}
    ${isStored ? nothing : field('Name', entry.Name ?? '', (Name) => set({ Name }))}
    ${Object.entries(FIELDS[entry.Kind] ?? {}).map(setting)}`;
}

/** An entry with another kind or name than the stored one is a new entry. */
function save(stored, entry) {
  const replaced = stored?.Kind === entry.Kind && nameOf(stored) === nameOf(entry) ? stored : undefined;
  const cas = replaced?.ModifyIndex ?? 0;
  propose({
    subject: `${entry.Kind} ${nameOf(entry)}`,
    before: replaced && documentOf(replaced),
    after: json(entry),
    request: { url: url('/v1/config', { cas }), method: 'PUT', body: JSON.stringify(entry) },
    command: piped(JSON.stringify(entry), weft('config write', '--cas', `--modify-index=${cas}`, '-')),
    effects: () => html`${touched(entry)}${findings(entry)}`,
    reachesProxies: true,
    next: href(['config', entry.Kind, nameOf(entry)]),
  });
}

function remove(stored) {
  const [kind, name, cas] = [stored.Kind, nameOf(stored), stored.ModifyIndex];
  propose({
    subject: `${kind} ${name}`,
    before: documentOf(stored),
    request: { url: url(path`/v1/config/${kind}/${name}`, { cas }), method: 'DELETE' },
    command: weft('config delete', '--cas', `--modify-index=${cas}`, `--kind=${kind}`, `--name=${name}`),
    effects: () => touched(stored),
    reachesProxies: true,
    next: href(['config']),
  });
}

function touched({ Kind, Name }) {
  if (['proxy-defaults', 'cluster-defaults', 'mesh'].includes(Kind) || isWildcard(Name))
    return html`<p>The change affects all services.</p>`;
  if (!Kind.startsWith('service-') || typeof Name !== 'string') return nothing;
  const callers =
    endpoints
      .topology()
      .value?.Calls.filter((call) => call.To === Name)
      .map((call) => serviceLink(call.From)) ?? [];
  return html`<p>The change concerns ${serviceLink(Name)}${callers.length ? html` and its callers ${some(callers)}` : nothing}.</p>`;
}

function findings(entry) {
  const found = endpoints.lintOf([entry]).value;
  return found?.length ? html`<h3>Findings</h3>${findingTable(found)}` : nothing;
}

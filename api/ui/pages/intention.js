// @ts-check
// The editor of one intention. Before it saves, it shows which observed calls would change.
import { url } from '../api.js';
import * as endpoints from '../endpoints.js';
import { clock, fullName, isWildcard, json, number, withWildcards } from '../format.js';
import { html, nothing } from '../lit.js';
import { isUsed } from '../mesh.js';
import { propose } from '../parts/change.js';
import { field, form, select, suggestions } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { grants } from '../parts/grants.js';
import { mark, serviceHref, serviceLink } from '../parts/marks.js';
import { idlePairs, periodNote } from '../parts/remembered.js';
import { lacking, note, shown } from '../parts/states.js';
import { numberColumn, table } from '../parts/table.js';
import { readMesh } from '../parts/traffic.js';
import { evaluator, precedence, ruleOf } from '../precedence.js';
import { href, param } from '../router.js';
import { setForm, state } from '../store.js';

/** @type {[string, string][]} */
const ACTIONS = [
  ['allow', 'Allow'],
  ['deny', 'Deny'],
];
/** @type {[string, string][]} */
const PATH_MATCHES = [
  ['PathPrefix', 'begins with'],
  ['PathExact', 'is'],
  ['PathRegex', 'matches'],
];
const NEW_PERMISSION = { Action: 'allow', HTTP: { PathPrefix: '/' } };

/**
 * @param {string} id `create`, `edit` with the names in the query, the ID of an intention, or Consul's
 *   `PARTITION:NAMESPACE:SOURCE:PARTITION:NAMESPACE:DESTINATION`
 * @returns {import('../parts/frame.js').Page}
 */
export function intention(id) {
  const answer = endpoints.intentions();
  const [byId, parts] = [answer.value?.find((row) => row.ID === id), id.split(':')];
  const from = state.form.from ?? byId?.SourceName ?? fullName(parts[1], parts[2]) ?? param('from');
  const to = state.form.to ?? byId?.DestinationName ?? fullName(parts[4], parts[5]) ?? param('to');
  const stored = answer.value?.find((row) => row.SourceName === from && row.DestinationName === to && !row.SourcePeer);
  return {
    title: stored ? `${from} → ${to}` : 'New intention',
    parents: [['Intentions', href(['intentions'])]],
    commands: stored ? [weft('intention get', from, to)] : [],
    body: shown(answer, (all) => editor(from, to, stored, all)),
  };
}

/** The fields of an intention that a write sets. */
function bodyOf({ Action, Permissions, Description, Audit }) {
  return {
    Action: Action || undefined,
    Permissions: Action ? undefined : Permissions,
    Description: Description || undefined,
    Audit: Audit || undefined,
  };
}

function editor(from, to, stored, all) {
  const draft = {
    Action: stored ? '' : 'allow',
    Permissions: [NEW_PERMISSION],
    Description: '',
    ...stored,
    ...state.form.draft,
  };
  const set = (fields) => setForm({ draft: { ...state.form.draft, ...fields } });
  const topology = endpoints.topology().value;
  const obstacle = to && lacking({ Resource: 'intention', Segment: to, Access: 'write' });
  const now = topology && from && to && ![from, to].some(isWildcard) ? evaluator(all, topology, grants())(from, to) : undefined;
  return form(
    () => review(from, to, stored, bodyOf(draft), all),
    html`
    <div class="fields">
      ${field('Caller', from, (from) => setForm({ from }), { list: 'services', required: true })}
      ${field('Callee', to, (to) => setForm({ to }), { list: 'services', required: true })}
      ${select('Action', draft.Action, (Action) => set({ Action }), [...ACTIONS, ['', 'By path and method']])}
      <div class="grow">${field('Description', draft.Description, (Description) => set({ Description }))}</div>
    </div>
    ${suggestions([...new Set(['*', ...(topology?.Services.flatMap((service) => withWildcards(service.Name)) ?? [])])])}
    <p class="muted">
      <code>*</code> stands for the services of <code>default</code>, and <code>NAMESPACE/*</code> for those of a namespace. This intention has the precedence ${precedence(from, to)}; the highest match decides.
      ${now ? html`Now: ${mark(now.decision)} by ${ruleOf(now)}.` : nothing}
    </p>
    ${draft.Action ? nothing : permissions(draft.Permissions, (Permissions) => set({ Permissions }))}
    ${
      stored?.Audit
        ? note(
            '',
            html`<p>This intention is only audited. To enforce it, edit <a href=${href(['config', 'service-intentions', to])}>its config entry</a>.</p>`,
          )
        : nothing
    }
    ${obstacle}
    <div class="actions">
      <button class="primary" ?disabled=${obstacle}>Review the change</button>
      ${
        stored
          ? html`<button type="button" ?disabled=${obstacle} @click=${() => review(from, to, stored, undefined, all)}>Delete</button>`
          : nothing
      }
    </div>`,
  );
}

/** Headers and JWT claims of a permission stay as they are; the config entry's editor changes them. */
function permissions(list, set) {
  const row = (permission, at) => {
    const { HTTP = {} } = permission;
    const [match] = PATH_MATCHES.find(([key]) => HTTP[key] !== undefined) ?? PATH_MATCHES[0];
    const setHttp = (fields) => set(list.with(at, { ...permission, HTTP: { ...HTTP, ...fields } }));
    const setMethods = (text) => {
      setForm({ typed: { at, text } });
      setHttp({ Methods: text.toUpperCase().match(/[^\s,]+/g) ?? undefined });
    };
    const reorder = (next) => {
      setForm({ typed: undefined });
      set(next);
    };
    const methods = state.form.typed?.at === at ? state.form.typed.text : (HTTP.Methods ?? []).join(' ');
    return html`
      <fieldset class="fields">
        <legend>Permission ${at}${HTTP.Header || permission.JWT ? ', with conditions on headers or claims' : ''}</legend>
        ${select('Effect', permission.Action, (Action) => set(list.with(at, { ...permission, Action })), ACTIONS)}
        ${select('If the path', match, (key) => setHttp({ [match]: undefined, [key]: HTTP[match] ?? '' }), PATH_MATCHES)}
        ${field('Path', HTTP[match] ?? '', (path) => setHttp({ [match]: path }))}
        ${field('Methods', methods, setMethods, { hint: 'any' })}
        <button type="button" ?disabled=${!at}
          @click=${() => reorder(list.toSpliced(at - 1, 2, permission, list[at - 1]))}>Move up</button>
        <button type="button" ?disabled=${list.length < 2} @click=${() => reorder(list.toSpliced(at, 1))}>Remove</button>
      </fieldset>`;
  };
  return html`
    ${list.map(row)}
    <p class="actions"><button type="button" @click=${() => set([...list, NEW_PERMISSION])}>Add a permission</button>
      <span class="muted">The first match decides. Without a match, the default policy does.</span></p>`;
}

/** @param {any} body `undefined` deletes the intention */
function review(from, to, stored, body, all) {
  const endpoint = url('/v1/connect/intentions/exact', { source: from, destination: to });
  const next = [
    ...all.filter((row) => row !== stored),
    ...(body ? [{ SourceName: from, DestinationName: to, Audit: stored?.Audit, ...body }] : []),
  ];
  const create =
    body?.Action &&
    weft(
      'intention create',
      `--${body.Action}`,
      '--replace',
      body.Description && `--description=${body.Description}`,
      from,
      to,
    );
  propose({
    subject: `the intention ${from} → ${to}`,
    before: stored && json(bodyOf(stored)),
    after: body && json(body),
    request: body ? { url: endpoint, method: 'PUT', body: JSON.stringify(body) } : { url: endpoint, method: 'DELETE' },
    command: body ? create : weft('intention delete', from, to),
    effects: () => changedCalls(all, next),
    reachesProxies: true,
    next: href(['intentions']),
  });
}

function changedCalls(before, after) {
  const { topology, edges, mesh } = readMesh('1h');
  if (!topology.value) return nothing;
  const [was, willBe] = [evaluator(before, topology.value), evaluator(after, topology.value)];
  const effect = (verdict) => (verdict.decision === 'depends' ? json(verdict.intention.Permissions) : verdict.decision);
  const active = mesh.calls.filter(
    (call) => serviceHref(call.from) && !call.to.place && (call.refused || isUsed(call.edge)),
  );
  const idle = idlePairs(mesh).map(({ from, to, last }) => ({ from: { name: from }, to: { name: to }, last }));
  const rows = [...active, ...idle]
    .map((call) => ({ ...call, was: was(call.from.name, call.to.name), willBe: willBe(call.from.name, call.to.name) }))
    .filter((call) => effect(call.was) !== effect(call.willBe));
  const changes = () =>
    table(
      'Calls that would change',
      [
        { name: 'Caller', cell: (call) => serviceLink(call.from) },
        { name: 'Callee', cell: (call) => serviceLink(call.to) },
        numberColumn('Calls', ({ edge, refused }) => edge?.Requests || edge?.ConnectionsOpened || refused, number),
        { name: 'Now', cell: (call) => mark(call.was.decision) },
        { name: 'Afterwards', cell: (call) => mark(call.willBe.decision) },
        { name: 'Last call', cell: (call) => (call.last ? clock(call.last) : 'within an hour') },
      ],
      rows,
    );
  return html`
    <h3>Observed calls that would change</h3>
    ${shown(edges, () => (rows.length ? changes() : html`<p class="muted">None.</p>`))}
    ${periodNote()}`;
}

// @ts-check
// Access control: log in, see what the token may do, and list tokens, policies, roles and auth methods.
import * as endpoints from '../endpoints.js';
import { clock } from '../format.js';
import { html, nothing } from '../lit.js';
import { facts, field, filterField, fits, form, section, tabs } from '../parts/controls.js';
import { weft } from '../parts/equivalents.js';
import { loginForm } from '../parts/login.js';
import { chips, mark } from '../parts/marks.js';
import { empty, noneFits, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import { href, param, setParams } from '../router.js';
import { logOut } from '../session.js';
import { setForm, state } from '../store.js';

/** @typedef {import('../parts/table.js').Column} Column */

/** @type {Column} */
const DESCRIPTION = { name: 'Description', cell: (row) => row.Description, look: 'wrap' };
/** @type {Column} */
const GRANTS = { name: 'Grants', cell: grants, look: 'wrap' };
const NAME = { name: 'Name', cell: (row) => row.Name };

/** @type {Map<string, {name: string, command: string, columns: Column[]}>} */
const LISTS = new Map([
  [
    'tokens',
    {
      name: 'Tokens',
      command: 'token',
      columns: [
        { name: 'Accessor ID', cell: (token) => html`<code>${token.AccessorID}</code>` },
        { ...DESCRIPTION, cell: (token) => token.Person || token.Description },
        GRANTS,
        { name: 'Expires', cell: (token) => (token.ExpirationTime ? clock(token.ExpirationTime) : 'never') },
      ],
    },
  ],
  ['policies', { name: 'Policies', command: 'policy', columns: [{ name: 'Name', cell: policyLink }, DESCRIPTION] }],
  ['roles', { name: 'Roles', command: 'role', columns: [NAME, DESCRIPTION, GRANTS] }],
  [
    'auth-methods',
    {
      name: 'Auth methods',
      command: 'auth-method',
      columns: [NAME, { name: 'Type', cell: (method) => method.Type }, DESCRIPTION],
    },
  ],
]);

/** @returns {import('../parts/frame.js').Page} */
export function access(segment = '', id = '') {
  // Without access control, everybody may read the agent's settings.
  const agent = state.token ? undefined : endpoints.agent();
  if (agent && !agent.value && !agent.error) return { title: 'Access', body: shown(agent, () => nothing) };
  if (agent?.value?.DebugConfig.ACLsEnabled === false) {
    const text =
      'Access control is off: everybody who reaches the agent may read and change everything. These settings turn it on:';
    return { title: 'Access', body: empty(text, 'acl {\n  enabled        = true\n  default_policy = "deny"\n}') };
  }
  if (segment === 'policies' && id) return policy(id);
  const list = LISTS.get(segment);
  /** @type {Parameters<typeof tabs>[1]} */
  const links = [...LISTS].map(([own, { name }]) => [name, href(['acls', own]), own === segment]);
  return {
    title: 'Access',
    commands: [list ? weft(`acl ${list.command} list`) : weft('acl token read', '--self')],
    body: html`
      ${tabs('Views of access control', [[state.token ? 'This token' : 'Log in', href(['acls']), !list], ...links])}
      ${
        list
          ? listView(segment, list)
          : html`${state.token ? ownToken() : loginForm()}${section('What may this token do?', rights())}`
      }`,
  };
}

function policyLink({ ID, Name }) {
  return html`<a href=${href(['acls', 'policies', ID])}>${Name}</a> `;
}

function grants({ Policies, Roles, ServiceIdentities, NodeIdentities, TemplatedPolicies }) {
  return html`${Policies?.map(policyLink)}${chips([
    ...(Roles ?? []).map((role) => `role ${role.Name}`),
    ...(ServiceIdentities ?? []).map((identity) => `service ${identity.ServiceName}`),
    ...(NodeIdentities ?? []).map((identity) => `node ${identity.NodeName}`),
    ...(TemplatedPolicies ?? []).map(
      (template) => `${template.TemplateName} ${template.TemplateVariables?.Name ?? ''}`,
    ),
  ])}`;
}

function listView(segment, { name, command, columns }) {
  return shown(endpoints.aclList(segment), (all) => {
    if (!all.length)
      return empty(
        `There are no ${name.toLowerCase()} yet. This command explains how to create one:`,
        `weft acl ${command} create --help`,
      );
    const rows = all.filter((row) => fits(row.Name, row.Description, row.AccessorID));
    return html`
      <div class="toolbar">${filterField('Filter')}</div>
      ${rows.length ? table(name, columns, rows) : noneFits(all.length)}`;
  });
}

/** @returns {import('../parts/frame.js').Page} */
function policy(id) {
  const answer = endpoints.policy(id);
  return {
    title: answer.value?.Name ?? 'Policy',
    parents: [
      ['Access', href(['acls'])],
      ['Policies', href(['acls', 'policies'])],
    ],
    commands: [weft('acl policy read', `--id=${id}`)],
    body: shown(
      answer,
      ({ Description, Datacenters, Rules }) =>
        html`${facts([
          ['Description', Description],
          ['Datacenters', Datacenters?.join(', ') || 'all'],
        ])}<pre>${Rules}</pre>`,
    ),
  };
}

function ownToken() {
  return shown(
    endpoints.ownToken(),
    (token) => html`
    ${facts([
      ['Person', token.Person],
      ['Description', token.Description],
      ['Accessor ID', html`<code>${token.AccessorID}</code>`],
      ['Grants', grants(token)],
      ['Expires', token.ExpirationTime && clock(token.ExpirationTime)],
    ])}
    <button @click=${logOut}>Log out</button>`,
  );
}

function rights() {
  const Segment = param('name');
  const resources = [...(Segment ? ['service', 'intention', 'node', 'key'] : []), 'mesh', 'operator', 'acl'];
  const questions = resources.flatMap((Resource) => ['read', 'write'].map((Access) => ({ Resource, Segment, Access })));
  const view = (answers) => {
    const column = (name) => ({
      name,
      cell: (resource) => {
        const { Allow } = answers.find(
          ({ Resource, Access }) => Resource === resource && Access === name.toLowerCase(),
        );
        return Allow ? mark('allow') : mark('deny');
      },
    });
    const named = (resource) =>
      resources.indexOf(resource) < resources.length - 3 ? `${resource} ${Segment}` : resource;
    return table('Permissions', [{ name: 'Resource', cell: named }, column('Read'), column('Write')], resources);
  };
  const name = state.form.name ?? Segment;
  return html`
    ${form(
      () => setParams({ name }),
      html`<div class="fields">${field('Name of a service, node or key', name, (name) => setForm({ name }))}<button>Check</button></div>`,
    )}
    ${shown(endpoints.authorize(questions), view)}`;
}

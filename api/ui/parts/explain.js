// @ts-check
// The explain box: the answer of `weft explain` for the call in the address.
import * as endpoints from '../endpoints.js';
import { clock, count, percent } from '../format.js';
import { html, nothing } from '../lit.js';
import { param, setParams } from '../router.js';
import { setForm, state } from '../store.js';
import { field, form, section } from './controls.js';
import { weft } from './equivalents.js';
import { grantLink } from './grants.js';
import { intentionHref, mark, serviceLink } from './marks.js';
import { asOfNotice, authorOf, revisionLink } from './revision.js';
import { inForce, shownProxies } from './rollout.js';
import { empty, note, shown } from './states.js';
import { table } from './table.js';

const FIELDS = ['from', 'to', 'method', 'path', 'header', 'as-of'];
const asked = () => Object.fromEntries(FIELDS.map((name) => [name, param(name)]));

export function explainCommand() {
  const { from, to, ...request } = asked();
  return weft(
    'explain',
    from || 'FROM',
    to || 'TO',
    ...Object.entries(request).map(([name, value]) => value && `--${name}=${value}`),
  );
}

export function explainBox() {
  const call = asked();
  const entered = { ...call, ...state.form.call };
  const input = (name, label, options) =>
    field(label, entered[name], (value) => setForm({ call: { ...entered, [name]: value } }), options);
  const submit = () => {
    setParams(entered);
    setForm({ call: undefined });
  };
  return html`
    ${form(
      submit,
      html`
      <div class="fields">
        ${input('from', 'Caller', { list: 'services', required: true })}
        ${input('to', 'Callee', { list: 'services', required: true })}
        ${input('method', 'Method', { hint: 'any' })}
        ${input('path', 'Path', { hint: 'any' })}
        ${input('header', 'Header', { hint: 'name:value' })}
        ${input('as-of', 'As of', { hint: 'revision or time' })}
        <button class="primary">Explain</button>
      </div>`,
    )}
    ${
      call.from && call.to
        ? shown(endpoints.explain(call), (explanation) => answer(call.from, call.to, explanation))
        : empty('Name a caller and a callee to see which rule decides, and where the call goes.')
    }`;
}

function answer(from, to, { Decision, Fails, Unknown, NotCovered, Rules, Upstream, Routes, Fault, Revision }) {
  const verdict = Decision
    ? html`${mark(Decision.Action, Decision.Action === 'allow' ? 'Allowed' : 'Refused')} by ${ruleLink(Decision)}
        ${Decision.Text && Decision.Text !== Decision.Action ? html`<code>${Decision.Text}</code>` : nothing}`
    : Fails
      ? mark('deny', `Fails: ${Fails}`)
      : mark('depends', Unknown ? `Not known: ${Unknown}` : 'Depends on the request, its route or a cluster peer');
  const legs = Routes?.flatMap((route) => route.Legs ?? []) ?? [];
  const outages = new Map(legs.filter((leg) => leg.Outage).map(({ Outage }) => [Outage.Reason, Outage.Advice]));
  const outage = ([reason, advice]) => note('failing', html`<p>${reason === Fails ? '' : `${reason}. `}${advice}</p>`);
  const rules = () =>
    table(
      'Rules',
      [
        { name: 'Rule', cell: ruleLink },
        { name: 'Action', cell: (rule) => mark(rule.Action, rule.Action) },
        { name: 'Applies to', cell: (rule) => rule.Text?.replace(/^(allow|deny) ?/, '') || 'all calls', look: 'wrap' },
      ],
      Rules,
    );
  return html`
    <p class="verdict" role="status">${verdict}</p>
    ${(NotCovered ?? []).map((text) => note('degraded', html`<p>Exception: ${text}.</p>`))}
    ${[...outages].map(outage)}
    ${Revision ? written(Revision) : nothing}
    ${param('as-of') ? asOfNotice() : enforcement(to, legs)}
    ${
      Upstream && (!Upstream.Sidecars || Upstream.Configured < Upstream.Sidecars)
        ? note(
            'degraded',
            html`<p>${to} is an upstream of ${Upstream.Configured} of ${count(Upstream.Sidecars, 'sidecar')} of ${from}.</p>`,
          )
        : nothing
    }
    ${Rules.length ? section('Rules', rules(), 'the first match decides') : nothing}
    ${Fault ? note('failing', html`<p>No route: ${Fault}</p>`) : nothing}
    ${Routes ? section('Routes', routeTable(Routes, to)) : nothing}`;
}

/** How many proxies enforce the rule, for each place that gets calls. */
function enforcement(to, legs) {
  const ends = new Map(
    legs.map(({ Targets, Taken = 0, InForce, Terminated }) => {
      const { Service = to, Datacenter, Peer } = Targets[Taken];
      const place = Peer ? ` at peer ${Peer}` : Datacenter ? ` in ${Datacenter}` : '';
      return [Service + place, { InForce, isHere: !place && !Terminated }];
    }),
  );
  return [...(ends.size ? ends : [[to, { isHere: true }]])].map(([name, { InForce, isHere }]) => {
    const none = `${name} has no proxy that could enforce the rule.`;
    const enforcing = (proxies) => html`<p>${proxies.Total ? inForce(proxies, ` of ${name}`) : none}</p>`;
    if (isHere) return shownProxies(endpoints.proxies({ service: name }), enforcing);
    if (!InForce) return html`<p>The proxies of ${name} are not known.</p>`;
    return html`<p>${InForce.Total ? `In force on ${InForce.Enforcing} of ${InForce.Total} proxies of ${name}.` : none}</p>`;
  });
}

function written(revision) {
  const { Index, Time, Note } = revision;
  return html`<p>Written in revision ${revisionLink(Index)} by ${authorOf(revision)} at ${clock(Time)}${Note ? `: ${Note}` : '.'}</p>`;
}

function ruleLink({ By, Source, SourcePeer, Destination, Permission, Grant }) {
  if (Grant) return grantLink(Grant, `the grant ${Grant}`);
  if (By !== 'intention')
    return By === 'default-policy' ? 'the default policy' : 'an intention that the token may not read';
  const name = SourcePeer
    ? `${SourcePeer}/${Source} → ${Destination}`
    : html`<a href=${intentionHref(Source, Destination)}>${Source} → ${Destination}</a>`;
  return html`${name}${Permission == null ? '' : `, permission ${Permission}`}`;
}

function routeTable(routes, to) {
  const target = ({ Service, ServiceSubset, Datacenter, Peer, Healthy, Instances, NoMeshGatewayIn }, behind) => {
    if (!Service) return 'a service that the token may not read';
    const counted = behind
      ? `${behind.Healthy} of ${behind.All} healthy behind ${Healthy} of ${Instances} terminating gateways`
      : Peer
        ? `served by ${Healthy} of ${Instances} of its gateways`
        : `${Healthy} of ${Instances} healthy`;
    return html`${serviceLink({ name: Service, place: Peer ? `peer ${Peer}` : Datacenter, dc: Datacenter })}
      ${ServiceSubset ? `subset ${ServiceSubset}` : ''}
      (${counted}${NoMeshGatewayIn ? `, no healthy mesh gateway in ${NoMeshGatewayIn}` : ''})`;
  };
  const leg = ({ Percent, Targets, Taken = 0, Terminated }) =>
    html`<div>${percent(Percent / 100)} to ${Targets.map(
      (one, at) => html`${at ? ', failover to ' : ''}${target(one, at === Taken && Terminated)}`,
    )}</div>`;
  const result = ({ Unmet, Status, Legs }) =>
    Unmet
      ? html`<span class="muted">skipped: needs ${Unmet}</span>`
      : Status
        ? `status ${Status} from the caller's proxy`
        : Legs?.map(leg);
  const limits = ({ RequestTimeout, PerTryTimeout, NumRetries }) =>
    [
      RequestTimeout && RequestTimeout !== '0s' && `timeout ${RequestTimeout}`,
      PerTryTimeout && `${PerTryTimeout} until the response begins`,
      NumRetries && count(NumRetries, 'retry', 'retries'),
    ]
      .filter(Boolean)
      .join(', ');
  return table(
    'Routes',
    [
      { name: 'Route', cell: (route) => route.Name ?? to },
      { name: 'For', cell: (route) => route.Conditions.join(', ') || 'all calls' },
      { name: 'Goes', cell: result, look: 'wrap' },
      { name: 'Limits', cell: limits },
    ],
    routes,
  );
}

// @ts-check
// The revisions of policy, the changes of one revision, and its rollback.
import { path, url } from '../api.js';
import * as endpoints from '../endpoints.js';
import { clock, count } from '../format.js';
import { html, nothing } from '../lit.js';
import { concernsEntry } from '../namespace.js';
import { propose } from '../parts/change.js';
import { facts, section } from '../parts/controls.js';
import { diff } from '../parts/diff.js';
import { weft } from '../parts/equivalents.js';
import { serviceLink, some } from '../parts/marks.js';
import { lossNotes } from '../parts/remembered.js';
import { authorOf, objectName, revisionLink } from '../parts/revision.js';
import { empty, noneInNamespace, note, shown } from '../parts/states.js';
import { table } from '../parts/table.js';
import { href, hrefWith, param } from '../router.js';
import { documentOf } from './config.js';

/** @returns {import('../parts/frame.js').Page} */
export function history() {
  const [kind, name, before] = ['kind', 'name', 'before'].map(param);
  const objectLink = (object) =>
    html`<a href=${href(['history'], { kind: object.Kind, name: object.Name })}>${objectName(object)}</a>`;
  const list = (revisions) =>
    table(
      'Revisions',
      [
        { name: 'Revision', cell: (revision) => revisionLink(revision.Index) },
        { name: 'Time', cell: (revision) => clock(revision.Time) },
        { name: 'Author', cell: authorOf },
        { name: 'Objects', cell: (revision) => some(revision.Objects.map(objectLink), 3), look: 'wrap' },
        { name: 'Note', cell: (revision) => revision.Note, look: 'wrap' },
      ],
      revisions,
    );
  const answer = endpoints.revisions({ kind, name, before });
  const own = (revisions) => {
    const rows =
      kind || name ? revisions : revisions.filter(({ Objects }) => !Objects.length || Objects.some(concernsEntry));
    return rows.length ? list(rows) : noneInNamespace('revision on this page');
  };
  const view = ({ Floor, Revisions, More }) => html`
    ${Revisions.length ? own(Revisions) : empty('There is no revision.', undefined, { answer, resource: 'service' })}
    <p class="legend">
      ${More ? html`<a href=${hrefWith({ before: Revisions.at(-1).Index })}>Older revisions</a>.` : nothing}
      The history begins at ${clock(Floor.Time)}.
    </p>`;
  return {
    title: kind || name ? `History of ${objectName({ Kind: kind, Name: name })}` : 'History',
    parents: kind || name ? [['History', href(['history'])]] : [],
    commands: [weft('history', kind && `--kind=${kind}`, before && `--before=${before}`, name)],
    body: shown(answer, view),
  };
}

/**
 * @param {string} index
 * @returns {import('../parts/frame.js').Page}
 */
export function revision(index) {
  const view = (revision) => html`
    ${facts([
      ['Time', clock(revision.Time)],
      ['Author', authorOf(revision)],
      ['Token', revision.AccessorID],
      ['Note', revision.Note],
    ])}
    <div class="actions">
      <button @click=${() => rollBack(index, false)}>Review the rollback</button>
      <a class="button" href=${href(['config'], { 'as-of': index })}>Config entries as of this revision</a>
    </div>
    ${revision.Changes.map((change) => section(objectName(change), changeDiff(change)))}`;
  return {
    title: `Revision ${index}`,
    parents: [['History', href(['history'])]],
    commands: [weft('history diff', index)],
    body: shown(endpoints.revision(index), view),
  };
}

function changeDiff({ Before, After }) {
  return diff(Before ? documentOf(Before) : undefined, After ? documentOf(After) : undefined);
}

/**
 * @param {string} index
 * @param {boolean} overwrites whether the rollback also undoes later changes of the same objects
 */
function rollBack(index, overwrites) {
  const force = overwrites ? 'true' : null;
  const effects = () => {
    const answer = endpoints.rollbackPlan(index, force);
    const overwrite = html`<p><button @click=${() => rollBack(index, true)}>Overwrite the later changes</button></p>`;
    return html`${shown(answer, plan)}${answer.error?.code === 'changed-again' ? overwrite : nothing}`;
  };
  propose({
    subject: `revision ${index}`,
    verbs: ['Roll back', 'Rolled back'],
    request: { url: url(path`/v1/weft/rollback/${index}`, { force }), method: 'PUT' },
    command: weft('rollback', overwrites && '--force', index),
    effects,
    reachesProxies: true,
    next: href(['history']),
  });
}

/** The calls that a change of access is about. */
function calls({ From, Peer, To, Port, RoutedTo, WithoutTLS, WhileGranted }) {
  const caller = WithoutTLS ? 'Clients without a certificate' : Peer ? `${From} of the peer ${Peer}` : From;
  const port = Port === undefined ? '' : Port ? `on the port ${Port}` : 'on the default port';
  const routed = RoutedTo && (RoutedTo.length ? `routed to ${RoutedTo.join(', ')}` : 'by its routes');
  return [`${caller} may call ${To}`, port, routed, WhileGranted && 'while a grant lasts'].filter(Boolean).join(', ');
}

function plan({ Changes, Access, Proxies: { Changed, Reconnecting, Services, Remembered } }) {
  if (!Changes.length) return html`<p>Nothing changes: the revision is undone already.</p>`;
  const proxies = (amount) => count(amount, 'proxy', 'proxies');
  const services = Services.map(({ Service }) => serviceLink(Service));
  const closing = Reconnecting ? [`A new listener closes the open connections of ${proxies(Reconnecting)}.`] : [];
  const warnings = [...closing, ...Services.flatMap((service) => service.Notices)];
  return html`
    ${Changes.map((change) => html`<h3>${objectName(change)}</h3>${changeDiff(change)}`)}
    ${Access.map((row) => html`<p>${calls(row)}: now ${row.Was}; afterwards ${row.Is}.</p>`)}
    ${lossNotes(Remembered)}
    <p>The change concerns ${proxies(Changed)}${services.length ? html` of ${some(services)}` : nothing}.</p>
    ${warnings.map((warning) => note('degraded', html`<p>${warning}</p>`))}`;
}

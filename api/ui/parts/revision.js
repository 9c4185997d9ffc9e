// @ts-check
// Revisions of policy: their authors and objects, and the notice on pages that show former policy.
import { html, nothing } from '../lit.js';
import { href, hrefWith, param } from '../router.js';
import { note } from './states.js';

export const revisionLink = (index) => html`<a href=${href(['history', String(index)])}>${index}</a>`;

export const objectName = ({ Kind, Name }) => [Kind, Name].filter(Boolean).join('/');

export function authorOf({ Author, AccessorID, Cause }) {
  if (Cause === 'replication') return 'the primary datacenter';
  return (Author || AccessorID || 'unknown') + (Cause === 'restore' ? ' (snapshot restore)' : '');
}

/** The query of reads and links on a page that may show former policy. */
export const asOf = () => ({ 'as-of': param('as-of') });

/** The flag of the commands that print the same policy as the page. */
export const asOfFlag = () => param('as-of') && `--as-of=${param('as-of')}`;

export function asOfNotice() {
  if (!param('as-of')) return nothing;
  const today = html`<a href=${hrefWith({ 'as-of': '' })}>Show the current policy</a>`;
  return note('degraded', html`<p>This is the policy as of ${param('as-of')}. ${today}.</p>`);
}

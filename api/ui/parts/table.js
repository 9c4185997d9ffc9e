// @ts-check
// A table with all of its rows, so that the browser's search finds them.
import { byText } from '../format.js';
import { html, nothing } from '../lit.js';
import { param, setParams } from '../router.js';

/** The columns of a longer table do not adapt to their content, so that browsers lay out only the visible rows. */
const SHORT_MAX = 150;

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: any) => unknown} cell
 * @property {(row: any) => string | number | null | undefined} [sort] texts sort upwards first, numbers downwards
 * @property {'number' | 'wrap'} [look]
 */

/**
 * @param {string} label
 * @param {Column[]} columns the first one names the row
 * @param {any[]} rows
 * @param {{sortable?: boolean}} options one table of a page can keep its order in the parameter `sort`
 */
export function table(label, columns, rows, { sortable = false } = {}) {
  const isReversed = param('sort').startsWith('-');
  const sorting = sortable
    ? columns.find((column) => column.sort && column.name === param('sort').replace(/^-/, ''))
    : undefined;
  const head = (column) => {
    const isDescending = isReversed !== (column.look === 'number');
    const order = column === sorting ? (isDescending ? 'descending' : 'ascending') : nothing;
    const sort = () => setParams({ sort: (column === sorting && !isReversed ? '-' : '') + column.name });
    const name = sortable && column.sort ? html`<button @click=${sort}>${column.name}</button>` : column.name;
    return html`<th scope="col" class=${column.look ?? nothing} aria-sort=${order}>${name}</th>`;
  };
  const [first, ...others] = columns;
  const line = (row) =>
    html`<tr><th scope="row">${first.cell(row)}</th>
      ${others.map(({ cell, look }) => html`<td class=${look ?? nothing}>${cell(row)}</td>`)}</tr>`;
  return html`
    <div class="scroll" role="group" aria-label=${label} tabindex="0">
      <table aria-label=${label} class=${rows.length > SHORT_MAX ? 'long' : nothing}>
        <thead><tr>${columns.map(head)}</tr></thead>
        <tbody>${(sorting ? sorted(rows, sorting, isReversed) : rows).map(line)}</tbody>
      </table>
    </div>`;
}

function sorted(rows, column, isReversed) {
  const { sort, look } = column;
  const compare =
    look === 'number' ? (a, b) => (b ?? -1) - (a ?? -1) : (a, b) => byText(String(a ?? ''), String(b ?? ''));
  return rows.toSorted((a, b) => compare(sort(a), sort(b)) * (isReversed ? -1 : 1));
}

/** @type {(name: string, value: (row: any) => any, cell?: (row: any) => unknown) => Column} */
export const textColumn = (name, value, cell = value) => ({ name, sort: value, cell });

/** @type {(name: string, value: (row: any) => any, format: (value: any) => unknown) => Column} */
export const numberColumn = (name, value, format) => ({
  name,
  sort: value,
  cell: (row) => format(value(row)),
  look: 'number',
});

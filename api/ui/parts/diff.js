// @ts-check
// The difference between two texts, by lines.
import { html } from '../lit.js';

/** Larger changes are shown as all old lines, then all new lines. */
const CELLS_MAX = 4_000_000;
const CONTEXT = 4;

/**
 * @param {string[]} before
 * @param {string[]} after
 * @returns {[sign: ' ' | '-' | '+', line: string][]} by a longest common subsequence
 */
export function diffLines(before, after) {
  const width = after.length + 1;
  const common = new Uint16Array(before.length * width > CELLS_MAX ? 0 : (before.length + 1) * width);
  const length = (a, b) => common[a * width + b] ?? 0;
  for (let a = common.length ? before.length - 1 : -1; a >= 0; a -= 1) {
    for (let b = after.length - 1; b >= 0; b -= 1) {
      common[a * width + b] =
        before[a] === after[b] ? length(a + 1, b + 1) + 1 : Math.max(length(a + 1, b), length(a, b + 1));
    }
  }
  /** @type {ReturnType<typeof diffLines>} */
  const lines = [];
  for (let a = 0, b = 0; a < before.length || b < after.length;) {
    if (before[a] === after[b]) {
      lines.push([' ', before[a++]]);
      b += 1;
    } else if (a < before.length && (b === after.length || length(a + 1, b) >= length(a, b + 1)))
      lines.push(['-', before[a++]]);
    else lines.push(['+', after[b++]]);
  }
  return lines;
}

/**
 * @param {string | undefined} before `undefined`: the object is new
 * @param {string | undefined} after `undefined`: the object is deleted
 */
export function diff(before, after) {
  if (before === after) return html`<p>Nothing changes.</p>`;
  const lines = diffLines(before?.split('\n') ?? [], after?.split('\n') ?? []);
  const isNear = (at) =>
    at >= 0 && lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(([sign]) => sign !== ' ');
  const line = ([sign, text], at) => {
    if (sign === '+') return html`<ins>+ ${text}</ins>`;
    if (sign === '-') return html`<del>- ${text}</del>`;
    return isNear(at)
      ? html`<span>  ${text}</span>`
      : (at === 0 || isNear(at - 1)) && html`<span class="muted">  …</span>`;
  };
  return html`<pre class="diff">${lines.map(line).filter(Boolean)}</pre>`;
}

// @ts-check
// Draws boxes and arrows as SVG. Each box is a link, and the page offers the same data as a table.
import { layout } from '../layout.js';
import { html, nothing, svg } from '../lit.js';
import { setForm, state } from '../store.js';
import { SHAPES } from './marks.js';
import { viewport } from './viewport.js';

/**
 * @typedef {object} Box
 * @property {string} id
 * @property {string} name
 * @property {string} [title] the name within its frame
 * @property {string} [frame] the name of the frame around it
 * @property {string} detail the second line
 * @property {import('../mesh.js').Health} health
 * @property {string} [address]
 * @property {boolean} [isCentre]
 * @property {number} [troubledShare] of the services in a box that stands for several, drawn as a bar
 *
 * @typedef {object} Arrow
 * @property {string} from
 * @property {string} to
 * @property {string} look a state of `callState`
 * @property {number} rate requests per second
 * @property {number} pairs of services that it stands for
 * @property {string[]} label its lines
 * @property {string} description
 * @property {string} [address] of its diagnosis
 */

const [BOX_WIDTH, BOX_HEIGHT, CHIP_HEIGHT] = [156, 46, 16];
/** The room for the texts of a box, and their fonts as in the style sheet. */
const TEXT_WIDTH = BOX_WIDTH - 32;
const [NAME_FONT, DETAIL_FONT] = ['600 13px', '12px'];
const LETTER_WIDTH = 6.4;
const LABEL_LETTERS_MAX = 22;
/** A graph with more boxes draws the calls to hubs as chips. */
const SMALL_GRAPH = 20;
/** A graph with more arrows labels only those with trouble, and those under the pointer or of the box in focus. */
const LABELS_MAX = 10;
const HUB_CALLERS = 8;
const LOOKS = ['healthy', 'recovered', 'unused', 'denied', 'degraded', 'failing', 'refused'];
const TROUBLE = LOOKS.slice(LOOKS.indexOf('degraded'));

/** @typedef {import('../layout.js').Rectangle} Rectangle */
/** @typedef {import('../layout.js').Point} Point */

/** @type {{key: string, placed: import('../layout.js').Layout} | undefined} It stays until boxes, arrows or the room change. */
let last;

/**
 * @param {{boxes: Box[], arrows: Arrow[]}} picture with at least one box
 * @param {{fills?: boolean}} options whether the graph takes the rest of the page
 */
export function graph({ boxes, arrows }, { fills = false } = {}) {
  const index = new Map(boxes.map((box, at) => [box.id, at]));
  const at = (id) => /** @type {number} */ (index.get(id));
  const all = arrows
    .filter(({ from, to }) => from !== to)
    .sort((a, b) => at(a.from) - at(b.from) || at(a.to) - at(b.to));
  const hubs = findHubs(boxes, all);
  const [toHubs, others] = [all.filter(({ to }) => hubs.has(to)), all.filter(({ to }) => !hubs.has(to))];
  const lines = mainArrows(boxes, others);
  const hidden = all.filter((arrow) => !lines.includes(arrow));
  const chips = boxes.map((box) =>
    toHubs.filter(({ from }) => from === box.id).map((arrow) => ({ ...arrow, name: boxes[at(arrow.to)].name })),
  );
  const sizes = boxes.map(({ frame }, at) => ({
    width: BOX_WIDTH,
    height: BOX_HEIGHT + chips[at].length * CHIP_HEIGHT,
    frame,
  }));
  const links = lines.map(({ from, to }) => /** @type {[number, number]} */ ([at(from), at(to)]));
  const isLit = (arrow) => [arrow.from, arrow.to, idOf(arrow)].includes(state.form.lit);
  const isLabelled = ({ arrow, lit }) => lit || TROUBLE.includes(arrow.look) || lines.length <= LABELS_MAX;

  /** @param {import('../layout.js').Size} room */
  const draw = (room) => {
    // Small changes of the room, as while a window is resized, only change the scale.
    const key = JSON.stringify([sizes, links, Math.round(room.width / 50), Math.round(room.height / 50)]);
    if (key !== last?.key) last = { key, placed: layout(sizes, links, room) };
    const { nodes, routes, frames, isUpright } = last.placed;
    const drawn = [...lines, ...hidden.filter(({ from, to }) => [from, to].includes(state.form.lit))].map(
      (arrow, position) => {
        const ends = [nodes[at(arrow.from)], nodes[at(arrow.to)]];
        return { arrow, lit: isLit(arrow), ...trace(ends, routes[position], isUpright, hasReverse(arrow, lines)) };
      },
    );
    const content = svg`
      <defs>${LOOKS.map(arrowhead)}</defs>
      ${[...frames.values()].map(frame)}
      ${drawn.map(line)}
      ${[...frames].map(frameName)}
      ${boxes.map((own, position) => box(own, chips[position], nodes[position]))}
      ${placeLabels(drawn.filter(isLabelled), nodes).map(label)}`;
    return { size: last.placed, content };
  };
  const thinned = `The graph shows the ${lines.length} main arrows of ${others.length}. Point at a box to see all of its own.`;
  return html`
    ${lines.length < others.length ? html`<p>${thinned}</p>` : nothing}
    ${viewport(draw, { fills, look: all.some(isLit) ? 'has-lit' : '' })}`;
}

/** @type {(arrow: Arrow) => string} */
const idOf = ({ from, to }) => `${from} ${to}`;

/** @type {(boxes: Box[], arrows: Arrow[]) => Set<string>} */
function findHubs(boxes, arrows) {
  const isHub = (box) => !box.isCentre && arrows.filter(({ to }) => to === box.id).length > HUB_CALLERS;
  return new Set(boxes.length > SMALL_GRAPH ? boxes.filter(isHub).map((box) => box.id) : []);
}

/**
 * Between folds, nearly each calls each. Then every box keeps its arrows with trouble, and the one in each direction
 * with the most pairs of services. Rates would choose other arrows with each answer, and move the boxes.
 * @type {(boxes: Box[], arrows: Arrow[]) => Arrow[]}
 */
function mainArrows(boxes, arrows) {
  const folds = new Set(boxes.filter((box) => box.troubledShare !== undefined).map(({ id }) => id));
  const between = arrows.filter(({ from, to }) => folds.has(from) && folds.has(to));
  if (between.length <= Math.max(LABELS_MAX, 2 * folds.size)) return arrows;
  const sorted = between.toSorted((a, b) => b.pairs - a.pairs);
  const main = new Set(
    [...folds].flatMap((id) => ['from', 'to'].map((end) => sorted.find((arrow) => arrow[end] === id))),
  );
  return arrows.filter((arrow) => main.has(arrow) || !between.includes(arrow) || TROUBLE.includes(arrow.look));
}

/** @type {(arrow: Arrow, arrows: Arrow[]) => boolean} */
function hasReverse(arrow, arrows) {
  return arrows.some(({ from, to }) => from === arrow.to && to === arrow.from);
}

/**
 * The path of an arrow, and the places on it for a label, the best first. Two arrows between the same boxes keep a
 * distance.
 * @type {(ends: Rectangle[], route: Rectangle[] | undefined, isUpright: boolean, isShared: boolean) => {d: string, places: Point[]}}
 */
function trace([from, to], given, isUpright, isShared) {
  const [route, isDirect] = [given ?? [], !given];
  // An arrow without a route would pass for one of a row if it ran along it, so it leaves its box at the top or bottom.
  const isVertical = isDirect ? Math.abs(to.y - from.y) > (to.height + from.height) / 2 + 8 : isUpright;
  const [along, across, side] = isVertical ? ['y', 'x', 'height'] : ['x', 'y', 'width'];
  const sign = Math.sign(to[along] - from[along]) || 1;
  const edge = (box, end, inset = 0) => ({
    [across]: box[across],
    [along]: box[along] + end * sign * (box[side] / 2 + inset),
  });
  const port = (point) => ({ ...point, [across]: point[across] + (isShared ? -11 * sign : 0) });
  const [start, end] = [port(edge(from, 1)), port(edge(to, -1, 8))];
  const corners = [start, ...route.flatMap((passage) => [edge(passage, -1), edge(passage, 1)]), end];
  // An arrow without a route between distant boxes of one row bends around the boxes between them.
  const distance = Math.abs(end[along] - start[along]);
  const isBlocked = isDirect && Math.abs(end[across] - start[across]) < BOX_HEIGHT && distance > 2 * from[side];
  const bow = isBlocked ? sign * (BOX_HEIGHT + distance / 12) : 0;
  const curves = corners.slice(1).map((next, at) => {
    const middle = (corners[at][along] + next[along]) / 2;
    const control = (corner) => ({ [along]: middle, [across]: corner[across] - bow });
    return [corners[at], control(corners[at]), control(next), next];
  });
  const pointOn = (points, t) =>
    points.length > 1
      ? pointOn(
          points.slice(1).map((next, at) => mix(points[at], next, t)),
          t,
        )
      : points[0];
  const places = curves.flatMap((curve) => [0.5, 0.35, 0.65, 0.2, 0.8].map((t) => pointOn(curve, t)));
  const text = (point) => `${point.x.toFixed(1)},${point.y.toFixed(1)}`;
  const offCentre = (point) => Math.abs(point[along] - (start[along] + end[along]) / 2);
  return {
    d: `M${text(start)}${curves.map((curve) => `C${curve.slice(1).map(text).join(' ')}`).join('')}`,
    places: places.sort((a, b) => offCentre(a) - offCentre(b)),
  };
}

/** @type {(a: Point, b: Point, share: number) => Point} */
const mix = (a, b, share) => ({ x: a.x + (b.x - a.x) * share, y: a.y + (b.y - a.y) * share });

/** Gives each label the place on its arrow that covers the least of boxes and other labels. Trouble chooses first. */
function placeLabels(drawn, boxes) {
  const fitted = (text) =>
    (text.length > LABEL_LETTERS_MAX ? text.split(/ (?=→)/) : [text]).map((line) => shortened(line, LABEL_LETTERS_MAX));
  const taken = [];
  const byTrouble = (a, b) => LOOKS.indexOf(b.arrow.look) - LOOKS.indexOf(a.arrow.look);
  for (const { arrow, lit, places } of drawn.filter(({ arrow }) => arrow.label.length).sort(byTrouble)) {
    const obstacles = [...boxes, ...taken];
    const placed = (texts) => {
      const [width, height] = [Math.max(...texts.map((text) => text.length)) * LETTER_WIDTH + 8, texts.length * 14 + 2];
      const overlap = (other, { x, y }) =>
        Math.max(0, (other.width + width) / 2 - Math.abs(other.x - x)) *
        Math.max(0, (other.height + height) / 2 - Math.abs(other.y - y));
      return places
        .map((place) => ({
          ...place,
          width,
          height,
          texts,
          covered: obstacles.reduce((sum, other) => sum + overlap(other, place), 0),
        }))
        .reduce((best, other) => (other.covered < best.covered ? other : best));
    };
    const whole = placed(arrow.label.flatMap(fitted));
    const essence = arrow.look === 'refused' ? arrow.label.slice(0, 1) : arrow.label.slice(-1);
    taken.push({ arrow, lit, ...(whole.covered && !lit ? placed(essence.flatMap(fitted)) : whole) });
  }
  return taken.reverse();
}

/** @param {Rectangle} rectangle */
function frame({ x, y, width, height }) {
  return svg`<rect class="frame" x=${x - width / 2} y=${y - height / 2} width=${width} height=${height} rx="10"/>`;
}

/** @param {[string, Rectangle]} frame */
function frameName([name, { x, y, width, height }]) {
  const text = shortened(name, Math.floor((width - 20) / LETTER_WIDTH));
  return svg`<text class="frame-name" x=${x - width / 2 + 12} y=${y - height / 2 + 17}>${text}</text>`;
}

/** @param {string | undefined} lit the ID of a box or an arrow */
const light = (lit) => () => setForm({ lit });

function arrowhead(look) {
  return svg`
    <marker id="head-${look}" class="arrow ${look}" markerUnits="userSpaceOnUse" markerWidth="9" markerHeight="10"
      refX="1" refY="5" orient="auto"><path d="M0,0L9,5L0,10Z"/></marker>`;
}

function line({ arrow, lit, d }) {
  const width = Math.min(4, 1.25 + Math.log10(1 + arrow.rate) * 0.8).toFixed(1);
  const target = svg`
    <path class="target" d=${d} @pointerenter=${light(idOf(arrow))} @pointerleave=${light(undefined)}>
      <title>${arrow.description}</title></path>`;
  return svg`
    <path class="arrow ${arrow.look} ${lit ? 'lit' : ''}" d=${d} stroke-width=${width}
      marker-end="url(#head-${arrow.look})"><title>${arrow.description}</title></path>
    ${linked(arrow, target)}`;
}

/**
 * Only arrows with trouble are stops for the keyboard, at their label.
 * @type {(arrow: Arrow, shape: unknown, isStop?: boolean, texts?: string[]) => unknown}
 */
function linked({ address, description }, shape, isStop, texts = []) {
  if (!address) return shape;
  // Users of voice control say the visible text, so the name has to contain it.
  const name = `${texts.join(' ')} Troubleshoot ${description}`.trim();
  return svg`
    <a class="call" href=${address} tabindex=${isStop ? 0 : -1} aria-label=${name}>${shape}</a>`;
}

function label({ arrow, lit, texts, x, y, width, height }) {
  const top = y + 4 - (texts.length - 1) * 7;
  const lines = texts.map((text, at) => svg`<tspan x=${x} y=${top + at * 14}>${text}</tspan> `);
  const shape = svg`
    <rect x=${x - width / 2} y=${y - height / 2} width=${width} height=${height} rx="4"/><text>${lines}</text>`;
  return svg`
    <g class="arrow label ${arrow.look} ${lit ? 'lit' : ''} ${TROUBLE.includes(arrow.look) ? 'trouble' : ''}">
      ${linked(arrow, shape, TROUBLE.includes(arrow.look), texts)}
    </g>`;
}

/** @param {Box} box */
function box({ id, name, title = name, detail, health, address, isCentre, troubledShare }, chips, { x, y, height }) {
  const isFold = troubledShare !== undefined;
  const chip = ({ name, look }, at) =>
    svg`<text class="arrow hub ${look}" x="26" y=${BOX_HEIGHT + 6 + at * CHIP_HEIGHT}>
      ${fittedToBox(`${look === 'refused' ? '✕' : '→'} ${name}`, DETAIL_FONT)}</text>`;
  const content = svg`
    <title>${name}: ${health}, ${detail}</title>
    ${isFold ? svg`<rect x="4" y="-4" width=${BOX_WIDTH} height=${height} rx="6"/>` : nothing}
    <rect width=${BOX_WIDTH} height=${height} rx="6"/>
    <text class="shape" x="10" y="19" aria-hidden="true">${SHAPES[health]}</text>
    <text class="name" x="26" y="19">${fittedToBox(title, NAME_FONT)}</text>
    <text class="detail" x="26" y="35">${fittedToBox(detail, DETAIL_FONT)}</text>
    ${
      troubledShare
        ? svg`<path class="bar" d="M6,${height - 1}h${Math.max(3, troubledShare * (BOX_WIDTH - 12))}"/>`
        : nothing
    }
    ${chips.map(chip)}`;
  return svg`
    <g class="box ${health} ${isCentre ? 'centre' : ''} ${isFold ? 'fold' : ''}"
      transform="translate(${x - BOX_WIDTH / 2},${y - height / 2})" @pointerenter=${light(id)} @pointerleave=${light(undefined)}>
      ${address ? svg`<a href=${address} @focus=${light(id)} @blur=${light(undefined)}>${content}</a>` : content}
    </g>`;
}

/** @type {(text: string, most: number) => string} */
const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

const ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement('canvas').getContext('2d'));

/**
 * Letters differ too much in width to be counted. The middle is left out, because names often share their beginning.
 * @type {(text: string, font: string) => string}
 */
function fittedToBox(text, font) {
  ruler.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
  let fitted = text;
  for (let kept = text.length - 1; kept > 2 && ruler.measureText(fitted).width > TEXT_WIDTH; kept--) {
    const start = Math.floor(kept / 3);
    fitted = `${text.slice(0, start)}…${text.slice(start - kept)}`;
  }
  return fitted;
}

// @ts-check
// A layered layout of a directed graph: callers left, callees right. The same input gives the same picture.
//
//   break cycles ─> rank by longest path ─> add points to long links ─> order each column ─> place

/**
 * @typedef {{rank: number, y: number, height: number, left: Point[], right: Point[]}} Point
 *   a node, or the place where a link passes a column; `y` is its centre
 */

const SWEEPS = 8;
const GAP = 14;

/**
 * @param {number[]} heights of the nodes
 * @param {[number, number][]} links pairs of different nodes
 * @returns {{nodes: Point[], routes: Point[][], ranks: number, height: number}} a route leads from caller to callee
 */
export function layout(heights, links) {
  const order = depthFirstOrder(heights.length, links);
  const forward = links.map(([from, to]) => (order[from] < order[to] ? [from, to] : [to, from]));
  const nodes = heights.map((height) => point(0, height));
  for (const [from, to] of forward.toSorted((a, b) => order[a[0]] - order[b[0]])) {
    nodes[to].rank = Math.max(nodes[to].rank, nodes[from].rank + 1);
  }
  const routes = forward.map(([from, to]) => route(nodes[from], nodes[to]));
  const points = [...nodes, ...routes.flatMap((route) => route.slice(1, -1))];
  const ranks = Math.max(0, ...nodes.map((node) => node.rank)) + 1;
  place(untangle(Array.from({ length: ranks }, (_, rank) => points.filter((point) => point.rank === rank))));

  const top = points.reduce((top, { y, height }) => Math.min(top, y - height / 2), Infinity);
  for (const point of points) point.y = Math.round(point.y - top);
  const height = points.reduce((bottom, { y, height }) => Math.max(bottom, y + height / 2), 0);
  return {
    nodes,
    ranks,
    height,
    routes: routes.map((route, at) => (forward[at][0] === links[at][0] ? route : route.reverse())),
  };
}

/** @returns {Point} */
function point(rank, height) {
  return { rank, height, y: 0, left: [], right: [] };
}

/** A position for each node, such that only links that close a cycle lead to an earlier one. */
function depthFirstOrder(size, links) {
  const callees = Array.from({ length: size }, () => /** @type {number[]} */ ([]));
  for (const [from, to] of links) callees[from].push(to);
  const order = new Array(size);
  let next = size;
  const visit = (node) => {
    if (order[node] !== undefined) return;
    order[node] = -1;
    callees[node].forEach(visit);
    order[node] = next -= 1;
  };
  const called = new Set(links.map(([, to]) => to));
  for (const node of callees.keys()) if (!called.has(node)) visit(node);
  for (const node of callees.keys()) visit(node);
  return order;
}

/** @type {(from: Point, to: Point) => Point[]} */
function route(from, to) {
  const points = [
    from,
    ...Array.from({ length: to.rank - from.rank - 1 }, (_, at) => point(from.rank + at + 1, 0)),
    to,
  ];
  for (const [at, right] of points.slice(1).entries()) {
    points[at].right.push(right);
    right.left.push(points[at]);
  }
  return points;
}

/** @param {Point[][]} columns sorted by the medians of their neighbours; the order with the fewest crossings is kept */
function untangle(columns) {
  const number = (column) => column.forEach((point, at) => (point.y = at));
  columns.forEach(number);
  let best = { crossings: crossings(columns), columns: columns.map((column) => [...column]) };
  for (let sweep = 0; sweep < SWEEPS && best.crossings; sweep += 1) {
    const side = sweep % 2 ? 'right' : 'left';
    for (const column of sweep % 2 ? columns.toReversed() : columns) {
      for (const point of column) point.y = median(point[side].map((neighbour) => neighbour.y)) ?? point.y;
      number(column.sort((a, b) => a.y - b.y));
    }
    const found = crossings(columns);
    if (found < best.crossings) best = { crossings: found, columns: columns.map((column) => [...column]) };
  }
  return best.columns;
}

/** @param {number[]} values */
function median(values) {
  values.sort((a, b) => a - b);
  return values.length ? (values[(values.length - 1) >> 1] + values[values.length >> 1]) / 2 : undefined;
}

/** @param {Point[][]} columns */
function crossings(columns) {
  let found = 0;
  for (const column of columns) {
    const ends = column.flatMap((point) => point.right.map((end) => end.y).sort((a, b) => a - b));
    for (let a = 0; a < ends.length; a += 1)
      for (let b = a + 1; b < ends.length; b += 1) if (ends[a] > ends[b]) found += 1;
  }
  return found;
}

/** @param {Point[][]} columns each point is pulled to the mean of its neighbours */
function place(columns) {
  for (const column of columns)
    spread(
      column,
      column.map(() => 0),
    );
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    for (const column of sweep % 2 ? columns.toReversed() : columns) {
      const mean = (points) => points.reduce((sum, { y }) => sum + y, 0) / points.length;
      spread(
        column,
        column.map(({ left, right, y }) => (left.length + right.length ? mean([...left, ...right]) : y)),
      );
    }
  }
}

/**
 * Puts the points as near to `wanted` as their order and heights allow (pool adjacent violators).
 * @param {Point[]} column
 * @param {number[]} wanted
 */
function spread(column, wanted) {
  let offset = 0;
  const offsets = column.map((point, at) => (offset += at ? (column[at - 1].height + point.height) / 2 + GAP : 0));
  /** @type {any[]} */
  const pools = [];
  for (const [at, y] of wanted.entries()) {
    const pool = { sum: y - offsets[at], size: 1 };
    while (pools.length && pools.at(-1).sum / pools.at(-1).size > pool.sum / pool.size) {
      const { sum, size } = pools.pop();
      Object.assign(pool, { sum: pool.sum + sum, size: pool.size + size });
    }
    pools.push(pool);
  }
  const bases = pools.flatMap(({ sum, size }) => new Array(size).fill(sum / size));
  column.forEach((point, at) => (point.y = bases[at] + offsets[at]));
}

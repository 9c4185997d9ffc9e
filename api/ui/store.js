// @ts-check
// The state of the tab. Event handlers change it with `update`, and app.js draws the page from it.

// `weft ui` prints an address with a token, which must not stay in the history.
if (location.hash.startsWith('#token=')) {
  sessionStorage.setItem('weft.token', location.hash.slice('#token='.length));
  history.replaceState(null, '', location.pathname + location.search);
}

export const state = {
  /** The address: the datacenter, the decoded segments after it, and the query. */
  route: { dc: '', path: /** @type {string[]} */ ([]), query: new URLSearchParams() },
  /** @type {Record<string, any>} What the user has entered on this page and not saved. */
  form: {},
  /** @type {{title: string, view: () => unknown, [field: string]: any} | null} The open dialog. */
  dialog: null,
  /** @type {{text: string, at: number, notices: string | null, reachesProxies: boolean} | null} The last write. */
  saved: null,
  /** @type {{status: 'connecting' | 'live' | 'lost' | 'polling', since?: number}} The event stream. */
  stream: { status: 'connecting' },
  /** The origin of the agent that gets the requests. */
  agent: location.origin,
  token: sessionStorage.getItem('weft.token') ?? '',
  theme: localStorage.getItem('weft.theme') ?? 'system',
  /** Whether single keys are shortcuts. */
  shortcuts: localStorage.getItem('weft.shortcuts') !== 'off',
};

let draw = () => {};
let frame = 0;

/** @param {() => void} listener draws the page */
export function onUpdate(listener) {
  draw = listener;
}

/**
 * Changes the state and draws the page before the user's next input.
 * @param {Partial<typeof state>} change
 */
export function update(change = {}) {
  Object.assign(state, change);
  queueMicrotask(draw);
}

/** Draws the page once for all answers that arrive before the next frame. */
export function redraw() {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    draw();
  });
}

/** @param {Record<string, any>} fields */
export function setForm(fields) {
  update({ form: { ...state.form, ...fields } });
}

/** @param {Record<string, any>} fields */
export function setDialog(fields) {
  if (state.dialog) update({ dialog: { ...state.dialog, ...fields } });
}

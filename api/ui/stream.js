// @ts-check
// The event stream, which says which topics have changed. Browsers allow six connections to a host for all tabs
// together, so a tab has one stream, and only while it is visible. Of many visible windows, the older ones poll.
import { lines, send, url } from './api.js';
import { invalidate, isTemporary } from './reads.js';
import { state, update } from './store.js';

const POLL_MS = 10_000;
/** The agent sends a line at least every 15 s. */
const SILENCE_MS = 20_000;
const RETRY_MAX_MS = 30_000;
const STREAMS_MAX = 3;

const configured = document.querySelector('meta[name=weft-agents]')?.getAttribute('content')?.match(/\S+/g) ?? [];
/** The agents that the page tries in turn: its own, and those of `ui_config.agents`. */
const AGENTS = [...new Set([location.origin, ...configured])];

const tab = Math.random();
const otherTabs = new BroadcastChannel('weft.streams');
/** The tabs that have opened a stream after this one. */
const newer = new Set();
/** @type {{key: string, controller: AbortController} | undefined} */
let current;

/** Opens, replaces or closes the stream, so that it fits the tab's datacenter, token and visibility. */
export function syncStream() {
  if (document.hidden) newer.clear();
  const givesWay = newer.size >= STREAMS_MAX;
  const key = document.hidden || givesWay || !state.route.dc ? '' : JSON.stringify([state.route.dc, state.token]);
  if (key === current?.key) return;
  current?.controller.abort();
  current = { key, controller: new AbortController() };
  otherTabs.postMessage({ tab, isOpen: Boolean(key) });
  if (givesWay) update({ stream: { status: 'polling' } });
  if (!key) return;
  newer.clear();
  keepListening(current.controller.signal);
}

otherTabs.onmessage = ({ data }) => {
  if (data.isOpen) newer.add(data.tab);
  else newer.delete(data.tab);
  syncStream();
};

/** Reads again what no event announces. */
export function startPolling() {
  setInterval(() => {
    const isLive = state.stream.status === 'live';
    invalidate(({ topics, error }) => !isLive || !topics.length || Boolean(error));
  }, POLL_MS);
}

/** @param {AbortSignal} closed */
async function keepListening(closed) {
  for (let failures = 0; !closed.aborted; failures += 1) {
    const error = await listen(closed).catch((error) => error);
    if (closed.aborted) return;
    if (state.stream.status === 'live') failures = 0;
    // An older server has no stream, and a token without any permission gets none.
    if (error && !isTemporary(error)) update({ stream: { status: 'polling' } });
    else if (state.stream.status !== 'lost') update({ stream: { status: 'lost', since: Date.now() } });
    if (state.stream.status === 'lost') update({ agent: AGENTS[(AGENTS.indexOf(state.agent) + 1) % AGENTS.length] });
    const rounds = Math.floor(failures / AGENTS.length);
    const pause = state.stream.status === 'polling' ? RETRY_MAX_MS : Math.min(1000 * 2 ** rounds, RETRY_MAX_MS);
    await new Promise((resolve) => setTimeout(resolve, pause * (0.75 + Math.random() / 2)));
  }
}

/** @param {AbortSignal} closed */
async function listen(closed) {
  const silent = new AbortController();
  let watchdog = setTimeout(() => silent.abort(), SILENCE_MS);
  try {
    const response = await send({ url: url('/v1/weft/stream') }, AbortSignal.any([closed, silent.signal]));
    if (state.stream.status !== 'connecting') invalidate(() => true);
    update({ stream: { status: 'live' } });
    for await (const line of lines(response)) {
      clearTimeout(watchdog);
      watchdog = setTimeout(() => silent.abort(), SILENCE_MS);
      if (!line.startsWith('data:')) continue;
      const { topic } = JSON.parse(line.slice('data:'.length));
      invalidate(({ topics, error }) => (error?.status === 403 ? topic === 'acl' : topics.includes(topic)));
    }
  } finally {
    clearTimeout(watchdog);
  }
}

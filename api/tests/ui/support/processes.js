// Real agents, sidecars and small services on 127.0.0.1. `stopAll` ends what was started here.
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer as httpServer } from 'node:http';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const { WEFT_BIN, WEFT_ENVOY, UI_DIR } = process.env;
export const folder = mkdtempSync(join(tmpdir(), 'weft-ui-'));
const children = new Set();
const servers = [];
let hasStopped = false;

export function stopAll() {
  hasStopped = true;
  for (const child of children) kill(child);
  for (const server of servers.splice(0)) stopServer(server);
  rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
}
process.on('exit', stopAll);
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

/** The calls are not chained, because `close` returns nothing in Debian 12's Node.js 18. */
export function stopServer(server) {
  server.close();
  server.closeAllConnections();
}

/** Ends the child's process group, which also has the Envoy of `weft connect envoy`. */
function kill(child) {
  if (children.delete(child)) process.kill(-child.pid, 'SIGKILL');
}

export function start(args, env = {}, program = WEFT_BIN) {
  const child = spawn(program, args.map(String), { detached: true, env: { PATH: process.env.PATH, ...env } });
  let log = '';
  for (const output of [child.stdout, child.stderr]) output.on('data', (text) => (log = (log + text).slice(-2000)));
  child.on('exit', () => children.delete(child) && console.error(`${program} ${args.join(' ')} has exited:\n${log}`));
  children.add(child);
  return child;
}

// Below the ephemeral ports, so that no connection takes a port between this check and its use.
let nextPort = 10_000 + (process.pid % 100) * 100;

export async function freePort() {
  const port = nextPort++;
  const server = createServer().listen(port, '127.0.0.1');
  return once(server, 'listening').then(() => once(server.close(), 'close').then(() => port), freePort);
}

/** Waits until `check` returns something true, and returns it. */
export async function eventually(what, check, deadlineMs = 60_000) {
  let last;
  for (const end = Date.now() + deadlineMs; Date.now() < end; await sleep(100)) {
    last = await Promise.resolve()
      .then(check)
      .catch((error) => error);
    if (last && !(last instanceof Error)) return last;
  }
  throw new Error(`${what}: not within ${deadlineMs / 1000} s`, { cause: last });
}

/** A server with a data directory. With `token`, ACLs deny by default and this is the management token. */
export async function startAgent({ token = '', takesMachines = false, flags = [] } = {}) {
  const secret = takesMachines ? ['--hcl', `encrypt = "${randomBytes(32).toString('base64')}"`] : [];
  return startServer(1, await agentPorts(), token, ['--bootstrap-expect', 1, ...secret, ...flags]);
}

/** A client agent that joins `agent` with a token, and may run `Services`. */
export async function startMachine(agent, Node, Services) {
  const { Token } = await agent.request('POST', '/v1/weft/machines', { Node, Services });
  const [{ http, grpc, dns }, file] = [await agentPorts(), join(folder, `${Node}.token`)];
  writeFileSync(file, Token);
  const ports = ['--http-port', http, '--grpc-port', grpc, '--dns-port', dns];
  start(['agent', '--join-token', file, '--bind', '127.0.0.1', '--data-dir', join(folder, Node), ...ports]);
  await eventually(`${Node} has joined`, async () => (await agent.get(`/v1/health/node/${Node}`)).length);
}

/** A cluster of three servers, whose pages may use each other's API. */
export async function startCluster({ token }) {
  const all = [await agentPorts(), await agentPorts(), await agentPorts()];
  const origins = JSON.stringify(all.map(({ http }) => `http://127.0.0.1:${http}`));
  const settings = `encrypt = "${randomBytes(32).toString('base64')}" ui_config { agents = ${origins} }`;
  const joins = all.flatMap(({ server }) => ['--retry-join', `127.0.0.1:${server}`]);
  const flags = ['--bootstrap-expect', all.length, '--hcl', settings, ...joins];
  return Promise.all(all.map((ports, at) => startServer(at + 1, ports, token, flags)));
}

/** The primary `dc1`, its secondary `dc2` and an independent cluster, with one server each. */
export async function startFederation({ token }) {
  const all = [await agentPorts(), await agentPorts(), await agentPorts()];
  const secret = () => `encrypt = "${randomBytes(32).toString('base64')}"`;
  const primary = `${secret()} primary_datacenter = "dc1"`;
  const settings = [primary, `${primary} datacenter = "dc2" retry_join_wan = ["127.0.0.1:${all[0].server}"]`, secret()];
  const flags = (at) => ['--bootstrap-expect', 1, '--hcl', settings[at]];
  return Promise.all(all.map((ports, at) => startServer(at + 1, ports, token, flags(at))));
}

async function agentPorts() {
  return { http: await freePort(), grpc: await freePort(), dns: await freePort(), server: await freePort() };
}

async function startServer(number, { http, grpc, dns, server }, token, flags) {
  const acl = `acl { enabled = true default_policy = "deny" tokens { initial_management = "${token}" agent = "${token}" } }`;
  const args = [
    ...['agent', '--server', '--node', `server-${number}`, '--bind', '127.0.0.1', ...flags],
    ...['--http-port', http, '--grpc-port', grpc, '--dns-port', dns, '--server-port', server],
    ...[
      '--data-dir',
      join(folder, String(http)),
      ...(UI_DIR ? ['--ui-dir', UI_DIR] : ['--ui']),
      ...(token ? ['--hcl', acl] : []),
    ],
  ];
  let child;
  const agent = {
    origin: `http://127.0.0.1:${http}`,
    token,
    env: { WEFT_HTTP_ADDR: `127.0.0.1:${http}`, WEFT_GRPC_ADDR: `127.0.0.1:${grpc}`, WEFT_HTTP_TOKEN: token },
    async request(method, path, body) {
      const text = typeof body === 'string' || Buffer.isBuffer(body) ? body : JSON.stringify(body);
      const response = await fetch(agent.origin + path, { method, body: text, headers: { 'X-Consul-Token': token } });
      const answer = await response.text();
      if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${answer}`);
      return answer && JSON.parse(answer);
    },
    get: (path) => agent.request('GET', path),
    put: (path, body) => agent.request('PUT', path, body),
    async start() {
      child = start(args);
      await eventually('the agent has a CA', async () => (await agent.get('/v1/connect/ca/roots')).Roots.length);
    },
    async kill() {
      kill(child);
      await once(child, 'exit');
    },
  };
  await agent.start();
  return agent;
}

/**
 * Registers an HTTP service and starts it with a sidecar. Returns a function that calls one of its upstreams through
 * the sidecar, and gives the status of the response.
 */
export async function startService(agent, { respond = (response) => response.end(), upgrade, ...service }) {
  const application = httpServer((request, response) => respond(response, request)).listen(0, '127.0.0.1');
  if (upgrade) application.on('upgrade', upgrade);
  servers.push(application);
  await once(application, 'listening');
  return startSidecar(agent, { port: application.address().port, ...service });
}

/** Like `startService`, for an application that listens on `port`. The returned function has the `ports` of upstreams. */
export async function startSidecar(agent, { name, port, upstreams = [], proxy = 'proxy', ...more }) {
  const ports = new Map();
  for (const upstream of upstreams) ports.set(upstream, await freePort());
  const Upstreams = [...ports].map(([DestinationName, LocalBindPort]) => ({ DestinationName, LocalBindPort }));
  const Port = await freePort();
  const SidecarService = {
    Port,
    Proxy: { Upstreams },
    Check: { Name: 'Sidecar listens', TCP: `127.0.0.1:${Port}`, Interval: '1s' },
  };
  await agent.put('/v1/agent/service/register', {
    Name: name,
    Port: port,
    Connect: { SidecarService },
    ...more,
  });
  await startProxy(agent, proxy, ['--sidecar-for', more.ID ?? name]);
  const call = async (upstream, path = '/') => {
    const response = await fetch(`http://127.0.0.1:${ports.get(upstream)}${path}`, {
      signal: AbortSignal.timeout(5000),
    });
    await response.arrayBuffer();
    return response.status;
  };
  return Object.assign(call, { ports });
}

/** Registers and runs a gateway, and returns its registered port. `proxy` is the command: `proxy` or `envoy`. */
export async function startGateway(agent, name, { kind = 'api', proxy = 'proxy' } = {}) {
  const port = await freePort();
  await startProxy(agent, proxy, ['--gateway', kind, '--register', '--service', name, '--address', `127.0.0.1:${port}`]);
  return port;
}

export async function startProxy(agent, proxy, flags) {
  const own = proxy === 'envoy' ? ['--envoy-binary', WEFT_ENVOY, '--'] : ['--state-dir', ''];
  const admin = `127.0.0.1:${await freePort()}`;
  start(['connect', proxy, ...flags, '--admin-bind', admin, ...own, '--concurrency', 1], agent.env);
}

/** Repeats `action` in the background until `stopAll`, for at most half an hour. Its failures are part of the load. */
export async function keepDoing(action, pauseMs) {
  for (const end = Date.now() + 1_800_000; !hasStopped && Date.now() < end; await sleep(pauseMs()))
    await action().catch(() => {});
}

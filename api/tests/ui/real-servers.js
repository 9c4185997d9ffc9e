// Real clients, servers and load balancers around gateways and sidecars, with each combination of proxies.
// It needs HAProxy, and Python's websockets in the environment that WEFT_PYTHON names.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { connect as connectHttp2, createServer as http2Server } from 'node:http2';
import { connect } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { browser } from './support/browser.js';
import { eventually, folder, freePort, start, startAgent, startGateway } from './support/processes.js';
import { startProxy, startService, startSidecar, stopAll } from './support/processes.js';
import { CERTIFICATE, WebSocket, assertEchoes, echoByWs, launchVisitor, untilServed } from './support/sites.js';

const PIECES = 20;
const visitor = await launchVisitor();

async function startProgram(program, args) {
  const port = await freePort();
  start(args(port), {}, program);
  await eventually(program, async () => (await fetch(`http://127.0.0.1:${port}/`)).ok);
  return port;
}

const python = await startProgram(process.env.WEFT_PYTHON, (port) => [
  fileURLToPath(new URL('support/echo.py', import.meta.url)),
  port,
]);

// Python's server for files, with a handler that reads a body in the usual way.
const UPLOADS = `import http.server, sys
class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        if not self.headers["transfer-encoding"]:
            self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200 if self.path == "/" else 204)
        self.send_header("x-folded", "a\\r\\n b")
        self.send_header("content-length", "2")
        self.end_headers()
        self.wfile.write(b"ok")
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()`;
const uploads = await startProgram(process.env.WEFT_PYTHON, (port) => ['-c', UPLOADS, port]);

/** Node's server for HTTP/2, whose streams of RFC 8441 go to `ws`. Its responses have no `sec-websocket-accept`. */
const http2 = http2Server({ settings: { enableConnectProtocol: true } }).on('stream', (stream, headers) => {
  stream.on('error', () => {}).respond({ ':status': 200, 'content-type': 'text/html' });
  if (headers[':protocol'] !== 'websocket') return stream.end('page');
  const client = new WebSocket(null, undefined, {});
  client.setSocket(stream, Buffer.alloc(0), { maxPayload: 1024 });
  client.on('error', () => {}).on('message', (message) => client.send(message.toString()));
});
await once(http2.on('connection', (socket) => socket.unref()).listen(0, '127.0.0.1'), 'listening');

async function respond(response, request) {
  if (request.url === '/never') return;
  response.setHeader('content-type', 'text/html');
  for (let piece = 0; request.url === '/events' && piece < PIECES; piece++) {
    response.write('.');
    await sleep(1000);
  }
  response.end();
}

/** `front` is the proxy of gateways and callers, and `back` that of the called services. */
async function startMesh(front, back) {
  const [agent, api, ingress, plain] = [await startAgent(), await freePort(), await freePort(), await freePort()];
  const services = ['ws', 'python', 'shared', 'h2', 'grpc', 'outside', 'uploads'];
  const TLS = { Certificates: [{ Kind: CERTIFICATE.Kind, Name: CERTIFICATE.Name }] };
  const Services = services.map((Name) => ({ Name, Hosts: [`${Name}.shop.test`] }));
  const route = ({ Name, Hosts }) => {
    const Rules = [{ Services: [{ Name }] }];
    return { Kind: 'http-route', Name, Parents: [{ Name: 'edge' }], Hostnames: Hosts, Rules };
  };
  for (const entry of [
    CERTIFICATE,
    { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http' } },
    { Kind: 'service-defaults', Name: 'shared', HTTP2BetweenSidecars: true },
    { Kind: 'service-defaults', Name: 'uploads', HTTP2BetweenSidecars: true },
    { Kind: 'service-defaults', Name: 'h2', Protocol: 'http2' },
    { Kind: 'service-defaults', Name: 'grpc', Protocol: 'grpc' },
    { Kind: 'terminating-gateway', Name: 'out', Services: [{ Name: 'outside' }] },
    {
      Kind: 'api-gateway',
      Name: 'edge',
      Listeners: [
        { Name: 'https', Port: api, Protocol: 'http', TLS },
        { Name: 'http', Port: plain, Protocol: 'http' },
      ],
    },
    ...Services.map(route),
    {
      Kind: 'ingress-gateway',
      Name: 'front',
      Listeners: [{ Port: ingress, Protocol: 'http', TLS: { Enabled: true }, Services: Services.slice(0, 2) }],
    },
  ])
    await agent.put('/v1/config', entry);
  await startService(agent, { name: 'ws', proxy: back, respond, upgrade: echoByWs });
  const ports = { python, shared: python, h2: http2.address().port, grpc: http2.address().port, uploads };
  for (const [name, port] of Object.entries(ports)) await startSidecar(agent, { name, port, proxy: back });
  const { Service } = await eventually('ws', async () => (await agent.get('/v1/health/service/ws'))[0]);
  await agent.put('/v1/agent/service/register', { Name: 'outside', Port: Service.Port });
  await startGateway(agent, 'out', { kind: 'terminating', proxy: back });
  await startGateway(agent, 'edge', { proxy: front });
  await startGateway(agent, 'front', { kind: 'ingress', proxy: front });
  const caller = await startService(agent, { name: 'web', proxy: front, upstreams: services });
  for (const name of services) {
    await untilServed(api, `${name}.shop.test`);
    await eventually(name, async () => (await caller(name)) === 200);
  }
  for (const name of services.slice(0, 2)) await untilServed(ingress, `${name}.shop.test`);
  return { agent, api, ingress, plain, upstreams: caller.ports };
}

async function assertEchoesByHttp1(port, name) {
  const socket = new WebSocket(`ws://127.0.0.1:${port}/echo`, { headers: { host: `${name}.shop.test` } });
  await once(socket, 'open');
  socket.send('hello');
  assert.equal(String((await once(socket, 'message'))[0]), 'hello');
  socket.terminate();
}

async function download(port, name, path) {
  const request = get({ host: '127.0.0.1', port, path, headers: { host: `${name}.shop.test` }, agent: false });
  const [response] = await once(request, 'response');
  return [response.statusCode, await text(response).catch(() => 'cut')];
}

/** The result of each of HAProxy's checks of `/ready`. */
async function checksOfHaproxy(ports) {
  const [stats, file] = [await freePort(), join(folder, `haproxy-${ports[0]}.cfg`)];
  const options = ['send-proxy', 'send-proxy-v2', `send-proxy-v2 check-send-proxy port`, ''];
  const server = (port) => (more, at) =>
    `server ${port}-${at} 127.0.0.1:${port} check inter 200 ${more.replace(/port$/, `port ${port}`)}`;
  const lines = [
    ...['global', 'maxconn 100', `stats socket 127.0.0.1:${stats}`, 'backend gateways', 'mode http'],
    ...['timeout connect 5s', 'timeout server 5s', 'option httpchk GET /ready', 'http-check expect status 200'],
    ...ports.flatMap((port) => options.map(server(port))),
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  start(['-db', '-f', file], {}, '/usr/sbin/haproxy');
  return async () => {
    const socket = connect(stats, '127.0.0.1');
    socket.write('show stat\n');
    const rows = (await text(socket)).split('\n').filter((row) => /^gateways,\d/.test(row));
    assert.equal(rows.length, ports.length * options.length);
    return rows.map((row) => row.match(/L\d[A-Z]+/)?.[0]);
  };
}

after(async () => {
  stopAll();
  http2.close();
  await Promise.all([visitor.close(), browser.close()]);
});

for (const pair of (process.env.PAIRS ?? 'proxy-proxy envoy-envoy proxy-envoy envoy-proxy').split(' ')) {
  describe(pair, { concurrency: true }, () => {
    const [front, back] = pair.split('-');
    let mesh;
    before(async () => (mesh = await startMesh(front, back)));

    describe('WebSockets', { concurrency: 1 }, () => {
      for (const name of ['ws', 'python'])
        it(`Chromium, ingress gateway, ${name}`, () =>
          assertEchoes(visitor, `https://${name}.shop.test:${mesh.ingress}/`));
      for (const name of ['ws', 'python', 'shared', 'h2', 'grpc', 'outside']) {
        it(`Chromium, API gateway, ${name}`, () => assertEchoes(visitor, `https://${name}.shop.test:${mesh.api}/`));
        it(`ws, API gateway, ${name}`, () => assertEchoesByHttp1(mesh.plain, name));
        it(`ws, sidecar, ${name}`, () => assertEchoesByHttp1(mesh.upstreams.get(name), name));
      }
    });

    it('a response that flows is complete, and one that never begins ends', async () => {
      const calls = (path) =>
        ['ws', 'outside'].flatMap((name) =>
          [mesh.plain, mesh.upstreams.get(name)].map((port) => download(port, name, path)),
        );
      const began = Date.now();
      const [flowing, silent] = await Promise.all(['/events', '/never'].map((path) => Promise.all(calls(path))));
      assert.deepEqual(flowing, Array(4).fill([200, '.'.repeat(PIECES)]));
      assert.deepEqual(silent, Array(4).fill([504, 'upstream request timeout']));
      assert.ok(Date.now() - began < 60_000);
    });

    it("Python's server gets the length of an empty POST, and may fold a header", async () => {
      const socket = connect(mesh.plain, '127.0.0.1');
      const lines = 'host: uploads.shop.test\r\nconnection: close\r\ntransfer-encoding: chunked';
      socket.write(`POST / HTTP/1.1\r\n${lines}\r\n\r\n0\r\n\r\n`);
      assert.match(await text(socket), /^HTTP\/1.1 200 .*x-folded: a b\r\n/s);
    });

    // Envoy answers 502.
    it('a 204 with a length is a whole response in HTTP/2', { skip: back === 'envoy' }, async (test) => {
      const session = connectHttp2(`http://127.0.0.1:${mesh.plain}`);
      test.after(() => session.close());
      const request = { ':method': 'POST', ':path': '/empty', ':authority': 'uploads.shop.test', 'content-length': 0 };
      const stream = session.request(request).end();
      const [headers] = await once(stream, 'response');
      assert.deepEqual([headers[':status'], await text(stream)], [204, '']);
    });

    it("HAProxy's checks pass with and without its header", async () => {
      const ports = [];
      for (const kind of ['api', 'ingress']) {
        const [Name, Port] = [`checked-${kind}`, await freePort()];
        const Proxy = { Config: { proxy_protocol: true } };
        const gateway = { Kind: `${kind}-gateway`, Name, Address: '127.0.0.1', Port, Proxy };
        // An Envoy can also answer with a listener of its bootstrap configuration.
        if (front === 'envoy' && kind === 'api') Proxy.Config.envoy_ready_bind_addr = `127.0.0.1:${Port}`;
        await mesh.agent.put('/v1/agent/service/register', gateway);
        await startProxy(mesh.agent, front, ['--proxy-id', Name]);
        ports.push(Port);
      }
      const results = await checksOfHaproxy(ports);
      await eventually('all checks pass', async () => !assert.deepEqual(await results(), Array(8).fill('L7OK')));
    });
  });
}

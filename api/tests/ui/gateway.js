// Chromium as the client of an API gateway that runs weft's own proxy.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { it } from 'node:test';
import { browser } from './support/browser.js';
import { eventually, freePort, startAgent, startGateway, startService } from './support/processes.js';

const PAGE = `<!doctype html><output></output><script>
  const socket = new WebSocket('wss://' + location.host + '/echo');
  socket.onopen = () => socket.send('hello');
  socket.onmessage = ({ data }) => document.querySelector('output').append(data);
  socket.onerror = () => document.querySelector('output').append('failed');
</script>`;

/** Accepts a WebSocket (RFC 6455), and returns its first message, which has fewer than 126 bytes. */
function echo(request, socket) {
  const key = `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
  socket.write('HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n');
  socket.write(`sec-websocket-accept: ${createHash('sha1').update(key).digest('base64')}\r\n\r\n`);
  let frame = Buffer.alloc(0);
  socket.unref().on('error', () => {});
  socket.on('data', (bytes) => {
    frame = Buffer.concat([frame, bytes]);
    const text = frame.subarray(6).map((byte, at) => byte ^ frame[2 + (at % 4)]);
    if (text.length && text.length === (frame[1] & 127)) socket.write(Buffer.from([0x81, text.length, ...text]));
  });
}

async function startSite() {
  const [agent, Port] = [await startAgent(), await freePort()];
  const TLS = { Certificates: [{ Kind: 'builtin-ca', Name: 'localhost' }] };
  for (const entry of [
    { Kind: 'service-defaults', Name: 'chat', Protocol: 'http' },
    { Kind: 'api-gateway', Name: 'edge', Listeners: [{ Name: 'https', Port, Protocol: 'http', TLS }] },
    { Kind: 'http-route', Name: 'chat', Parents: [{ Name: 'edge' }], Rules: [{ Services: [{ Name: 'chat' }] }] },
  ])
    await agent.put('/v1/config', entry);
  const respond = (response) => response.setHeader('content-type', 'text/html').end(PAGE);
  await startService(agent, { name: 'chat', respond, upgrade: echo });
  startGateway(agent, 'edge');
  return `https://127.0.0.1:${Port}/`;
}

export function gateway() {
  it('serves a page and its WebSocket over HTTP/2', async (test) => {
    const url = await startSite();
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    test.after(() => context.close());
    context.setDefaultTimeout(60_000);
    await eventually('the gateway reaches the service', async () => (await context.request.get(url)).ok());
    const tab = await context.newPage();
    const devtools = await context.newCDPSession(tab);
    const handshake = new Promise((resolve) => devtools.once('Network.webSocketHandshakeResponseReceived', resolve));
    await devtools.send('Network.enable');
    await tab.goto(url);
    assert.equal(await tab.evaluate(() => performance.getEntriesByType('navigation')[0].nextHopProtocol), 'h2');
    assert.equal(await tab.innerText('output:not(:empty)'), 'hello');
    // The handshake has the status 200 over HTTP/2 (RFC 8441), and 101 over HTTP/1.1.
    assert.equal((await handshake).response.status, 200);
  });
}

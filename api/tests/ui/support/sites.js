// Sites behind HTTPS gateways, and a Chromium that trusts their certificate.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { X509Certificate, createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { get } from 'node:https';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { launch } from './browser.js';
import { eventually, folder } from './processes.js';

export const { WebSocket, WebSocketServer } = createRequire(import.meta.url)('ws');

const [certificateFile, keyFile] = ['site.pem', 'site.key'].map((name) => join(folder, name));
const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=shop -addext subjectAltName=DNS:shop.test,DNS:*.shop.test';
execFileSync('openssl', [...request.split(' '), '-out', certificateFile, '-keyout', keyFile], { stdio: 'ignore' });
const [Certificate, PrivateKey] = [certificateFile, keyFile].map((file) => readFileSync(file, 'utf8'));

/** One certificate for `shop.test` and the hosts below it. */
export const CERTIFICATE = { Kind: 'inline-certificate', Name: 'shop', Certificate, PrivateKey };

/** Chromium reuses a connection for another host only if its certificate is valid, so it trusts this key. */
export function launchVisitor(...flags) {
  const key = new X509Certificate(Certificate).publicKey.export({ type: 'spki', format: 'der' });
  const trusted = `--ignore-certificate-errors-spki-list=${createHash('sha256').update(key).digest('base64')}`;
  return launch(trusted, '--host-resolver-rules=MAP *.test 127.0.0.1', '--no-proxy-server', ...flags);
}

/** The status of a request for `host` on a new connection with this server name. */
export function statusAt(port, host, servername = host) {
  const options = { host: '127.0.0.1', port, servername, headers: { host }, rejectUnauthorized: false, agent: false };
  return new Promise((resolve, reject) => {
    get(options, (response) => resolve(response.resume().statusCode)).on('error', reject);
  });
}

export const untilServed = (port, host) => eventually(host, async () => (await statusAt(port, host)) === 200);

/** The handler of upgrades with which npm's `ws` returns each message. */
export function echoByWs(request, socket, head) {
  new WebSocketServer({ noServer: true }).handleUpgrade(request, socket.unref(), head, (client) =>
    client.on('error', () => {}).on('message', (message) => client.send(message.toString())),
  );
}

/** Opens a page over HTTP/2, whose WebSocket then has to return a message on the same connection. */
export async function assertEchoes(visitor, url) {
  const context = await visitor.newContext({ ignoreHTTPSErrors: true });
  try {
    const tab = await context.newPage();
    const devtools = await context.newCDPSession(tab);
    const handshake = new Promise((resolve) => devtools.once('Network.webSocketHandshakeResponseReceived', resolve));
    await devtools.send('Network.enable');
    await tab.goto(url, { timeout: 60_000 });
    assert.equal(await tab.evaluate(() => performance.getEntriesByType('navigation')[0].nextHopProtocol), 'h2');
    const echo = (resolve) => {
      const socket = new window.WebSocket(`wss://${location.host}/echo`);
      socket.onopen = () => socket.send('hello');
      socket.onmessage = ({ data }) => resolve(data);
      socket.onerror = () => resolve('failed');
    };
    assert.equal(await tab.evaluate(`new Promise(${echo})`), 'hello');
    // The handshake has the status 200 over HTTP/2 (RFC 8441), and 101 over HTTP/1.1.
    assert.equal((await handshake).response.status, 200);
  } finally {
    await context.close();
  }
}

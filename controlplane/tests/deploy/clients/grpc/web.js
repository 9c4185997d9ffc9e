// Calls a grpc-js server through gateways, with Google's gRPC-Web client (base64) and with Connect's (binary).
//
//     node web.js SERVER_PORT RETRYING_GATEWAY_PORT [GATEWAY_PORT...]

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");

// The part of a browser's XMLHttpRequest that grpc-web uses, with a response that grows as it arrives.
global.XMLHttpRequest = class {
  readyState = 0;
  responseText = "";
  headers = new Headers();

  open(method, url) { Object.assign(this, { method, url }); }
  setRequestHeader(name, value) { this.headers.append(name, value); }
  getResponseHeader(name) { return this.received.get(name); }
  getAllResponseHeaders() { return [...this.received].map((header) => header.join(": ")).join("\r\n"); }

  async send(body) {
    const response = await fetch(this.url, { method: this.method, headers: this.headers, body });
    Object.assign(this, { readyState: 3, status: response.status, received: response.headers });
    for await (const chunk of response.body) {
      this.responseText += Buffer.from(chunk);
      this.onreadystatechange();
    }
    this.readyState = 4;
    this.onreadystatechange();
  }
};

const { StringValueSchema } = require("@bufbuild/protobuf/wkt");
const { create, fromBinary, toBinary } = require("@bufbuild/protobuf");
const { createGrpcWebTransport } = require("@connectrpc/connect-node");
const grpc = require("@grpc/grpc-js");
const grpcWeb = require("grpc-web");

const PATH = "/test.Echo/Say";
const encode = (value) => Buffer.from(toBinary(StringValueSchema, create(StringValueSchema, { value })));
const decode = (bytes) => fromBinary(StringValueSchema, bytes).value;

// Ends the stream that waits for its client to see the first message.
let release = () => {};
let attempts = 0;

function say(call) {
  const fail = (code) => call.emit("error", { code, details: "no such thing" });
  if (call.request === "fail") return fail(grpc.status.NOT_FOUND);
  if (call.request === "retry" && attempts++ % 2 === 0) return fail(grpc.status.RESOURCE_EXHAUSTED);
  if (call.request === "nothing") {
    call.sendMetadata(new grpc.Metadata());
    return call.end();
  }

  call.write(call.request);
  if (call.request === "fail late") {
    release = () => fail(grpc.status.ABORTED);
  } else if (call.request === "stream") {
    release = () => {
      ["a", "bb", "ccc"].forEach((message) => call.write(message));
      call.end();
    };
  } else {
    call.end();
  }
}

function received(messages, message) {
  messages.push(message);
  release();
  release = () => {};
}

function callWithGrpcWeb(url, text) {
  const method = new grpcWeb.MethodDescriptor(PATH, "server_streaming", Object, Object, encode, decode);
  const stream = new grpcWeb.GrpcWebClientBase({ format: "text" }).serverStreaming(url + PATH, text, {}, method);
  const messages = [];
  return new Promise((resolve) => {
    stream.on("data", (message) => received(messages, message));
    stream.on("status", (status) => resolve([messages, status.code]));
    stream.on("error", (error) => resolve([messages, error.code]));
  });
}

async function callWithConnect(baseUrl, text, httpVersion) {
  const parent = { typeName: "test.Echo" };
  const method = { parent, name: "Say", methodKind: "server_streaming", input: StringValueSchema, output: StringValueSchema };
  async function* input() {
    yield { value: text };
  }

  const messages = [];
  try {
    const response = await createGrpcWebTransport({ baseUrl, httpVersion }).stream(method, undefined, 30000, {}, input());
    for await (const message of response.message) received(messages, message.value);
    return [messages, 0];
  } catch (error) {
    return [messages, error.code];
  }
}

async function main([serverPort, ...gateways]) {
  const server = new grpc.Server();
  server.register(PATH, say, encode, decode, "serverStream");
  const credentials = grpc.ServerCredentials.createInsecure();
  await new Promise((resolve) => server.bindAsync(`127.0.0.1:${serverPort}`, credentials, resolve));

  const clients = {
    "grpc-web": callWithGrpcWeb,
    "Connect over HTTP/1.1": (url, text) => callWithConnect(url, text, "1.1"),
    "Connect over HTTP/2": (url, text) => callWithConnect(url, text, "2"),
  };
  const large = "0123456789".repeat(150000);
  for (const port of gateways) {
    const url = `http://127.0.0.1:${port}`;
    for (let tries = 0; tries < 100 && (await callWithConnect(url, "ready", "1.1"))[1] !== 0; tries++) await sleep(200);

    const cases = [
      ["hello", ["hello"], 0],
      [large, [large], 0],
      ["nothing", [], 0],
      ["stream", ["stream", "a", "bb", "ccc"], 0],
      ["fail", [], grpc.status.NOT_FOUND],
      ["fail late", ["fail late"], grpc.status.ABORTED],
      ...(port === gateways[0] ? [["retry", ["retry"], 0]] : []),
    ];
    for (const [name, call] of Object.entries(clients)) {
      for (const [text, ...wanted] of cases) {
        const found = await Promise.race([call(url, text), sleep(20000, "no answer")]);
        assert.deepEqual(found, wanted, `${name}: "${text.slice(0, 20)}" got ${JSON.stringify(found).slice(-80)}`);
      }
      console.log(`${url}, ${name}: ${cases.length} cases pass`);
    }
  }
  process.exit(0);
}

main(process.argv.slice(2));

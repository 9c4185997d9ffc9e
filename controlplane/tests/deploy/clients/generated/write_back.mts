// Reads each config entry that a line of the input names, and writes it back, with the generated TypeScript client.
import { createInterface } from "node:readline";
import createClient from "openapi-fetch";
import type { components, paths } from "./weft.js";

const headers = { "X-Consul-Token": process.env.CONSUL_HTTP_TOKEN };
const client = createClient<paths>({ baseUrl: process.env.CONSUL_HTTP_ADDR, headers });

for await (const line of createInterface(process.stdin)) {
  const [kind, name, ns]: [components["schemas"]["ConfigKind"], string, string] = JSON.parse(line);
  const read = await client.GET("/v1/config/{kind}/{name}", { params: { path: { kind, name }, query: { ns } } });
  if (!read.data) throw new Error(JSON.stringify(read.error));

  const written = await client.PUT("/v1/config", { body: read.data, params: { query: { cas: read.data.ModifyIndex } } });
  console.log(JSON.stringify(written.data ?? written.error));
}

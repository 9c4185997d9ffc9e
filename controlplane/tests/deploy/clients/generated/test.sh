#!/usr/bin/env bash
# Generates clients for Python, TypeScript and Go from the OpenAPI document, compiles them whole, and lets each one read
# and write back drawn config entries. It also runs the Python program of the manual.
# usage: test.sh      WEFT_BIN: the binary; WEFT_SEED: replays a run; DRAWS: the changes that are tried on each entry
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../../..
source "$root/scripts/env.sh"
PATH=$("$root/scripts/toolchains.sh" go node)
weft=${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft}
work=$(mktemp -d)
cd "$work"

host=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).1
export CONSUL_HTTP_ADDR=http://$host:8500 CONSUL_HTTP_TOKEN=3f1c9a52-7d0e-4b6a-8c21-5e9d4f7a0b13 NO_PROXY=$host,${NO_PROXY:-}
export no_proxy=$NO_PROXY
"$weft" agent --dev --bind "$host" --client "$host" \
    --hcl "acl { enabled = true default_policy = \"deny\" tokens { initial_management = \"$CONSUL_HTTP_TOKEN\" } }" >agent.log 2>&1 &
agent=$!
trap 'kill "$agent"; wait; rm -rf "$work"' EXIT

"$weft" schema openapi >openapi.json
"$weft" schema policy >policy.json
"$weft" tls ca create >/dev/null
"$weft" tls cert create --server >/dev/null
cp "$here"/{write_back.py,write_back.mts,write_back.go,go.mod,go.sum} .

# The generator warns of each operation or schema that it leaves out.
python=$("$root/scripts/venv.sh" openapi-python-client==0.29.1 jsonschema==4.26.0)
PATH=$python:$PATH openapi-python-client generate --path openapi.json --meta none --fail-on-warning

# openapi-typescript needs the compiler API of TypeScript 5.
packages=(openapi-typescript@7.13.0 openapi-fetch@0.17.0 typescript@5.9.3 @types/node@26.6.13)
npm=$WEFT_CACHE/npm-$(echo "${packages[*]}" | sha256sum | cut -c -12)
[ -e "$npm/installed" ] || { npm install --silent --no-save --prefix "$npm" "${packages[@]}"; touch "$npm/installed"; }
ln -s "$npm/node_modules" .
node_modules/.bin/openapi-typescript openapi.json --default-non-nullable=false --output weft.ts
node_modules/.bin/tsc --strict --module nodenext --target esnext weft.ts write_back.mts

export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
generator=oapi-codegen@v2.9.0
[ -x "$WEFT_CACHE/$generator/oapi-codegen" ] ||
    GOBIN=$WEFT_CACHE/$generator go install github.com/oapi-codegen/oapi-codegen/v2/cmd/$generator
mkdir weft
"$WEFT_CACHE/$generator/oapi-codegen" -generate types,client,skip-prune -package weft openapi.json >weft/client.go
go vet .
go build -o write_back .

"$python/python" -B "$here/round_trips.py" "$root/controlplane/tests/e2e/changes.table"

awk '/^```/ { inside = /^```python/; next } inside' "$root/docs/book/rest-api.md" >manual.py
"$weft" intention create web billing
"$python/python" manual.py
"$weft" intention check reports billing
echo "generated clients: all checks passed"

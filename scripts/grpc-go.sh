#!/usr/bin/env bash
# Prints the path of a folder with grpc-go's interop `client` and `server`, and with `busy-stream`, `chain` and `proxyless`.
# Go builds the programs in the version that the go.mod below names, and reuses its earlier builds.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

cached=$WEFT_CACHE/grpc-interop
echo "building the programs with grpc-go into $cached" >&2
PATH=$(scripts/toolchains.sh go)
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
cd controlplane/tests/deploy/clients/grpc
go vet ./... >&2
go build -buildvcs=false -o "$cached/busy-stream" . >&2
go build -buildvcs=false -o "$cached/" google.golang.org/grpc/interop/{client,server} ./chain ./proxyless >&2
echo "$cached"

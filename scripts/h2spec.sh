#!/usr/bin/env bash
# Prints the path of h2spec, a conformance test for HTTP/2 servers: $WEFT_H2SPEC, else one on PATH, else a copy in
# $WEFT_CACHE, built once with Go.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -n "${WEFT_H2SPEC:-}" ]; then
    echo "$WEFT_H2SPEC"
    exit 0
fi
if on_path=$(command -v h2spec); then
    echo "$on_path"
    exit 0
fi
cached=$WEFT_CACHE/bin/h2spec
if [ ! -x "$cached" ]; then
    echo "building h2spec into $cached" >&2
    PATH=$(scripts/toolchains.sh go)
    export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
    GOBIN="$WEFT_CACHE/bin" go install github.com/summerwind/h2spec/cmd/h2spec@latest >&2
fi
echo "$cached"

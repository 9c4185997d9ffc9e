#!/usr/bin/env bash
# Prints the path of a Go that is new enough for `make clients`: the one on PATH, else a newer toolchain in $WEFT_CACHE,
# which the Go on PATH downloads as a module and checks against Go's checksum database.
# usage: go.sh [VERSION]      the oldest version that will do
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh
needed=${1:-1.26} wanted=v0.0.1-go${1:-1.26.7}.linux-amd64
cache="$WEFT_CACHE/go"

if found=$(command -v go); then
    version=$(go version | sed -E 's/.* go([0-9.]+).*/\1/')
    [ "$(printf '%s\n' "$needed" "$version" | sort -V | head -1)" != "$needed" ] || { echo "$found"; exit 0; }
fi
home="$cache/pkg/mod/golang.org/toolchain@$wanted"
if [ ! -x "$home/bin/go" ]; then
    mkdir -p "$cache"
    (cd "$cache" && GOPATH="$cache" GOFLAGS=-modcacherw go mod download "golang.org/toolchain@$wanted") >&2
    # Go modules do not store file modes.
    chmod -R u+x "$home/bin" "$home/pkg/tool"
fi
echo "$home/bin/go"

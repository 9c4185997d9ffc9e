#!/usr/bin/env bash
# Prints the path of a folder with `ocicni`, which runs CRI-O's library for CNI, and with the plugins `bridge` and
# `host-local`: $WEFT_OCICNI, else one in $WEFT_CACHE. Go builds them in the versions that the go.mod below names.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -n "${WEFT_OCICNI:-}" ]; then
    echo "$WEFT_OCICNI"
    exit 0
fi
cached=$WEFT_CACHE/ocicni
echo "building ocicni and CNI plugins into $cached" >&2
PATH=$(scripts/toolchains.sh go)
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
cd controlplane/tests/deploy/clients/ocicni
go vet . >&2
go build -buildvcs=false -o "$cached/" . tool >&2
echo "$cached"

#!/usr/bin/env bash
# Prints the folder with the programs that the longer tests run: the application in shop/, and Flagger with its definitions.
# Also installs Redis and PostgreSQL, which pods run from the files of this machine.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../.."
source scripts/env.sh
flagger=github.com/fluxcd/flagger@v1.36.1

command -v go >/dev/null || scripts/setup.sh golang-go
scripts/setup.sh postgresql redis-server
go=$(scripts/go.sh) programs=$WEFT_CACHE/kubernetes-programs
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS='-modcacherw -buildvcs=false' GOTOOLCHAIN=local CGO_ENABLED=0
# Optimizing the clients of Kubernetes would take longer than it saves.
flags=(-gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w')
mkdir -p "$programs"
cd "$here/shop"
"$go" vet "${flags[@]}" .
"$go" build "${flags[@]}" -o "$programs/" .
GOBIN=$programs "$go" install "${flags[@]}" "${flagger/@//cmd/flagger@}"
install -m 644 "$GOPATH/pkg/mod/$flagger/artifacts/flagger/crd.yaml" "$programs/flagger.yaml"
chmod -R a+rX "$programs"
echo "$programs"

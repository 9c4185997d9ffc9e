#!/usr/bin/env bash
# Prints the folder with the programs that the longer tests run: the application in shop/, Prometheus, and Flagger with its
# definitions. Also installs Redis and PostgreSQL, which pods run from the files of this machine.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../.."
source scripts/env.sh
flagger=github.com/fluxcd/flagger@v1.36.1
# Debian's Prometheus cannot discover pods.
prometheus='prometheus-2.34.0-ha8f183a_0.tar.bz2:8fa3d0b91d722c2e98ce9f74f497f9e5a7134f60cd9454766a84bd887b948954'

scripts/setup.sh postgresql redis-server
PATH=$(scripts/toolchains.sh go)
programs=$WEFT_CACHE/kubernetes-programs
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS='-modcacherw -buildvcs=false' GOTOOLCHAIN=local CGO_ENABLED=0
# Optimizing the clients of Kubernetes would take longer than it saves.
flags=(-gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w')
[ -x "$programs/bin/prometheus" ] || scripts/conda.sh "$programs" "$prometheus"
cd "$here/shop"
go vet "${flags[@]}" .
go build "${flags[@]}" -o "$programs/" .
GOBIN=$programs go install "${flags[@]}" "${flagger/@//cmd/flagger@}"
install -m 644 "$GOPATH/pkg/mod/$flagger/artifacts/flagger/crd.yaml" "$programs/flagger.yaml"
chmod -R a+rX "$programs"
echo "$programs"

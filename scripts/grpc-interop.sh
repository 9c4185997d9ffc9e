#!/usr/bin/env bash
# Prints the path of a folder with grpc-go's interop `client` and `server`, with `busy-stream` and `proxyless`, with the
# environment `python`, which has grpcio, with `node_modules` for gRPC-Web, and with the class path `java`:
# $WEFT_GRPC_INTEROP, else one in $WEFT_CACHE.
# Go builds the programs in the version that the go.mod below names, and reuses its earlier builds.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -n "${WEFT_GRPC_INTEROP:-}" ]; then
    echo "$WEFT_GRPC_INTEROP"
    exit 0
fi
cached=$WEFT_CACHE/grpc-interop
echo "building grpc-go's interop programs into $cached" >&2
{ command -v javac && command -v mvn; } >/dev/null || scripts/packages.sh default-jdk-headless maven
go=$(scripts/go.sh)
python=$(scripts/venv.sh grpcio==1.86.1)
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
cd controlplane/tests/deploy/clients/grpc
"$go" vet ./... >&2
"$go" build -buildvcs=false -o "$cached/busy-stream" . >&2
"$go" build -buildvcs=false -o "$cached/" google.golang.org/grpc/interop/{client,server} ./proxyless >&2
ln -sfn "$(dirname "$python")" "$cached/python"
command -v npm >/dev/null || scripts/packages.sh nodejs npm
npm install --silent --no-save --prefix "$cached" @bufbuild/protobuf@2.17.0 @connectrpc/connect@2.1.2 @connectrpc/connect-node@2.1.2 \
    @grpc/grpc-js@1.14.7 grpc-web@2.1.1 >&2
rm -rf "$cached/java"
mvn --batch-mode --quiet --strict-checksums --file proxyless/pom.xml -Dmaven.repo.local="$WEFT_CACHE/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory="$cached/java" >&2
javac -Xlint:all -Werror -classpath "$cached/java/*" -d "$cached/java" proxyless/Main.java >&2
echo "$cached"

#!/usr/bin/env bash
# Prints the path of a folder with the programs of grpc-go.sh, with the environment `python`, which has grpcio, with
# `node_modules` for gRPC-Web, and with the class path `java`: $WEFT_GRPC_INTEROP, else one in $WEFT_CACHE.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -n "${WEFT_GRPC_INTEROP:-}" ]; then
    echo "$WEFT_GRPC_INTEROP"
    exit 0
fi
cached=$(scripts/grpc-go.sh)
PATH=$(scripts/toolchains.sh node java maven)
python=$(scripts/venv.sh grpcio==1.86.1)
cd controlplane/tests/deploy/clients/grpc
ln -sfn "$(dirname "$python")" "$cached/python"
npm install --silent --no-save --prefix "$cached" @bufbuild/protobuf@2.17.0 @connectrpc/connect@2.4.2 @connectrpc/connect-node@2.4.2 \
    @grpc/grpc-js@1.14.7 grpc-web@2.1.1 >&2
rm -rf "$cached/java"
mvn --batch-mode --quiet --strict-checksums --file proxyless/pom.xml -Dmaven.repo.local="$WEFT_CACHE/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory="$cached/java" >&2
javac -Xlint:all -Werror --release 25 -classpath "$cached/java/*" -d "$cached/java" proxyless/Main.java >&2
echo "$cached"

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
{ command -v javac && command -v mvn; } >/dev/null || scripts/packages.sh default-jdk-headless maven
python=$(scripts/venv.sh grpcio==1.86.1)
cd controlplane/tests/deploy/clients/grpc
ln -sfn "$(dirname "$python")" "$cached/python"
command -v npm >/dev/null || scripts/packages.sh nodejs npm
npm install --silent --no-save --prefix "$cached" @bufbuild/protobuf@2.17.0 @connectrpc/connect@2.1.2 @connectrpc/connect-node@2.1.2 \
    @grpc/grpc-js@1.14.7 grpc-web@2.1.1 >&2
rm -rf "$cached/java"
mvn --batch-mode --quiet --strict-checksums --file proxyless/pom.xml -Dmaven.repo.local="$WEFT_CACHE/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory="$cached/java" >&2
javac -Xlint:all -Werror -classpath "$cached/java/*" -d "$cached/java" proxyless/Main.java >&2
echo "$cached"

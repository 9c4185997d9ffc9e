#!/usr/bin/env bash
# Builds the application of spring.sh, and prints the path of a folder in $WEFT_CACHE with its `classes` and `libraries`.
set -euo pipefail
cd "$(dirname "$0")"
root=../../../../..
source "$root/scripts/env.sh"

built=$WEFT_CACHE/spring
PATH=$("$root/scripts/toolchains.sh" java maven)
rm -rf "$built"
mvn --batch-mode --quiet --strict-checksums -Dmaven.repo.local="$WEFT_CACHE/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory="$built/libraries" >&2
# The machines have the Java of Debian 12.
javac -Xlint:all -Werror --release 17 -classpath "$built/libraries/*" -d "$built/classes" Application.java >&2
cp application.yaml "$built/classes"
echo "$built"

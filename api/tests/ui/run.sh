#!/usr/bin/env bash
# Checks the types of the web UI's scripts, and runs a script of this folder with Chromium: run.sh [SCRIPT]
# The default script is all.js. UI_DIR=api/ui tests the files on disk instead of those in the binary.
# The packages of package-lock.json are installed into $WEFT_CACHE.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../../../scripts/env.sh"
PATH=$("$here/../../../scripts/toolchains.sh" node)

packages=$WEFT_CACHE/ui-$(sha256sum <"$here/package-lock.json" | cut -c1-12)
if [ ! -e "$packages/installed" ]; then
    mkdir -p "$packages"
    cp "$here"/package{,-lock}.json "$packages"
    (cd "$packages" && npm ci --silent --ignore-scripts --no-audit && touch installed)
fi

oauth2_proxy=oauth2-proxy-7.15.1-ha8f183a_0
if [ ! -x "$WEFT_CACHE/$oauth2_proxy/bin/oauth2-proxy" ]; then
    "$here/../../../scripts/conda.sh" "$WEFT_CACHE/$oauth2_proxy" \
        "$oauth2_proxy.conda:8783036839c1f9ea9bf7225aa0c2ac33243628e574385eea63865077d99835f5"
fi
export OAUTH2_PROXY=$WEFT_CACHE/$oauth2_proxy/bin/oauth2-proxy

"$packages/node_modules/.bin/tsc" --noEmit --allowJs --strict false --strictNullChecks --skipLibCheck --target esnext \
    --module preserve "$here/../../ui/app.js"

WEFT_ENVOY=${WEFT_ENVOY:-$("$here/../../../scripts/envoy.sh")}
# The whole browser would build a window with toolbars for each test, which costs more than the test's pages.
CHROMIUM=$(command -v chromium-headless-shell)
export WEFT_BIN=${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft} WEFT_ENVOY CHROMIUM NODE_PATH=$packages/node_modules
exec node --test-reporter=spec "$here/${1:-all.js}"

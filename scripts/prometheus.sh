#!/usr/bin/env bash
# Prints the folder of the programs prometheus and promtool: $WEFT_PROMETHEUS, else a copy in $WEFT_CACHE, downloaded once
# from Debian's packages without installing them, because the installation starts a service.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -n "${WEFT_PROMETHEUS:-}" ]; then
    echo "$WEFT_PROMETHEUS"
    exit 0
fi
cached=$WEFT_CACHE/bin
if [ ! -x "$cached/prometheus" ] || [ ! -x "$cached/promtool" ]; then
    echo "fetching Prometheus into $cached" >&2
    mkdir -p "$cached"
    work=$(mktemp -d "$WEFT_CACHE/prometheus.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    chmod 755 "$work"
    mkdir -p "$work/lists/partial"
    options=(-qq -o "Dir::State::Lists=$work/lists")
    unpack() { (cd "$work" && apt-get "${options[@]}" download "$1" && dpkg -x "$1"_*.deb package) >&2; }
    apt-get "${options[@]}" update >&2
    unpack prometheus
    # After Debian 12, promtool has a package of its own.
    [ -x "$work/package/usr/bin/promtool" ] || unpack promtool
    mv "$work/package/usr/bin/prometheus" "$work/package/usr/bin/promtool" "$cached"
fi
echo "$cached"

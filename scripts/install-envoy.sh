#!/usr/bin/env bash
# Installs Envoy beside weft, so that `weft connect envoy` finds it. An Envoy that is already installed stays as it is.
# usage: install-envoy.sh PREFIX
set -euo pipefail
target=$1/bin/envoy

if installed=$(command -v "$target" || command -v envoy); then
    echo "kept the Envoy in $installed"
    exit 0
fi
if ! envoy=$("$(dirname "$0")/envoy.sh"); then
    echo "Envoy was not installed. \`weft connect envoy\` needs one on PATH; the built-in proxy works without it." >&2
    exit 0
fi

as_root=()
[ -w "$1/bin" ] || as_root=(sudo)
"${as_root[@]}" install -m 755 "$envoy" "$target"
echo "installed $target"

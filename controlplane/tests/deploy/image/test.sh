#!/usr/bin/env bash
# Tests the container image of a weft binary with runc: test.sh WEFT IMAGE_DIRECTORY. The tests need root and run in
# separate namespaces, so that no process, mount or network is left behind.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
weft=$(realpath "$1")
layout=$2
as_root=()
if [ "$(id -u)" != 0 ]; then
    echo "running the test's containers with sudo" >&2
    as_root=(sudo)
fi
work=$(mktemp -d)
trap '"${as_root[@]}" rm -rf "$work"' EXIT

version=$("$weft" version)
# Use the system's Python, which has the Debian package python3-yaml. -B: write no bytecode into the clone.
"${as_root[@]}" unshare --mount --net --pid --fork --kill-child --mount-proc --propagation private \
    env PYTHONPATH="$here/../../../../deploy/image" /usr/bin/python3 -B "$here/check.py" "$layout" "${version#weft v}" "$work"

#!/usr/bin/env bash
# Installs those of the Debian packages that are missing. Prints nothing when nothing is missing.
# usage: packages.sh PACKAGE...
set -euo pipefail

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

command -v dpkg-query >/dev/null || {
    echo "not a Debian system: if the build fails, install the equivalents of $*" >&2
    exit 0
}
missing=()
for package in "$@"; do
    dpkg-query -W -f '${Status}\n' "$package" 2>/dev/null | grep -q '^install ok installed$' || missing+=("$package")
done
[ ${#missing[@]} -gt 0 ] || exit 0
echo "installing ${missing[*]}" >&2
# Stages of CI overlap, and apt refuses a second process.
{
    flock 9
    as_root apt-get update -qq >&2
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
} 9<"$0"

#!/usr/bin/env bash
# Installs those of the Debian packages that are missing, and says so first. Prints nothing when nothing is missing.
# On other systems it only names the packages.
# usage: packages.sh PACKAGE...
set -euo pipefail

if ! command -v dpkg-query >/dev/null || ! command -v apt-get >/dev/null; then
    echo "This system has no apt. If a step fails, install its equivalents of these Debian packages: $*" >&2
    exit 0
fi

missing=()
for package in "$@"; do
    dpkg-query -W -f '${Status}\n' "$package" 2>/dev/null | grep -q '^install ok installed$' || missing+=("$package")
done
[ ${#missing[@]} -gt 0 ] || exit 0

as_root=()
if [ "$(id -u)" = 0 ]; then
    echo "installing these Debian packages with apt-get: ${missing[*]}" >&2
elif command -v sudo >/dev/null; then
    echo "installing these Debian packages with sudo apt-get: ${missing[*]}" >&2
    as_root=(sudo)
else
    echo "Debian packages are missing, and so is sudo. Run this as root: apt-get install ${missing[*]}" >&2
    exit 1
fi

# Stages of CI overlap, and apt refuses a second process.
{
    flock 9
    "${as_root[@]}" apt-get update -qq >&2
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
} 9<"$0"

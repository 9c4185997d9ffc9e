#!/usr/bin/env bash
# Downloads packages of conda-forge for x86-64, checks their digests, and unpacks them.
# usage: conda.sh FOLDER [noarch/]FILE:SHA256...
set -euo pipefail
folder=$1
shift

archive=$(mktemp)
trap 'rm -f "$archive"' EXIT
mkdir -p "$folder"
for package in "$@"; do
    [[ $package = noarch/* ]] || package=linux-64/$package
    curl -sSfL --retry 3 -o "$archive" "https://conda.anaconda.org/conda-forge/${package%:*}"
    echo "${package#*:}  $archive" | sha256sum --check --quiet >&2
    case ${package%:*} in
        *.conda) unzip -p "$archive" 'pkg-*.tar.zst' | tar -x --zstd -C "$folder" ;;
        *) tar -xjf "$archive" -C "$folder" ;;
    esac
done

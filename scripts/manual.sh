#!/usr/bin/env bash
# Builds the site of the manual with mdBook. The API reference comes from the binary's OpenAPI document.
# usage: manual.sh BINARY FOLDER
set -euo pipefail
binary=$(realpath "$1")
folder=$(realpath -m "$2")
cd "$(dirname "$0")/.."
source scripts/env.sh
source scripts/architecture.sh

sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT
cp -r docs/. "$sources"
"${emulator[@]}" "$binary" schema openapi | scripts/api-pages.py "$sources/book"

MDBOOK_LOG=warn "$(scripts/cargo-tool.sh mdbook)" build "$sources" --dest-dir "$folder"

#!/usr/bin/env bash
# Prints the released commits, the oldest first. They are those with recorded files.
set -euo pipefail
cd "$(dirname "$0")/.."

for recorded in controlplane/tests/released/*/state.txt; do
    commit=$(basename "$(dirname "$recorded")")
    ancestors=$(git rev-list --count "$commit")
    echo "$ancestors $commit"
done | sort -n | cut -d ' ' -f 2

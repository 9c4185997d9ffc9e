#!/usr/bin/env bash
# Fails if the code of the dev binary is larger than the budget in .ci/code-budget. Unoptimized code is nearly
# proportional to the work of the compiler, and does not depend on the machine's speed.
# usage: code-size.sh BINARY
set -euo pipefail
cd "$(dirname "$0")/.."

budget=$(grep -v '^#' .ci/code-budget)
bytes=$(size -A "$1" | awk '$1 == ".text" { print $2 }')
echo "the dev binary has $((bytes / 1000)) kB of code; the budget is $budget kB"
if [ "$(uname -m)" != x86_64 ]; then
    echo "not judged: the budget is for x86_64"
elif [ $((bytes / 1000)) -gt "$budget" ]; then
    echo "The largest functions, with their kB and their number of copies:"
    nm --print-size --radix=d --demangle --defined-only "$1" |
        awk '$3 ~ /[tT]/ { size = $2; $1 = $2 = $3 = ""; kb[$0] += size / 1000; copies[$0]++ }
            END { for (name in kb) printf "%6d %5d%s\n", kb[name], copies[name], name }' | sort -rn | sed -n 1,30p
    echo "The code is over its budget. See docs/development/builds.md." >&2
    exit 1
fi

#!/usr/bin/env bash
# Lists the source files, each with the first paragraph of its opening comment, which states its job.
# usage: index.sh [PATTERN]        PATTERN: a regular expression for the path or the job, in any case
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck disable=SC2016  # the program of awk
git ls-files -z '*/src/*.rs' 'api/ui/*.js' ':!api/ui/vendor' ':!*tests.rs' ':!*/tests/*' | xargs -0 awk '
    FNR == 1 { job = "" }
    /^\/\/ @ts-check/ { next }
    sub(/^\/\/!? /, "") { job = job " " $0; next }
    { print FILENAME ":" job; nextfile }
' | grep -iE -- "${1:-.}"

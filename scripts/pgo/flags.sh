#!/usr/bin/env bash
# Prints the flags with which rustc optimizes by the stored profile. They are empty for a processor that has no profile.
# usage: flags.sh PROCESSOR        PROCESSOR: a name of `uname -m`
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/env.sh

stored=controlplane/cli/pgo/$1.profdata.zst
[ -e "$stored" ] || exit 0

# Another profile has another path, and therefore makes cargo compile all crates again.
digest=$(sha256sum <"$stored")
profile=$WEFT_CACHE/pgo/${digest:0:16}.profdata
if [ ! -e "$profile" ]; then
    mkdir -p "$WEFT_CACHE/pgo"
    find "$WEFT_CACHE/pgo" -maxdepth 1 -name '*.profdata' -mtime +30 -delete
    zstd --quiet --decompress --stdout "$stored" >"$profile.$$"
    mv "$profile.$$" "$profile"
fi

# The training records no values (see train.sh). A function that has changed since then is compiled without a profile.
echo "-Cprofile-use=$profile -Cllvm-args=-disable-vp -Cllvm-args=-no-pgo-warn-mismatch"

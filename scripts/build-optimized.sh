#!/usr/bin/env bash
# Builds optimized binaries. It says first how long that takes, and then how far it is.
# usage: build-optimized.sh NAME...        NAME: weft or weft-bench
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

# The CPU time from docs/development/builds.md, and an estimate of the part that more cores cannot shorten.
cpu_minutes=23
serial_minutes=5

cores=${CARGO_BUILD_JOBS:-$(nproc)}
[[ $cores =~ ^[1-9][0-9]*$ ]] || cores=$(nproc)
minutes=$(((cpu_minutes + cores - 1) / cores))
[ "$minutes" -ge $serial_minutes ] || minutes=$serial_minutes
echo "building the optimized binary on $cores $([ "$cores" = 1 ] && echo core || echo cores):" \
    "from nothing about $minutes min, and up to $((minutes * 3)) min with a slower processor"

# Packed relocations save 3 MB, but need glibc 2.36. The binary is for this machine; that of dist.sh also runs with 2.34.
if printf 'glibc 2.36\n%s\n' "$(getconf GNU_LIBC_VERSION)" | sort --version-sort --check=quiet; then
    export WEFT_PACK_RELOCATIONS=1
fi

cargo fetch --locked
crates=$(cargo tree --locked -p weft -e normal,build --prefix none | sed 's/ (.*//' | sort -u | wc -l)

# Prints a line every 30 s in place of cargo's line for each crate.
progress() {
    local line='' part status begun=0 last='' due=$((SECONDS + 30))
    while :; do
        status=0
        IFS= read -r -t 1 part || status=$?
        line+=$part
        if [ $status = 0 ]; then
            if [[ $line =~ ^\ +Compiling\ ([^ ]+) ]]; then
                begun=$((begun + 1)) last=${BASH_REMATCH[1]}
            else
                echo "$line"
            fi
            line=
        elif [ $status -le 128 ]; then
            return 0
        fi
        if [ $SECONDS -ge $due ]; then
            printf '%2d min %02d s: crate %d of %d, %s\n' $((SECONDS / 60)) $((SECONDS % 60)) \
                $begun $((begun > crates ? begun : crates)) "$last"
            due=$((SECONDS + 30))
        fi
    done
}

# With --workspace, the binary would get the features that the simulation needs, such as tokio's test clock.
cargo build --locked --release --color never "${@/#/--package=}" 2>&1 | progress

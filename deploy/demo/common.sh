# shellcheck shell=bash
# The functions that the demos share. A demo sets `passed=true` after its last step, and exits then if `once` is true.
# Its processes and files are removed at the end.
once=false
[ "${1:-}" = --once ] && once=true

work=$(mktemp -d "${TMPDIR:-/tmp}/weft-demo.XXXXXX")
pids=()
passed=false
color() { if [ -t 1 ]; then printf '\033[%sm%s\033[0m\n' "$1" "$2"; else echo "$2"; fi; }
step() { echo; color '1;36' "== $*"; }
show() { color 2 "\$ ${*/#$weft/weft}" && "$@"; }
held() { color 32 "   ok: $*"; }

cleanup() {
    trap - EXIT INT TERM
    for pid in "${pids[@]}"; do kill -TERM "$pid" 2>/dev/null || true; done
    for pid in "${pids[@]}"; do
        # Kill a process that has not ended 5 seconds after SIGTERM.
        timeout 5 tail --pid="$pid" -f /dev/null || kill -KILL "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "$work"
    $passed || exit 1
    exit 0
}
trap cleanup EXIT
trap 'exit 130' INT TERM

fail() {
    color 31 "   FAILED: $*" >&2
    for log in "$work"/*.log; do
        printf -- '--- %s\n' "$(basename "$log")" >&2
        tail -n 15 "$log" >&2
    done
    exit 1
}

# Starts a process in the background: start NAME COMMAND…
start() {
    local name=$1
    shift
    "$@" >"$work/$name.log" 2>&1 &
    pids+=($!)
}

# Waits until a command succeeds: eventually SECONDS WHAT COMMAND…
eventually() {
    local deadline=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "$what"
        sleep 0.05
    done
}

# Prints free ports below the kernel's range for outgoing connections: free_ports COUNT
free_ports() {
    python3 - "$1" <<'PY'
import random, socket, sys
free, port = [], random.randrange(20000, 30000)
while len(free) < int(sys.argv[1]):
    port += 1
    with socket.socket() as s:
        if s.connect_ex(("127.0.0.1", port)) != 0:
            free.append(port)
print(*free)
PY
}

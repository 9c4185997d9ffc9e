# shellcheck shell=bash
# The assertions of tests that are shell scripts with `set -Ee`.
trap 'echo "failed in line $LINENO of ${BASH_SOURCE[0]##*/}, called from ${BASH_LINENO[*]}: $BASH_COMMAND" >&2' ERR

say() { echo "  $*"; }
# Runs a command, and sets the caller's `output`, which includes stderr, and `status`. Fails if the command, or one that it
# calls, does not exist: the shell's message must not pass for a result.
capture() {
    [ $# -gt 0 ] || { echo "expected a command" >&2; return 1; }
    status=0
    output=$("$@" 2>&1) || status=$?
    if [ "$status" = 126 ] || [ "$status" = 127 ] || [[ $output = *': command not found'* ]]; then
        printf 'this could not run: %s\n%s\n' "$*" "$output" >&2
        return 1
    fi
}
# Whether a command fails for the expected reason: fails_with PATTERN COMMAND...
# Run the same command successfully before the change that should make it fail, or the check may prove nothing.
fails_with() {
    local output status
    capture "${@:2}" || return
    if [ "$status" = 0 ]; then
        echo "expected a failure, but this succeeded: ${*:2}" >&2
        return 1
    fi
    grep -qE -- "$1" <<<"$output" || { printf 'expected a failure with /%s/, but got:\n%s\n' "$1" "$output" >&2; return 1; }
}
# Runs a command until it succeeds, for up to a minute or `patience` seconds.
until_ok() {
    local end=$((SECONDS + ${patience:-60}))
    [ $# -gt 0 ] || { echo "expected a command" >&2; return 1; }
    while [ $SECONDS -lt $end ]; do "$@" >/dev/null 2>&1 && return; sleep 0.3; done
    echo "not within ${patience:-60} s: $*" >&2
    "$@"
}
# Whether the output of a command matches, whatever its exit code: prints PATTERN COMMAND...
prints() {
    local output status
    capture "${@:2}" || return
    grep -qE -- "$1" <<<"$output" || { printf 'expected /%s/ in:\n%s\n' "$1" "$output" >&2; return 1; }
}
# Whether a command succeeds, and no line of its output matches: prints_no PATTERN COMMAND...
# Show with `prints` that the same command finds the pattern before the change that should remove it.
prints_no() {
    local output status
    capture "${@:2}" || return
    [ "$status" = 0 ] || { printf 'expected no /%s/, but this failed: %s\n%s\n' "$1" "${*:2}" "$output" >&2; return 1; }
    grep -E -- "$1" <<<"$output" >&2 || status=$?
    # grep exits with 2 if the pattern is invalid.
    [ $status = 1 ] || { echo "expected no /$1/ from: ${*:2}" >&2; return 1; }
}
# Whether a command succeeds, and prints one or more lines that all match as a whole: prints_only PATTERN COMMAND...
prints_only() {
    local output status others
    capture "${@:2}" || return
    [ "$status" = 0 ] || { printf 'expected only /%s/, but this failed: %s\n%s\n' "$1" "${*:2}" "$output" >&2; return 1; }
    prints "$1" cat <<<"$output" || return
    others=$(grep -vxE -- "$1" <<<"$output" | sort | uniq -c) || true
    [ -z "$others" ] || { printf 'expected only /%s/, but also got:\n%s\n' "$1" "$others" >&2; return 1; }
}

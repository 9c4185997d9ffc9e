#!/usr/bin/env bash
# Tests that the assertions of checks.sh fail when they should. `make check` runs this file.
set -Eeuo pipefail
source "$(dirname "$0")/checks.sh"

refuses() {
    echo 'access denied' >&2
    return 1
}
warns() { echo 'a warning' >&2; }
calls_a_missing_program() {
    no-such-program
    echo ok
}

# Expects that an assertion fails with a message that contains a text: objects TEXT ASSERTION...
objects() {
    local message
    if message=$("${@:2}" 2>&1) || [[ $message != *"$1"* ]]; then
        printf 'expected a failure with "%s" from: %s\n%s\n' "$1" "${*:2}" "$message" >&2
        exit 1
    fi
}

fails_with denied refuses
objects 'this succeeded' fails_with warning warns
objects 'expected a failure with /timeout/' fails_with timeout refuses

prints denied refuses
objects 'expected /granted/' prints granted refuses

prints_no error warns
objects 'expected no /warning/' prints_no warning warns
objects 'this failed' prints_no error refuses

prints_only 'a|b' printf 'a\nb\n'
objects 'this failed' prints_only '.*' refuses
objects 'also got' prints_only a printf 'a\nb\n'

for assertion in fails_with prints prints_no prints_only; do
    objects 'expected a command' "$assertion" .
    for command in no-such-program ./no-such-file /dev/null calls_a_missing_program; do
        objects 'could not run' "$assertion" . "$command"
    done
done
objects 'expected a command' until_ok

#!/usr/bin/env bash
# Runs what the README and the workflows tell a new machine to run, each part on a bare machine of its own. Needs root.
# usage: test.sh PART...
#   readme        the README's commands and its example, as an ordinary user on Debian 12
#   debian-13     the README's `make demo`, as an ordinary user on Debian 13
#   ci, release   the commands of that workflow, as root on Debian 12
# STEPS is a regular expression that selects commands, and ONLY selects the tests of `make test`. ARM64 and FULL are those of
# `make release`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../.."

# The test of the manual plays the example on two simulated machines, here with the programs on the user's PATH.
# shellcheck disable=SC2016
example='echo "the example of the README"
WEFT_BIN=$(which weft) || { echo "weft is not on PATH"; exit 1; }
WEFT_ENVOY=$(which envoy) || { echo "envoy is not on PATH"; exit 1; }
export WEFT_BIN WEFT_ENVOY
BOOK=README WEFT_NO_SKIP=1 scripts/test.sh --run-ignored only -E "binary(book) & test(several_machines::)"'

# Prints the lines of the README's first code block.
readme_commands() {
    awk '/^```/ { if (inside) exit; inside = 1; next } inside' README.md
}

# Runs the selected commands in order on one machine, until one fails: run SUITE ACCOUNT COMMAND...
run() {
    local command selected=()
    for command in "${@:3}"; do
        [[ ! $command =~ ${STEPS:-.} ]] || selected+=("$command")
    done
    [ ${#selected[@]} -gt 0 ] || { echo "STEPS=${STEPS:-} selects none of these commands: ${*:3}" >&2; return 1; }

    # ONCE stands for the reader who ends the demo with Ctrl-C. The other two variables are those of a workflow for a tag.
    # shellcheck disable=SC2016
    "$here/machine.sh" "$1" "$2" env ONCE=1 GITHUB_WORKSPACE="$(pwd -P)" GITHUB_REF_NAME="v$version" \
        sh -ec 'for command; do printf "\n$ %s\n" "$command"; sh -ec "$command"; done' sh "${selected[@]}" </dev/null
}

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
[ $# -gt 0 ] || { echo "expected readme, debian-13, ci or release" >&2; exit 2; }
for part; do
    [[ $part =~ ^(readme|debian-13|ci|release)$ ]] || { echo "$part: expected readme, debian-13, ci or release" >&2; exit 2; }
done

for part; do
    case $part in
        readme)
            mapfile -t commands < <(readme_commands)
            run bookworm user "${commands[@]}" "$example"
            ;;
        debian-13) run trixie user "$(readme_commands | grep '^make demo')" ;;
        ci | release)
            scripts/packages.sh python3-yaml
            mapfile -d '' commands < <("$here/workflow_commands.py" ".github/workflows/$part.yml" debian:12)
            run bookworm root "${commands[@]}"
            ;;
    esac
    echo "$part: passed on a bare machine"
done

#!/usr/bin/env bash
# Prints the folder of the programs of a Python environment with the given packages, made once in $WEFT_CACHE.
# usage: venv.sh PACKAGE==VERSION...        PYTHON: the interpreter, python3 by default
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

python=$(command -v "${PYTHON:-python3}")
venv=$WEFT_CACHE/python-$(echo "$python $("$python" --version) $*" | sha256sum | cut -c -12)
if [ ! -e "$venv/installed" ]; then
    "$python" -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "$@" >&2
    touch "$venv/installed"
fi
echo "$venv/bin"

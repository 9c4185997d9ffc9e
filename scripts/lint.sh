#!/usr/bin/env bash
# Lints the shell scripts with shellcheck, the workflows with actionlint and the Python files with ruff, and checks the
# types of bad-days and of Python files other than tests with mypy. lint-exempt.txt lists the files that are left out.
# `make clients`, grpc-go.sh and ocicni.sh run `go vet`, and grpc-interop.sh runs `javac -Xlint:all -Werror`.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

scripts/setup.sh shellcheck
python=$(scripts/venv.sh ruff==0.17.9 mypy==2.5.0)
mapfile -t exempt < <(grep -v '^#' scripts/lint-exempt.txt)
# The list must not name a file that has moved or gone.
ls "${exempt[@]}" >/dev/null
files() { git ls-files --cached --others --exclude-standard -z -- "$@" "${exempt[@]/#/:!}"; }

files '*.sh' .ci/run | xargs -0 shellcheck --external-sources --source-path=SCRIPTDIR --exclude=SC1091
files '*.py' | xargs -0 -r "$python/ruff" check --no-cache --quiet
files '*.py' ':!*/tests/*' | xargs -0 -r "$python/mypy" --strict --cache-dir=/dev/null
"$python/mypy" --strict --cache-dir=/dev/null controlplane/tests/bad-days/*.py

# conda.sh has packages for x86-64 only. Other machines need actionlint on PATH.
actionlint=$WEFT_CACHE/actionlint-1.7.12
if [ "$(uname -m)" = x86_64 ] && [ ! -x "$actionlint/bin/actionlint" ]; then
    scripts/conda.sh "$actionlint" actionlint-1.7.12-h8bc977c_0.conda:1fff5ee0d83045ef90104ca83f52b4c44feb4ab2036fc7903fe9733f50721209
fi
PATH=$actionlint/bin:$PATH actionlint .github/workflows/*.yml

#!/usr/bin/env bash
# Records the stored data and API responses of a released commit, for the tests in controlplane/tests/released.
# Run it for each release that changes the stored data, after adding requests for the new data to fill.json there.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

commit=${1:?usage: scripts/keep-release.sh COMMIT}
WEFT_RELEASED=$(scripts/released.sh "$commit")
export WEFT_RELEASED WEFT_KEEP=$commit
cargo test -p weft --test released --locked -- --ignored keep_a_released_version
for file in keys documents absent unsupported_keys; do
    { git show "$commit:controlplane/agent/settings/src/$file.rs" || git show "$commit:controlplane/settings/src/$file.rs" || git show "$commit:controlplane/server/src/config/$file.rs" || true; } 2>/dev/null | sed -n -e 's/^    ("\([a-z0-9_.]*\)", .*/\1/p' -e 's/^        "\([a-z0-9_.]*\)",$/\1/p'
done | sort -u >"controlplane/tests/released/$commit/keys.txt"
touch "controlplane/tests/released/$commit/hidden.txt"
du -sh "controlplane/tests/released/$commit"

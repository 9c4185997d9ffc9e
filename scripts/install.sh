#!/usr/bin/env bash
# Installs a weft binary with its shell completions, man pages and the site of the manual.
# usage: install.sh BINARY PREFIX
set -euo pipefail
binary=$1
prefix=$2
source "$(dirname "$0")/env.sh"
source "$(dirname "$0")/architecture.sh"
weft() { "${emulator[@]}" "$binary" "$@"; }

made=$(mktemp -d)
trap 'rm -rf "$made"' EXIT
share=$made/share
mkdir -p "$made/bin" "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d"
install -m 755 "$binary" "$made/bin/weft"
weft completion bash >"$share/bash-completion/completions/weft"
weft completion zsh >"$share/zsh/site-functions/_weft"
weft completion fish >"$share/fish/vendor_completions.d/weft.fish"
weft man "$share/man/man1"
"$(dirname "$0")/manual.sh" "$binary" "$share/doc/weft/manual"

as_root=()
if ! { mkdir -p "$prefix" && [ -w "$prefix" ]; } 2>/dev/null; then
    echo "installing weft, its completions and its manual into $prefix with sudo; PREFIX= chooses another folder" >&2
    as_root=(sudo)
fi
(cd "$made" && find . -type f -printf '%P\n') | while read -r file; do
    "${as_root[@]}" install -D -m "$(stat -c %a "$made/$file")" "$made/$file" "$prefix/$file"
done
# Programs that run `consul` find weft if this folder is on their PATH. A Consul in bin/ stays as it is.
"${as_root[@]}" install -d "$prefix/lib/weft/bin"
"${as_root[@]}" ln -sfn ../../../bin/weft "$prefix/lib/weft/bin/consul"
echo "installed $prefix/bin/weft"

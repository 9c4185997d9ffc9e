#!/usr/bin/env python3
"""Fails if the functions of a binary have other symbols than in the stored profile.

usage: check.py BINARY       an optimized weft with its symbols, such as weft.debug of `make dist`

The compiler ignores the profile of a function whose symbol has changed. A symbol ends with a hash of the compiler, and of the
version, features and settings of its crate and that crate's dependencies, so a profile can lose its effect without any error.
"""

import platform
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

PROFILE = Path(__file__).resolve().parents[2] / f"controlplane/cli/pgo/{platform.machine()}.profdata.zst"
CHANGED_SHARE_MAX = 0.05
SYMBOL = re.compile(rb"(_ZN[\w$.]+?)17h([0-9a-f]{16})E")


def hashes_in_output(*command: str) -> dict[bytes, bytes]:
    """The hash of each function that occurs once. The instances of a generic function cannot be told apart."""
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout

    hashes: dict[bytes, set[bytes]] = defaultdict(set)
    for name, digest in SYMBOL.findall(output):
        hashes[name].add(digest)
    return {name: digests.pop() for name, digests in hashes.items() if len(digests) == 1}


def is_fresh(title: str, built: dict[bytes, bytes], profiled: dict[bytes, bytes]) -> bool:
    # The profile lacks the functions that have not run, and the binary those that are inlined.
    common = built.keys() & profiled.keys()
    changed = [name for name in common if built[name] != profiled[name]]

    print(f"{title}: {len(changed)} of {len(common)} functions have another symbol than in the profile")
    return bool(common) and len(changed) <= CHANGED_SHARE_MAX * len(common)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if not PROFILE.exists():
        print(f"There is no profile for {platform.machine()}.")
        return

    profiled = hashes_in_output("zstd", "--decompress", "--stdout", str(PROFILE))
    built = hashes_in_output("nm", "--defined-only", "--format=just-symbols", sys.argv[1])

    # The proxy is a small part of the binary, and the other crates would hide its changes.
    built_proxy = {name: digest for name, digest in built.items() if b"weft_proxy_lite" in name}
    results = [is_fresh("the binary", built, profiled), is_fresh("the built-in proxy", built_proxy, profiled)]
    if not all(results):
        sys.exit("The profile is stale: run `make train`.")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Fails if the functions of a binary have other symbols than in the stored profile.

usage: check.py BINARY       an optimized weft with its symbols, such as weft.debug of `make dist`

The compiler ignores the profile of a function whose symbol has changed. A symbol names its crates, each with a hash of the
compiler, and of the version, features and settings of the crate and its dependencies. So a profile can lose its effect without any
error.
"""

import platform
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

PROFILE = Path(__file__).resolve().parents[2] / f"controlplane/cli/pgo/{platform.machine()}.profdata.zst"
CHANGED_SHARE_MAX = 0.05
# A crate in a symbol: its hash, the length of its name, and the name, after which the symbol goes on.
CRATE = re.compile(rb"Cs([0-9A-Za-z]{8,11})_([1-9][0-9]?)(?=([a-z]\w*))")

Hashes = dict[bytes, set[bytes]]


def output_of(*command: str) -> bytes:
    return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout


def crates_in(text: bytes) -> Hashes:
    """The hashes of each crate that the symbols in a text name. A binary can have several versions of a crate."""
    hashes: Hashes = defaultdict(set)
    for digest, length, rest in CRATE.findall(text):
        hashes[rest[: int(length)]].add(digest)
    return hashes


def has_changed(symbol: bytes, profiled: Hashes) -> bool:
    return any(name in profiled and not hashes <= profiled[name] for name, hashes in crates_in(symbol).items())


def is_fresh(title: str, symbols: list[bytes], profiled: Hashes) -> bool:
    # The profile lacks the crates that have not run.
    common = [symbol for symbol in symbols if crates_in(symbol).keys() & profiled.keys()]
    changed = [symbol for symbol in common if has_changed(symbol, profiled)]

    print(f"{title}: {len(changed)} of {len(common)} symbols name a crate with another hash than in the profile")
    return bool(common) and len(changed) <= CHANGED_SHARE_MAX * len(common)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if not PROFILE.exists():
        print(f"There is no profile for {platform.machine()}.")
        return

    profiled = crates_in(output_of("zstd", "--decompress", "--stdout", str(PROFILE)))
    built = output_of("nm", "--defined-only", "--format=just-symbols", sys.argv[1]).split()

    # The proxy is a small part of the binary, and the other crates would hide its changes.
    built_proxy = [symbol for symbol in built if b"weft_proxy_lite" in symbol]
    results = [is_fresh("the binary", built, profiled), is_fresh("the built-in proxy", built_proxy, profiled)]
    if not all(results):
        sys.exit("The profile is stale: run `make train`.")


if __name__ == "__main__":
    main()

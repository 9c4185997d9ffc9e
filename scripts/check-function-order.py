#!/usr/bin/env python3
"""Fails if a linker script in controlplane/cli/linker names too many functions that the binary no longer has.

usage: check-function-order.py SCRIPT FILE...

SCRIPT is `server` or `sidecar`. The files have the symbols of an optimized weft: weft.debug of `make dist`, or the libraries
from which `make install` links its binary.

The linker ignores a pattern that matches nothing. So when functions are renamed, or the compiler or a dependency changes,
the scripts lose their effect without any error.
"""

import bisect
import re
import subprocess
import sys
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent.parent / "controlplane/cli/linker"
# Even a fresh script has a few such patterns, because `make dist` and `make install` do not inline the same functions.
STALE_SHARE_MAX = 0.05
# A function's section is named after its symbol, with a further prefix if the compiler knows how often it runs.
PATTERN = re.compile(r"(?<=[( ])\.text\.(?:unlikely\.|startup\.|hot\.)?([^ )]+)")


def symbols_of(files: list[str]) -> list[str]:
    listing = subprocess.run(["nm", "--defined-only", "--format=just-symbols", *files], capture_output=True, text=True, check=False)
    if not listing.stdout:
        sys.exit(f"expected files with symbols: {listing.stderr.strip()}")
    return sorted(listing.stdout.split())


def matches(pattern: str, sorted_symbols: list[str]) -> bool:
    """Whether a symbol has this name, or this prefix if the pattern ends with a star."""
    prefix = pattern.removesuffix("*")
    position = bisect.bisect_left(sorted_symbols, prefix)
    if position == len(sorted_symbols):
        return False

    symbol = sorted_symbols[position]
    return symbol.startswith(prefix) if pattern.endswith("*") else symbol == pattern


def mostly_match(title: str, patterns: list[str], sorted_symbols: list[str]) -> bool:
    stale = [pattern for pattern in patterns if not matches(pattern, sorted_symbols)]
    print(f"{title}: {len(stale)} of {len(patterns)} patterns match no function")
    return bool(patterns) and len(stale) <= STALE_SHARE_MAX * len(patterns)


def is_fresh(script: Path, sorted_symbols: list[str]) -> bool:
    patterns = PATTERN.findall(script.read_text())
    is_whole_fresh = mostly_match(script.name, patterns, sorted_symbols)

    # Most patterns belong to dependencies, and would hide the renaming of weft's own functions.
    own_patterns = [pattern for pattern in patterns if "weft" in pattern]
    is_own_fresh = mostly_match(f"{script.name}, weft's own code", own_patterns, sorted_symbols)

    if is_whole_fresh and is_own_fresh:
        return True
    print(f"{script.name} is stale: run `scripts/order-functions.py {script.stem}`", file=sys.stderr)
    return False


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)

    if not is_fresh(SCRIPTS / f"{sys.argv[1]}.ld", symbols_of(sys.argv[2:])):
        sys.exit(1)


if __name__ == "__main__":
    main()

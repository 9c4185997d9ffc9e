#!/usr/bin/env python3
"""Writes the linker scripts in controlplane/cli/linker that put functions next to each other in the binary.

usage: order-functions.py NAME...

    sidecar    needs valgrind, and builds the binaries of `make dist` and `make install`
    server     needs perf, and builds the binary of `make install`

sidecar.ld has the functions that a sidecar runs. Linux maps 64 KiB around each page of code that a process touches, and
that tenth of the code is otherwise spread over most of the binary. A function that the list lacks costs only memory.

server.ld has the functions in which a request spends its time, for builds without a profile. On few pages, they cause fewer
misses of the processor's caches and of its TLB. A function that this list lacks costs only time.
"""

import bisect
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter, defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
API, UPSTREAMS = "127.0.0.1:18500", {"http": 19191, "tcp": 19192}
# The two builds link different copies of RocksDB, and only the first is optimized by a profile.
DIST_BUILD = ("scripts/dist.sh", "weft")
INSTALL_BUILD = ("scripts/build-optimized.sh", "weft", "weft-bench")
# One pattern stands for all sections with a prefix, if those that a sidecar does not run have at most so many bytes.
UNUSED_MAX = 600
# The run of weft-bench for each script, and the least number of samples of a listed function.
LOADS = {"server": "--short --clients 1 store"}
SAMPLES_MIN = 2
SECTION = re.compile(r"\s*([0-9a-f]+)\s+[0-9a-f]+\s+([0-9a-f]+)\s+\d+\s+(\S+):\((\.text[^)]*)\)$")


def link(build: tuple[str, ...], folder: Path) -> None:
    """Links the binary with its symbols, without folding equal functions, and with a map of its sections."""
    options = f"--icf=none,--strip-debug,--no-demangle,-Map={folder}/map"
    driver = folder / "cc"
    driver.write_text(
        f'#!/bin/bash\n{shutil.which("cc")} "$@" || exit\n[[ $* = */build/weft/*/out/weft* ]] || exit 0\n'
        f'{shutil.which("cc")} "${{@/--strip-all/--gc-sections}}" -Wl,{options} -o {folder}/weft\n'
    )
    driver.chmod(0o755)
    (ROOT / "controlplane/cli/src/main.rs").touch()
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    subprocess.run(build, cwd=ROOT, env=environment, check=True)


def request(url: str, body: object = None) -> None:
    """Repeats a request until it succeeds, for at most a minute."""
    data = None if body is None else json.dumps(body).encode()
    for _ in range(300):
        try:
            with urllib.request.urlopen(urllib.request.Request(url, data, method="PUT" if data else "GET"), timeout=20):
                return
        except OSError:
            time.sleep(0.2)
    sys.exit(f"{url} does not answer")


def run_sidecars(folder: Path) -> set[str]:
    """The functions of two sidecars that call each other, with the agent as their application."""
    ports = "--http-port 18500 --grpc-port 18502 --dns-port 18600 --server-port 18300"
    quiet = subprocess.DEVNULL
    processes = [subprocess.Popen([folder / "weft", "agent", "--dev", *ports.split()], stdout=quiet, stderr=quiet)]
    try:
        for number, (name, other) in enumerate(itertools.permutations(UPSTREAMS)):
            request(f"http://{API}/v1/config", {"Kind": "service-defaults", "Name": name, "Protocol": name})
            proxy = {"Upstreams": [{"DestinationName": other, "LocalBindPort": UPSTREAMS[other]}]}
            sidecar = {"Proxy": proxy, "Checks": [{"TTL": "1h", "Status": "passing"}]}
            service = {"Name": name, "Port": 18500, "Connect": {"SidecarService": sidecar}}
            request(f"http://{API}/v1/agent/service/register", service)
            profiler = f"valgrind -q --tool=callgrind --demangle=no --callgrind-out-file={folder}/{name}.out"
            command = f"connect proxy --sidecar-for {name} --http-addr {API} --admin-bind 127.0.0.1:1900{number}"
            words = [*profiler.split(), str(folder / "weft"), *command.split(), "--state-dir", str(folder / name)]
            processes.append(subprocess.Popen(words, stdout=quiet, stderr=quiet))
        # The calls last for longer than the interval of reports.
        for port in [*UPSTREAMS.values()] * 7:
            request(f"http://127.0.0.1:{port}/v1/status/leader")
            time.sleep(0.5)
        for number in range(len(UPSTREAMS)):
            request(f"http://127.0.0.1:1900{number}/stats/prometheus")
    finally:
        for process in reversed(processes):
            process.terminate()
            process.wait()
    profile = "".join(path.read_text() for path in folder.glob("*.out"))
    return set(re.findall(r"^c?fn=\(\d+\) ([^'\n]+)", profile, re.MULTILINE))


def run_load(folder: Path, load: str) -> set[str]:
    """The functions of weft in which a run of weft-bench spends its time."""
    record = ["perf", "record", "--quiet", "--freq=10000", "--event=cpu-clock:u", f"--output={folder}/samples"]
    where = ["bash", "-c", "source scripts/env.sh && echo $CARGO_TARGET_DIR"]
    bench = Path(subprocess.check_output(where, cwd=ROOT, text=True).strip()) / "release/weft-bench"
    subprocess.run([*record, str(bench), f"--weft={folder}/weft", *load.split()], check=True)
    report = ["perf", "script", f"--input={folder}/samples", "--no-demangle", "--fields=ip,sym,dso"]
    rows = (line.split() for line in subprocess.check_output(report, text=True).splitlines())
    samples = Counter(row[1] for row in rows if row[-1] == f"({folder}/weft)")
    return {name for name, count in samples.items() if count >= SAMPLES_MIN}


def prefixes(used: set[str], unused: list[tuple[str, int]]) -> list[str]:
    """Patterns for the used sections of one library."""
    unused.sort()
    names, sums = [name for name, _ in unused], [0, *itertools.accumulate(size for _, size in unused)]

    def pattern(name: str) -> str:
        for length in range(len(".text."), len(name)):
            first, end = (bisect.bisect_left(names, name[:length] + tail) for tail in ("", "\x7f"))
            if sums[end] - sums[first] <= UNUSED_MAX:
                return f"{name[:length]}*"
        return name

    return sorted({pattern(name) for name in used})


def patterns(folder: Path, functions: set[str]) -> dict[str, list[str]]:
    """The patterns of the sections that cover these functions, by the pattern of their files."""
    symbols = subprocess.run(["nm", folder / "weft"], capture_output=True, text=True, check=True).stdout
    rows = (line.split() for line in symbols.splitlines())
    run = sorted(int(row[0], 16) for row in rows if len(row) == 3 and row[2] in functions)
    used: dict[str, set[str]] = defaultdict(set)
    unused: dict[str, list[tuple[str, int]]] = defaultdict(list)
    for match in filter(None, map(SECTION.match, (folder / "map").read_text().splitlines())):
        start, size, file, name = int(match[1], 16), int(match[2], 16), match[3], match[4]
        # Objects from C and assembly may have one section for all functions. File names have hashes.
        is_whole = name in (".text", ".text.unlikely") and not file.endswith(".rcgu.o)")
        member = re.sub(r".*[(/](?:[0-9a-f]{16}-)?|\)$", "", file)
        library = re.sub(r"(?<=-)[0-9a-f]{16}.*|\(.*", "", file.split("(")[0].rsplit("/", 1)[-1])
        files = f"*{member}" if is_whole else f"*/{library}*"
        if bisect.bisect_left(run, start) == bisect.bisect_left(run, start + size):
            unused[files].append((name, size))
        else:
            used[files].add(name)
    return {files: prefixes(used[files], unused[files]) for files in used}


def lines_of(*groups: dict[str, list[str]]) -> list[str]:
    """The lines of a linker script for the union of these patterns."""
    found: dict[str, set[str]] = defaultdict(set)
    for files, sections in itertools.chain.from_iterable(group.items() for group in groups):
        found[files].update(sections)
    return [f"{files}({' '.join(sorted(found[files]))})" for files in sorted(found)]


def sidecar_lines(installed: Path) -> list[str]:
    dist = installed / "dist"
    dist.mkdir()
    link(DIST_BUILD, dist)
    return lines_of(*(patterns(folder, run_sidecars(folder)) for folder in (dist, installed)))


def write_script(name: str, lines: list[str]) -> None:
    head = ["/* Generated by scripts/order-functions.py. */", f"SECTIONS {{ .text.{name} : {{"]
    (ROOT / f"controlplane/cli/linker/{name}.ld").write_text("\n".join([*head, *lines, "} } INSERT BEFORE .text;", ""]))


def main() -> None:
    names = sys.argv[1:]
    if not names or not set(names) <= {"sidecar", *LOADS}:
        sys.exit(__doc__)

    with tempfile.TemporaryDirectory() as folder:
        installed = Path(folder)
        link(INSTALL_BUILD, installed)
        for name in names:
            if name in LOADS:
                write_script(name, lines_of(patterns(installed, run_load(installed, LOADS[name]))))
            else:
                write_script(name, sidecar_lines(installed))


if __name__ == "__main__":
    main()

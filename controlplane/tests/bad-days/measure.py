"""Runs one trial: builds its machines, starts the calls, causes the fault, and collects the result."""

import contextlib
import json
import re
import shutil
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

import haproxy
import mesh
import report
from machine import program, wait_until
from result import Result
from testbed import Testbed
from trial import Layout, Proxy, Trial
from workload import START_LIMIT, WARM_UP, Call

COMMANDS = ("status", "troubleshoot", "stat", "edges")
DIAGNOSE_AT = 12  # seconds since the fault began


def start_callers(bed: Testbed) -> None:
    scenario = bed.scenario
    instances = 1 if scenario.layout in (Layout.CHAIN, Layout.GATEWAYS) else scenario.instances
    loads = {"web-1": scenario.load}
    if scenario.neighbor:
        loads["batch-1"] = scenario.neighbor

    for name, load in loads.items():
        bed.machines[name].start_script("load", "caller.py", bed.trial.protocol, json.dumps(asdict(load)), instances)
    for name in loads:
        wait_until((bed.machines[name].folder / "ready").exists, "all instances answer")

    # The rename keeps the callers from reading a half-written file.
    bed.zero = time.monotonic() + WARM_UP + 0.2
    bed.switch.write("zero", bed.zero).rename(bed.folder / "zero")


def diagnose(bed: Testbed, command: str) -> str:
    bed.sleep_until(DIAGNOSE_AT)
    args = ["web", bed.upstreams["web-1"]] if command == "troubleshoot" else []
    return bed.machines["server-dc1"].run(program("weft"), command, *args, check=False)


def cause_fault(bed: Testbed) -> dict[str, str]:
    """Returns after the last call, with what each command said during the fault."""
    commands = () if bed.trial.proxy == Proxy.HAPROXY else COMMANDS

    with ThreadPoolExecutor(len(COMMANDS)) as pool:
        outputs = {command: pool.submit(diagnose, bed, command) for command in commands}
        bed.sleep_until(0)
        bed.scenario.fault(bed)
        bed.machines["web-1"].processes["load"].wait(bed.scenario.load.seconds + START_LIMIT)

    return {command: output.result() for command, output in outputs.items()}


def names_sick(bed: Testbed, text: str) -> bool:
    addresses = [bed.machines[name].ip for name in bed.sick if name in bed.machines]
    return any(re.search(rf"{re.escape(name)}(?!\d)", text) for name in [*bed.sick, *addresses])


def collect(bed: Testbed, said: dict[str, str]) -> Result:
    recorded = json.loads((bed.machines["web-1"].folder / "calls").read_text())
    calls = [Call(*call) for call in recorded["calls"]]
    runs = Counter(key for machine in bed.instances("api") for key in (machine.folder / "journal").read_text().split())

    return Result(
        trial=bed.trial,
        calls=[call for call in calls if call.at + call.took >= 0],
        failed_before=sum(call.has_failed for call in calls if call.at + call.took < 0),
        runs=sum(count for key, count in runs.items() if key.startswith(("get-web", "post-web"))),
        twice=sum(count > 1 for key, count in runs.items() if key.startswith("post")),
        lag=recorded["lag"],
        sick=bed.sick,
        said=said,
        named=[command for command, text in said.items() if names_sick(bed, text)],
    )


def run(trial: Trial, folder: Path) -> Result:
    with contextlib.closing(Testbed(trial, folder)) as bed:
        bed.build()
        if trial.proxy == Proxy.HAPROXY:
            haproxy.start(bed)
        else:
            mesh.start(bed)

        start_callers(bed)
        said = cause_fault(bed)
        return collect(bed, said)


def measure(trial: Trial, keep: Path | None) -> Result:
    """With `keep`, the logs, calls and diagnoses of the trial stay in a folder below that one."""
    with tempfile.TemporaryDirectory(prefix="bad-days-") as folder:
        try:
            result = run(trial, Path(folder))
            Path(folder, "result.txt").write_text(report.details(result))
            return result
        finally:
            if keep:
                ignored = shutil.ignore_patterns("data", ".local", "weft*")
                shutil.copytree(folder, keep / ".".join(trial.labels), ignore=ignored, dirs_exist_ok=True)

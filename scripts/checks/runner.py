"""Runs stages in their lanes. A failed stage does not stop the others, unless it is required."""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import clone
from results import Result, Results, clock
from table import Lane, Stage

LOG_TAIL_LINES = 60


class Runner:
    def __init__(self, stages: list[Stage], results: Results, record: Callable[[Stage, Result], None]) -> None:
        self.stages = stages
        self.results = results
        self.record = record
        self.finished: list[Result] = []
        self.has_stopped = False
        self.began = time.monotonic()
        self.lock = threading.Lock()

    def run(self) -> None:
        self.run_lane(Lane.FIRST)
        with ThreadPoolExecutor(max_workers=2) as pool:
            spare = pool.submit(self.run_lane, Lane.SPARE)
            self.run_lane(Lane.SUITE)
            tests = pool.submit(self.run_lane, Lane.TESTS)
            self.run_lane(Lane.CLUSTER)
            tests.result()
            spare.result()
        self.run_lane(Lane.ALONE)

    def run_lane(self, lane: Lane) -> None:
        for stage in self.stages:
            if stage.lane != lane or self.has_stopped:
                continue

            result = self.run_stage(stage)
            with self.lock:
                print(result.row(), flush=True)
                self.finished.append(result)
                self.record(stage, result)
            if stage.is_required and not result.passed:
                self.has_stopped = True

    def run_stage(self, stage: Stage) -> Result:
        commit = clone.head()
        began = time.monotonic()
        command = ["bash", "-euo", "pipefail", "-c", stage.command]
        if stage.lane == Lane.SPARE:
            command = ["nice", "-n", "19", *command]
        # A test that cannot run on this machine fails. MAKEFLAGS would override the variables of each stage's make.
        environment = os.environ | {"WEFT_NO_SKIP": "1"}
        environment.pop("MAKEFLAGS", None)

        process = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        with process, self.results.log(stage.name).open("wb", buffering=0) as log:
            for line in process.stdout or []:
                log.write(line)
                text = line.decode(errors="replace").rstrip("\n")
                with self.lock:
                    print(f"[{stage.name}] {text}", flush=True)
        return Result(stage.name, stage.command, commit, process.returncode == 0, round(time.monotonic() - began))

    def report(self, rows: list[Result]) -> None:
        """Prints the end of the log of each failed stage, and then the table."""
        for result in rows:
            if not result.passed:
                log = self.results.log(result.stage)
                print(f"\n== the end of {log}")
                print("\n".join(log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]))

        print()
        for result in rows:
            print(result.row())
        print(f"{'this run':25} {clock(round(time.monotonic() - self.began))}")
        if self.has_stopped:
            print(f"A required stage has failed, so {len(self.stages) - len(self.finished)} others did not run.")
        sys.stdout.flush()

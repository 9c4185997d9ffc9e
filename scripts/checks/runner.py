"""Runs stages in their lanes. A failed stage does not stop the others, unless it is required."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import clone
from results import Result, Results, clock
from table import Lane, Stage

LOG_TAIL_LINES = 60
# How a test in shell reports the command that has failed, and how many lines up to there give the reason.
FAILED_COMMAND = "failed in line "
REASON_LINES = 12
# How long the background processes of a finished stage may keep its output open.
LINGER_SECONDS = 2


def terminate(process: subprocess.Popen[bytes]) -> None:
    """Ends a stage's process group. SIGINT would not do, because the background processes of a shell ignore it."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)


def end_leftovers(process: subprocess.Popen[bytes], is_read: threading.Event) -> None:
    process.wait()
    if not is_read.wait(LINGER_SECONDS):
        terminate(process)


def print_failure(log: Path) -> None:
    """Prints the end of a log. A test in shell ends with its machines' journals, so its failed command is repeated last."""
    lines = log.read_text(errors="replace").splitlines()
    print(f"\n== the end of {log}")
    print("\n".join(lines[-LOG_TAIL_LINES:]))

    failures = [number for number, line in enumerate(lines, 1) if line.startswith(FAILED_COMMAND)]
    if failures:
        print(f"\n== the last failed command, in line {failures[-1]}")
        print("\n".join(lines[: failures[-1]][-REASON_LINES:]))


class Runner:
    def __init__(self, stages: list[Stage], results: Results, record: Callable[[Stage, Result], None]) -> None:
        self.stages = stages
        self.results = results
        self.record = record
        self.finished: list[Result] = []
        self.running: set[subprocess.Popen[bytes]] = set()
        self.has_stopped = False
        self.is_interrupted = False
        self.began = time.monotonic()
        self.lock = threading.Lock()

    def run(self) -> None:
        signals = [signal.SIGINT, signal.SIGTERM]
        # Under nohup, SIGHUP must stay ignored.
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
            signals.append(signal.SIGHUP)
        for number in signals:
            signal.signal(number, lambda *_: self.interrupt())

        self.run_lane(Lane.FIRST)
        with ThreadPoolExecutor(max_workers=2) as pool:
            spare = pool.submit(self.run_lane, Lane.SPARE)
            self.run_lane(Lane.SUITE)
            tests = pool.submit(self.run_lane, Lane.TESTS)
            self.run_lane(Lane.CLUSTER)
            tests.result()
            spare.result()
        self.run_lane(Lane.ALONE)

    def interrupt(self) -> None:
        self.is_interrupted = True
        for process in list(self.running):
            terminate(process)

    def has_passed(self) -> bool:
        return len(self.finished) == len(self.stages) and all(result.passed for result in self.finished)

    def run_lane(self, lane: Lane) -> None:
        for stage in self.stages:
            if stage.lane != lane or self.has_stopped or self.is_interrupted:
                continue

            result = self.run_stage(stage)
            if self.is_interrupted:
                return

            with self.lock:
                print(result.row(result.commit), flush=True)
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
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
        )
        self.running.add(process)
        if self.is_interrupted:
            terminate(process)

        self.copy_output(stage, process)
        self.running.remove(process)
        return Result(stage.name, stage.command, commit, process.returncode == 0, round(time.monotonic() - began))

    def copy_output(self, stage: Stage, process: subprocess.Popen[bytes]) -> None:
        """Copies the output of a stage to its log and to the terminal, until the stage has ended."""
        is_read = threading.Event()
        threading.Thread(target=end_leftovers, args=(process, is_read), daemon=True).start()

        with process, self.results.log(stage.name).open("wb", buffering=0) as log:
            for line in process.stdout or []:
                log.write(line)
                text = line.decode(errors="replace").rstrip("\n")
                with self.lock:
                    print(f"[{stage.name}] {text}", flush=True)
        is_read.set()

    def report(self, rows: list[Result]) -> None:
        """Prints the end of the log of each failed stage, and then the table."""
        for result in rows:
            if not result.passed:
                print_failure(self.results.log(result.stage))

        print()
        head = clone.head()
        for result in rows:
            print(result.row(head))
        print(f"{'this run':25} {clock(round(time.monotonic() - self.began))}")

        finished = {result.stage for result in self.finished}
        unfinished = [stage.name for stage in self.stages if stage.name not in finished]
        if self.is_interrupted:
            print(f"The run was interrupted before the end of these stages: {' '.join(unfinished)}")
        elif self.has_stopped:
            print(f"A required stage has failed, so {len(unfinished)} others did not run.")
        sys.stdout.flush()

#!/usr/bin/env -S python3 -B
"""Runs the stages of .ci/checks.toml. Start it in the root of the clone, after `source scripts/env.sh`."""

import argparse
import fcntl
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import gate
from page import PAGE, updated_page
from results import Result, Results
from runner import Runner
from table import Stage, Table, Tier, UsageError, expected_minutes, read_table

GATE_MINUTES = 240


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)

    run = commands.add_parser("run", help="run the stages of a tier, and print a table of results and times")
    run.add_argument("tier", type=Tier, choices=list(Tier))
    run.add_argument("stages", nargs="*", help="run only these stages")
    run.add_argument("--resume", metavar="STAGE", help="keep the results of the stages before this one")

    commands.add_parser("status", help="print the stages of the gate that have not passed for today's code")

    docs = commands.add_parser("docs", help=f"write the tables of {PAGE}, and fail if the gate is too long")
    docs.add_argument("--check", action="store_true", help="write nothing, and fail if the tables are out of date")
    return parser.parse_args()


def cache() -> Path:
    if "WEFT_CACHE" not in os.environ:
        raise UsageError("WEFT_CACHE is not set: run `source scripts/env.sh` first")
    return Path(os.environ["WEFT_CACHE"])


@contextmanager
def only_run() -> Iterator[None]:
    """Refuses a second run with the same cache. It would overwrite the builds, logs and results of the first."""
    cache().mkdir(parents=True, exist_ok=True)
    with (cache() / "checks.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise UsageError(f"another run of the checks uses {cache()}: wait for its end") from None
        yield


def run_tier(table: Table, tier: Tier, names: list[str], resume: str | None) -> bool:
    if resume and tier == Tier.GATE:
        raise UsageError("the gate needs no RESUME: it always continues where it stopped")
    if resume and names:
        raise UsageError("RESUME and STAGES exclude each other")

    results = Results(cache() / tier)
    if tier != Tier.GATE and not resume and not names:
        shutil.rmtree(results.folder, ignore_errors=True)
    results.folder.mkdir(parents=True, exist_ok=True)
    if tier == Tier.GATE:
        return gate.run(table, results, names)

    stages = table.named(tier, names) or table.stages(tier)
    earlier = results_before(resume, stages, results) if resume else []
    stages = [stage for stage in stages if all(result.stage != stage.name for result in earlier)]
    results.replace([result for result in results.read() if all(result.stage != stage.name for stage in stages)])

    runner = Runner(stages, results, lambda _, result: results.add(result))
    runner.run()
    runner.report(earlier + runner.finished)
    return runner.has_passed() and all(result.passed for result in earlier)


def results_before(name: str, stages: list[Stage], results: Results) -> list[Result]:
    """The results that a run keeps if it resumes at the named stage."""
    names = [stage.name for stage in stages]
    if name not in names:
        raise UsageError(f"{name}: expected one of {' '.join(names)}")

    before = {(stage.name, stage.command): stage for stage in stages[: names.index(name)]}
    kept = []
    for result in results.read():
        stage = before.get((result.stage, result.command))
        if stage and (result.passed or not stage.is_required):
            kept.append(result)
    return kept


def write_docs(table: Table, only_check: bool) -> bool:
    page = updated_page(table)
    if not only_check:
        PAGE.write_text(page)
    elif page != PAGE.read_text():
        print(f"{PAGE} is out of date: run `scripts/checks/main.py docs`", file=sys.stderr)
        return False
    return True


def gate_fits(table: Table) -> bool:
    minutes = expected_minutes(table.stages(Tier.GATE))
    if minutes > GATE_MINUTES:
        print(f"the gate takes {minutes} min, but may take {GATE_MINUTES}: merge or shorten stages", file=sys.stderr)
        return False
    return True


def main() -> bool:
    arguments = parse_arguments()
    table = read_table()
    if arguments.command == "docs":
        return write_docs(table, arguments.check) and gate_fits(table)
    if arguments.command == "status":
        return gate.print_status(table, Results(cache() / Tier.GATE))

    with only_run():
        return run_tier(table, arguments.tier, arguments.stages, arguments.resume)


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except UsageError as error:
        print(error, file=sys.stderr)
        sys.exit(2)

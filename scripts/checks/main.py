#!/usr/bin/env -S python3 -B
"""Runs the stages of .ci/checks.toml. Start it in the root of the clone, after `source scripts/env.sh`."""

import argparse
import os
import shutil
import signal
import sys
from pathlib import Path

import gate
from page import PAGE, updated_page
from results import Results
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


def results_of(tier: Tier) -> Results:
    if "WEFT_CACHE" not in os.environ:
        raise UsageError("WEFT_CACHE is not set: run `source scripts/env.sh` first")
    return Results(Path(os.environ["WEFT_CACHE"]) / tier)


def run_tier(table: Table, tier: Tier, names: list[str], resume: str | None) -> bool:
    results = results_of(tier)
    if tier == Tier.GATE:
        if resume:
            raise UsageError("the gate needs no --resume: it always continues where it stopped")
        results.folder.mkdir(parents=True, exist_ok=True)
        return gate.run(table, results, names)

    if resume:
        stages = resume_at(resume, table.stages(tier), results)
    else:
        stages = table.named(tier, names) or table.stages(tier)
        shutil.rmtree(results.folder, ignore_errors=True)
    results.folder.mkdir(parents=True, exist_ok=True)

    runner = Runner(stages, results, lambda _, result: results.add(result))
    runner.run()
    rows = results.read()
    runner.report(rows)
    return all(result.passed for result in rows)


def resume_at(name: str, stages: list[Stage], results: Results) -> list[Stage]:
    """Forgets the results from the named stage on, and returns the stages that then have none."""
    names = [stage.name for stage in stages]
    if name not in names:
        raise UsageError(f"{name}: expected one of {' '.join(names)}")

    results.keep_only(names[: names.index(name)])
    finished = {result.stage for result in results.read()}
    return [stage for stage in stages if stage.name not in finished]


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
        return gate.print_status(table, results_of(Tier.GATE))

    # The background processes of a stage's shell ignore Ctrl-C, so pass it on to the process group as SIGTERM.
    signal.signal(signal.SIGINT, lambda *_: os.killpg(0, signal.SIGTERM))
    return run_tier(table, arguments.tier, arguments.stages, arguments.resume)


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except UsageError as error:
        print(error, file=sys.stderr)
        sys.exit(2)

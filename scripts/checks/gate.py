"""The release gate. A result counts for as long as the stage's command and the files that it covers stay the same."""

import os
from fnmatch import fnmatchcase
from functools import cache

import clone
from results import Result, Results
from runner import Runner
from table import Stage, Table, Tier, UsageError, expected_minutes


def run(table: Table, results: Results, names: list[str]) -> bool:
    """Runs the named stages, or else those that have not passed for today's code. Returns whether they passed."""
    if not clone.head():
        raise UsageError("the gate records results by commit, so it needs a clone with its history")

    stages = table.named(Tier.GATE, names) if names else [stage for stage, _ in open_stages(table, results)]
    for stage in stages:
        if changed := covered_changes(table, stage, clone.changed_since("HEAD")):
            raise UsageError(f"the gate records results by commit, so commit or remove the changes first: {changed}")

    for variable in list(os.environ):
        if not any(fnmatchcase(variable, pattern) for pattern in table.gate_keeps):
            del os.environ[variable]

    discarded = []

    def record(stage: Stage, result: Result) -> None:
        if changed := covered_changes(table, stage, clone.changed_since(result.commit)):
            print(f"{stage.name}: the result does not count, because files changed during the run: {changed}")
            discarded.append(result)
        else:
            results.add(result)

    runner = Runner(stages, results, record)
    if stages:
        print(f"stages to run: {len(stages)}, in about {expected_minutes(stages)} min on two cores", flush=True)
        runner.run()
        runner.report(runner.finished)
        print()

    is_complete = print_status(table, results)
    if names:
        return runner.has_passed() and not discarded
    return is_complete


def print_status(table: Table, results: Results) -> bool:
    """Prints what has not passed for today's code. Returns whether everything has."""
    total = len(table.stages(Tier.GATE))
    remaining = open_stages(table, results)
    if not remaining:
        print(f"All {total} stages of the gate have passed for the code of {clone.head():.9}.")
        return True

    minutes = expected_minutes([stage for stage, _ in remaining])
    print(f"{len(remaining)} of {total} stages have not passed for today's code, and take about {minutes} min:")
    for stage, reason in remaining:
        print(f"{stage.name:17} {stage.duration():>8}  {reason}")
    return False


def open_stages(table: Table, results: Results) -> list[tuple[Stage, str]]:
    """The stages that have not passed for today's code, each with the reason."""
    changed_since = cache(clone.changed_since)
    newest_first = results.read()[::-1]

    def reason(stage: Stage) -> str | None:
        outdated = []
        for result in newest_first:
            if result.stage != stage.name:
                continue

            verdict = f"{'passed' if result.passed else 'FAILED'} at {result.commit:.9}"
            if result.command != stage.command:
                outdated.append(f"{verdict}, with another command")
            elif changed := covered_changes(table, stage, changed_since(result.commit)):
                outdated.append(f"{verdict}; changed since: {changed}")
            else:
                return None if result.passed else verdict
        return outdated[0] if outdated else "has not run"

    return [(stage, why) for stage in table.stages(Tier.GATE) if (why := reason(stage))]


def covered_changes(table: Table, stage: Stage, changed: list[str] | None) -> str | None:
    """Names those of the changed files that the stage covers, if there are any."""
    if changed is None:
        return "unknown, because this clone lacks the commit"

    files = [file for file in changed if table.is_covered(file, stage)]
    if not files:
        return None
    return files[0] if len(files) == 1 else f"{files[0]} and {len(files) - 1} more"

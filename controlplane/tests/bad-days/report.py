"""Formats results: a row for each trial, its details, and the table of the manual."""

import math
from collections import Counter

from result import Result
from trial import Proxy, Settings
from verdict import Verdict
from workload import Protocol

ROW = "{:16}{:11}{:8}{:9}{:>6}{:>7}{:>5}{:>5}{:>7}{:>7}{:>6}{:>6}{:>7}  {:32}{}"
COLUMNS = "scenario protocol proxy settings calls failed POST slow p99/ms healed runs twice lag/ms named verdict"
HEADING = ROW.format(*COLUMNS.split())


def row(result: Result, verdict: Verdict | None) -> str:
    failed = result.failed()
    healed = result.healed()
    text = ROW.format(
        *result.trial.labels,
        len(result.calls),
        len(failed),
        sum(call.is_post for call in failed),
        len(result.slow()),
        round(1000 * result.p99()),
        "never" if math.isinf(healed) else f"{healed} s",
        f"{result.runs / len(result.calls):.2f}",
        result.twice,
        round(1000 * result.lag),
        ",".join(result.named) or "-",
        verdict or "-",
    )

    if result.failed_before:
        text += f" ({result.failed_before} calls failed before the fault)"
    return text


def details(result: Result) -> str:
    answers = Counter(call.answer for call in result.calls).most_common()
    lines = [
        row(result, None),
        f"sick: {result.sick}, answers: {answers}",
        f"failed per second: {result.per_second(result.failed())}",
        f"slow per second: {result.per_second(result.slow())}",
        *(f"$ weft {command}\n{text}" for command, text in result.said.items()),
    ]
    return "\n".join(lines) + "\n"


def markdown(results: list[Result], chosen: list[Settings]) -> str:
    """The failed calls of each proxy, with a row for each scenario, protocol and choice of settings."""
    rows: dict[str, dict[Proxy, Result]] = {}
    for result in results:
        trial = result.trial
        for settings in [trial.settings] if trial.settings else chosen:
            label = trial.scenario.text
            if trial.protocol != Protocol.HTTP:
                label += f" (`{trial.protocol}`)"
            if settings != Settings.DEFAULT:
                label += f" (`{settings}`)"
            rows.setdefault(label, {})[trial.proxy] = result

    lines = ["| scenario | calls | built-in | Envoy | HAProxy |", "|---|---:|---:|---:|---:|"]
    for label, by_proxy in rows.items():
        calls = max(len(result.calls) for result in by_proxy.values())
        cells = [f"{len(by_proxy[proxy].failed()):,}" if proxy in by_proxy else "" for proxy in Proxy]
        lines.append(f"| {label} | {calls:,} | {' | '.join(cells)} |")

    return "\n".join(lines)

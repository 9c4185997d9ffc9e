"""Judges a result by the goal of its scenario. `peer` is HAProxy's result in the same scenario and protocol."""

from collections.abc import Iterator
from dataclasses import dataclass

from result import Result
from trial import Failures, Goal, Proxy
from workload import Protocol

MAX_LAG = 0.15
FAILED_PERCENT = {Proxy.BUILTIN: 1, Proxy.ENVOY: 3}
OVERLOAD_FACTOR = 1.5
GREEDY_PERCENT = 5
GREEDY_GRACE = 3  # seconds
MAINTENANCE_GRACE = 3
SHARE_WINDOW = 10  # the last seconds, in which a recovered instance must get at least half of an even share
NAMING_COMMANDS = ("status", "troubleshoot", "stat")


@dataclass(frozen=True)
class Verdict:
    misses: list[str]
    caveats: list[str]

    def __str__(self) -> str:
        text = "FAILED: " + "; ".join(self.misses) if self.misses else "ok"
        return text + "".join(f" ({caveat})" for caveat in self.caveats)


def allowed_failures(rule: Failures, result: Result, peer: Result | None) -> int | None:
    match rule:
        case Failures.NONE:
            return 0
        case Failures.FEW:
            share = len(result.calls) * FAILED_PERCENT[result.trial.proxy] // 100
            return max(share, len(peer.failed())) if peer else share
        case Failures.NEAR_HAPROXY if peer:
            return int(OVERLOAD_FACTOR * len(peer.failed()))
        case _:
            return None


def check_failures(rule: Failures, result: Result, peer: Result | None) -> Iterator[str]:
    failed = len(result.failed())
    if rule == Failures.NONE:
        failed += result.failed_before

    allowed = allowed_failures(rule, result, peer)
    if allowed is not None and failed > allowed:
        yield f"{failed} calls failed, {allowed} may"

    if rule == Failures.FEW_AFTER_START:
        later = result.since(GREEDY_GRACE)
        lost = sum(call.has_failed for call in later)
        if lost and 100 * lost >= GREEDY_PERCENT * len(later):
            yield f"{lost} of {len(later)} calls failed after {GREEDY_GRACE} s"


def check_delivery(result: Result) -> Iterator[str]:
    if result.twice:
        yield f"{result.twice} calls ran twice"
    if result.moved_users():
        yield f"{result.moved_users()} users changed their instance"


def check_sick_instance(goal: Goal, result: Result) -> Iterator[str]:
    silent = [command for command in NAMING_COMMANDS if command not in result.named]
    if goal.names_sick and silent:
        yield f"not named by {', '.join(silent)}"

    if goal.loses_share and any(call.answer in result.sick for call in result.since(MAINTENANCE_GRACE)):
        yield f"the instance still answers after {MAINTENANCE_GRACE} s"

    if goal.regains_share:
        scenario = result.trial.scenario
        last = result.since(scenario.load.seconds - SHARE_WINDOW)
        served = sum(call.answer in result.sick for call in last)
        if served < len(last) / scenario.instances / 2:
            yield f"the recovered instance got {served} of the last {len(last)} calls"


def judge(result: Result, peer: Result | None) -> Verdict | None:
    """Returns None for a trial that is only measured."""
    trial = result.trial
    goal = trial.scenario.goal
    if goal is None or trial.proxy == Proxy.HAPROXY:
        return None
    if goal.needs_statuses and trial.protocol == Protocol.TCP:
        return None

    is_noisy = result.lag > MAX_LAG
    misses = [*check_failures(goal.failures, result, peer), *check_delivery(result)]
    if goal.heals_by is not None and result.healed(counts_slow=not is_noisy) > goal.heals_by:
        misses.append(f"not healed by second {goal.heals_by}")
    if not is_noisy:
        misses += check_sick_instance(goal, result)

    caveats = []
    if is_noisy:
        caveats.append("lag: failed calls only")
    if peer is None and trial.scenario.has_peer and goal.failures in (Failures.FEW, Failures.NEAR_HAPROXY):
        caveats.append("without HAProxy's count")

    return Verdict(misses, caveats)

"""What a trial has observed, and the figures that follow from it."""

import math
from collections import Counter
from dataclasses import dataclass

from trial import Trial
from workload import Call

SLOW_CALLS_OF_A_BAD_SECOND = 5
QUIET_END = 3  # A trial has healed only if it ends with so many good seconds.


@dataclass(frozen=True)
class Result:
    trial: Trial
    calls: list[Call]
    failed_before: int  # during the warm-up; such a trial is suspect
    runs: int
    twice: int
    lag: float
    sick: tuple[str, ...]
    said: dict[str, str]  # the output of each command
    named: list[str]  # the commands that name a sick machine

    def since(self, second: float) -> list[Call]:
        return [call for call in self.calls if call.at >= second]

    def counted(self) -> list[Call]:
        """A fault also hits the calls that began just before it."""
        return self.calls if self.trial.scenario.is_good_day else self.since(-1)

    def failed(self) -> list[Call]:
        return [call for call in self.counted() if call.has_failed]

    def slow(self) -> list[Call]:
        return [call for call in self.counted() if call.is_good and call.took > self.trial.scenario.slow]

    def p99(self) -> float:
        times = sorted(call.took for call in self.calls)
        return times[len(times) * 99 // 100]

    def per_second(self, calls: list[Call]) -> list[int]:
        counts = Counter(int(call.at) for call in calls)
        return [counts[second] for second in range(self.trial.scenario.load.seconds)]

    def healed(self, counts_slow: bool = True) -> float:
        """The end of the last bad second, or infinity if the trial has not healed."""
        failed = self.per_second(self.failed())
        slow = self.per_second(self.slow() if counts_slow else [])
        ends = [second + 1 for second in range(len(failed)) if failed[second] or slow[second] >= SLOW_CALLS_OF_A_BAD_SECOND]
        if not ends:
            return 0

        return math.inf if ends[-1] > len(failed) - QUIET_END else ends[-1]

    def moved_users(self) -> int:
        """How many users got answers from more than one instance."""
        pairs = {(call.user, call.answer) for call in self.calls if call.user and call.is_good}
        instances = Counter(user for user, _ in pairs)
        return sum(count > 1 for count in instances.values())

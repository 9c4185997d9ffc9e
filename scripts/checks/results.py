"""The folder of a tier in $WEFT_CACHE: a log for each stage, and results.jsonl with a line for each finished stage."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True)
class Result:
    stage: str
    command: str
    commit: str
    passed: bool
    seconds: int

    def row(self) -> str:
        return f"{self.stage:17} {'passed' if self.passed else 'FAILED':7} {clock(self.seconds)}"


def clock(seconds: int) -> str:
    return f"{seconds // 60:3} min {seconds % 60:02} s"


class Results:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.file = folder / "results.jsonl"

    def log(self, stage: str) -> Path:
        return self.folder / f"{stage}.log"

    def read(self) -> list[Result]:
        """All results, the oldest first."""
        if not self.file.exists():
            return []
        return [Result(**json.loads(line)) for line in self.file.read_text().splitlines()]

    def add(self, result: Result) -> None:
        with self.file.open("a") as file:
            file.write(json.dumps(asdict(result)) + "\n")

    def keep_only(self, stages: list[str]) -> None:
        kept = [result for result in self.read() if result.stage in stages]
        self.file.unlink(missing_ok=True)
        for result in kept:
            self.add(result)

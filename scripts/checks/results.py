"""The folder of a tier in $WEFT_CACHE: a log for each stage, and results.jsonl with a line for each finished stage."""

import json
import sys
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True)
class Result:
    stage: str
    command: str
    commit: str
    passed: bool
    seconds: int

    def row(self, head: str) -> str:
        """A line of the table. It names the commit unless that is `head`."""
        commit = "" if self.commit == head else f"  at {self.commit:.9}"
        return f"{self.stage:17} {'passed' if self.passed else 'FAILED':7} {clock(self.seconds)}{commit}"


def clock(seconds: int) -> str:
    return f"{seconds // 60:3} min {seconds % 60:02} s"


class Results:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.file = folder / "results.jsonl"

    def log(self, stage: str) -> Path:
        return self.folder / f"{stage}.log"

    def read(self) -> list[Result]:
        """All results, the oldest first. A full disk or a power failure can damage a line, which is then skipped."""
        results = []
        for number, line in enumerate(self.text().splitlines(), 1):
            try:
                results.append(Result(**json.loads(line)))
            except (TypeError, ValueError):
                print(f"{self.file}: skipping line {number}, which is not a result", file=sys.stderr)
        return results

    def text(self) -> str:
        return self.file.read_text(errors="replace") if self.file.exists() else ""

    def add(self, result: Result) -> None:
        text = self.text()
        missing_line_end = "\n" if text and not text.endswith("\n") else ""
        with self.file.open("a") as file:
            file.write(missing_line_end + json.dumps(asdict(result)) + "\n")

    def replace(self, results: list[Result]) -> None:
        self.file.unlink(missing_ok=True)
        for result in results:
            self.add(result)

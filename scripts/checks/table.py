"""Reads .ci/checks.toml, whose head explains the fields."""

import tomllib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path, PurePosixPath
from typing import Any

TABLE = Path(".ci/checks.toml")


class UsageError(Exception):
    """A mistake in the table or in the arguments."""


class Tier(StrEnum):
    CI = "ci"
    NIGHTLY = "nightly"
    SOAK = "soak"
    GATE = "gate"


class Lane(StrEnum):
    FIRST = "first"
    SUITE = "suite"
    TESTS = "tests"
    CLUSTER = "cluster"
    SPARE = "spare"
    ALONE = "alone"


@dataclass(frozen=True)
class Stage:
    """A stage in the form that one tier runs."""

    name: str
    about: str
    command: str
    tiers: list[Tier]
    lane: Lane
    minutes: int
    is_estimate: bool
    covers: list[str]
    is_required: bool

    def duration(self) -> str:
        return f"{'~' if self.is_estimate else ''}{self.minutes} min"


@dataclass(frozen=True)
class Table:
    # Each tier has a form of every stage, because `STAGES=` may choose those of other tiers.
    forms: dict[Tier, dict[str, Stage]]
    specific_paths: list[str]
    gate_keeps: list[str]

    def stages(self, tier: Tier) -> list[Stage]:
        return [stage for stage in self.forms[tier].values() if tier in stage.tiers]

    def named(self, tier: Tier, names: list[str]) -> list[Stage]:
        forms = self.forms[tier]
        for name in names:
            if name not in forms:
                raise UsageError(f"{name}: expected one of {' '.join(sorted(forms))}")
        return [forms[name] for name in dict.fromkeys(names)]

    def is_covered(self, file: str, stage: Stage) -> bool:
        """Whether a change to this file can change the result of the stage."""
        return is_below(file, stage.covers) or not is_below(file, self.specific_paths)


def is_below(file: str, paths: Iterable[str]) -> bool:
    return any(PurePosixPath(file).is_relative_to(path) for path in paths)


def expected_minutes(stages: list[Stage]) -> int:
    """The duration of a run, if stages that overlap do not slow each other down."""
    lanes = {lane: sum(stage.minutes for stage in stages if stage.lane == lane) for lane in Lane}
    tests = lanes[Lane.SUITE] + max(lanes[Lane.TESTS], lanes[Lane.CLUSTER])
    return lanes[Lane.FIRST] + max(tests, lanes[Lane.SPARE]) + lanes[Lane.ALONE]


@dataclass(frozen=True)
class Kind:
    """What the value of a field must be."""

    description: str
    holds: Callable[[Any], bool]


TEXT = Kind("a text that is not empty", lambda value: isinstance(value, str) and value.strip() != "")
TEXTS = Kind("a list of texts", lambda value: isinstance(value, list) and all(map(TEXT.holds, value)))
MINUTES = Kind("a whole number above 0", lambda value: type(value) is int and value > 0)
TABLES = Kind("a table", lambda value: isinstance(value, dict))

TABLE_FIELDS = {"specific_paths": TEXTS, "gate_keeps": TEXTS, "stage": TABLES}
STAGE_FIELDS = {
    "about": TEXT,
    "run": TEXT,
    "tiers": Kind("a list of one or more tiers", lambda value: TEXTS.holds(value) and value != []),
    "lane": TEXT,
    "minutes": MINUTES,
    "estimate": MINUTES,
    "covers": TEXTS,
    "required": Kind("true or false", lambda value: isinstance(value, bool)),
}


def check_fields(owner: str, fields: Any, kinds: dict[str, Kind]) -> None:
    if not TABLES.holds(fields):
        raise UsageError(f"{TABLE}: {owner} must be a table")
    if unexpected := [name for name in fields if name not in kinds]:
        raise UsageError(f"{TABLE}: {owner} has unexpected fields: {', '.join(unexpected)}")

    for name, value in fields.items():
        if not kinds[name].holds(value):
            raise UsageError(f"{TABLE}: in {owner}, {name} must be {kinds[name].description}")


def read_table() -> Table:
    try:
        document = tomllib.loads(TABLE.read_text(encoding="utf-8-sig"))
    except (OSError, ValueError) as error:
        raise UsageError(f"{TABLE}: {error}") from None

    check_fields("the file", document, TABLE_FIELDS)
    if missing := [name for name in TABLE_FIELDS if name not in document]:
        raise UsageError(f"{TABLE}: the file lacks {', '.join(missing)}")

    forms = {tier: {name: read_stage(name, row, tier) for name, row in document["stage"].items()} for tier in Tier}
    table = Table(forms, document["specific_paths"], document["gate_keeps"])

    # A misspelt path would let the gate keep a result after a change.
    covered = {path for stages in forms.values() for stage in stages.values() for path in stage.covers}
    for path in sorted(covered.union(table.specific_paths)):
        if Path(path).is_absolute() or not Path(path).exists():
            raise UsageError(f"{TABLE}: the path {path} does not exist in the clone")
    return table


def read_stage(name: str, row: dict[str, Any], tier: Tier) -> Stage:
    check_fields(f"the stage {name}", row, STAGE_FIELDS | {word.value: TABLES for word in Tier})
    replaced = row.get(tier, {})
    check_fields(f"the stage {name}.{tier}", replaced, STAGE_FIELDS)

    fields = {key: value for key, value in row.items() if key not in list(Tier)}
    if "minutes" in replaced or "estimate" in replaced:
        fields.pop("minutes", None)
        fields.pop("estimate", None)
    fields.update(replaced)

    is_estimate = "estimate" in fields
    try:
        stage = Stage(
            name=name,
            about=fields.pop("about"),
            command=fields.pop("run"),
            tiers=[Tier(word) for word in fields.pop("tiers")],
            lane=Lane(fields.pop("lane")),
            minutes=fields.pop("estimate" if is_estimate else "minutes"),
            is_estimate=is_estimate,
            covers=fields.pop("covers"),
            is_required=fields.pop("required", False),
        )
    except KeyError as missing:
        raise UsageError(f"{TABLE}: the stage {name} lacks the field {missing}") from None
    except ValueError as error:
        raise UsageError(f"{TABLE}: in the stage {name}, {error}") from None
    if "minutes" in fields:
        raise UsageError(f"{TABLE}: the stage {name} has both minutes and an estimate")
    return stage

"""The table of stages in docs/development/checks.md."""

from dataclasses import replace
from pathlib import Path

from table import Stage, Table, Tier, UsageError, expected_minutes

PAGE = Path("docs/development/checks.md")
BEGIN = "<!-- begin: scripts/checks/main.py docs writes these tables from .ci/checks.toml -->\n"
END = "<!-- end -->\n"


def updated_page(table: Table) -> str:
    before, _, rest = PAGE.read_text().partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise UsageError(f"{PAGE} needs these two lines around its tables:\n{BEGIN}{END}")

    lines = ["| tier | stages | duration |", "|---|---|---|"]
    for tier in Tier:
        stages = table.stages(tier)
        lines.append(f"| {tier} | {len(stages)} | ~{expected_minutes(stages)} min |")

    lines += ["", "| stage | tiers | duration | command | content |", "|---|---|---|---|---|"]
    for name in table.forms[Tier.CI]:
        lines += rows(table, name)
    return before + BEGIN + "\n" + "\n".join(lines) + "\n\n" + END + after


def rows(table: Table, name: str) -> list[str]:
    """A row for each different form of a stage."""
    forms: list[Stage] = []
    for tier in table.forms[Tier.CI][name].tiers:
        stage = table.forms[tier][name]
        same = next((form for form in forms if (form.command, form.minutes) == (stage.command, stage.minutes)), None)
        if same:
            same.tiers.append(tier)
        else:
            forms.append(replace(stage, tiers=[tier]))

    lines = []
    for form in forms:
        is_first = form is forms[0]
        cells = [
            f"`{name}`" if is_first else "",
            ", ".join(form.tiers),
            form.duration(),
            "`" + form.command.replace("|", r"\|") + "`",
            form.about if is_first or form.about != forms[0].about else "",
        ]
        lines.append(f"| {' | '.join(cells)} |")
    return lines

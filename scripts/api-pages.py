#!/usr/bin/env python3
"""Adds the API reference to a copy of the manual: a page for each area of the API, and one for config entries.

usage: api-pages.py BOOK < openapi.json
"""
import json
import re
import sys
from pathlib import Path
from typing import Any

Object = dict[str, Any]


class Reference:
    def __init__(self, document: Object) -> None:
        self.schemas: Object = document["components"]["schemas"]
        self.areas: dict[str, list[tuple[str, Object]]] = {}
        for path, operations in sorted(document["paths"].items()):
            for method, operation in operations.items():
                self.areas.setdefault(operation["tags"][0], []).append((f"{method.upper()} {path}", operation))

        # A schema is described on the first page that needs it.
        self.homes: dict[str, str] = {}
        self.claim("policy", self.schemas["PolicyDocument"])
        for area, listed in self.areas.items():
            self.claim(area, listed)

    def claim(self, page: str, value: object) -> None:
        for name in re.findall(r"#/components/schemas/(\w+)", json.dumps(value)):
            if name not in self.homes:
                self.homes[name] = page
                self.claim(page, self.schemas[name])

    def pages(self) -> dict[str, tuple[str, list[str]]]:
        """The title and the lines of each page, by its name."""
        kinds = self.schemas["PolicyDocument"]["discriminator"]["mapping"]
        pages = {"policy": ("Config entries", [f"- `{kind}`: {self.type_of({'$ref': to})}" for kind, to in kinds.items()])}
        for area, operations in self.areas.items():
            index = [[f"[`{title}`](#{operation['operationId']})", prose(operation["summary"])] for title, operation in operations]
            lines = table(["operation", "what it does"], index)
            for title, operation in operations:
                lines += self.operation(title, operation)
            pages[area] = (f"/v1/{area}", lines)

        for name, page in self.homes.items():
            pages[page][1].extend(self.schema(name))
        return pages

    def operation(self, title: str, operation: Object) -> list[str]:
        lines = ["", f"## `{title}` {{#{operation['operationId']}}}", ""]
        lines += [f"{prose(operation['summary'])}. Permission: {operation['x-weft-access'] or 'none'}."]
        if "requestBody" in operation:
            lines += ["", f"Body: {self.content(operation['requestBody'])}."]

        parameters = [self.row(each["name"], each["schema"] | each, each["required"]) for each in operation["parameters"]]
        responses = [[status, self.content(each), prose(each["description"])] for status, each in operation["responses"].items()]
        return lines + table(["parameter", "type", "meaning"], parameters) + table(["status", "body", "meaning"], responses)

    def content(self, message: Object) -> str:
        forms = []
        for content_type, form in message.get("content", {}).items():
            if "x-oai-itemSchema" in form:
                forms.append(f"lines of {self.type_of(form['x-oai-itemSchema'])}")
            else:
                forms.append(self.type_of(form["schema"]) if "$ref" in form["schema"] else f"`{content_type}`")
        return " or ".join(forms)

    def schema(self, name: str) -> list[str]:
        schema = self.schemas[name]
        lines = ["", f"## {name}", "", prose(schema["description"])]
        if "properties" not in schema:
            return [*lines, "", f"Type: {self.type_of(schema)}."]
        rows = [self.row(key, field, key in schema.get("required", [])) for key, field in schema["properties"].items()]
        return lines + table(["field", "type", "meaning"], rows)

    def row(self, name: str, field: Object, is_required: bool) -> list[str]:
        inner = field.get("items") or field.get("anyOf", [field])[0]
        meaning = field.get("description") or (self.schemas[target(inner)]["description"] if "$ref" in inner else "")
        if "default" in field:
            meaning += f" Default: `{json.dumps(field['default'])}`."
        notes = (", required" if is_required else "") + (", read-only" if field.get("readOnly") else "")
        return [f"`{name}`", self.type_of(field) + notes, prose(meaning)]

    def type_of(self, schema: Object) -> str:
        if "$ref" in schema:
            name = target(schema)
            return f"[{name}]({self.homes[name]}.md#{name.lower()})"
        if "enum" in schema:
            return ", ".join(f"`{json.dumps(value)}`" for value in schema["enum"])
        if choices := schema.get("anyOf") or schema.get("oneOf"):
            return " or ".join(map(self.type_of, choices))

        kind = schema.get("type", "any")
        if isinstance(kind, list):
            return " or ".join(self.type_of(schema | {"type": each}) for each in kind)
        if kind == "array":
            return f"list of {self.type_of(schema['items'])}"
        if kind == "object" and isinstance(schema.get("additionalProperties"), dict):
            return f"map of {self.type_of(schema['additionalProperties'])}"
        return str(kind)


def target(reference: Object) -> str:
    return str(reference["$ref"]).rsplit("/", 1)[-1]


def prose(text: str) -> str:
    """Escapes what Markdown would take for a tag or for the end of a cell."""
    return re.sub(r"(`[^`]*`)|<", lambda found: found[1] or "&lt;", text).replace("|", "\\|")


def table(head: list[str], rows: list[list[str]]) -> list[str]:
    return ["", *(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows])]


def main() -> None:
    book = Path(sys.argv[1])
    (book / "reference/api").mkdir()
    links = []
    for name, (title, lines) in Reference(json.load(sys.stdin)).pages().items():
        (book / f"reference/api/{name}.md").write_text("\n".join([f"# {title}", "", *lines, ""]), "utf-8")
        links.append(f"- [{title}](api/{name}.md)\n")

    with (book / "reference/api.md").open("a") as parent:
        parent.write("\n## Operations and schemas\n\n" + "".join(links))
    summary = book / "SUMMARY.md"
    before, after = summary.read_text("utf-8").split("(reference/api.md)\n")
    children = "".join("    " + link.replace("](", "](reference/") for link in links)
    summary.write_text(f"{before}(reference/api.md)\n{children}{after}", "utf-8")


main()

"""Draws config entries of every kind, and checks that no generated client changes one by reading and writing it back.

The draws start from the entries of changes.table, which set nearly every field, and change random fields as far as the
server accepts that. Each entry must also satisfy the schema for editors, which knows no other fields than the clients.
"""
import copy
import itertools
import json
import os
import random
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import httpx
from jsonschema import Draft7Validator

Object = dict[str, Any]

ADDRESS = os.environ["CONSUL_HTTP_ADDR"]
API = httpx.Client(base_url=f"{ADDRESS}/v1", headers={"X-Consul-Token": os.environ["CONSUL_HTTP_TOKEN"]}, timeout=60)
SCHEMAS = json.loads(Path("openapi.json").read_text())["components"]["schemas"]
KINDS = SCHEMAS["ConfigEntry"]["discriminator"]["mapping"]
EDITOR = Draft7Validator(json.loads(Path("policy.json").read_text()))
CLIENTS = {"Python": [sys.executable, "write_back.py"], "TypeScript": ["node", "write_back.mjs"], "Go": ["./write_back"]}
CERTIFICATE = next(Path.cwd().glob("dc1-server-*-0.pem"))

# The server opens what these fields name, so they are not drawn.
FIXED = {"URI": f"{ADDRESS}/keys", "Filename": str(CERTIFICATE)}
VALUES = {
    "string": ["", "a", "next", "default", "shop", "/a", "x-a", "GET", "a.test", 'ü "<\\'],
    "integer": [0, 1, 2, 99, 503, 65535, 2**32 - 1],
    "number": [0, 0.01, 1.5, 33.33, 99.999999999, 100],
    "boolean": [False, True],
}


def first_entries(table: Path) -> Iterator[tuple[bool, Object]]:
    """The entries from which the draws start, each with whether later ones need it."""
    text = table.read_text().replace("\n ", " ").replace("http://127.0.0.1:9/", FIXED["URI"]).replace("$FILE", str(CERTIFICATE))
    for name, file in ("CERTIFICATE", CERTIFICATE), ("KEY", CERTIFICATE.with_stem(f"{CERTIFICATE.stem}-key")):
        text = text.replace(f'"${name}"', json.dumps(file.read_text()))
    ports = itertools.count(20000)
    text = re.sub(r'"\$\w+"', lambda _: str(next(ports)), text)
    for word, entry in re.findall(r"^(\w+) (\{.*)", text, re.MULTILINE):
        yield word == "base", json.loads(entry)

    until = f"{datetime.now(UTC) + timedelta(hours=1):%FT%TZ}"
    remote = {"URI": FIXED["URI"], "CacheDuration": "90s", "RetryPolicy": {"RetryPolicyBackOff": {"BaseInterval": "2s"}}}
    for entry in 3 * [
        {"Kind": "grant", "Name": "api.job", "From": "job", "To": "api", "Until": until, "Reason": "a test"},
        {"Kind": "invariant", "Name": "closed", "Never": [{"From": "job", "To": "vault"}]},
        {"Kind": "canary", "Name": "cart", "From": "cart-v1", "To": "cart-v2", "MaxErrorRate": 0},
        {"Kind": "jwt-provider", "Name": "remote", "JSONWebKeySet": {"Remote": remote}},
        {"Kind": "service-intentions", "Name": "db", "Namespace": "shop", "Sources": [{"Name": "web", "Namespace": "default", "Action": "deny"}]},
    ]:
        yield False, entry


def resolved(schema: Object) -> Object:
    if schema.get("anyOf", [{}])[-1].get("type") == "null":
        return resolved(schema["anyOf"][0])
    return SCHEMAS[schema["$ref"].rsplit("/")[-1]] if "$ref" in schema else schema


def changed(value: Any, schema: Object) -> Any:
    """The value with one random change somewhere inside it."""
    schema = resolved(schema)
    if "properties" in schema:
        value = value or {}
        keys = [key for key, field in schema["properties"].items() if key != "Kind" and not field.get("readOnly")]
        key = random.choices(keys, [4 if isinstance(value.get(key), dict | list) else 1 for key in keys])[0]
        return value | {key: FIXED.get(key) or changed(value.get(key), schema["properties"][key])}
    if "items" in schema:
        items = copy.copy(value or [None])
        position = random.randrange(len(items))
        items[position] = changed(items[position], schema["items"])
        return items if random.random() < 0.9 else []
    if isinstance(schema.get("additionalProperties"), dict):
        value = value or {}
        key = random.choice([*value, "a"])
        return value | {key: changed(value.get(key), schema["additionalProperties"])}

    if schema is SCHEMAS["Duration"]:
        return random.choice(["0s", "1500ms", "1h2m3s", "-1s", 2_000_000_001])
    return random.choice(schema.get("enum") or VALUES.get(str(schema.get("type")), [{"a": [0, "", None, 1.5]}]))


def identity(entry: Object) -> tuple[str, str, str]:
    return entry["Kind"], entry["Name"], entry.get("Namespace", "")


def url(entry: Object) -> str:
    return "config/{}/{}?ns={}".format(*identity(entry))


def read(entry: Object) -> Object:
    stored = API.get(url(entry)).raise_for_status().json()
    EDITOR.validate(stored)
    return {key: value for key, value in stored.items() if key not in ("ModifyIndex", "Status")}


def check_round_trips(entry: Object, clients: dict[str, subprocess.Popen[str]]) -> None:
    before = read(entry)
    for language, client in clients.items():
        # The leader's own write of a canary's progress fails a compare-and-set.
        for _ in range(3):
            print(json.dumps(identity(entry)), file=client.stdin, flush=True)
            answer = client.stdout.readline().strip()
            if answer != "false":
                break
        assert answer == "true", f"{language} cannot write back {before}: {answer}"
        after = read(entry)
        assert after == before, f"{language} has changed\n{before}\ninto\n{after}"


def check_editor_schema() -> None:
    Draft7Validator.check_schema(EDITOR.schema)
    EDITOR.validate([
        {"kind": "service-defaults", "name": "api", "rate_limits": {"instance_level": {"requests_per_second": 5}}},
        {"Kind": "default-policy", "DefaultPolicy": "deny"},
    ])
    EDITOR.validate(None)
    assert len(list(EDITOR.iter_errors("text"))) == 1, "one mistake is reported for each kind"
    for mistake in [
        {"Name": "api"},
        {"kind": "service-default"},
        {"Kind": "service-intentions", "JTW": {}},
        {"kind": "service-intentions", "sources": [{"action": "permit"}]},
        {"Kind": "service-resolver", "ConnectTimeout": "5 seconds"},
    ]:
        assert not EDITOR.is_valid(mistake), mistake


def main() -> None:
    seed = int(os.environ.get("WEFT_SEED", random.randrange(2**32)))
    print(f"WEFT_SEED={seed}", flush=True)
    random.seed(seed)
    check_editor_schema()

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    clients = {language: subprocess.Popen(command, **pipes) for language, command in CLIENTS.items()}
    bases: dict[str, Object] = {}
    counts: Counter[str] = Counter()
    for is_base, first in first_entries(Path(sys.argv[1])):
        entry = bases.get(url(first), {}) | first
        written = API.put("config", json=entry)
        assert written.is_success, f"{entry}: {written.text}"
        check_round_trips(entry, clients)
        if is_base:
            bases[url(entry)] = entry
            continue

        for _ in range(int(os.environ.get("DRAWS", "20"))):
            drawn = changed(entry, {"$ref": KINDS[entry["Kind"]]})
            if identity(drawn) == identity(entry) and API.put("config", json=drawn).is_success:
                entry = drawn
                check_round_trips(entry, clients)
                counts[entry["Kind"]] += 1
        counts[entry["Kind"]] += 1

        base = bases.get(url(entry))
        (API.put("config", json=base) if base else API.delete(url(entry))).raise_for_status()

    assert set(KINDS) - set(counts) == {"bound-api-gateway"}, f"a kind has no entry: {counts}"
    print(f"{counts.total()} entries of {len(counts)} kinds are unchanged by {', '.join(clients)}")


main()

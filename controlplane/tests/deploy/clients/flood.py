"""Floods three servers of `weft init` with one token, while another changes an intention: flood.py WEFT

Each change must reach a real sidecar within a second, and the servers must keep their leader."""

import http.client
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

WEFT = sys.argv[1]
SUBNET = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}"
SERVERS = [f"{SUBNET}.{host}" for host in (1, 2, 3)]
CONNECTIONS = 32
SECONDS = 10
APPLICATION_PORT = 19001
UPSTREAM_PORT = 19002


def ask(token: str, method: str, path: str, body: object = None) -> Any:
    with closing(http.client.HTTPConnection(SERVERS[0], 8500, timeout=20)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), {"X-Consul-Token": token})
        response = connection.getresponse()
        text = response.read()
    if response.status != 200:
        raise OSError(f"{method} {path}: {response.status} {text!r}")
    return json.loads(text or "null")


def until(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with suppress(OSError):
            if is_done():
                return
        time.sleep(0.2)
    sys.exit(f"{what}: not within a minute")


def start(stack: ExitStack, work: Path, *arguments: str) -> int:
    log = stack.enter_context((work / "log").open("ab"))
    environment = {"HOME": str(work), "PATH": os.environ["PATH"]}
    process = stack.enter_context(subprocess.Popen([WEFT, *arguments], stdout=log, stderr=log, env=environment))
    stack.callback(process.kill)
    return process.pid


def greet(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as caller, suppress(OSError):
            caller.sendall(b"!")


def can_call() -> bool:
    with suppress(ConnectionError), socket.create_connection((SERVERS[0], UPSTREAM_PORT), timeout=5) as connection:
        return connection.recv(1) == b"!"
    return False


def intend(token: str, action: str) -> None:
    ask(token, "PUT", "/v1/connect/intentions/exact?source=web&destination=db&enforced=10s", {"Action": action})


def start_services(stack: ExitStack, work: Path, token: str) -> None:
    host = SERVERS[0]
    threading.Thread(target=greet, args=[socket.create_server((host, APPLICATION_PORT))], daemon=True).start()

    upstream = {"DestinationName": "db", "LocalBindAddress": host, "LocalBindPort": UPSTREAM_PORT}
    for admin_port, (name, upstreams) in enumerate([("db", []), ("web", [upstream])], 19003):
        ask(token, "PUT", "/v1/config", {"Kind": "service-defaults", "Name": name, "Protocol": "tcp"})
        sidecar = {"SidecarService": {"Proxy": {"LocalServiceAddress": host, "Upstreams": upstreams}}}
        service = {"Name": name, "Address": host, "Port": APPLICATION_PORT, "Connect": sidecar}
        ask(token, "PUT", "/v1/agent/service/register", service)
        addresses = [f"--http-addr={host}:8500", f"--grpc-addr={host}:8502", f"--admin-bind={host}:{admin_port}"]
        start(stack, work, "connect", "proxy", f"--sidecar-for={name}", f"--token={token}", *addresses)

    ask(token, "PUT", "/v1/connect/intentions/exact?source=web&destination=db", {"Action": "allow"})
    until("the first call", can_call)


def flood(server: str, token: str, value: bytes, deadline: float) -> Counter[int]:
    """Writes new keys as fast as the server answers, and ignores Retry-After."""
    statuses: Counter[int] = Counter()
    with closing(http.client.HTTPConnection(server, 8500, timeout=20)) as connection:
        while time.monotonic() < deadline:
            connection.request("PUT", f"/v1/kv/flood/{random.getrandbits(64)}", value, {"X-Consul-Token": token})
            response = connection.getresponse()
            response.read()
            statuses[response.status] += 1
    return statuses


def measure(root: str, flooder: str, value_bytes: int) -> None:
    leader = ask(root, "GET", "/v1/status/leader").split(":")[0]
    deadline = time.monotonic() + SECONDS
    times = []
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        floods = [pool.submit(flood, leader, flooder, os.urandom(value_bytes), deadline) for _ in range(CONNECTIONS)]
        while time.monotonic() < deadline:
            for action in ("deny", "allow"):
                begun = time.monotonic()
                intend(root, action)
                assert can_call() == (action == "allow"), f"the sidecar does not {action} the call"
                times.append(time.monotonic() - begun)
                time.sleep(0.1)

    statuses = sum((each.result() for each in floods), Counter[int]())
    print(f"values of {value_bytes} bytes: {dict(statuses)}; slowest of {len(times)} intentions: {max(times):.3f} s")
    assert set(statuses) - {429} == {200}, "expected only accepted and limited writes"
    assert max(times) < 1


def main(stack: ExitStack) -> None:
    work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    config = f"--config-dir={work}/config"
    init = [WEFT, "init", config, f"--data-dir={work}/data", f"--servers={','.join(SERVERS)}"]
    subprocess.run(init, check=True, stdout=subprocess.DEVNULL)
    root = (work / "config/management.token").read_text().strip()

    pids = []
    for number, host in enumerate(SERVERS):
        own = [f"--node=n{number}", f"--bind={host}", f"--client={host}", f"--data-dir={work}/n{number}"]
        pids.append(start(stack, work, "agent", config, *own))
    until("three servers", lambda: len(ask(root, "GET", "/v1/health/service/consul?passing")) == 3)
    start_services(stack, work, root)

    ask(root, "PUT", "/v1/acl/policy", {"Name": "flood", "Rules": 'key_prefix "flood/" { policy = "write" }'})
    term = ask(root, "GET", "/v1/agent/self")["Stats"]["raft"]["term"]
    for value_bytes in (500_000, 100):
        flooder = ask(root, "PUT", "/v1/acl/token", {"Policies": [{"Name": "flood"}]})["SecretID"]
        measure(root, flooder, value_bytes)
    assert ask(root, "GET", "/v1/agent/self")["Stats"]["raft"]["term"] == term, "there was an election"

    memory = [int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) // 1024 for pid in pids]
    print(f"no election; the servers have {memory} MiB")


if __name__ == "__main__":
    with ExitStack() as cleanup:
        main(cleanup)

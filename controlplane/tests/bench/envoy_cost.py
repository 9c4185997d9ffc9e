#!/usr/bin/env python3
"""Counts the instructions that each part of weft's configuration costs a request through two Envoy sidecars.

Needs valgrind, haproxy and h2load. Everything runs in network and PID namespaces of its own. README.md explains the method.
"""

import argparse
import copy
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

AGENT = "http://127.0.0.1:8500/v1"
ADMIN = "127.0.0.1:19000"
APPLICATION_PORT = 9001
UPSTREAM_PORT = 5000
PUBLIC_PORT = 21000
REQUESTS = 320
TIMED_TURNS = 61
RBAC = "envoy.filters.http.rbac"
ROUTER = "envoy.filters.http.router"
ENVOY_FLAGS = ["--concurrency", "1", "--disable-hot-restart", "--log-level", "error"]


@dataclass
class Sidecar:
    """The static configuration of one side. All fields after `cluster` are parts of the listener."""

    bootstrap: Json
    listener: Json
    cluster: Json
    manager: Json
    host: Json


@dataclass
class Pair:
    caller: Sidecar
    callee: Sidecar
    identity: str

    def sides(self) -> list[Sidecar]:
        return [self.caller, self.callee]


def call(url: str, body: Json | None = None) -> bytes:
    """Sends a GET, or a PUT with a body, and retries while the server starts."""
    request = urllib.request.Request(url, json.dumps(body).encode(), method="PUT") if body else url
    deadline = time.monotonic() + 300
    while True:
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return bytes(response.read())
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def start_application() -> None:
    reply = "http-request return status 200 content-type text/plain string " + "x" * 1024
    lines = ["frontend api", "mode http", "timeout client 1h", f"bind 127.0.0.1:{APPLICATION_PORT}", reply, ""]
    Path("haproxy.cfg").write_text("\n".join(lines))
    subprocess.Popen(["haproxy", "-f", "haproxy.cfg"])


def configured_pair(options: argparse.Namespace) -> Pair:
    """The sidecars of `web` and `api`, as a real agent configures them."""
    agent = subprocess.Popen([options.weft, "agent", "--dev", "--log-level", "error"], stdout=subprocess.DEVNULL)
    defaults = {"Protocol": options.protocol, "HTTP2BetweenSidecars": options.http2_between}
    sources = [{"Name": "web", "Action": "allow"}, {"Name": "*", "Action": "deny"}]
    call(f"{AGENT}/config", {"Kind": "service-defaults", "Name": "api", **defaults})
    call(f"{AGENT}/config", {"Kind": "service-intentions", "Name": "api", "Sources": sources})

    to_api = {"DestinationName": "api", "LocalBindPort": UPSTREAM_PORT}
    for name, upstreams in ("api", []), ("web", [to_api]):
        connect = {"SidecarService": {"Proxy": {"Upstreams": upstreams}}}
        call(f"{AGENT}/agent/service/register", {"Name": name, "Port": APPLICATION_PORT, "Connect": connect})

    identity = json.loads(call(f"{AGENT}/agent/connect/ca/leaf/web"))["ServiceURI"]
    pair = Pair(static(dump(options, "web"), "OUTBOUND"), static(dump(options, "api"), "INBOUND"), identity)
    inline_secrets(pair.caller.cluster, "web")
    inline_secrets(pair.callee.listener["filter_chains"][0], "api")
    agent.terminate()
    agent.wait()
    return pair


def dump(options: argparse.Namespace, service: str) -> Json:
    command = [options.weft, "connect", "envoy", "--sidecar-for", service, "--admin-bind", ADMIN, "--bootstrap"]
    Path("sidecar.json").write_bytes(subprocess.check_output(command))
    envoy = subprocess.Popen([options.envoy, "-c", "sidecar.json", *ENVOY_FLAGS])
    call(f"http://{ADMIN}/ready")
    sections = json.loads(call(f"http://{ADMIN}/config_dump"))["configs"]
    envoy.kill()
    envoy.wait()
    return {key: value for section in sections for key, value in section.items()}


def static(dumped: Json, direction: str) -> Sidecar:
    """Puts the routes and the settings of filters into the listener that refers to them."""
    listeners = [entry["active_state"]["listener"] for entry in dumped["dynamic_listeners"]]
    listener = next(listener for listener in listeners if listener["traffic_direction"] == direction)
    manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
    routes = dumped["dynamic_route_configs"][0]["route_config"]
    host = routes["virtual_hosts"][0]
    clusters = [entry["cluster"] for entry in dumped["dynamic_active_clusters"]]
    cluster = next(cluster for cluster in clusters if cluster["name"] == host["routes"][0]["route"]["cluster"])

    for resource in listener, routes, cluster:
        del resource["@type"]
    del manager["rds"]
    manager["route_config"] = routes
    cluster.pop("eds_cluster_config", None)
    cluster["type"] = "STATIC"

    settings = {entry["ecds_filter"]["name"]: entry["ecds_filter"] for entry in dumped.get("ecds_filters", [])}
    for http_filter in manager["http_filters"]:
        if http_filter.pop("config_discovery", None):
            http_filter["typed_config"] = settings[http_filter["name"]]["typed_config"]
    return Sidecar(dumped["bootstrap"], listener, cluster, manager, host)


def inline_secrets(owner: Json, service: str) -> None:
    leaf = json.loads(call(f"{AGENT}/agent/connect/ca/leaf/{service}"))
    root = json.loads(call(f"{AGENT}/agent/connect/ca/roots"))["Roots"][0]["RootCert"]
    tls = owner["transport_socket"]["typed_config"]["common_tls_context"]

    del tls["tls_certificate_sds_secret_configs"]
    chain = {"inline_string": leaf["CertPEM"]}
    tls["tls_certificates"] = [{"certificate_chain": chain, "private_key": {"inline_string": leaf["PrivateKeyPEM"]}}]
    tls["validation_context"] = tls.pop("combined_validation_context")["default_validation_context"]
    tls["validation_context"]["trusted_ca"] = {"inline_string": root}


def keep(message: Json, *fields: str) -> None:
    for field in set(message) - set(fields):
        del message[field]


def without(*fields: str) -> Callable[[Pair], None]:
    """A step that removes fields from connection managers, clusters and the actions of routes."""

    def step(pair: Pair) -> None:
        for side in pair.sides():
            for message in side.manager, side.cluster, *(route["route"] for route in side.host["routes"]):
                for field in fields:
                    message.pop(field, None)

    return step


def without_unused_filters(pair: Pair) -> None:
    for side in pair.sides():
        filters = side.manager["http_filters"]
        side.manager["http_filters"] = [entry for entry in filters if entry["name"] in (RBAC, ROUTER)]
        side.host["routes"] = side.host["routes"][-1:]


def with_exact_identity(pair: Pair) -> None:
    caller = {"authenticated": {"principal_name": {"exact": pair.identity}}}
    policy = {"permissions": [{"any": True}], "principals": [caller]}
    pair.callee.host["typed_per_filter_config"][RBAC]["rbac"] = {"rules": {"policies": {"caller": policy}}}


def without_other_options(pair: Pair) -> None:
    for side in pair.sides():
        keep(side.manager, "@type", "stat_prefix", "http_filters", "route_config")
        keep(side.host, "name", "domains", "routes", "typed_per_filter_config")
        keep(side.cluster, "name", "alt_stat_name", "transport_socket", "typed_extension_protocol_options")
        for options in side.cluster.get("typed_extension_protocol_options", {}).values():
            keep(options, "@type", "explicit_http_config")
            for protocol in options["explicit_http_config"].values():
                protocol.clear()


# Each step also lacks what the earlier ones have removed.
STEPS: dict[str, Callable[[Pair], None]] = {
    "unused filters": without_unused_filters,
    "patterns of identities": with_exact_identity,
    "x-forwarded-client-cert": without("forward_client_cert_details"),
    "removal of x-envoy-* headers": without("early_header_mutation_extensions"),
    "path normalization": without("normalize_path", "merge_slashes"),
    "retries and timeout": without("retry_policy"),
    "access logs that are off": without("access_log"),
    "other options": without_other_options,
}


def address(port: int) -> Json:
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def with_pairs(bootstrap: Json, pairs: list[Pair], first: int = 0) -> Json:
    """One Envoy runs all pairs, each on its own ports, because it starts slowly under valgrind."""
    bootstrap = copy.deepcopy(bootstrap)
    resources = bootstrap.setdefault("static_resources", {})
    for number, pair in enumerate(pairs, first):
        ports = [UPSTREAM_PORT + number, PUBLIC_PORT + number, APPLICATION_PORT]
        for hop, side in enumerate(copy.deepcopy(pair).sides()):
            name = f"hop-{ports[hop]}"
            endpoints = [{"lb_endpoints": [{"endpoint": {"address": address(ports[hop + 1])}}]}]
            # The bootstrap selects statistics by their names.
            side.cluster.setdefault("alt_stat_name", side.cluster["name"])
            side.cluster.update(name=name, load_assignment={"cluster_name": name, "endpoints": endpoints})
            side.cluster.setdefault("connect_timeout", "5s")
            side.listener.update(name=name, address=address(ports[hop]))
            for route in side.host["routes"]:
                route["route"]["cluster"] = name

            resources.setdefault("listeners", []).append(side.listener)
            resources.setdefault("clusters", []).append(side.cluster)

    # Under valgrind, work that runs on a timer would be spread over too few requests.
    bootstrap["stats_flush_on_admin"] = True
    return bootstrap


def without_agent(bootstrap: Json) -> Json:
    dynamic = ("dynamic_resources", "stats_sinks", "stats_flush_interval", "cluster_manager")
    layers = [layer for layer in bootstrap["layered_runtime"]["layers"] if "static_layer" in layer]
    fixed = {key: value for key, value in bootstrap.items() if key not in dynamic}
    return {**fixed, "node": {"id": "pairs", "cluster": "pairs"}, "layered_runtime": {"layers": layers}}


def send(options: argparse.Namespace, port: int, requests: int) -> None:
    parallel = ["--h1", "-c"] if options.protocol == "http" else ["-m"]
    command = ["h2load", *parallel, str(options.in_flight), "-n", str(requests), f"http://127.0.0.1:{port}/a"]
    report = subprocess.check_output(command, text=True)
    if f" {requests} 2xx" not in report:
        sys.exit(f"requests have failed:\n{report}")


def count(options: argparse.Namespace, bootstrap: Json, pairs: list[Pair]) -> list[float]:
    """The thousands of instructions per request of each pair."""
    # On a busy machine, valgrind would exceed the timeouts.
    text = re.sub(r'timeout": "[1-9]\d*s"', 'timeout": "3600s"', json.dumps(with_pairs(bootstrap, pairs)))
    Path("pairs.json").write_text(text)
    callgrind = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=counts"]
    envoy = subprocess.Popen([*callgrind, "--vgdb-prefix=./vgdb", options.envoy, "-c", "pairs.json", *ENVOY_FLAGS])
    call(f"http://{ADMIN}/ready")

    def control(*command: str) -> None:
        subprocess.run(["vgdb", "--vgdb-prefix=./vgdb", f"--pid={envoy.pid}", *command], capture_output=True, check=True)

    control("instrumentation", "on")
    counts = []
    for number in range(len(pairs)):
        send(options, UPSTREAM_PORT + number, 20 + 2 * options.in_flight)
        control("zero")
        send(options, UPSTREAM_PORT + number, REQUESTS)
        control("dump")
        [total] = re.findall(r"(?m)^totals: (\d+)", Path(f"counts.{number + 1}").read_text())
        counts.append(int(total) / REQUESTS / 1000)

    envoy.kill()
    envoy.wait()
    return counts


def cpu_microseconds(pid: int) -> float:
    threads = Path(f"/proc/{pid}/task").iterdir()
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1000


def cpu_times(options: argparse.Namespace, groups: list[tuple[Json, list[Pair]]]) -> list[float]:
    """The median microseconds of CPU time per request of each pair. The pairs take short turns, so noise affects all alike."""
    pids: list[int] = []
    for bootstrap, pairs in groups:
        configuration = with_pairs(bootstrap, pairs, first=len(pids))
        admin_port = 19001 + len(pids)
        configuration["admin"] = {"address": address(admin_port)}
        Path("pairs.json").write_text(json.dumps(configuration))
        envoy = subprocess.Popen([options.envoy, "-c", "pairs.json", *ENVOY_FLAGS])
        call(f"http://127.0.0.1:{admin_port}/ready")
        pids += [envoy.pid] * len(pairs)

    times: list[list[float]] = [[] for _ in pids]
    for _ in range(TIMED_TURNS):
        for number, pid in enumerate(pids):
            before = cpu_microseconds(pid)
            send(options, UPSTREAM_PORT + number, REQUESTS)
            times[number].append((cpu_microseconds(pid) - before) / REQUESTS)
    return [statistics.median(turns) for turns in times]


def measure(options: argparse.Namespace) -> None:
    start_application()
    pairs = [configured_pair(options)]
    for step in STEPS.values():
        pairs.append(copy.deepcopy(pairs[-1]))
        step(pairs[-1])

    bootstrap = without_agent(pairs[0].callee.bootstrap)
    groups = [(bootstrap, pairs), ({"admin": bootstrap["admin"]}, pairs[-1:])]
    counts = cpu_times(options, groups) if options.time else [cost for group in groups for cost in count(options, *group)]

    print(f"{counts[-1]:6.1f}  minimal")
    for number, name in enumerate([*STEPS, "bootstrap"]):
        print(f"{counts[number] - counts[number + 1]:+6.1f}  {name}")
    print(f"{counts[0]:6.1f}  weft's configuration: {counts[0] / counts[-1]:.3f} times the minimal one")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("weft", type=os.path.abspath)
    parser.add_argument("envoy", type=os.path.abspath)
    parser.add_argument("--protocol", choices=["http", "http2"], default="http")
    parser.add_argument("--http2-between", action="store_true", help="set HTTP2BetweenSidecars")
    parser.add_argument("--in-flight", type=int, default=1, help="the number of concurrent requests")
    parser.add_argument("--time", action="store_true", help="measure microseconds of CPU time instead, on an idle machine")
    options = parser.parse_args()

    # When the first process of a PID namespace ends, the kernel ends all others.
    if os.getpid() != 1:
        namespaces = ["--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        measure(options)


if __name__ == "__main__":
    main()

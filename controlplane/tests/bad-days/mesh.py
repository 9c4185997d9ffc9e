"""Starts weft on a testbed: servers, config entries, client agents and proxies."""

import base64
import itertools
import json
import os
import time
from collections.abc import Iterator

from machine import Machine, program, wait_until
from testbed import NETWORKS, Testbed
from trial import Json, Layout, Proxy, Settings, Trial
from wire import APP_PORT, UPSTREAM_PORT, USER_HEADER
from workload import Protocol

ROUTES: dict[Settings, Json] = {
    Settings.MANUAL: {"RequestTimeout": "5s"},
    Settings.RETRIES: {"NumRetries": 2},
}
SECRET = base64.b64encode(os.urandom(32)).decode()


def config_entries(trial: Trial) -> Iterator[Json]:
    layout = trial.scenario.layout
    if layout == Layout.GATEWAYS:
        yield {"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "local"}}

    called = ["api", "cart", "shop"] if layout == Layout.CHAIN else ["api"]
    for name in called:
        if trial.protocol != Protocol.UNDECLARED:
            yield {"Kind": "service-defaults", "Name": name, "Protocol": trial.protocol}
        if trial.settings in ROUTES and trial.protocol.has_routes:
            yield {"Kind": "service-router", "Name": name, "Routes": [{"Destination": ROUTES[trial.settings]}]}

    resolver: Json = {}
    if layout == Layout.FAILOVER:
        resolver["Failover"] = {"*": {"Datacenters": ["dc2"]}}
    if trial.scenario.load.users:
        resolver["LoadBalancer"] = {"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": USER_HEADER}]}
    if resolver:
        yield {"Kind": "service-resolver", "Name": "api"} | resolver

    yield from trial.entries


def registration(bed: Testbed, machine: Machine) -> Json:
    service: Json = {"name": machine.name.split("-")[0], "id": machine.name}
    if service["name"] == "gateway":
        return service | {"kind": "mesh-gateway", "port": 8443, "check": {"tcp": f"{machine.ip}:8443", "interval": "5s"}}

    if "app" in machine.processes:
        address = f"127.0.0.1:{APP_PORT}"
        check = {"http": f"http://{address}/health"} if bed.scenario.http_check else {"tcp": address}
        service |= {"port": APP_PORT, "check": check | {"interval": "5s"}}

    upstreams: list[Json] = []
    called = bed.upstreams.get(machine.name)
    if called:
        place = "dc2" if bed.scenario.layout == Layout.GATEWAYS else ""
        key = "destination_peer" if bed.scenario.is_peering else "datacenter"
        upstreams.append({"destination_name": called, "local_bind_port": UPSTREAM_PORT, key: place})

    return service | {"connect": {"sidecar_service": {"proxy": {"upstreams": upstreams}}}}


def start_agent(bed: Testbed, machine: Machine, **config: object) -> None:
    primary = machine.datacenter if bed.scenario.is_peering else "dc1"
    config |= {"datacenter": machine.datacenter, "primary_datacenter": primary, "encrypt": SECRET}
    files = ["--config-file", machine.write("agent.json", config), "--data-dir", machine.folder / "data"]
    machine.start("agent", program("weft"), "agent", *files, "--node", machine.name, "--bind", machine.ip, "--grpc-port", 8502)


def start_server(bed: Testbed, datacenter: str) -> Machine:
    others = [] if bed.scenario.is_peering else [server.ip for server in bed.instances("server")]
    server = bed.add("server-" + datacenter, datacenter)
    start_agent(bed, server, server=True, bootstrap_expect=1, retry_join_wan=others)

    wait_until(lambda: server.get("/v1/connect/ca/roots").get("Roots"), f"{datacenter} has a CA", 0.5)
    return server


def start_proxy(trial: Trial, machine: Machine) -> None:
    wait_until(lambda: machine.get("/v1/catalog/node/" + machine.name).get("Services"), f"{machine.name} joins", 0.5)

    role = ["--gateway", "mesh", "--proxy-id"] if machine.name.startswith("gateway") else ["--sidecar-for"]
    if trial.settings == Settings.BARE:
        path = machine.write("envoy.json", machine.run(program("weft"), "connect", "envoy", *role, machine.name, "--bootstrap"))
        machine.start("proxy", program("envoy"), "--config-path", path, "--disable-hot-restart", "--concurrency", trial.threads)
        return

    if trial.proxy == Proxy.ENVOY:
        binary = ["--envoy-binary", program("envoy"), "--ignore-envoy-compatibility"]
        args = ["envoy", *role, machine.name, *binary, "--", "--disable-hot-restart"]
    else:
        args = ["proxy", *role, machine.name]

    machine.start("proxy", program("weft"), "connect", *args, "--concurrency", trial.threads)


def write_entries(server: Machine, *entries: Json) -> None:
    for entry in entries:
        server.run(program("weft"), "config", "write", "-", stdin=json.dumps(entry))


def export(server: Machine, to: Machine) -> None:
    """Makes two clusters peers, and lets the second one call `api` in the first."""
    token = server.run(program("weft"), "peering", "generate-token", "--name", to.datacenter)
    to.run(program("weft"), "peering", "establish", "--name", server.datacenter, "--peering-token", token.strip())

    exported = {"Name": "api", "Consumers": [{"Peer": to.datacenter}]}
    allowed = {"Name": "*", "Peer": to.datacenter, "Action": "allow"}
    write_entries(server, {"Kind": "exported-services", "Name": "default", "Services": [exported]})
    write_entries(server, {"Kind": "service-intentions", "Name": "api", "Sources": [allowed]})


def start(bed: Testbed) -> None:
    if bed.scenario.layout == Layout.GATEWAYS:
        for datacenter, letter in itertools.product(NETWORKS, "ab"):
            bed.add(f"gateway-{datacenter}{letter}", datacenter)

    clients = list(bed.machines.values())
    datacenters = sorted({machine.datacenter for machine in clients})
    servers = {datacenter: start_server(bed, datacenter) for datacenter in datacenters}
    write_entries(servers["dc1"], *config_entries(bed.trial))
    if bed.scenario.is_peering:
        write_entries(servers["dc2"], *config_entries(bed.trial))
        export(servers["dc2"], to=servers["dc1"])

    for machine in clients:
        start_agent(bed, machine, retry_join=[servers[machine.datacenter].ip], services=[registration(bed, machine)])
    for machine in clients:
        start_proxy(bed.trial, machine)

    wait_until(lambda: all(server.get("/v1/health/state/critical") == [] for server in servers.values()), "all checks pass", 1)
    time.sleep(len(servers))

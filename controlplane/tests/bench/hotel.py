#!/usr/bin/env python3
"""Measures DeathStarBench's hotel reservation on a transparent machine, beside the same programs without a mesh.

Needs root, nftables, `mongod` and `memcached`. Each system has its own machine, which is a network namespace with a server, and the
systems get one request at a time in turns. No process is bound to a core.
"""

import argparse
import ctypes
import http.client
import json
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import astuple, dataclass
from pathlib import Path

from transparent import cpu_seconds, isolate, run, until_ok

ADDRESS = "10.82.0.1"
# These register themselves with the agent.
GRPC_PROGRAMS = ("geo", "profile", "rate", "recommendation", "reservation", "search", "user")
CACHES = {"ProfileMemcAddress": 11211, "RateMemcAddress": 11212, "ReserveMemcAddress": 11213}
PORTS = {"frontend": 5000, "mongodb": 27017} | {f"memcached-{port}": port for port in CACHES.values()}
SERVICES = [*PORTS, *(f"srv-{program}" for program in GRPC_PROGRAMS)]
PROXY_USER = 2000
USERS = {service: PROXY_USER + number for number, service in enumerate(SERVICES, start=1)}
# A program that registers itself has a further sidecar for its own calls.
SIDECARS = len(SERVICES) + len(GRPC_PROGRAMS)
IDLE_SECONDS = 30


def search(rng: random.Random) -> str:
    arrival = rng.randint(9, 23)
    departure = rng.randint(arrival + 1, 24)
    place = f"lat={rng.uniform(37.783, 38.264):.4f}&lon={rng.uniform(-122.252, -121.927):.4f}"
    return f"/hotels?inDate=2015-04-{arrival:02}&outDate=2015-04-{departure:02}&{place}"


@dataclass
class Case:
    name: str
    path: Callable[[random.Random], str]
    expected: bytes
    requests: int


CASES = (
    Case("search", search, b"FeatureCollection", 150),
    Case("login", lambda _: "/user?username=Cornell_31&password=1111111111", b"Login successfully", 1000),
)


@dataclass
class Result:
    """One round. Times are in milliseconds for each request."""

    p50: float
    cpu: float
    proxy_cpu: float


class Machine:
    """A network namespace with a server and the application."""

    def __init__(self, name: str, weft: Path, settings: dict[str, str]) -> None:
        self.name = name
        self.folder = Path(name).resolve()
        self.folder.mkdir()
        self.weft = shutil.copy(weft, self.folder / "weft")
        self.enter = f"nsenter --net=/run/netns/{name}"
        self.applications: dict[str, subprocess.Popen[bytes]] = {}
        self.proxies: list[int] = []
        (self.folder / "config.json").write_text(json.dumps(settings))

        run(f"ip netns add {name}")
        links = f"link set lo up\nlink add lan up type bridge\naddress add {ADDRESS}/24 dev lan\n"
        run(f"ip -n {name} -batch -", f"{links}route add default dev lan\n")
        flags = f"--data-dir server --bind {ADDRESS} --grpc-port 8502 --hcl transparent_sidecars=true"
        self.server = self.start("server", f"{self.weft} agent --server --bootstrap-expect 1 {flags}")
        self.put("kv/ready")

    def start(self, name: str, line: str) -> subprocess.Popen[bytes]:
        as_user = f"setpriv --clear-groups --reuid {USERS[name]}" if name in USERS else ""
        with (self.folder / f"{name}.log").open("w") as log:
            return subprocess.Popen(f"{self.enter} {as_user} {line}".split(), cwd=self.folder, stdout=log, stderr=log)

    def put(self, route: str, body: object = None) -> None:
        until_ok(f"{self.enter} curl -sS --fail-with-body -X PUT -d @- 127.0.0.1:8500/v1/{route}", json.dumps(body))

    def start_application(self) -> None:
        """Each start needs an empty database, because the programs fill it."""
        shutil.rmtree(self.folder / "database", ignore_errors=True)
        run(f"install -d -o {USERS['mongodb']} {self.folder}/database")
        stores = {f"memcached-{port}": f"memcached --port {port} --threads 2" for port in CACHES.values()}
        stores["mongodb"] = "mongod --dbpath database --bind_ip_all --nounixsocket --wiredTigerCacheSizeGB 0.25"
        for service, line in stores.items():
            self.applications[service] = self.start(service, line)
            until_ok(f"{self.enter} ss --listening --tcp --numeric", wanted=f":{PORTS[service]}", count=1)

        for service in SERVICES:
            if service not in stores:
                self.applications[service] = self.start(service, f"../programs/{service.removeprefix('srv-')}")

    def stop_application(self) -> None:
        for process in self.applications.values():
            process.send_signal(signal.SIGKILL)
            process.wait()

        for instance in json.loads(run(f"{self.enter} curl -sSf 127.0.0.1:8500/v1/agent/services")).values():
            if instance["Service"] not in PORTS and not instance.get("Kind"):
                self.put(f"agent/service/deregister/{instance['ID']}")

    def join(self, proxy: str) -> None:
        """Starts the application in the mesh."""
        for service, port in PORTS.items():
            definition = {"Name": service, "Address": ADDRESS, "Port": port, "Connect": {"SidecarService": {}}}
            self.put("agent/service/register", definition)
        if proxy == "envoy":
            for program in GRPC_PROGRAMS:
                self.put("config", {"Kind": "service-defaults", "Name": f"srv-{program}", "Protocol": "grpc"})

        owners = {service: {"users": [str(user)]} for service, user in USERS.items()}
        settings = {"proxy": proxy, "proxy_user": str(PROXY_USER), "agent_user": "root", "service": owners}
        (self.folder / "transparent.json").write_text(json.dumps(settings))
        run(f"install -d -o {PROXY_USER} {self.folder}/proxies")
        flags = f"--config transparent.json --state-dir {self.folder}/state --proxy-state-dir {self.folder}/proxies"
        unit = self.start("unit", f"{self.weft} transparent run {flags}")

        # The connections that a program opens before its first registration stay outside the mesh.
        self.start_application()
        self.await_sidecars("in the mesh")
        self.stop_application()
        self.start_application()
        self.await_sidecars("in the mesh\n")
        self.proxies = [int(pid) for pid in run(f"pgrep --parent {unit.pid} --uid {PROXY_USER}").split()]

    def await_sidecars(self, state: str) -> None:
        status = f"{self.enter} {self.weft} transparent status --state-dir {self.folder}/state"
        until_ok(status, wanted=state, count=SIDECARS)

    def await_answers(self) -> None:
        for case in CASES:
            url = f"127.0.0.1:{PORTS['frontend']}{case.path(random.Random(0))}"
            until_ok(f"{self.enter} curl -sSf -m 5 {url}", wanted=case.expected.decode(), count=1)

    def connect(self) -> http.client.HTTPConnection:
        with Path(f"/run/netns/{self.name}").open() as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), 0) != 0:
                sys.exit(f"cannot enter the machine {self.name}")
        return http.client.HTTPConnection("127.0.0.1", PORTS["frontend"], timeout=10)

    def measure(self, case: Case) -> Result:
        connection = self.connect()
        rng = random.Random(0)
        applications = [process.pid for process in self.applications.values()]
        applications_before = cpu_seconds(applications)
        proxies_before = cpu_seconds(self.proxies)

        times = []
        for _ in range(case.requests):
            path = case.path(rng)
            begun = time.perf_counter()
            connection.request("GET", path)
            body = connection.getresponse().read()
            times.append(time.perf_counter() - begun)
            if case.expected not in body:
                sys.exit(f"a {case.name} on the machine {self.name} has failed: {body!r}")

        proxy_cpu = (cpu_seconds(self.proxies) - proxies_before) * 1e3 / case.requests
        application_cpu = (cpu_seconds(applications) - applications_before) * 1e3 / case.requests
        connection.close()
        return Result(statistics.median(times) * 1e3, application_cpu + proxy_cpu, proxy_cpu)


def compare(case: Case, machines: list[Machine], rounds: int) -> None:
    """Prints medians, and the medians of each round's ratios to the first machine. A further round fills the caches."""
    results = [[machine.measure(case) for machine in machines] for _ in range(rounds + 1)][1:]
    for number, machine in enumerate(machines):
        columns = zip(*(astuple(turn[number]) for turn in results), strict=True)
        median = Result(*map(statistics.median, columns))
        p50_ratio = statistics.median(turn[number].p50 / turn[0].p50 for turn in results)
        cpu_ratio = statistics.median(turn[number].cpu / turn[0].cpu for turn in results)
        print(
            f"{case.name:7}{machine.name:7} p50 {median.p50:6.3f} ms ({p50_ratio:.2f})"
            f"  CPU {median.cpu:6.3f} ms ({cpu_ratio:.2f}), proxies {median.proxy_cpu:.3f} ms",
            flush=True,
        )


def mebibytes(pids: list[int], field: str) -> float:
    lines = [line for pid in pids for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) / 1024


def report_idle(machines: list[Machine]) -> None:
    servers_before = {machine: cpu_seconds([machine.server.pid]) for machine in machines}
    proxies_before = {machine: cpu_seconds(machine.proxies) for machine in machines}
    time.sleep(IDLE_SECONDS)

    for machine in machines:
        server = (cpu_seconds([machine.server.pid]) - servers_before[machine]) * 100 / IDLE_SECONDS
        proxies = (cpu_seconds(machine.proxies) - proxies_before[machine]) * 100 / IDLE_SECONDS
        print(
            f"idle   {machine.name:7} server {server:.2f} % of a core  {len(machine.proxies)} proxies {proxies:.2f} %,"
            f" PSS {mebibytes(machine.proxies, 'Pss'):.0f} MiB, RSS {mebibytes(machine.proxies, 'Rss'):.0f} MiB"
        )


def application_settings(path: Path) -> dict[str, str]:
    settings: dict[str, str] = json.loads(path.read_text())
    settings |= {key: f"{ADDRESS}:{PORTS['mongodb']}" for key in settings if key.endswith("MongoAddress")}
    settings |= {key: f"{ADDRESS}:{port}" for key, port in CACHES.items()}
    return settings | {"consulAddress": "127.0.0.1:8500", "jaegerAddress": "127.0.0.1:6831"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("weft", type=Path, help="an optimized binary")
    parser.add_argument("programs", type=Path, help="a folder with the application's programs and its config.json")
    parser.add_argument("--former", type=Path, help="another binary of weft to measure too")
    parser.add_argument("--envoy", type=Path, help="a binary of Envoy to measure too")
    parser.add_argument("--rounds", type=int, default=15)
    arguments = parser.parse_args()

    work = isolate()

    # Other users may not be able to reach the original programs.
    work.chmod(0o755)
    run("mount -t tmpfs tmpfs /run")
    shutil.copytree(arguments.programs, work / "programs")
    os.environ["PATH"] = f"{work}/programs:{os.environ['PATH']}"

    weft = arguments.weft.resolve()
    meshes = [("weft", weft, "weft")]
    if arguments.former:
        meshes.append(("former", arguments.former.resolve(), "weft"))
    if arguments.envoy:
        shutil.copy(arguments.envoy, work / "programs/envoy")
        meshes.append(("envoy", weft, "envoy"))

    os.chdir(work)
    settings = application_settings(Path("programs/config.json"))
    machines = [Machine("none", weft, settings)]
    machines[0].start_application()
    for name, binary, proxy in meshes:
        machines.append(Machine(name, binary, settings))
        machines[-1].join(proxy)

    for machine in machines:
        machine.await_answers()
    for case in CASES:
        compare(case, machines, arguments.rounds)
    report_idle(machines[1:])


if __name__ == "__main__":
    main()

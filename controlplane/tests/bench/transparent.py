#!/usr/bin/env python3
"""Measures calls through transparent proxies, beside the same calls through declared upstreams and without a mesh.

Needs root, nftables, HAProxy (the application), h2load and PostgreSQL. Each path has its own machines, which are network
namespaces, and the paths get load in turn. The proxies share one core, and the callers and applications another one.
"""

import argparse
import itertools
import json
import os
import pwd
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

# `declared` leaves the protocol to detection, as the transparent paths do. `declared-http` sets it.
# `machine-bare` lacks the rules that show the original connections to a firewall.
PATHS = ("none", "declared", "declared-http", "machine", "machine-bare", "container")
CASES = {
    "http": "h2load --clients=64 --duration={seconds}",
    # A client of h2load sends in bursts above 100 requests a second.
    "http-paced": "h2load --clients=10 --rate=1 --rate-period=1ms --rps=100 --requests={seconds}000",
    # h2load would begin its duration again with each connection.
    "http-connections": "h2load --clients=8 --header=connection:close --requests={seconds}000",
    "pgbench": "pgbench --time={seconds}",
    "pgbench-connections": "pgbench --connect --time={seconds}",
}
PORTS = {"web": 8080, "db": 5432, "caller": 7000}
# PostgreSQL needs a user with a name.
USERS = {"proxy": 2000, "web": 2001, "db": pwd.getpwnam("nobody").pw_uid, "caller": 2003}
CORES = sorted(os.sched_getaffinity(0))
SERVER = "10.81.0.1"
AGENT = "weft agent --config-file agent.json"
NUMBERS = itertools.count(2)
WEB = f"""global
  maxconn 400
frontend web
  mode http
  bind :{PORTS["web"]}
  timeout client 1m
  http-request return status 200 content-type text/plain string {"a" * 1024}
"""


@dataclass
class Host:
    """A network namespace."""

    name: str
    address: str

    def command(self, line: str, user: str | None = None) -> str:
        as_user = f"setpriv --clear-groups --reuid {USERS[user]}" if user else ""
        return f"nsenter --net=/run/netns/{self.name} {as_user} {line}"


@dataclass
class CallPath:
    """A caller, the address that it dials, and the processes that work for its calls."""

    name: str
    caller: Host
    dialed: dict[str, str] = field(default_factory=dict)
    applications: list[int] = field(default_factory=list)
    proxies: list[int] = field(default_factory=list)


@dataclass
class Result:
    """One round. Times are in microseconds for each call."""

    per_second: float
    p50: float
    p99: float
    proxy_cpu: float
    cpu: float


def run(line: str, text: str = "") -> str:
    ended = subprocess.run(line.split(), input=text, capture_output=True, text=True, check=False, timeout=300)
    if ended.returncode != 0:
        raise RuntimeError(f"{line}: {ended.stdout}{ended.stderr}")
    return ended.stdout


def until_ok(line: str, text: str = "", wanted: str = "", count: int = 0) -> None:
    """Repeats a command until it succeeds and prints `wanted` at least `count` times."""
    deadline = time.monotonic() + 90
    printed = ""
    while time.monotonic() < deadline:
        try:
            printed = run(line, text)
            if printed.count(wanted) >= count:
                return
        except RuntimeError as error:
            printed = str(error)
        time.sleep(0.5)

    for log in sorted(Path().glob("*.log")):
        print(log, *log.read_text().splitlines()[-3:], sep="\n  ", file=sys.stderr)
    sys.exit(f"{line}: {printed}")


def start(name: str, line: str, core: int = CORES[0]) -> int:
    with Path(f"{name}.log").open("w") as log:
        return subprocess.Popen(["taskset", "-c", str(core), *line.split()], stdout=log, stderr=log).pid


def new_host(name: str, parent: Host) -> Host:
    """A namespace on the bridge of `parent`."""
    number = next(NUMBERS)
    host = Host(name, f"10.81.0.{number}")
    run(f"ip netns add {name}")
    run(f"ip -n {parent.name} link add veth{number} up master lan type veth peer name eth0 netns {name}")
    links = f"link set lo up\nlink set eth0 up\naddress add {host.address}/24 dev eth0\n"
    run(f"ip -n {name} -batch -", f"{links}route add default via {SERVER}\n")
    return host


def add_bridge(host: Host) -> None:
    """Moves the address of a machine to a bridge for its containers."""
    links = "link add lan up type bridge\naddress flush dev eth0\nlink set eth0 master lan\n"
    run(f"ip -n {host.name} -batch -", f"{links}address add {host.address}/24 dev lan\n")


def put(host: Host, route: str, body: object) -> None:
    until_ok(host.command(f"curl -sS --fail-with-body -X PUT -d @- 127.0.0.1:8500/v1/{route}"), json.dumps(body))


def start_applications(path: CallPath, hosts: dict[str, Host]) -> None:
    run(f"cp -a database {path.name}-database")
    postgres = f"postgres -D {path.name}-database -h 0.0.0.0 --unix_socket_directories="
    lines = {"web": "haproxy -db -f web.cfg", "db": postgres}
    for role, line in lines.items():
        path.applications.append(start(f"{path.name}-{role}", hosts[role].command(line, role)))
        path.dialed[role] = hosts[role].address
    until_ok(hosts["db"].command("pgbench --initialize -h 127.0.0.1"))


def join(path: CallPath, machine: Host, hosts: dict[str, Host]) -> None:
    """Starts the agent of a machine, and the sidecars of the services in `hosts`."""
    is_declared = path.name.startswith("declared")
    flags = f"--node {machine.name} --bind {machine.address} --retry-join {SERVER} --grpc-port 8502"
    flags += f" --data-dir {machine.name}-agent --hcl transparent_sidecars={json.dumps(not is_declared)}"
    start(f"{machine.name}-agent", machine.command(f"{AGENT} {flags}"))

    owners: dict[str, object] = {}
    for number, (role, host) in enumerate(hosts.items()):
        name = f"{path.name}-{role}"
        upstreams = []
        if is_declared and role == "caller":
            upstreams = [{"DestinationName": f"{path.name}-{to}", "LocalBindPort": PORTS[to]} for to in path.dialed]
            path.dialed = dict.fromkeys(path.dialed, "127.0.0.1")
        sidecar = {"Proxy": {"Upstreams": upstreams}, "Checks": [{"TTL": "24h", "Status": "passing"}]}
        service = {"Name": name, "Address": host.address, "Port": PORTS[role], "Connect": {"SidecarService": sidecar}}
        put(machine, "agent/service/register", service)

        if is_declared:
            flags = f"--sidecar-for {name} --admin-bind 127.0.0.1:{19000 + number} --state-dir {name} --concurrency 1"
            path.proxies.append(start(f"{name}-proxy", machine.command(f"weft connect proxy {flags}"), CORES[-1]))
        elif host == machine:
            owners[name] = {"users": [str(USERS[role])]}
        else:
            owners[name] = {"netns": f"/run/netns/{host.name}"}

    if owners:
        firewall_sees = "sidecars" if path.name == "machine-bare" else "applications"
        path.proxies += start_transparent_proxies(machine, owners, firewall_sees)


def start_transparent_proxies(machine: Host, owners: dict[str, object], firewall_sees: str) -> list[int]:
    prefix = Path(machine.name).resolve()
    settings = {"proxy_user": str(USERS["proxy"]), "agent_user": "root", "service": owners}
    Path(f"{prefix}.json").write_text(json.dumps(settings | {"firewall_sees": firewall_sees}))
    run(f"install -d -o {USERS['proxy']} {prefix}-proxies")

    flags = f"--config {prefix}.json --state-dir {prefix}-state --proxy-state-dir {prefix}-proxies -- --concurrency 1"
    unit = start(f"{machine.name}-unit", machine.command(f"weft transparent run {flags}"), CORES[-1])
    status = machine.command(f"weft transparent status --state-dir {prefix}-state")
    until_ok(status, wanted="in the mesh", count=len(owners))
    return [int(pid) for pid in run(f"pgrep --parent {unit} --uid {USERS['proxy']}").split()]


def start_path(name: str, server: Host) -> CallPath:
    calling = new_host(f"{name}-calling", server)
    called = new_host(f"{name}-called", server)
    hosts = {"caller": calling, "web": called, "db": called}
    if name == "container":
        add_bridge(calling)
        add_bridge(called)
        hosts = {role: new_host(f"{name}-{role}", machine) for role, machine in hosts.items()}

    path = CallPath(name, hosts.pop("caller"))
    start_applications(path, hosts)
    if name == "declared-http":
        put(server, "config", {"Kind": "service-defaults", "Name": f"{name}-web", "Protocol": "http"})
    if name != "none":
        sources = [{"Name": f"{name}-caller", "Action": "allow"}, {"Name": "*", "Action": "deny"}]
        for role in hosts:
            put(server, "config", {"Kind": "service-intentions", "Name": f"{name}-{role}", "Sources": sources})
        join(path, called, hosts)
        join(path, calling, {"caller": path.caller})

    until_ok(path.caller.command(f"curl -sSf -m 5 {path.dialed['web']}:{PORTS['web']}", "caller"))
    until_ok(path.caller.command(f"pg_isready -h {path.dialed['db']}", "caller"))
    return path


def cpu_seconds(pids: list[int]) -> float:
    """The CPU time of processes, with that of their children that have ended."""
    seconds = 0.0
    for pid in pids:
        # This is the result of clock_getcpuclockid, which Python lacks.
        seconds += time.clock_gettime(~pid << 3 | 2)
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        seconds += (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    return seconds


def application_seconds(path: CallPath) -> float:
    callers = resource.getrusage(resource.RUSAGE_CHILDREN)
    return callers.ru_utime + callers.ru_stime + cpu_seconds(path.applications)


def make_calls(path: CallPath, load: str) -> list[int]:
    """Returns the microseconds of each call, which both programs log in their third column."""
    is_http = load.startswith("h2load")
    if is_http:
        flags = f"--h1 --log-file=calls/log http://{path.dialed['web']}:{PORTS['web']}/"
    else:
        flags = f"--select-only --no-vacuum --log --log-prefix=calls/log -h {path.dialed['db']}"
    printed = run(path.caller.command(f"taskset -c {CORES[0]} {load} {flags}", "caller"))
    if is_http and " 0 failed, 0 errored" not in printed:
        sys.exit(f"calls on the path {path.name} have failed: {printed}")

    log = next(Path("calls").iterdir())
    rows = [line.split() for line in log.read_text().splitlines()]
    log.unlink()

    times = [int(row[2]) for row in rows]
    if "--connect" in load.split():
        # pgbench leaves the time to connect out. Its one client begins a call when the previous one ends.
        ends = [int(row[4]) * 1_000_000 + int(row[5]) for row in rows]
        times[1:] = [end - previous for previous, end in itertools.pairwise(ends)]
    return times


def measure(path: CallPath, load: str) -> Result:
    proxies_before = cpu_seconds(path.proxies)
    applications_before = application_seconds(path)
    begun = time.monotonic()
    times = make_calls(path, load)
    seconds = time.monotonic() - begun
    # The time of a PostgreSQL session counts only after its process has ended.
    time.sleep(0.2)

    proxies = (cpu_seconds(path.proxies) - proxies_before) * 1e6 / len(times)
    applications = (application_seconds(path) - applications_before) * 1e6 / len(times)
    percentiles = statistics.quantiles(times, n=100, method="inclusive")
    return Result(len(times) / seconds, percentiles[49], percentiles[98], proxies, proxies + applications)


def compare(case: str, paths: list[CallPath], rounds: int, seconds: int) -> None:
    results: dict[str, list[Result]] = {path.name: [] for path in paths}
    for _, path in itertools.product(range(rounds), paths):
        results[path.name].append(measure(path, CASES[case].format(seconds=seconds)))

    medians = {}
    for name, runs in results.items():
        columns = zip(*(vars(result).values() for result in runs), strict=True)
        medians[name] = Result(*map(statistics.median, columns))

    direct = medians["none"]
    for name, result in medians.items():
        print(
            f"{case:19} {name:13} {result.per_second:6.0f}/s"
            f"  p50 {result.p50:5.0f} us ({result.p50 - direct.p50:+5.0f})"
            f"  p99 {result.p99:5.0f} us ({result.p99 - direct.p99:+5.0f})"
            f"  CPU {result.cpu:6.1f} us ({result.cpu - direct.cpu:+6.1f}), proxies {result.proxy_cpu:5.1f} us"
            f"  {result.cpu / medians['declared'].cpu:.2f} of declared",
            flush=True,
        )


def prepare(weft: Path) -> Host:
    """Fills the working directory, and starts the server. Other users may not be able to reach the original binary."""
    shutil.copy(weft, "weft")
    postgres = [str(folder) for folder in Path("/usr/lib/postgresql").glob("*/bin")]
    programs = ":".join([str(Path.cwd()), *postgres, os.environ["PATH"]])
    os.environ.clear()
    os.environ.update(PATH=programs, PGUSER="postgres", PGSSLMODE="disable", PGGSSENCMODE="disable")

    run("mount -t tmpfs tmpfs /run")
    run("ip netns add server")
    run("ip -n server -batch -", f"link set lo up\nlink add lan up type bridge\naddress add {SERVER}/24 dev lan\n")
    server = Host("server", SERVER)
    Path("agent.json").write_text(json.dumps({"encrypt": run("weft keygen").strip()}))
    start("server", server.command(f"{AGENT} --server --bootstrap-expect 1 --data-dir server --bind {SERVER}"))

    Path("web.cfg").write_text(WEB)
    run(f"install -d -o {USERS['caller']} calls")
    run(f"install -d -o {USERS['db']} database")
    run(server.command("initdb --no-sync --username postgres database", "db"))
    Path("database/pg_hba.conf").write_text("host all all all trust\n")
    return server


def isolate() -> Path:
    """Starts this program again in its own namespaces, and returns an empty folder there.

    All processes, mounts and interfaces end with the first process of these namespaces.
    """
    if os.getpid() == 1:
        return Path(os.environ["WORK"])

    isolated = ["unshare", "--net", "--ipc", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv]
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(subprocess.run(isolated, env=os.environ | {"WORK": folder}, check=False).returncode)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("weft", type=Path, help="an optimized binary")
    parser.add_argument("--case", default="", help="run only the cases whose names start with this prefix")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="the length of a round")
    arguments = parser.parse_args()

    work = isolate()
    weft = arguments.weft.resolve()
    for folder in (work, "/dev/shm"):
        run(f"mount -t tmpfs tmpfs {folder}")
    os.chdir(work)
    server = prepare(weft)
    paths = [start_path(name, server) for name in PATHS]
    for case in CASES:
        if case.startswith(arguments.case):
            chosen = [path for path in paths if case.startswith("http") or path.name != "declared-http"]
            compare(case, chosen, arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()

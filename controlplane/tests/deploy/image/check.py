"""Tests an image in containers and in the cluster of the compose file: check.py LAYOUT TAG FOLDER. See run.sh."""
import json
import os
import pathlib
import re
import sys
import urllib.request

import yaml

from containers import Testbed, run, until
from image import package_of

COMPOSE = pathlib.Path(__file__).parents[4] / "deploy/compose/compose.yaml"
# The service keys of the compose file that this test supports.
SERVICE_KEYS = {"image", "restart", "read_only", "environment", "healthcheck", "hostname", "command", "volumes", "ports"}


def main(layout, tag, folder):
    testbed = Testbed(layout, tag, folder)
    try:
        for check in (image_has_the_expected_configuration, image_includes_the_licenses_of_its_files,
                      commands_return_exit_codes, default_command_starts_an_agent, orphans_are_reaped,
                      environment_configures_an_agent, compose_file_makes_a_cluster):
            check(testbed)
            print("ok:", check.__name__.replace("_", " "))
    except AssertionError:
        for container in testbed.containers:
            if container.log.exists():
                print(f"--- {container.name}", "".join(container.log.open().readlines()[-15:]), sep="\n", file=sys.stderr)
        raise
    finally:
        testbed.end()


def equal(found, wanted):
    assert found == wanted, f"expected {wanted!r}, found {found!r}"


def get(container, path):
    with urllib.request.urlopen(f"http://{container.address}:8500/v1/{path}", timeout=5) as answer:
        return json.load(answer)


def image_has_the_expected_configuration(testbed):
    equal(testbed.config["User"], "65532:65532")
    equal(testbed.config["StopSignal"], "SIGTERM")
    equal(list(testbed.config["Volumes"]), ["/var/lib/weft"])
    equal(sorted(testbed.config["ExposedPorts"]), ["8300/tcp", "8500/tcp", "8502/tcp", "8600/tcp", "8600/udp"])


def image_includes_the_licenses_of_its_files(testbed):
    licenses = {path.parent.name for path in (testbed.folder / "bundle/rootfs/usr/share/doc").glob("*/*")}
    root = testbed.folder / "bundle/rootfs"
    libraries = {package_of(f"/{path.relative_to(root)}") for path in root.rglob("*.so*")}
    equal(licenses, {"ca-certificates", "libc6", "libgcc-s1", "nftables", "weft"} | libraries)


def commands_return_exit_codes(testbed):
    for name, command, code, words in [
        ("version", ["--version"], 0, "weft v"),
        ("unreachable", ["kv", "get", "x"], 1, "cannot reach an agent"),
        ("unknown", ["no-such-command"], 127, "no-such-command"),
        ("no-interface", ["agent"], 1, "no address of this machine matches"),
    ]:
        found, output = testbed.container(name, command=command, environment={"CONSUL_BIND_INTERFACE": "eth9"}).run()
        assert found == code and words in output, f"{command}: exit code {found}: {output}"


def default_command_starts_an_agent(testbed):
    agent = testbed.container("alone")
    agent.start()
    until("the agent answers", lambda: get(agent, "status/leader"))
    equal(get(agent, "agent/self")["Config"]["NodeName"], "alone")
    status = pathlib.Path(f"/proc/{agent.pid}/status").read_text()
    assert re.search(r"^Uid:\t65532\t65532", status, re.MULTILINE), status
    took = agent.stop()
    assert took < 5, f"the agent took {took:.1f} s to stop, expected less than 5 s"


def orphans_are_reaped(testbed):
    """Script checks leave orphans behind, which PID 1 reaps without taking the exit codes of the checks."""
    script = lambda code: ["sh", "-c", f"sleep 0.5 & exit {code}"]
    checks = [{"id": f"exit-{code}", "name": "script", "args": script(code), "interval": "1s"} for code in range(3)]
    settings = json.dumps({"enable_local_script_checks": True, "checks": checks})
    agent = testbed.container("orphans", environment={"CONSUL_LOCAL_CONFIG": settings},
                              programs=[("/bin/sh", "/usr/bin/sh"), ("/bin/sleep", "/usr/bin/sleep")])
    agent.start()

    seen = set()

    def sees_orphans():
        for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
            try:
                pid, name, _, parent = stat.read_text().split()[:4]
            except OSError:
                continue
            if name == "(sleep)" and parent == str(agent.pid):
                seen.add(pid)
        return len(seen) >= 10

    until("10 orphans", sees_orphans)
    statuses = {f"exit-{code}": status for code, status in enumerate(["passing", "warning", "critical"])}
    until("the statuses of the script checks",
          lambda: {name: check["Status"] for name, check in get(agent, "agent/checks").items()} == statuses)
    until("all orphans are reaped", lambda: not [pid for pid in seen if os.path.exists(f"/proc/{pid}")], 5)
    agent.stop()


def environment_configures_an_agent(testbed):
    environment = {"WEFT_BIND_INTERFACE": "eth0", "CONSUL_CLIENT_INTERFACE": "eth0",
                   "WEFT_LOCAL_CONFIG": 'datacenter = "east"'}
    agent = testbed.container("configured", command=["--server", "--bootstrap-expect=1"], environment=environment)
    agent.start()
    until("the agent answers", lambda: get(agent, "status/leader"))
    equal(get(agent, "agent/self")["Config"]["Datacenter"], "east")
    equal(get(agent, "status/leader"), f"{agent.address}:8300")
    listening = run("nsenter", "--target", str(agent.pid), "--net", "ss", "--listening", "--tcp", "--numeric")
    for port in (8300, 8500, 8502, 8600):
        assert f"{agent.address}:{port} " in listening, listening
    agent.stop()


def compose_file_makes_a_cluster(testbed):
    _, secret = testbed.container("keygen", command=["keygen"]).run()
    text = re.sub(r"\$\{WEFT_ENCRYPT:\?[^}]*\}", secret.strip(), COMPOSE.read_text())
    agents, healthchecks = {}, {}
    for name, service in yaml.safe_load(text)["services"].items():
        equal(set(service) - SERVICE_KEYS, set())
        equal((service["hostname"], service["volumes"]), (name, [f"{name}:/var/lib/weft"]))
        equal(service["image"], "weft:" + ".".join(testbed.tag.split(".")[:2]))
        agents[name] = testbed.container(name, command=service["command"], environment=service["environment"])
        kind, *healthchecks[name] = service["healthcheck"]["test"]
        equal(kind, "CMD")

    def is_healthy(name):
        return run("runc", "exec", agents[name].id, *healthchecks[name])

    first, second, *_, client = agents
    agents[first].start()
    until("the agent answers", lambda: agents[first].weft("members"))
    try:
        is_healthy(first)
    except AssertionError as error:
        assert "No cluster leader" in str(error), error
    else:
        raise AssertionError("expected the health check to fail without a leader, but it succeeded")

    for name in list(agents)[1:]:
        agents[name].start()
    for name in agents:
        until(f"{name} is healthy", lambda: is_healthy(name))
    agents[first].weft("kv", "put", "greeting", "hello")
    for name in (second, client):
        equal(agents[name].weft("kv", "get", "greeting"), "hello\n")

    agents[first].weft("snapshot", "save", "/var/lib/weft/backup.snap")

    agents[second].stop()
    agents[first].weft("kv", "put", "greeting", "welcome")
    agents[second].start()
    until(f"{second} is healthy again", lambda: is_healthy(second))
    equal(agents[second].weft("kv", "get", "greeting"), "welcome\n")
    until("all agents are alive", lambda: agents[client].weft("members").count("alive") == len(agents))
    for agent in agents.values():
        agent.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])

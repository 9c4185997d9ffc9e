"""Tests the unmodified Patroni with two PostgreSQL nodes and weft as its store: patroni.py PATRONI FOLDER AGENT AGENT.
Each node has the agent at one of these IP addresses. After a switchover, and after the primary is killed with all its
processes, the catalog and DNS must name the new primary."""
import glob
import json
import os
import shutil
import signal
import subprocess
import sys

from tools import Program, request, until

SCOPE = "weft pg"
# The lowest TTL that Patroni accepts. Its session in the store has half of this TTL.
TTL = 20


def postgres_port(number: int) -> int:
    return 15431 + number


def ports_in_dns(agent: str, role: str) -> list[int]:
    command = ["dig", f"@{agent}", "-p", "8600", "+short", f"{role}.weft-pg.service.consul", "SRV"]
    return [int(record.split()[2]) for record in subprocess.check_output(command, text=True).splitlines()]


def settings(address, folder, number):
    """The REST address and the configuration of one node."""
    rest, postgres = f"127.0.0.1:{18007 + number}", f"127.0.0.1:{postgres_port(number)}"
    binaries = sorted(glob.glob("/usr/lib/postgresql/*/bin"))
    if not binaries:
        sys.exit("patroni: found no PostgreSQL in /usr/lib/postgresql: install the Debian package postgresql")
    return rest, {
        "scope": SCOPE, "name": f"p{number}",
        "restapi": {"listen": rest, "connect_address": rest},
        "consul": {"host": address, "register_service": True},
        "bootstrap": {
            "dcs": {"ttl": TTL, "loop_wait": 1, "retry_timeout": 3},
            "initdb": [{"encoding": "UTF8"}, {"auth-host": "trust"}, {"auth-local": "trust"}, "no-sync"],
        },
        "postgresql": {
            "listen": postgres, "connect_address": postgres, "bin_dir": binaries[-1], "data_dir": f"{folder}/p{number}",
            "pgpass": f"{folder}/p{number}.pass",
            "pg_hba": ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "postgres"}},
            "parameters": {"unix_socket_directories": folder, "fsync": "off"},
        },
    }


def main(patroni, folder, *agents):
    address = f"{agents[0]}:8500"
    nodes = {}
    # PostgreSQL refuses to run as root.
    user = {"user": "postgres"} if os.geteuid() == 0 else {}
    if user:
        shutil.chown(folder, "postgres")

    def start(number):
        rest, node = settings(f"{agents[number - 1]}:8500", folder, number)
        path = f"{folder}/p{number}.yml"
        with open(path, "w") as file:
            # Patroni reads YAML, which includes JSON.
            json.dump(node, file)
        nodes[number] = rest, Program(f"{folder}/p{number}.log", patroni, path, cwd=folder, start_new_session=True, **user)

    def kill(number):
        """Kills Patroni and PostgreSQL, which runs in its own session."""
        nodes.pop(number)[1].kill()
        try:
            with open(f"{folder}/p{number}/postmaster.pid") as file:
                os.kill(int(file.readline()), signal.SIGKILL)
        except (OSError, ValueError):
            pass

    def leads(number):
        """Returns a check that the node and the store both name this node as the leader."""
        def look():
            pair = request(address, "GET", "/v1/kv/service/weft%20pg/leader")[0]
            return request(nodes[number][0], "GET", "/leader") and "Session" in pair
        return look

    def found(role):
        """The ids of the healthy instances that are registered with a role."""
        entries = request(address, "GET", f"/v1/health/service/weft-pg?passing&tag={role}")
        return [entry["Service"]["ID"] for entry in entries]

    def wait_for_role(number: int, role: str) -> None:
        until(f"node {number} is registered as {role}", lambda: found(role) == [f"{SCOPE}/p{number}"], 60)
        until(f"DNS names node {number} as {role}", lambda: all(ports_in_dns(agent, role) == [postgres_port(number)] for agent in agents))

    try:
        start(1)
        until("node 1 leads", leads(1), 60)
        wait_for_role(1, "primary")
        start(2)
        until("node 2 is a replica", lambda: request(nodes[2][0], "GET", "/replica"), 60)
        wait_for_role(2, "replica")

        switchover = [f"{patroni}ctl", "-c", f"{folder}/p1.yml", "switchover", "--leader", "p1", "--candidate", "p2", "--force"]
        subprocess.run(switchover, check=True, stdout=subprocess.DEVNULL)
        until("node 2 leads", leads(2), 3 * TTL)
        wait_for_role(2, "primary")
        wait_for_role(1, "replica")

        kill(2)
        until("node 1 leads again", leads(1), 3 * TTL)
        wait_for_role(1, "primary")
        print("Patroni: all checks passed")
    except BaseException:
        for log in sorted(glob.glob(f"{folder}/*.log")):
            with open(log) as file:
                print(f"--- {log}\n{file.read()[-3000:]}", file=sys.stderr)
        raise
    finally:
        for number in list(nodes):
            kill(number)


main(*sys.argv[1:])

"""Tests a leader election among three programs while the Raft leader of their three servers is killed with SIGKILL:
elect.py WEFT ELECT FOLDER, where ELECT is the binary built from go/elect. Each program has a client agent, unless VIA=server."""
import os
import random
import sys

from tools import VIA_CLIENT, Program, request, until

SUBNET = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
ADDRESSES = [f"{SUBNET}.{number}" for number in (1, 2, 3)]
# Seconds to wait for a new leader. A session with a TTL of 10 s expires after at most 20 s.
ELECTION_TIMEOUT = 60


def main(weft, elect, folder):
    servers, electors, down = {}, {}, set()
    clients = []

    def start(address):
        join = [word for other in ADDRESSES for word in ("--retry-join", other)]
        servers[address] = Program(
            os.path.join(folder, f"{address}.log"), weft, "agent", "--server", "--node", f"n{address[-1]}", "--bind",
            address, "--client", address, "--data-dir", os.path.join(folder, address), "--bootstrap-expect", "3", *join)

    def agent_beside(server: str) -> str:
        """Returns the HTTP address for one program: of this server, or of a new client agent that connects to it first."""
        if not VIA_CLIENT:
            return f"{server}:8500"
        name = f"c{server[-1]}"
        address = f"{SUBNET}.10{server[-1]}"
        clients.append(Program(
            os.path.join(folder, f"{name}.log"), weft, "agent", "--node", name, "--bind", address, "--client", address,
            "--data-dir", os.path.join(folder, name), "--retry-join", server))
        until("the client agent is in the catalog", lambda: request(f"{address}:8500", "GET", f"/v1/health/node/{name}"))
        return f"{address}:8500"

    def leader(asked):
        return request(f"{asked}:8500", "GET", "/v1/status/leader").split(":")[0]

    def events(address):
        return [line.split() for line in electors[address].text().splitlines()]

    def leading():
        last = {address: events(address)[-1] for address in electors if events(address)}
        return [address for address, (word, _) in last.items() if word == "leads" and electors[address].process.poll() is None]

    def terms():
        return [int(term) for address in electors for word, term in events(address) if word == "leads"]

    def elected(address):
        """Returns a check that exactly one program with a running server leads, and that its lock is in the store."""
        def look():
            now = [one for one in leading() if one not in down]
            pair = request(f"{address}:8500", "GET", "/v1/kv/elect/leader?consistent")[0]
            return len(now) == 1 and "Session" in pair and now[0]
        return look

    try:
        for address in ADDRESSES:
            start(address)
        for address in ADDRESSES:
            until("the servers are one cluster", lambda: leader(address) in ADDRESSES, 60)
        for number in (1, 2, 3):
            first = leader(ADDRESSES[0])
            # Start the first program on the Raft leader, so that round 1 kills the server of the program that leads.
            for address in sorted(ADDRESSES, key=lambda one: one != first):
                if address not in electors:
                    electors[address] = Program(os.path.join(folder, f"elect-{address}.log"), elect, agent_beside(address))
                    until("one program leads", lambda: len(leading()) == 1)
            before = until("one program leads", elected(first), ELECTION_TIMEOUT)
            servers[first].kill()
            if not VIA_CLIENT:
                down.add(first)
            rest = [address for address in ADDRESSES if address != first]
            next_leader = until("the servers have a leader", lambda: leader(rest[0]) in rest and leader(rest[0]), 30)
            after = until("one program leads again", elected(next_leader), ELECTION_TIMEOUT)
            print(f"round {number}: killed {first}; {before} led before, {after} after")
            start(first)
            down.clear()
            until("the killed server is back", lambda: leader(first) in ADDRESSES, 60)
            until("one program leads", elected(first), ELECTION_TIMEOUT)
        if len(terms()) != len(set(terms())):
            sys.exit(f"two programs led in the same term: {sorted(terms())}")
        print("leader election: all checks passed")
    except BaseException:
        for one in [*servers.values(), *clients, *electors.values()]:
            print(f"--- {one.log}\n{one.text()[-1500:]}", file=sys.stderr)
        raise
    finally:
        for one in [*electors.values(), *clients, *servers.values()]:
            one.kill()


main(*sys.argv[1:])

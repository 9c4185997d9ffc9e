"""Calls each program of the stack as the application `shop` does, and prints one line for each result.

usage: probe.py once | probe.py until FILE        `until` repeats the calls until the file exists, for ten minutes at most
"""

import contextlib
import os
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable


def run(*words: str, password: str = "") -> str:
    ended = subprocess.run(
        words, capture_output=True, text=True, timeout=20, check=False, env={**os.environ, "PGPASSWORD": password}
    )
    return " ".join((ended.stdout + ended.stderr).split())


def psql(host: str, user: str, password: str) -> str:
    query = "select inet_client_addr(), pg_is_in_recovery()"
    return run("psql", "-wtA", "-h", host, "-U", user, "-d", "postgres", "-c", query, password=password)


def talk(host: str, port: int, lines: list[str], last: str) -> list[str]:
    """Sends each line after a reply, and returns the replies up to one that begins with `last`."""
    with socket.create_connection((host, port), timeout=10) as connection, connection.makefile("r") as replies:
        found = []
        for line in lines:
            found.append(replies.readline().strip())
            connection.sendall(f"{line}\r\n".encode())
        while not found[-1].startswith(last) and found[-1]:
            found.append(replies.readline().strip())
        return found


def mail(recipient: str) -> str:
    lines = ["HELO app-1", "MAIL FROM:<shop@app-1>", f"RCPT TO:<{recipient}>", "QUIT"]
    return talk("db-1", 25, lines, "221")[3][:3]


def nats() -> str:
    """Publishes at one node, and receives at another one, which has only heard of the first through the seed."""
    with socket.create_connection(("db-2", 4222), timeout=10) as subscriber, subscriber.makefile("r") as messages:
        subscriber.sendall(b'CONNECT {"verbose":false}\r\nSUB orders 1\r\nPING\r\n')
        while not messages.readline().startswith("PONG"):
            pass
        time.sleep(0.3)
        talk("app-1", 4222, ['CONNECT {"verbose":false}\r\nPUB orders 2\r\nhi\r\nPING'], "PONG")
        return next(line for line in messages if line.startswith("MSG")).strip()


def rabbitmq(user: str) -> str:
    """Whether the broker accepts a login: its reply then has the class 10 and the method 30."""
    login = f"\0{user}\0{user}".encode()
    method = b"\0\x0a\0\x0b\0\0\0\0\x05PLAIN" + len(login).to_bytes(4, "big") + login + b"\x05en_US"
    with socket.create_connection(("db-1", 5672), timeout=10) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"AMQP\0\0\x09\x01")
        replies.read(int.from_bytes(replies.read(7)[3:], "big") + 1)
        connection.sendall(b"\x01\0\0" + len(method).to_bytes(4, "big") + method + b"\xce")
        with contextlib.suppress(ConnectionResetError):
            if replies.read(11)[7:] == b"\0\x0a\0\x1e":
                return "accepted"
        return "refused"


def http(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10) as response:
        return str(response.read().decode())


PROBES: dict[str, Callable[[], str]] = {
    "postgres": lambda: psql("db-1", "shop", "shop"),
    "replica": lambda: psql("db-2", "shop", "shop"),
    "postgres without a password": lambda: psql("db-1", "postgres", ""),
    "mariadb": lambda: run("mariadb", "-N", "-h", "db-1", "-u", "shop", "-pshop", "-e", "select current_user()"),
    "redis": lambda: run("redis-cli", "-h", "db-1", "set", "a", "1"),
    "sentinel": lambda: run("redis-cli", "-h", "db-2", "-p", "26379", "sentinel", "get-master-addr-by-name", "main"),
    "nats": nats,
    "rabbitmq": lambda: rabbitmq("shop"),
    "rabbitmq as guest": lambda: rabbitmq("guest"),
    "mail": lambda: mail("root@db-1"),
    "relay": lambda: mail("somebody@example.com"),
    "blog": lambda: http("http://app-1:8081/"),
}


def once() -> None:
    for name, probe in PROBES.items():
        try:
            result = probe()
        except (OSError, IndexError, StopIteration) as error:
            result = f"failed: {error!r}"
        print(f"{name}: {result}", flush=True)


def main() -> None:
    end = time.monotonic() + 600
    once()
    while sys.argv[1] == "until" and not os.path.exists(sys.argv[2]) and time.monotonic() < end:
        once()


main()

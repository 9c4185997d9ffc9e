"""The applications and the callers of a host under test.

peer.py serve NAME ADDRESS PORT         answers each connection with its name and the caller's address
peer.py call SECONDS SOURCE,HOST,PORT…  makes all calls at once, and prints their results as JSON
"""

import contextlib
import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from threading import Thread

# Longer than the header of a TLS record, so that a strict sidecar refuses it without waiting for more.
QUESTION = b"who is there?\n"
TLS_ALERT = b"\x15\x03"


def serve(name: str, host: str, port: int) -> None:
    """Answers calls forever."""
    with socket.create_server((host, port), family=socket.AF_INET6, dualstack_ipv6=True) as listener:
        while True:
            connection, caller = listener.accept()
            # An idle connection of a proxy must not block other callers.
            text = f"{name} sees {caller[0].removeprefix('::ffff:')}"
            Thread(target=answer, args=(connection, text), daemon=True).start()


def answer(connection: socket.socket, text: str) -> None:
    """Answers one call."""
    with connection, contextlib.suppress(OSError):
        connection.recv(len(QUESTION))
        connection.sendall(text.encode())


def call(way: str, seconds: float) -> str:
    """Returns the answer, or how far the call got."""
    source, host, port = way.split(",")
    try:
        connection = socket.create_connection((host, int(port)), seconds, (source, 0) if source else None)
    except ConnectionRefusedError:
        return "refused"
    except OSError:
        return "unreachable"

    with connection, contextlib.suppress(OSError):
        connection.sendall(QUESTION)
        received = connection.recv(100)
        if received.startswith(TLS_ALERT):
            return "TLS alert"
        return received.decode(errors="replace") or "accepted"
    return "accepted"


def main() -> None:
    """Runs the command line."""
    if sys.argv[1] == "serve":
        serve(sys.argv[2], sys.argv[3], int(sys.argv[4]))

    ways = sys.argv[3:]
    with ThreadPoolExecutor(len(ways)) as pool:
        results = pool.map(lambda way: call(way, float(sys.argv[2])), ways)
        print(json.dumps(dict(zip(ways, results, strict=True))))


if __name__ == "__main__":
    main()

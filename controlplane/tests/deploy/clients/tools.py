"""Shared helpers of the client checks: requests to an agent, processes, and waiting with a deadline."""
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request

# Whether the programs talk to a client agent, or directly to a server.
VIA_CLIENT = os.environ.get("VIA", "client") == "client"


def request(address, method, path, body=None):
    """Returns the response body, parsed if it is JSON; raises HTTPError for an error status."""
    data = None if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
    prepared = urllib.request.Request(f"http://{address}{path}", data=data, method=method)
    with urllib.request.urlopen(prepared, timeout=10) as response:
        text = response.read().decode()
    try:
        return json.loads(text)
    except ValueError:
        return text


def until(what, look, seconds=30):
    """Calls `look` until it returns a true value, and returns that."""
    begun, seen = time.monotonic(), None
    while time.monotonic() - begun < seconds:
        try:
            seen = look()
        except (OSError, urllib.error.HTTPError, KeyError, IndexError) as error:
            seen, last = None, error
        else:
            last = seen
        if seen:
            return seen
        time.sleep(0.1)
    sys.exit(f"{what}: not within {seconds} s, last result: {last!r}")


class Program:
    """A process that writes its output to a file. At the end of a `with` block it is killed; the output is printed if
    the block failed."""

    def __init__(self, log, *command, **options):
        self.log = log
        with open(log, "ab") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output, **options)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def text(self):
        with open(self.log) as log:
            return log.read()

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.kill()
        if kind:
            print(f"--- {self.log}\n{self.text()[-4000:]}", file=sys.stderr)

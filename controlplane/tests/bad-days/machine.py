"""A machine is a network namespace with a folder and its processes."""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from workload import START_LIMIT

LIFETIME = 600  # seconds


def program(name: str) -> str:
    """Finds a program by the variable of its name, such as WEFT, or else on PATH."""
    path = shutil.which(os.environ.get(name.upper(), name))
    if not path:
        raise RuntimeError(f"set {name.upper()} to the path of {name}")
    return os.path.abspath(path)


def wait_until(is_done: Callable[[], object], what: str, every: float = 0.1) -> None:
    limit = time.monotonic() + START_LIMIT
    while not is_done():
        if time.monotonic() > limit:
            raise RuntimeError(f"not within {START_LIMIT} s: {what}")
        time.sleep(every)


class Machine:
    def __init__(self, folder: Path, ip: str = "", datacenter: str = "") -> None:
        folder.mkdir()
        self.folder = folder
        self.name = folder.name
        self.ip = ip
        self.datacenter = datacenter
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "TMPDIR": str(folder)}
        self.enter: list[str] = []

        self.start("namespace", "unshare", "--net", "sleep", LIFETIME)
        self.pid = self.processes["namespace"].pid
        wait_until(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "sleep\n", "a new network namespace", 0.01)
        self.enter = ["nsenter", "--target", str(self.pid), "--net"]

    def start(self, label: str, *args: object) -> None:
        command = [*self.enter, "setpriv", "--pdeathsig", "KILL", *map(str, args)]
        with (self.folder / f"{label}.log").open("ab") as log:
            self.processes[label] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, start_new_session=True
            )

    def start_script(self, label: str, script: str, *args: object) -> None:
        self.start(label, sys.executable, "-B", "-S", Path(__file__).with_name(script), self.folder, *args)

    def run(self, *args: str, stdin: str = "", check: bool = True) -> str:
        command = [*self.enter, *args]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60, env=self.environment, check=False)
        if check and done.returncode:
            raise RuntimeError(f"{self.name}: {' '.join(args)}: {done.stderr[-400:]}")
        return done.stdout

    def get(self, path: str) -> Any:
        """Asks the agent of this machine. A failed request gives an empty object."""
        body = self.run("curl", "-sf", "-m", "10", "http://127.0.0.1:8500" + path, check=False)
        value = json.loads(body or "null")
        return {} if value is None else value

    def write(self, name: str, content: object) -> Path:
        path = self.folder / name
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def received_packets(self) -> int:
        counters = Path(f"/proc/{self.pid}/net/dev").read_text().split("eth0:")[1]
        return int(counters.split()[1])

    def close(self) -> None:
        for process in self.processes.values():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)

        for process in self.processes.values():
            process.wait()

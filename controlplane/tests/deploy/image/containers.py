"""Runs containers of an image with runc, each with its own address on one bridge.

Use it in separate namespaces (see run.sh): the kernel removes remaining processes, mounts and links with them.
"""
import copy
import json
import os
import pathlib
import subprocess
import time

TIMEOUT = 60
BRIDGE = "weft0"


def run(*command, **options):
    """Runs a command and returns its output; raises AssertionError if it fails."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          **options)
    if done.returncode:
        raise AssertionError(f"{' '.join(command)}: exit code {done.returncode}: {done.stdout}")
    return done.stdout


def until(what, look, timeout=TIMEOUT):
    """Calls `look` until it returns a true value, and returns that. The error after the timeout names `what`."""
    end, fault = time.monotonic() + timeout, None
    while time.monotonic() < end:
        try:
            found = look()
            if found:
                return found
        except (AssertionError, OSError) as error:
            fault = error
        time.sleep(0.2)
    raise AssertionError(f"{what}: not within {timeout} s, last error: {fault}")


class Testbed:
    """An unpacked image, the network of its containers, and a folder for their data."""

    def __init__(self, layout, tag, folder):
        self.folder, self.tag = pathlib.Path(folder), tag
        image = f"{layout}:{tag}"
        self.config = json.loads(run("skopeo", "inspect", "--config", f"oci:{image}"))["config"]
        run("umoci", "unpack", "--image", image, str(self.folder / "bundle"))
        self.spec = json.loads((self.folder / "bundle/config.json").read_text())
        self.hosts = self.folder / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.containers = []
        run("ip", "link", "add", BRIDGE, "type", "bridge")
        run("ip", "addr", "add", "10.0.0.254/24", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")

    def container(self, name, **options):
        self.containers.append(Container(self, name, f"10.0.0.{len(self.containers) + 1}", **options))
        with self.hosts.open("a") as hosts:
            hosts.write(f"{self.containers[-1].address} {name}\n")
        return self.containers[-1]

    def end(self):
        for container in self.containers:
            container.remove()


class Container:
    """A container with a read-only root file system. Its data in /var/lib/weft is kept after `remove`."""

    def __init__(self, testbed, name, address, command=None, environment=(), programs=()):
        self.name, self.address = name, address
        self.id = f"weft-image-{os.getpid()}-{name}"
        self.folder = testbed.folder / name
        data = self.folder / "data"
        data.mkdir(parents=True)
        os.chown(data, 65532, 65532)
        self.log = self.folder / "log"

        spec = copy.deepcopy(testbed.spec)
        spec["hostname"] = name
        spec["root"] = {"path": str(testbed.folder / "bundle/rootfs"), "readonly": True}
        process = spec["process"]
        process["terminal"] = False
        process["env"] += [f"{key}={value}" for key, value in dict(environment).items()]
        if command is not None:
            process["args"] = testbed.config["Entrypoint"] + command
        spec["mounts"] = [mount for mount in spec["mounts"] if mount["destination"] != "/var/lib/weft"]
        binds = [(data, "/var/lib/weft", "rw"), (testbed.hosts, "/etc/hosts", "ro")]
        binds += [(source, target, "ro") for source, target in programs]
        spec["mounts"] += [{"type": "bind", "source": str(source), "destination": target, "options": ["rbind", access]}
                           for source, target, access in binds]
        (self.folder / "config.json").write_text(json.dumps(spec))

    def run(self):
        """Runs the container without a network until its command exits, and returns the exit code and the output."""
        done = subprocess.run(["runc", "run", "--bundle", str(self.folder), self.id], stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        return done.returncode, done.stdout

    def start(self):
        with self.log.open("a") as log:
            subprocess.run(["runc", "create", "--bundle", str(self.folder), self.id], stdin=subprocess.DEVNULL, stdout=log,
                           stderr=log, check=True)
        self.pid = json.loads(run("runc", "state", self.id))["pid"]
        outside = "veth" + self.address.rpartition(".")[2]
        run("ip", "link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns", str(self.pid))
        run("ip", "link", "set", outside, "master", BRIDGE, "up")
        for words in (f"addr add {self.address}/24 dev eth0", "link set eth0 up", "route add default dev eth0"):
            run("nsenter", "--target", str(self.pid), "--net", "ip", *words.split())
        run("runc", "start", self.id)

    def weft(self, *command, **options):
        """Runs a weft command in the container, like `docker exec`."""
        return run("runc", "exec", self.id, "weft", *command, **options)

    def is_running(self):
        return json.loads(run("runc", "state", self.id))["status"] == "running"

    def stop(self):
        """Stops the container like `docker stop`, and returns the seconds that this took."""
        begun = time.monotonic()
        run("runc", "kill", self.id, "TERM")
        until(f"{self.name} stops", lambda: not self.is_running())
        self.remove()
        return time.monotonic() - begun

    def remove(self):
        subprocess.run(["runc", "delete", "--force", self.id], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

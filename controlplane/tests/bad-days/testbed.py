"""The machines of one trial, and the faults that can happen to them."""

import itertools
import signal
import time
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from machine import Machine, program, wait_until
from trial import ALL, Layout, Trial
from workload import Behavior

NETWORKS = {"dc1": "10.78.1.0/24", "dc2": "10.78.2.0/24"}
FAILOVER_TARGET = "api-far"


class Testbed:
    def __init__(self, trial: Trial, folder: Path) -> None:
        self.trial = trial
        self.scenario = trial.scenario
        self.folder = folder
        self.switch = Machine(folder / "switch")
        self.machines: dict[str, Machine] = {}
        self.upstreams: dict[str, str] = {}  # the service that each machine calls
        self.zero = 0.0  # the time at which the fault begins
        self.sick = self.expand(*self.scenario.sick)

    def expand(self, *names: str) -> tuple[str, ...]:
        if names == (ALL,):
            return tuple(f"api-{index + 1}" for index in range(self.scenario.instances))
        return names

    def instances(self, service: str) -> list[Machine]:
        return [machine for name, machine in self.machines.items() if name.startswith(service + "-")]

    def add(self, name: str, datacenter: str = "dc1", calls: str = "", serves: Behavior | None = None) -> Machine:
        number = len(self.machines) + 10
        ip = NETWORKS[datacenter].replace("0/24", str(number))
        machine = Machine(self.folder / name, ip, datacenter)
        self.machines[name] = machine

        self.switch.run(*f"ip link add v{number} up master {datacenter} type veth peer name eth0 netns {machine.pid}".split())
        machine.run("ip", "-batch", "-", stdin=f"link set lo up\naddr add {ip}/16 dev eth0\nlink set eth0 up\n")

        if calls:
            self.upstreams[name] = calls
        if serves:
            machine.write("behavior", asdict(serves))
            self.start_application(machine)
        return machine

    def start_application(self, machine: Machine, label: str = "app", listen_at: float = 0) -> None:
        machine.start_script(label, "application.py", self.trial.protocol, listen_at)

    def link_datacenters(self) -> None:
        """Each datacenter has a bridge with its name."""
        commands = [f"link add {name} up type bridge" for name in NETWORKS]
        if self.scenario.round_trip:
            commands += [f"tuntap add to-{name} mode tap" for name in NETWORKS]
        else:
            commands.append("link add to-dc1 type veth peer name to-dc2")
        commands += [f"link set to-{name} up master {name}" for name in NETWORKS]
        self.switch.run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")

        if self.scenario.round_trip:
            self.switch.start_script("link", "link.py", self.scenario.round_trip / 2, "to-dc1", "to-dc2")

    def build(self) -> None:
        layout = self.scenario.layout
        self.link_datacenters()

        for name in self.expand(ALL):
            self.add(name, "dc2" if layout == Layout.GATEWAYS else "dc1", serves=self.scenario.behavior)
        if layout == Layout.FAILOVER:
            self.add(FAILOVER_TARGET, "dc2", serves=self.scenario.behavior)
        if layout == Layout.CHAIN:
            self.add("cart-1", calls="api", serves=Behavior(forwards=True))
            self.add("shop-1", calls="cart", serves=Behavior(forwards=True))

        self.add("web-1", calls="shop" if layout == Layout.CHAIN else "api")
        if self.scenario.neighbor:
            self.add("batch-1", calls="api")

        for machine in self.machines.values():
            if "app" in machine.processes:
                wait_until((machine.folder / "listens").exists, f"{machine.name} listens")

    def close(self) -> None:
        for machine in [*self.machines.values(), self.switch]:
            machine.close()

    def sleep_until(self, second: float) -> None:
        time.sleep(max(0, self.zero + second - time.monotonic()))

    def busiest(self, *names: str) -> str:
        """Chooses the sick machine. Gateways may leave a machine idle, and a fault of that one would prove nothing."""
        chosen = max(self.expand(*names), key=lambda name: self.machines[name].received_packets())
        self.sick = (chosen,)
        return chosen

    def send(self, number: signal.Signals, *names: str, process: str = "app") -> None:
        for name in self.expand(*names):
            self.machines[name].processes[process].send_signal(number)

    def kill(self, *names: str, process: str = "app") -> None:
        self.send(signal.SIGKILL, *names, process=process)

    def freeze(self, *names: str, until: float = 0) -> None:
        self.send(signal.SIGSTOP, *names)

        if until:
            self.sleep_until(until)
            self.send(signal.SIGCONT, *names)

    def change(self, *names: str, until: float = 0, **behavior: Any) -> None:
        for name in self.expand(*names):
            self.machines[name].write("behavior", asdict(replace(self.scenario.behavior, **behavior)))
        self.send(signal.SIGUSR1, *names)

        if until:
            self.sleep_until(until)
            self.change(*names)

    def addresses(self, names: Sequence[str]) -> str:
        return ", ".join(NETWORKS.get(name) or self.machines[name].ip for name in self.expand(*names))

    def drop(self, *names: str, to: Sequence[str] = tuple(NETWORKS), percent: int = 100, until: float = 0) -> None:
        """Drops packets on the bridge, in both directions. The names are those of machines or datacenters."""
        directions = itertools.permutations([self.addresses(names), self.addresses(to)])
        chance = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        rules = "".join(f"ip saddr {{ {source} }} ip daddr {{ {target} }} {chance} drop;" for source, target in directions)
        self.switch.run("nft", f"table bridge faults {{ chain lost {{ type filter hook forward priority 0; {rules} }}; }}")

        if until:
            self.sleep_until(until)
            self.switch.run("nft", "delete table bridge faults")

    def deploy(self) -> None:
        """Stops up to three applications gracefully. Each successor listens 1 s later, and passes a check before the next stop."""
        stops = dict(zip(self.expand(ALL), (4, 11, 18)))
        for name, second in stops.items():
            self.start_application(self.machines[name], "successor", self.zero + second + 1)

        for name, second in stops.items():
            self.sleep_until(second)
            self.send(signal.SIGTERM, name)

    def maintain(self, name: str) -> None:
        self.machines[name].run(program("weft"), "maint", "--enable", "--service", name)

"""The description of a trial: a scenario with its goal, and the proxy that faces it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Any

from workload import Behavior, Load, Protocol

if TYPE_CHECKING:
    from testbed import Testbed

Json = dict[str, Any]

SICK = "api-2"
ALL = "api-*"  # stands for all instances of api, except the failover target


class Proxy(StrEnum):
    BUILTIN = auto()
    ENVOY = auto()
    HAPROXY = auto()


class Settings(StrEnum):
    DEFAULT = auto()
    MANUAL = auto()
    RETRIES = auto()
    BARE = auto()


class Layout(Enum):
    LOCAL = auto()
    CHAIN = auto()
    FAILOVER = auto()
    GATEWAYS = auto()


class Failures(Enum):
    """How many calls may fail. verdict.py has the figures."""

    NONE = auto()
    FEW = auto()
    NEAR_HAPROXY = auto()
    FEW_AFTER_START = auto()
    ANY = auto()


@dataclass(frozen=True)
class Goal:
    failures: Failures = Failures.FEW
    heals_by: int | None = 10  # seconds since the fault began
    names_sick: bool = False
    regains_share: bool = False
    loses_share: bool = False
    needs_statuses: bool = False  # A proxy of plain TCP cannot see the fault, so it is only measured.


GOOD_DAY = Goal(Failures.NONE, heals_by=None)


@dataclass(frozen=True)
class Scenario:
    name: str
    text: str
    fault: Callable[[Testbed], object] = lambda bed: None
    sick: tuple[str, ...] = (SICK,)  # a diagnosis should name one of these
    load: Load = field(default_factory=Load)
    behavior: Behavior = field(default_factory=Behavior)
    slow: float = 0.2  # A good answer is late after so many seconds.
    layout: Layout = Layout.LOCAL
    neighbor: Load | None = None  # a second caller, whose calls are not counted
    http_check: bool = False  # instead of a TCP check; both run every 5 s
    has_peer: bool = True  # HAProxy can face the scenario too.
    has_long_calls: bool = False  # The manual's RequestTimeout would end them, as it should.
    instances: int = 3
    round_trip: float = 0  # between the datacenters, in seconds
    is_peering: bool = False  # With mesh gateways, dc2 is a cluster peer.
    goal: Goal | None = field(default_factory=Goal)  # None: only measured

    @property
    def is_good_day(self) -> bool:
        return self.goal == GOOD_DAY

    def with_link(self, round_trip: float, is_peering: bool) -> Scenario:
        """A call that opens a connection needs three round trips."""
        if self.layout != Layout.GATEWAYS:
            return self
        return replace(self, round_trip=round_trip, is_peering=is_peering, slow=self.slow + 3 * round_trip)

    def with_instances(self, count: int) -> Scenario:
        """Where the capacity is limited, the load grows with it, so that an overload remains one."""
        if self.instances == 1:
            return self

        factor = count / self.instances if self.behavior.workers else 1

        def scaled(load: Load) -> Load:
            return replace(load, rate=load.rate * factor, surge=load.surge * factor)

        neighbor = scaled(self.neighbor) if self.neighbor else None
        return replace(self, instances=count, load=scaled(self.load), neighbor=neighbor)


@dataclass(frozen=True)
class Trial:
    scenario: Scenario
    protocol: Protocol
    proxy: Proxy
    settings: Settings | None = None  # None for HAProxy, which is always tuned
    entries: Sequence[Json] = ()  # further config entries, which are written last
    threads: int = 1  # of each proxy of the mesh

    @property
    def labels(self) -> list[str]:
        return [self.scenario.name, self.protocol, self.proxy, self.settings or "tuned"]

    def is_possible(self) -> bool:
        scenario = self.scenario
        if self.protocol == Protocol.GRPC and (scenario.http_check or scenario.layout == Layout.CHAIN):
            return False
        if scenario.load.users and not self.protocol.has_routes:
            return False
        if scenario.has_long_calls and self.settings == Settings.MANUAL:
            return False
        if self.settings == Settings.BARE and self.proxy != Proxy.ENVOY:
            return False
        return scenario.has_peer or self.proxy != Proxy.HAPROXY

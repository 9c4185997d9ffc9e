"""What callers send and how applications answer. These values pass between the processes of a trial."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum, auto
from typing import NamedTuple

# In seconds
WARM_UP = 3
SURGE = 10
START_LIMIT = 90
PART_INTERVAL = 0.5

PART = "."  # A streamed response consists of these parts, and then the name of the instance.


class Protocol(StrEnum):
    HTTP = auto()
    GRPC = auto()
    TCP = auto()
    UNDECLARED = auto()

    @property
    def has_routes(self) -> bool:
        return self in (Protocol.HTTP, Protocol.GRPC)


@dataclass(frozen=True)
class Behavior:
    delay: float = 0.02
    workers: int = 0  # 0: unlimited. As in a thread pool, a queued request runs even if its caller has left.
    error_share: float = 0
    error_status: int = 500
    health_status: int = 200
    forwards: bool = False


@dataclass(frozen=True)
class Request:
    """A kind of request in the mix of a load."""

    weight: int = 1
    delay: float = 0  # replaces the delay of the application
    parts: int = 0  # of a streamed response
    fails: bool = False
    cancel_after: float = 0

    @property
    def must_succeed(self) -> bool:
        return not self.fails and not self.cancel_after

    def key(self, name: str) -> str:
        """The path or the gRPC message, which tells the application what to do."""
        if self == Request():
            return name
        return f"{name}/{self.delay}/{self.parts}/{int(self.fails)}"

    @staticmethod
    def from_key(key: str) -> Request:
        if "/" not in key:
            return Request()

        _, delay, parts, fails = key.split("/")
        return Request(delay=float(delay), parts=int(parts), fails=fails == "1")


@dataclass(frozen=True)
class Load:
    rate: float = 60
    seconds: int = 20
    surge: float = 0  # the rate of the first 10 s, if it differs
    timeout: float = 5
    tries: int = 1
    seed: int = 1
    mix: tuple[Request, ...] = (Request(),)
    batch: int = 0  # further calls, which all begin at second 0
    users: int = 0  # Each call names one of so many users in a header, by which the proxy chooses the instance.
    warms_up: bool = True

    def arrivals(self) -> Iterator[float]:
        generator = random.Random(self.seed)
        at: float = -WARM_UP if self.warms_up else 0

        while at < self.seconds:
            yield at
            at += generator.expovariate(self.surge if self.surge and 0 <= at < SURGE else self.rate)

    @staticmethod
    def from_json(text: str) -> Load:
        fields = json.loads(text)
        fields["mix"] = tuple(Request(**request) for request in fields["mix"])
        return Load(**fields)


class Call(NamedTuple):
    at: float  # seconds since the fault began
    took: float
    is_post: bool
    is_good: bool
    answer: str  # the name of the instance, or the error
    user: str
    must_succeed: bool

    @property
    def has_failed(self) -> bool:
        return self.must_succeed and not self.is_good

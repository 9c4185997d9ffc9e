"""The process of a caller. It waits until the instances answer, makes the calls of its load, and writes them into a file.

usage: caller.py FOLDER PROTOCOL LOAD INSTANCES
"""

import asyncio
import itertools
import json
import random
import sys
import time
from pathlib import Path

import wire
from clients import Answer, Client, GrpcClient, HttpClient
from workload import PART, START_LIMIT, Call, Load, Protocol, Request

# GrpcClient ignores a proxy's limit of concurrent streams, so a batch uses several clients.
CALLS_PER_CLIENT = 50


class Caller:
    def __init__(self, folder: Path, protocol: Protocol, load: Load) -> None:
        self.folder = folder
        self.protocol = protocol
        self.load = load
        self.client = self.new_client()
        self.numbers = itertools.count()
        self.generator = random.Random(f"mix {load.seed}")
        self.calls: list[Call] = []

    def new_client(self) -> Client:
        if self.protocol == Protocol.GRPC:
            return GrpcClient(self.load.timeout)
        return HttpClient(keeps_alive=self.protocol != Protocol.TCP)

    async def attempt(self, client: Client, name: str, request: Request, user: str = "") -> Answer:
        try:
            answer = await asyncio.wait_for(client.call(request.key(name), user), request.cancel_after or self.load.timeout)
        except TimeoutError:
            return Answer(False, "the caller gave up")
        except wire.BROKEN:
            return Answer(False, "connection closed")

        if not answer.is_good:
            return answer

        instance = answer.text.lstrip(PART)
        if not instance or answer.text.count(PART) != request.parts:
            return Answer(False, "incomplete response")
        return Answer(True, instance)

    async def call(self, client: Client, at: float) -> None:
        number = next(self.numbers)
        request = self.generator.choices(self.load.mix, [request.weight for request in self.load.mix])[0]
        user = f"user-{self.generator.randrange(self.load.users)}" if self.load.users else ""

        is_post = self.protocol == Protocol.GRPC or number % 5 == 0
        kind = "post" if is_post else "get"
        if at < 0:
            kind += "-early"

        begun = time.monotonic()
        for tried in range(self.load.tries):
            if tried:
                await asyncio.sleep(0.1)
            answer = await self.attempt(client, f"{kind}-{self.folder.name}-{number}-{tried}", request, user)
            if answer.is_good:
                break

        self.calls.append(Call(at, time.monotonic() - begun, is_post, answer.is_good, answer.text, user, request.must_succeed))

    async def wait_for_instances(self, count: int) -> None:
        client = self.client if self.protocol == Protocol.GRPC else HttpClient(keeps_alive=False)
        limit = time.monotonic() + START_LIMIT
        seen: set[str] = set()

        while len(seen) < count:
            answer = await self.attempt(client, "get-early", Request())
            if answer.is_good:
                seen.add(answer.text)
            if time.monotonic() > limit:
                sys.exit(f"only {seen} answer: {answer.text}")
            await asyncio.sleep(0.05)

    async def wait_for_zero(self) -> float:
        """Returns the time at which the fault is due."""
        path = self.folder.parent / "zero"
        while not path.exists():
            await asyncio.sleep(0.05)
        return float(path.read_text())

    def schedule(self) -> list[tuple[float, Client]]:
        calls = [(at, self.client) for at in self.load.arrivals()]
        for first in range(0, self.load.batch, CALLS_PER_CLIENT):
            calls += [(0, self.new_client())] * min(CALLS_PER_CLIENT, self.load.batch - first)

        return sorted(calls, key=lambda call: call[0])

    async def run(self, instances: int) -> None:
        await self.wait_for_instances(instances)
        (self.folder / "ready").touch()
        zero = await self.wait_for_zero()

        lag = 0.0
        async with asyncio.TaskGroup() as tasks:
            for at, client in self.schedule():
                early = zero + at - time.monotonic()
                if early > 0:
                    await asyncio.sleep(early)

                lag = max(lag, time.monotonic() - zero - at)
                tasks.create_task(self.call(client, at))

        (self.folder / "calls").write_text(json.dumps({"calls": sorted(self.calls), "lag": lag}))


if __name__ == "__main__":
    caller = Caller(Path(sys.argv[1]), Protocol(sys.argv[2]), Load.from_json(sys.argv[3]))
    asyncio.run(caller.run(int(sys.argv[4])))

"""The process of an application. It reads its behavior again on SIGUSR1, and stops gracefully on SIGTERM.

usage: application.py FOLDER PROTOCOL LISTEN_AT
"""

import asyncio
import contextlib
import json
import os
import random
import signal
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

import wire
from clients import HttpClient
from workload import PART, PART_INTERVAL, Behavior, Protocol, Request

GRPC_HEAD = {":status": "200", "content-type": "application/grpc"}
GRPC_STATUSES = {200: "0", 503: "14"}
GRPC_INTERNAL = "13"
GRPC_SERVING = "\x08\x01"


async def parts(key: str) -> AsyncIterator[str]:
    for _ in range(Request.from_key(key).parts):
        yield PART
        await asyncio.sleep(PART_INTERVAL)


class Application:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.name = folder.name
        self.reload()

        self.upstream = HttpClient()
        self.workers = asyncio.Semaphore(self.behavior.workers or sys.maxsize)
        self.journal = (folder / "journal").open("a", buffering=1)
        self.stopping = asyncio.Event()
        self.active = 0
        self.last_streams: dict[asyncio.StreamWriter, int] = {}

    def reload(self) -> None:
        self.behavior = Behavior(**json.loads((self.folder / "behavior").read_text()))

    async def handle(self, key: str) -> int:
        """Does the work of a request, and returns its HTTP status."""
        if key == "health":
            return self.behavior.health_status

        self.journal.write(key + "\n")
        request = Request.from_key(key)
        if request.fails or random.random() < self.behavior.error_share:
            return self.behavior.error_status

        if self.behavior.forwards:
            answer = await self.upstream.call(key)
            return 200 if answer.is_good else 503

        self.active += 1
        async with self.workers:
            await asyncio.sleep(request.delay or self.behavior.delay)
        self.active -= 1
        return 200

    async def answer_http(self, writer: asyncio.StreamWriter, head: str, key: str) -> None:
        if not Request.from_key(key).parts:
            writer.write(f"{head}content-length: {len(self.name)}\r\n\r\n{self.name}".encode())
            return

        writer.write(f"{head}transfer-encoding: chunked\r\n\r\n".encode())
        async for part in parts(key):
            writer.write(wire.chunk(part))
        writer.write(wire.chunk(self.name) + wire.chunk(""))

    async def serve_http(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        closes = False

        with contextlib.suppress(*wire.BROKEN), contextlib.closing(writer):
            while not closes:
                request, _ = await wire.read_http(reader)
                key = request.split()[1][1:]
                status = await self.handle(key)

                head = f"HTTP/1.1 {status} Status\r\n"
                closes = self.stopping.is_set() or "connection: close" in request
                if closes:
                    head += "connection: close\r\n"
                await self.answer_http(writer, head, key)

    async def answer_grpc(self, writer: asyncio.StreamWriter, stream: int, key: str) -> None:
        status = await self.handle(key)
        trailers = {"grpc-status": GRPC_STATUSES.get(status, GRPC_INTERNAL)}
        if status != 200:
            writer.write(wire.headers(stream, GRPC_HEAD | trailers, wire.END_STREAM))
            return

        unsent = wire.headers(stream, GRPC_HEAD)
        async for part in parts(key):
            writer.write(unsent + wire.message(stream, part))
            unsent = b""

        last = wire.message(stream, GRPC_SERVING if key == "health" else self.name)
        writer.write(unsent + last + wire.headers(stream, trailers, wire.END_STREAM))

    async def serve_grpc(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(*wire.BROKEN), contextlib.closing(writer):
            await reader.readexactly(len(wire.PREFACE))
            writer.write(wire.greeting())
            self.last_streams[writer] = 0

            while True:
                frame = await wire.read_frame(reader, writer)
                if frame.kind == wire.HEADERS and not self.stopping.is_set():
                    self.last_streams[writer] = frame.stream
                elif frame.kind == wire.DATA and frame.payload and frame.stream <= self.last_streams[writer]:
                    key = "health" if frame.payload.endswith(b"shop.Api") else wire.join_messages(frame.payload)
                    wire.spawn(self.answer_grpc(writer, frame.stream, key))

        self.last_streams.pop(writer, None)

    async def run(self, protocol: Protocol, listen_at: float) -> None:
        await asyncio.sleep(listen_at - time.monotonic())
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, self.reload)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self.stopping.set)

        serve = self.serve_grpc if protocol == Protocol.GRPC else self.serve_http
        server = await asyncio.start_server(serve, "0.0.0.0", wire.APP_PORT, backlog=4096)
        (self.folder / "listens").touch()
        await self.stopping.wait()

        server.close()
        for writer, stream in self.last_streams.items():
            writer.write(wire.frame(wire.GOAWAY, 0, 0, stream.to_bytes(4, "big") + bytes(4)))

        await asyncio.sleep(0.3)
        while self.active:
            await asyncio.sleep(0.01)
        os._exit(0)


if __name__ == "__main__":
    application = Application(Path(sys.argv[1]))
    asyncio.run(application.run(Protocol(sys.argv[2]), float(sys.argv[3])))

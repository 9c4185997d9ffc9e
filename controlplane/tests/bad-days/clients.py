"""An HTTP and a gRPC client, which call the upstream port of the local proxy and never retry."""

import asyncio
import contextlib
import itertools
from typing import NamedTuple

import wire


class Answer(NamedTuple):
    is_good: bool
    text: str  # the body, or the error


class HttpClient:
    def __init__(self, keeps_alive: bool = True) -> None:
        self.keeps_alive = keeps_alive
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.close()

        return await asyncio.open_connection("127.0.0.1", wire.UPSTREAM_PORT)

    async def call(self, key: str, user: str = "") -> Answer:
        fields = "host: api\r\n"
        if user:
            fields += f"{wire.USER_HEADER}: {user}\r\n"

        if key.startswith("post"):
            request = f"POST /{key} HTTP/1.1\r\n{fields}content-length: 2\r\n\r\n{{}}"
        else:
            request = f"GET /{key} HTTP/1.1\r\n{fields}\r\n"

        reader, writer = await self.connection()
        try:
            writer.write(request.encode())
            head, body = await wire.read_http(reader)
        except BaseException:
            writer.close()
            raise

        if self.keeps_alive and "connection: close" not in head:
            self.idle.append((reader, writer))
        else:
            writer.close()

        status = head.split()[1]
        if status != "200":
            return Answer(False, f"{status} {body.strip()[-45:]}")
        return Answer(True, body)


class GrpcClient:
    def __init__(self, timeout: float) -> None:
        self.fields = {
            ":method": "POST",
            ":scheme": "http",
            ":path": "/shop.Api/Call",
            ":authority": "api",
            "te": "trailers",
            "content-type": "application/grpc",
            "grpc-timeout": f"{int(timeout * 1000)}m",
        }
        self.writer: asyncio.StreamWriter | None = None
        self.connecting = asyncio.Lock()
        self.streams = itertools.count(1, 2)
        self.waiting: dict[int, asyncio.Future[bytes]] = {}

    async def receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        bodies: dict[int, bytes] = {}

        with contextlib.suppress(*wire.BROKEN), contextlib.closing(writer):
            while True:
                frame = await wire.read_frame(reader, writer)
                if frame.kind == wire.DATA:
                    bodies[frame.stream] = bodies.get(frame.stream, b"") + frame.payload
                elif frame.kind == wire.GOAWAY and self.writer is writer:
                    self.writer = None

                if frame.ends_stream():
                    response = self.waiting.pop(frame.stream, None)
                    if response and not response.done():
                        response.set_result(bodies.pop(frame.stream, b""))

    async def connection(self) -> asyncio.StreamWriter:
        async with self.connecting:
            if self.writer is None or self.writer.is_closing():
                reader, self.writer = await asyncio.open_connection("127.0.0.1", wire.UPSTREAM_PORT)
                self.writer.write(wire.PREFACE + wire.greeting())
                wire.spawn(self.receive(reader, self.writer))
            return self.writer

    async def call(self, key: str, user: str = "") -> Answer:
        fields = dict(self.fields)
        if user:
            fields[wire.USER_HEADER] = user

        writer = await self.connection()
        stream = next(self.streams)
        self.waiting[stream] = asyncio.get_running_loop().create_future()
        writer.write(wire.headers(stream, fields) + wire.message(stream, key, wire.END_STREAM))

        try:
            body = await self.waiting[stream]
        except asyncio.CancelledError:
            writer.write(wire.frame(wire.RST_STREAM, 0, stream, wire.CANCEL))
            raise

        if not body.startswith(b"\0"):
            return Answer(False, "gRPC error")
        return Answer(True, wire.join_messages(body))


Client = HttpClient | GrpcClient

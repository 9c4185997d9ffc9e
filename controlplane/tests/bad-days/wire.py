"""Just enough HTTP/1.1 and gRPC. No HPACK decoder is needed: a call has succeeded if a message comes back."""

import asyncio
import re
from collections.abc import Coroutine
from typing import Any, NamedTuple

APP_PORT = 9001
UPSTREAM_PORT = 5000
USER_HEADER = "x-user"

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# Frame types
DATA = 0
HEADERS = 1
RST_STREAM = 3
SETTINGS = 4
PING = 6
GOAWAY = 7
WINDOW_UPDATE = 8

# Flags
END_STREAM = 1
ACK = 1
END_HEADERS = 4

CANCEL = (8).to_bytes(4, "big")
BROKEN = (OSError, asyncio.IncompleteReadError)
TASKS: set[asyncio.Task[None]] = set()


class Frame(NamedTuple):
    kind: int
    flags: int
    stream: int
    payload: bytes

    def ends_stream(self) -> bool:
        if self.kind in (DATA, HEADERS):
            return bool(self.flags & END_STREAM)
        return self.kind == RST_STREAM


def spawn(work: Coroutine[Any, Any, None]) -> None:
    """Starts a task and keeps it alive, because the event loop holds only a weak reference."""
    task = asyncio.create_task(work)
    TASKS.add(task)
    task.add_done_callback(TASKS.discard)


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def greeting() -> bytes:
    return frame(SETTINGS, 0, 0) + frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big"))


def headers(stream: int, fields: dict[str, str], flags: int = 0) -> bytes:
    block = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items())
    return frame(HEADERS, END_HEADERS | flags, stream, block.encode())


def message(stream: int, text: str, flags: int = 0) -> bytes:
    return frame(DATA, flags, stream, len(text).to_bytes(5, "big") + text.encode())


def join_messages(body: bytes) -> str:
    text = ""
    while body:
        end = 5 + int.from_bytes(body[:5], "big")
        text += body[5:end].decode()
        body = body[end:]
    return text


def chunk(text: str) -> bytes:
    return f"{len(text):x}\r\n{text}\r\n".encode()


async def read_frame(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Frame:
    """Also acknowledges settings and pings."""
    head = await reader.readexactly(9)
    kind = head[3]
    flags = head[4]
    payload = await reader.readexactly(int.from_bytes(head[:3], "big"))

    if kind in (SETTINGS, PING) and not flags & ACK:
        writer.write(frame(kind, ACK, 0, payload if kind == PING else b""))

    return Frame(kind, flags, int.from_bytes(head[5:], "big"), payload)


async def read_chunks(reader: asyncio.StreamReader) -> str:
    body = b""
    while True:
        size = int(await reader.readuntil(b"\r\n"), 16)
        body += await reader.readexactly(size)
        await reader.readexactly(2)
        if size == 0:
            return body.decode()


async def read_http(reader: asyncio.StreamReader) -> tuple[str, str]:
    """Returns the head in lower case, and the body."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    if "transfer-encoding: chunked" in head:
        return head, await read_chunks(reader)

    length = re.search(r"content-length: *(\d+)", head)
    body = await reader.readexactly(int(length[1]) if length else 0)
    return head, body.decode()

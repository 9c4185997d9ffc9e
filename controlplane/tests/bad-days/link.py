"""The process of a long link. It passes frames between two TAP devices after a delay, because not every kernel has netem.

usage: link.py FOLDER SECONDS DEVICE DEVICE
"""

import contextlib
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
TAP_WITHOUT_HEADER = 0x1002
FRAME_MAX = 65536


def attach(device: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH", device.encode(), TAP_WITHOUT_HEADER))
    return tap


def relay(delay: float, one: int, other: int) -> None:
    opposite = {one: other, other: one}
    under_way: deque[tuple[float, int, bytes]] = deque()

    while True:
        wait = max(0, under_way[0][0] - time.monotonic()) if under_way else None
        readable, _, _ = select.select([one, other], [], [], wait)
        for tap in readable:
            under_way.append((time.monotonic() + delay, opposite[tap], os.read(tap, FRAME_MAX)))

        while under_way and under_way[0][0] <= time.monotonic():
            _, tap, frame = under_way.popleft()
            with contextlib.suppress(OSError):
                os.write(tap, frame)


if __name__ == "__main__":
    relay(float(sys.argv[2]), attach(sys.argv[3]), attach(sys.argv[4]))

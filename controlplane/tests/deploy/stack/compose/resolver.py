"""A resolver on loopback, like that of systemd. Each name has the IPv4 address in the argument."""

import socket
import sys

TYPE_A = b"\0\1"

with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
    listener.bind(("127.0.0.53", 53))
    while True:
        query, client = listener.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        count = int(question[-4:-2] == TYPE_A)
        record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(sys.argv[1])
        header = query[:2] + bytes([0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0])
        listener.sendto(header + question + record * count, client)

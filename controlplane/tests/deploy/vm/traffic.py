"""The application and the clients of the test: traffic.py serve|pause|upgrade ADDRESS PORT"""

import contextlib
import pathlib
import socket
import socketserver
import sys
import time

MIB = 1 << 20
UPGRADE = b"connection: upgrade\r\nupgrade: websocket\r\n"


class Application(socketserver.StreamRequestHandler):
    """Answers with the caller's address, with a download that never ends, or with a WebSocket."""

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            request = self.rfile.readline()
            while self.rfile.readline().strip():
                pass

            while b"/download" in request:
                self.wfile.write(bytes(MIB))
            if b"/websocket" in request:
                # Without Sec-WebSocket-Accept, so that Envoy computes it in Lua.
                self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\n" + UPGRADE + b"\r\n")
                self.rfile.read()
            elif request:
                caller = self.client_address[0].removeprefix("::ffff:").encode()
                self.wfile.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%s" % (len(caller), caller))


def serve(address: tuple[str, int]) -> None:
    class Server(socketserver.ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        allow_reuse_address = True

    Server(address, Application).serve_forever()


def read(connection: socket.socket, size: int) -> None:
    while size > 0:
        received = len(connection.recv(MIB))
        assert received, "a download was closed"
        size -= received


def pause(address: tuple[str, int]) -> None:
    """Lets the buffers of 100 downloads grow, stops reading, and prints the MiB in the sockets of the proxies."""
    downloads = []
    for _ in range(100):
        download = socket.create_connection(address, timeout=120)
        download.sendall(b"GET /download HTTP/1.1\r\nhost: outside\r\n\r\n")
        read(download, 4 * MIB)
        downloads.append(download)

    time.sleep(5)
    statistics = pathlib.Path("/sys/fs/cgroup/system.slice/weft-transparent.service/memory.stat").read_text().split()
    print(int(statistics[statistics.index("sock") + 1]) // MIB)
    read(downloads[0], 32 * MIB)


def upgrade(address: tuple[str, int]) -> None:
    """Opens so many WebSockets that Envoy compiles its Lua script. The key and its answer are those of RFC 6455."""
    key = b"sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n"
    for _ in range(200):
        with socket.create_connection(address, timeout=60) as connection:
            connection.sendall(b"GET /websocket HTTP/1.1\r\nhost: api\r\n" + UPGRADE + key + b"\r\n")
            answer = connection.recv(4096)
            assert b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in answer, answer


{"serve": serve, "pause": pause, "upgrade": upgrade}[sys.argv[1]]((sys.argv[2], int(sys.argv[3])))

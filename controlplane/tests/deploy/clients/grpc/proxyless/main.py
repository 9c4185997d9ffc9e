"""The program of main.go with gRPC's library for Python, always with xDS: main.py NAME ADDRESS CONTROL_PORT"""

import functools
import itertools
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc

FLAKY_CALLS = itertools.count(1)
CHANNELS = itertools.count()


class AllMethods(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(functools.partial(answer, details.method))


def answer(method: str, _request: bytes, context: grpc.ServicerContext) -> bytes:
    ended = threading.Event()
    if method.endswith("Slow") and context.add_callback(ended.set):
        ended.wait()
    if method.endswith("Flaky") and next(FLAKY_CALLS) % 2 == 1:
        context.abort(grpc.StatusCode.UNAVAILABLE, "flaky")
    if method.endswith("Missing"):
        context.abort(grpc.StatusCode.NOT_FOUND, sys.argv[1])
    name = sys.argv[1].encode()
    # A google.protobuf.StringValue.
    return bytes([0x0A, len(name)]) + name


def dial(target: str) -> grpc.Channel:
    # Channels with equal options share their connections. With grpc.use_local_subchannel_pool, grpcio 1.86 can abort.
    return grpc.secure_channel(target, grpc.xds_channel_credentials(), [("test.channel", next(CHANNELS))])


def call(channel: grpc.Channel, method: str, headers: list[str]) -> bytes:
    metadata = [tuple(header.split("=", 1)) for header in headers]
    try:
        return bytes(channel.unary_unary(method)(b"", timeout=30, metadata=metadata)[2:])
    except grpc.RpcError as error:
        return f"{error.code().value[0]} {error.details()}".encode()


def main() -> None:
    server = grpc.server(ThreadPoolExecutor(8), [AllMethods()], xds=True)
    server.add_secure_port(sys.argv[2], grpc.xds_server_credentials(grpc.insecure_server_credentials()))
    server.start()
    control, kept = socket.create_server(("127.0.0.1", int(sys.argv[3]))), functools.cache(dial)
    while True:
        with control.accept()[0] as connection, connection.makefile() as lines:
            mode, target, method, *headers = lines.readline().split()
            if mode == "new":
                with dial(target) as channel:
                    connection.sendall(call(channel, method, headers))
            else:
                connection.sendall(call(kept(target), method, headers))


if __name__ == "__main__":
    main()

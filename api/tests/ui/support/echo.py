"""A server of Python's websockets, which returns each message, and has a page at `/`: echo.py PORT."""

import sys

from websockets.http11 import Request, Response
from websockets.sync.server import ServerConnection, serve


def page(connection: ServerConnection, request: Request) -> Response | None:
    if request.path != "/":
        return None
    response = connection.respond(200, "page")
    response.headers["Connection"] = "close"
    return response


def echo(connection: ServerConnection) -> None:
    for message in connection:
        connection.send(message)


with serve(echo, "127.0.0.1", int(sys.argv[1]), process_request=page) as server:
    server.serve_forever()

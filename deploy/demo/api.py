"""The called service: answers with its name. With FAIL_EVERY, one of so many requests gets status 500.
usage: api.py NAME PORT [FAIL_EVERY]"""

import itertools
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

statuses = itertools.cycle([200] * (int(sys.argv[3]) - 1) + [500] if sys.argv[3:] else [200])


class Api(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = f"hello from {sys.argv[1]}\n".encode()
        self.send_response(next(statuses))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()

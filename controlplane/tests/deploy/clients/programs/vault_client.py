"""weft as a client of Vault: the manual's policies, answers that ask for a repetition, the end of a token, and a clock that jumps."""
import http.client
import http.server
import json
import os
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any, ClassVar

from common import ROOT_TOKEN, api, run, server
from tools import until
from vault_server import REPOSITORY, Vault

os.environ["CONSUL_HTTP_TOKEN"] = ROOT_TOKEN
LOG = Path("127.0.0.1.log")


class Standby(http.server.BaseHTTPRequestHandler):
    """Passes requests on to Vault. Like a performance standby, which only Vault Enterprise has, it answers 412 to a token
    that it does not have yet. It can also fail once for a path."""

    arrivals: ClassVar[dict[str, float]] = {}
    faults: ClassVar[dict[str, str]] = {}

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fault = self.faults.pop(self.path, "")
        if time.monotonic() < self.arrivals.get(self.headers.get("X-Vault-Token", ""), 0):
            status, answer = 412, b'{"errors":["required index state not present"]}'
        else:
            active = http.client.HTTPConnection("127.0.0.1:8200")
            active.request(self.command, self.path, body, dict(self.headers))
            response = active.getresponse()
            status, answer = response.status, response.read()
        if self.path.endswith("/login"):
            self.arrivals[json.loads(answer)["auth"]["client_token"]] = time.monotonic() + 2
        self.send_response(502 if fault == "502" else status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(b"" if fault == "cut" else answer)

    do_POST = do_GET

    def log_message(self, *_: Any) -> None:
        pass


def configure(mount: str, refused: str = "", port: int = 8200, **credentials: Any) -> None:
    document = {"Provider": "vault", "Config": {"Address": f"http://127.0.0.1:{port}", "RootPKIPath": mount} | credentials}
    done = subprocess.run(["weft", "connect", "ca", "set-config", "--config-file", "-"], input=json.dumps(document),
                          text=True, capture_output=True, check=False)
    assert bool(done.returncode) == bool(refused) and refused in done.stderr, done.stderr


def issuers(mount: str) -> int:
    return len(vault.call(f"{mount}/issuers?list=true")["keys"])


def policies() -> None:
    configure("missing", Token=vault.token(vault.manual_policy("missing", creates_mount=False)), refused="permission denied")
    configure("missing", Token=vault.token(vault.manual_policy("missing", creates_mount=True)))
    vault.call("sys/mounts/empty", type="pki", config={"max_lease_ttl": "87600h"})
    configure("empty", Token=vault.token(vault.manual_policy("empty", creates_mount=True)))
    assert issuers("missing") == issuers("empty") == 1
    vault.mount("of-consul")
    configure("of-consul", Token=vault.token(vault.consul_policy("of-consul", creates_mounts=False)))


def standby() -> None:
    vault.call("sys/auth/approle", type="approle")
    vault.call("auth/approle/role/weft", token_policies=signing, token_no_default_policy=True)
    login = vault.call("auth/approle/role/weft/role-id") | {"secret_id": vault.call("auth/approle/role/weft/secret-id", ttl="1h")["secret_id"]}
    configure("mesh", port=8220, AuthMethod={"Type": "approle", "Params": login})
    [token] = Standby.arrivals
    assert not vault.knows(token), "the token is not revoked"


def lost_answers() -> None:
    """Requests are repeated, but no failure leads to a second root in Vault."""
    for path, fault in [("ca/pem", "cut"), ("root/sign-intermediate", "502")]:
        Standby.faults[f"/v1/mesh/{path}"] = fault
        configure("mesh", port=8220, Token=vault.token(vault.manual_policy("mesh", creates_mount=True)))
        assert issuers("mesh") == 1, "a second root"
    Standby.faults["/v1/once/root/generate/internal"] = "502"
    creating = vault.token(vault.manual_policy("once", creates_mount=True))
    configure("once", port=8220, Token=creating, refused="status 502")
    configure("once", port=8220, Token=creating)
    assert not Standby.faults and issuers("once") == 1


def rate_limit() -> None:
    vault.mount("limited")
    token = vault.token(vault.manual_policy("limited", creates_mount=False))
    vault.call("sys/quotas/config", enable_rate_limit_response_headers=True)
    vault.call("sys/quotas/rate-limit/limited", path="limited/", rate=2, interval="6s")
    configure("limited", Token=token)


def ending_tokens() -> None:
    """Each warning comes while the token still works."""
    vault.call("auth/token/roles/periodic", allowed_policies=signing, token_period="4s")
    vault.call("sys/auth/periodic", type="userpass")
    vault.call("auth/periodic/users/weft", password="p", token_policies=signing, token_period="4s")
    for path in ["token/create/periodic", "periodic/login/weft"]:
        periodic = vault.call(f"auth/{path}", policies=signing, password="p")["client_token"]
        start, begun = len(LOG.read_text()), time.monotonic()
        configure("mesh", Token=periodic)
        until("the first period is over", lambda: time.monotonic() > begun + 6)  # noqa: B023
        assert vault.knows(periodic) and "the token for Vault" not in LOG.read_text()[start:], path
    vault.call("sys/auth/token/tune", max_lease_ttl="30s")
    kinds: list[tuple[dict[str, Any], str]] = [
        ({"ttl": "24s"}, "near its maximum TTL"), ({"period": "30s", "explicit_max_ttl": "24h"}, "near its maximum TTL"),
        ({"ttl": "10s"}, "not periodic"), ({"ttl": "30s", "renewable": False}, "not renewable"), ({"period": "30s", "num_uses": 50}, "limited number of uses"),
    ]
    for settings, warning in kinds:
        token = vault.call("auth/token/create", policies=signing, no_default_policy=True, **settings)["client_token"]
        start = len(LOG.read_text())
        configure("mesh", Token=token)
        until(f"a warning about {settings}", lambda: warning in LOG.read_text()[start:], 20)  # noqa: B023
        assert vault.knows(token)
    vault.call("sys/auth/token/tune", max_lease_ttl="768h")


def clock_jump() -> None:
    """The certificate from Vault is due after 179 days. At the return of the clock, its successor is not valid yet."""
    configure("mesh", Token=vault.token(signing))
    for days in [200, 0]:
        former = api("connect/ca/roots")["ActiveRootID"]
        with Path("clock").open("r+b") as clock:
            clock.write(struct.pack("qq", 0, days * 24 * 3600 * 10**9))
        until("Vault has signed again", lambda: api("connect/ca/roots")["ActiveRootID"] != former, 30)  # noqa: B023
        until("leaves are issued", lambda: api("agent/connect/ca/leaf/a"), 30)


vault = Vault()
vault.mount("mesh")
signing = vault.manual_policy("mesh", creates_mount=False)
threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", 8220), Standby).serve_forever, daemon=True).start()
run("cc", "-O1", "-fPIC", "-shared", "-pthread", "-o", "clock.so", str(REPOSITORY / "jepsen/native/shim.c"), "-ldl")
Path("clock").write_bytes(bytes(4096))
os.environ |= {"LD_PRELOAD": str(Path("clock.so").resolve()), "WEFTJ_SHIM": str(Path("clock").resolve())}
with server():
    for case in [policies, standby, lost_answers, rate_limit, ending_tokens, clock_jump]:
        if case.__name__ in sys.argv or len(sys.argv) == 1:
            case()
print("weft as a client of Vault passed")

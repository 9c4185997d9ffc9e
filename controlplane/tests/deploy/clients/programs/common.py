"""What the tests with real programs share: commands, certificates, and agents with ACLs."""
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tools import VIA_CLIENT, Program, request, until

HERE = Path(__file__).parent
PROGRAM = Path(os.environ["PROGRAM"])
ROOT_TOKEN = "3f1c9a52-7d0e-4b6a-8c21-5e9d4f7a0b13"


def run(*command, text=None, **variables):
    """Returns the output of a command that has to succeed."""
    done = subprocess.run(command, input=text, text=True, capture_output=True, env=os.environ | variables, timeout=600, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(command)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def certificate(path, *options):
    """Writes PATH.crt and PATH.key."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={Path(path).name}.test",
        "-keyout", f"{path}.key", "-out", f"{path}.crt", *options)


def api(path, method="GET", body=None, token=ROOT_TOKEN):
    return request("127.0.0.1:8500", method, f"/v1/{path}{'&' if '?' in path else '?'}token={token}", body)


@contextlib.contextmanager
def server(settings="", address="127.0.0.1"):
    """A server that denies by default. It keeps its data when it is started again."""
    secret = Path(f"{address}.secret")
    if not secret.exists():
        secret.touch(0o600)
        secret.write_text(run("weft", "keygen"))
    acl = f'acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT_TOKEN}" }} }}'
    with Program(f"{address}.log", "weft", "agent", "--server", "--bootstrap", "--node", "server", "--bind", address,
                 "--client", address, "--data-dir", address, "--hcl", acl, "--hcl", f'encrypt_file = "{secret}" {settings}') as agent:
        until("the server answers", lambda: request(f"{address}:8500", "GET", f"/v1/acl/token/self?token={ROOT_TOKEN}"), 60)
        yield agent


@contextlib.contextmanager
def local_agent(server_settings: str = "") -> Iterator[None]:
    """The agent at 127.0.0.1 that a program talks to: a server, or a client agent whose token has only its node identity."""
    if not VIA_CLIENT:
        with server(server_settings):
            yield
        return

    address = "127.0.0.100"
    with server(server_settings, address):
        identity = {"NodeIdentities": [{"NodeName": "client", "Datacenter": "dc1"}]}
        token = request(f"{address}:8500", "PUT", f"/v1/acl/token?token={ROOT_TOKEN}", identity)["SecretID"]
        acl = f'acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{token}" }} }}'
        with Program("client.log", "weft", "agent", "--node", "client", "--bind", "127.0.0.1", "--data-dir", "client",
                     "--retry-join", address, "--hcl", acl, "--hcl", f'encrypt_file = "{address}.secret"'):
            until("the client agent is in the catalog", lambda: api("health/node/client"), 60)
            yield

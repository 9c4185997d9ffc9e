"""Vault as the CA provider of two datacenters, while sidecars call each other."""
import base64
import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from common import ROOT_TOKEN, api, run, server
from steady_calls import Calls, steady_calls
from tools import request, until
from vault_server import TLS, Vault

COMMON = 'primary_datacenter = "dc1" ports { grpc = 8502 }'
SEALED = 'ca_seal_key_file = "seal.key"'
os.environ["CONSUL_HTTP_TOKEN"] = ROOT_TOKEN


def configure(provider: str = "vault", refused: str = "", **config: Any) -> None:
    document = {"Provider": provider, "Config": TLS | {"IntermediatePKIPath": "inter"} | config if provider == "vault" else config}
    before = api("connect/ca/configuration")
    done = subprocess.run(["weft", "connect", "ca", "set-config", "--config-file", "-"], input=json.dumps(document),
                          text=True, capture_output=True, check=False)
    assert bool(done.returncode) == bool(refused) and refused in done.stderr, done.stderr
    assert not refused or api("connect/ca/configuration") == before


def active_root() -> str:
    return api("connect/ca/roots")["ActiveRootID"]


def verifies(root: str, service: str, agent: str = "127.0.0.1") -> bool:
    Path("root.pem").write_text(root)
    Path("leaf.pem").write_text(request(f"{agent}:8500", "GET", f"/v1/agent/connect/ca/leaf/{service}?token={ROOT_TOKEN}")["CertPEM"])
    command = ["openssl", "verify", "-CAfile", "root.pem", "-untrusted", "leaf.pem", "leaf.pem"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def root_of(mount: str) -> str:
    return vault.call(f"{mount}/cert/ca")["certificate"]


def rotated(former: str, calls: Calls, mount: str = "") -> str:
    """Waits until both datacenters sign below a new root, and returns its ID."""
    until("another root is active", lambda: active_root() != former, 120)
    roots = [one["RootCert"] for one in api("connect/ca/roots")["Roots"] if one["Active"]] + ([root_of(mount)] if mount else [])
    until("the leaves are new", lambda: all(verifies(root, "a") and verifies(root, "c", "127.0.0.2") for root in roots), 90)
    calls.check()
    return active_root()


def logged(text: str) -> None:
    until(f"the log has {text!r}", lambda: text in Path("127.0.0.1.log").read_text(), 90)


def in_file(credentials: str) -> str:
    return f"""{COMMON} connect {{ {SEALED} ca_provider = "vault" ca_config {{ address = "{TLS["Address"]}" ca_path = "tls/ca"
        tls_server_name = "vault.test" CertFile = "tls/weft.crt" KeyFile = "tls/weft.key" root_pki_path = "mesh"
        intermediate_pki_path = "inter" {credentials} }} }}"""


def with_token(calls: Calls) -> None:
    """From the built-in CA to a mount that weft creates. The token outlives its first lease."""
    former, policies = active_root(), vault.consul_policy("created", creates_mounts=True)
    configure(RootPKIPath="created", Token=token, refused="permission denied")
    configure(RootPKIPath="mesh", Token=token, TLSServerName="other.test", refused="not valid for name")
    configure(RootPKIPath="mesh", Token=token, CAFile="tls/weft.crt", refused="invalid peer certificate")
    configure(RootPKIPath="mesh", Token=token, CertFile="", KeyFile="", refused="Vault: GET")
    short, start = vault.token(policies, "16s"), time.monotonic()
    secrets.append(short)
    configure(RootPKIPath="created", Token=short)
    root = rotated(former, calls, "created")
    read = api("connect/ca/configuration")
    assert read["Config"]["Token"] == "hidden"
    configure(**read["Config"])
    assert api("connect/ca/configuration") == read
    configure(**read["Config"] | {"Address": "http://127.0.0.1:8200"}, refused="send the secret itself")
    configure(RootPKIPath="created", Token=token, refused="permission denied")
    configure(RootPKIPath="created", Token=short, CAFile="", TLSSkipVerify=True)
    assert active_root() == root
    until("the first lease is over", lambda: time.monotonic() > start + 30, 60)
    api("weft/rotation", "POST")
    rotated(root, calls, "created")


def with_approle_and_outages(calls: Calls) -> None:
    """The root mount is an intermediate. The certificate becomes due while Vault is sealed."""
    former = active_root()
    config = {"RootPKIPath": "mesh", "AuthMethod": {"Type": "approle", "Params": approle}}
    configure(**config, LeafCertTTL="1h", IntermediateCertTTL="10h1m")
    root = rotated(former, calls, "company")
    assert api("connect/ca/configuration")["Config"]["AuthMethod"]["Params"] == approle | {"secret_id": "hidden"}
    vault.program.process.send_signal(signal.SIGSTOP)
    configure(RootPKIPath="mesh", Token=token, refused="no response within")
    vault.program.kill()
    configure(RootPKIPath="mesh", Token=token, refused="connection refused")
    assert verifies(company, "new-while-away")
    vault.start()
    # With this LeafCertTTL, the certificate is due half a minute after it was signed.
    configure(**config, LeafCertTTL="5h")
    logged("Vault is sealed")
    assert verifies(company, "new-while-sealed") and active_root() == root
    vault.unseal()
    rotated(root, calls, "company")


def with_jwt() -> None:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    vault.call("sys/auth/jwt", type="jwt")
    vault.call("auth/jwt/config", jwt_validation_pubkeys=run("openssl", "pkey", "-in", "tls/weft.key", "-pubout"))
    vault.call("auth/jwt/role/weft", role_type="jwt", user_claim="sub", bound_subject="weft", token_policies=["mesh"])
    claims = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "RS256"}, {"sub": "weft", "iat": int(time.time())}])
    run("openssl", "dgst", "-sha256", "-sign", "tls/weft.key", "-out", "signature", text=claims)
    secrets.append(f"{claims}.{encode(Path('signature').read_bytes())}")
    for kind in ["jwt", "kubernetes"]:
        configure(RootPKIPath="mesh", AuthMethod={"Type": kind, "MountPath": "jwt", "Params": {"role": "weft", "jwt": secrets[-1]}})
        configure(RootPKIPath="mesh", Token=token)
    configure(RootPKIPath="mesh", AuthMethod={"Type": "jwt", "Params": {"role": "weft", "path": "role_id"}}, refused="connect.ca_config")


def back_and_promotion(calls: Calls) -> None:
    """The built-in CA needs no Vault. The secondary has Vault in its own configuration, and uses it as the primary."""
    former = active_root()
    vault.call("sys/seal", now=True)
    configure("consul")
    rotated(former, calls)
    vault.unseal()
    run("weft", "datacenter", "promote", "dc2")
    until("Vault signs for dc2", lambda: verifies(company, "c", "127.0.0.2") and verifies(company, "a")
          and any(one["Role"] == "active" and one["OutsideCA"] for one in api("weft/rotation")["Roots"]), 120)


def new_cluster_and_terraform() -> None:
    """A cluster starts while Vault is sealed, and with a mistake in its file."""
    address, terraform = "127.0.0.3", os.environ["TERRAFORM"]
    vault.call("sys/seal", now=True)
    with server(in_file('token = "mistake"'), address):
        assert request(f"{address}:8500", "GET", "/v1/connect/ca/roots")["Roots"] == []
    login = 'auth_method { type = "approle" params { role_id_file_path = "role_id" secret_id_file_path = "secret_id" } }'
    with server(in_file(login) + " acl { reveal_secrets = true }", address):
        vault.unseal()
        until("Vault has signed", lambda: verifies(company, "first", address), 60)
        for credentials in [{"Token": token}, {"AuthMethod": {"Type": "approle", "Params": approle}}]:
            config = json.dumps(TLS | credentials | {"RootPKIPath": "mesh", "IntermediatePKIPath": "inter"})
            Path("main.tf").write_text(f'resource "consul_certificate_authority" "ca" {{\nconnect_provider = "vault"\nconfig_json = jsonencode({config})\n}}')
            for step in [["init", f"-plugin-dir={terraform}/plugins"], ["apply", "-auto-approve"], ["plan", "-detailed-exitcode"]]:
                run(f"{terraform}/bin/terraform", *step, CONSUL_HTTP_ADDR=f"{address}:8500")


vault = Vault()
vault.mount("company")
vault.mount("mesh", below="company")
company, token = root_of("company"), vault.token(vault.manual_policy("mesh", creates_mount=False))
vault.call("sys/auth/approle", type="approle")
vault.call("auth/approle/role/weft", token_policies=["mesh"], token_no_default_policy=True, token_max_ttl="20s")
approle = vault.call("auth/approle/role/weft/role-id") | {"secret_id": vault.call("auth/approle/role/weft/secret-id", ttl="1h")["secret_id"]}
secrets = [token, approle["secret_id"]]
for name, content in (approle | {"seal.key": run("weft", "keygen")}).items():
    Path(name).touch(0o600)
    Path(name).write_text(content + "\n")

with server(f'{COMMON} connect {{ {SEALED} }} log_level = "debug"'):
    shutil.copy("127.0.0.1.secret", "127.0.0.2.secret")
    secondary = in_file(f'token = "{token}"') + ' datacenter = "dc2" retry_join_wan = ["127.0.0.1:8300"]'
    with server(secondary, "127.0.0.2"), steady_calls() as traffic:
        with_token(traffic)
        with_approle_and_outages(traffic)
        with_jwt()
        back_and_promotion(traffic)
new_cluster_and_terraform()
for file in filter(Path.is_file, [*Path().glob("127.*.log"), *Path().glob("127.*/**/*")]):
    assert not any(secret.encode() in file.read_bytes() for secret in secrets), f"{file} has a secret in clear text"
print(f"Vault as the CA provider passed, and none of {traffic.count} calls failed")

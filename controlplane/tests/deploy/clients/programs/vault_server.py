"""A Vault for the CA: its listeners, its PKI mounts, and the policies of weft's manual and of Consul's."""
import json
import re
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from common import HERE, certificate
from tools import Program, until

REPOSITORY = HERE.parents[4]
TLS = {"Address": "https://127.0.0.1:8210", "CAFile": "tls/ca.crt", "TLSServerName": "vault.test",
       "CertFile": "tls/weft.crt", "KeyFile": "tls/weft.key"}
ALL = ["create", "read", "update", "delete", "list"]


class Vault:
    """Port 8200 is for the test. Port 8210 is for weft, and requires a client certificate."""

    def __init__(self) -> None:
        certificate("tls/ca")
        Path("tls/ca").mkdir()
        Path("tls/ca/ca.crt").symlink_to("../ca.crt")
        for name in ["vault", "weft"]:
            certificate(f"tls/{name}", "-CA", "tls/ca.crt", "-CAkey", "tls/ca.key",
                        "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:{name}.test")
        Path("vault.hcl").write_text("""
            storage "file" { path = "vault" }
            listener "tcp" { address = "127.0.0.1:8200" tls_disable = true }
            listener "tcp" { address = "127.0.0.1:8210" tls_cert_file = "tls/vault.crt" tls_key_file = "tls/vault.key"
                             tls_client_ca_file = "tls/ca.crt" tls_require_and_verify_client_cert = true }
            disable_mlock = true
        """)
        self.keys = {"root_token": ""}
        self.start()
        self.keys = self.call("sys/init", secret_shares=1, secret_threshold=1)
        self.unseal()

    def start(self) -> None:
        self.program = Program("vault.log", "vault", "server", "-config=vault.hcl")
        until("Vault listens", lambda: self.call("sys/init"), 90)

    def unseal(self) -> None:
        self.call("sys/unseal", key=self.keys["keys"][0])

    def call(self, path: str, /, **body: Any) -> Any:
        """Sends a POST request with the root token, or without a body a GET request."""
        data, headers = json.dumps(body).encode() if body else None, {"X-Vault-Token": self.keys["root_token"]}
        with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:8200/v1/{path}", data, headers), timeout=60) as response:
            answer = json.loads(response.read() or "{}")
        return answer.get("auth") or answer.get("data") or answer

    def mount(self, path: str, below: str = "") -> None:
        self.call(f"sys/mounts/{path}", type="pki", config={"max_lease_ttl": "87600h"})
        if not below:
            self.call(f"{path}/root/generate/internal", common_name=path, ttl="87600h")
            return
        csr = self.call(f"{path}/intermediate/generate/internal", common_name=path)["csr"]
        chain = self.call(f"{below}/root/sign-intermediate", csr=csr, ttl="43800h")["ca_chain"]
        self.call(f"{path}/intermediate/set-signed", certificate="\n".join(chain))

    def manual_policy(self, root: str, *, creates_mount: bool) -> list[str]:
        """Writes the policies of the manual for another name of the mount."""
        page = (REPOSITORY / "docs/book/vault-ca.md").read_text()
        signing, creating = re.findall(r"<<'POLICY'\n(.*?)^POLICY$", page, re.DOTALL | re.MULTILINE)
        policies = {root: signing} | ({f"{root}-setup": creating} if creates_mount else {})
        for name, text in policies.items():
            self.call(f"sys/policy/{name}", policy=text.replace("connect-root", root))
        return list(policies)

    def consul_policy(self, root: str, *, creates_mounts: bool) -> list[str]:
        """Writes the policy for Consul-managed or Vault-managed PKI paths."""
        rights = {"auth/token/renew-self": ["update"], "auth/token/lookup-self": ["read"], "inter/*": ALL}
        rights |= {f"sys/mounts/{path}": ALL if creates_mounts else ["read"] for path in [root, "inter"]}
        rights |= {f"{root}/*": ALL} if creates_mounts else {f"{root}/": ["read"], f"{root}/root/sign-intermediate": ["update"]}
        self.call(f"sys/policy/{root}", policy=json.dumps({"path": {path: {"capabilities": one} for path, one in rights.items()}}))
        return [root]

    def token(self, policies: list[str], period: str = "1h") -> str:
        return self.call("auth/token/create", policies=policies, period=period, no_default_policy=True)["client_token"]

    def knows(self, token: str) -> bool:
        try:
            return bool(self.call("auth/token/lookup", token=token))
        except urllib.error.HTTPError:
            return False

"""Two Vaults with weft as their storage, and with Consul's secrets engine."""
import json
import urllib.error
from pathlib import Path

from common import ROOT_TOKEN, api, local_agent, run
from tools import Program, request, until

RULES = """key_prefix "vault/" { policy = "write" } service "vault" { policy = "write" }
agent_prefix "" { policy = "read" } session_prefix "" { policy = "write" }"""


def node(port, token):
    Path(f"{port}.hcl").write_text(f"""
        storage "consul" {{ token = "{token}" }}
        listener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = true }}
        api_addr = "http://127.0.0.1:{port}"
        disable_mlock = true
    """)
    return Program(f"{port}.log", "vault", "server", f"-config={port}.hcl")


def vault(*arguments, text=None):
    return run("vault", *arguments, text=text, VAULT_ADDR=f"http://127.0.0.1:{active}", VAULT_TOKEN=keys["root_token"])


def wait_for(tag, port):
    until(f"{port} is {tag}", lambda: [one["Service"]["Port"] for one in api(f"health/service/vault?passing&tag={tag}")] == [port], 90)


with local_agent():
    api("acl/policy", "PUT", {"Name": "vault", "Rules": RULES})
    token = api("acl/token", "PUT", {"Policies": [{"Name": "vault"}]})["SecretID"]
    with node(8200, token), node(8210, token):
        for port in [8200, 8210]:
            until("Vault listens", lambda port=port: request(f"127.0.0.1:{port}", "GET", "/v1/sys/init"), 90)
        keys = request("127.0.0.1:8200", "PUT", "/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1})
        for tag, port in [("active", 8200), ("standby", 8210)]:
            request(f"127.0.0.1:{port}", "PUT", "/v1/sys/unseal", {"key": keys["keys"][0]})
            wait_for(tag, port)
        active, large = 8200, "Müller" * 50_000
        vault("secrets", "enable", "kv")
        vault("write", "kv/large", "value=-", text=large)
        vault("secrets", "enable", "consul")
        vault("write", "consul/config/access", "address=127.0.0.1:8500", f"token={ROOT_TOKEN}")
        vault("write", "consul/roles/web", "service_identities=web")
        lease = json.loads(vault("read", "-format=json", "consul/creds/web"))
        assert api("acl/token/self", token=lease["data"]["token"])["ServiceIdentities"] == [{"ServiceName": "web"}]

        vault("operator", "step-down")
        active = 8210
        wait_for("active", active)
        assert vault("read", "-field=value", "kv/large") == large
        vault("lease", "revoke", "-sync", lease["lease_id"])
        try:
            raise AssertionError(api("acl/token/self", token=lease["data"]["token"]))
        except urllib.error.HTTPError as error:
            assert error.code == 403
print("Vault: storage, failover and the secrets engine passed")

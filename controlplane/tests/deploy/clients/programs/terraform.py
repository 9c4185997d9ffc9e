"""Terraform with Consul's provider: apply, an empty plan, update, import and destroy, for the resources of the .tf files."""
import json
import os
import shutil
from pathlib import Path

from common import HERE, PROGRAM, ROOT_TOKEN, api, certificate, local_agent, run, server
from tools import until

# The provider cannot import these. The token of a peering cannot be read from any server.
NOT_IMPORTED = {"consul_acl_auth_method", "consul_acl_binding_rule", "consul_agent_service", "consul_autopilot_config",
                "consul_catalog_entry", "consul_keys", "consul_peering", "consul_peering_token", "consul_service"}


def terraform(*arguments, version="2"):
    return run("terraform", *arguments, CONSUL_HTTP_TOKEN=ROOT_TOKEN, TF_VAR_v=version, TF_CLI_ARGS="-no-color")


def import_id(resource):
    values = resource["values"]
    if not resource["type"].startswith("consul_config_entry"):
        return values["name" if resource["type"] == "consul_node" else "id"]
    place = [values["partition"] or "", values["namespace"]] if values["namespace"] else []
    return "/".join([*place, *([values["kind"]] if "kind" in values else []), values["name"]])


for file in ["main.tf"] if os.environ.get("QUICK") else ["main.tf", "namespaces.tf"]:
    shutil.copy(HERE / file, ".")
certificate("rsa", "-addext", "subjectAltName=DNS:rsa.test")
run("openssl", "pkey", "-in", "rsa.key", "-pubout", "-out", "pub.pem")
Path("seal.key").touch(0o600)
Path("seal.key").write_text(run("weft", "keygen"))
terraform("init", f"-plugin-dir={PROGRAM}/plugins")

with local_agent('acl { reveal_secrets = true } connect { ca_seal_key_file = "seal.key" }'), server(address="127.0.0.2"):
    for version in ["1", "2"]:
        terraform("apply", "-auto-approve", version=version)
        terraform("plan", "-detailed-exitcode", version=version)
        assert api("kv/app/one?raw", token=terraform("output", "-raw", "secret")) == f"Müller {version}"
    until("the peering is active", lambda: api("peering/west")["State"] == "ACTIVE")

    resources = [one for one in json.loads(terraform("show", "-json"))["values"]["root_module"]["resources"] if one["mode"] == "managed"]
    # The provider imports the namespace or partition "default" as none, whatever the server answers.
    imported = [one for one in resources if one["type"] not in NOT_IMPORTED
                and "default" not in (one["values"].get("namespace"), one["values"].get("partition"))]
    terraform("state", "rm", *(one["address"] for one in imported))
    Path("import.tf").write_text("".join(f'import {{\nto = {one["address"]}\nid = "{import_id(one)}"\n}}\n' for one in imported))
    applied = terraform("apply", "-auto-approve")
    assert f"{len(imported)} imported, 0 added, 0 changed, 0 destroyed" in applied, applied

    terraform("destroy", "-auto-approve")
    for path in ["config/service-defaults?ns=*", "connect/intentions?ns=*", "acl/roles", "acl/auth-methods", "query", "catalog/service/ext"]:
        assert api(path) == [], path
print(f"Terraform: {len(resources)} resources of {len({one['type'] for one in resources})} types passed, {len(imported)} of them imported")

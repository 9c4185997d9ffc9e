#!/usr/bin/python3 -IS
"""The program `consul` for Consul's test SDK. For each server that a test asks for, it starts a server and becomes a client
agent of that server, with the name and the ports that the test knows."""
# The SDK waits only two seconds for an agent, so the first line avoids slow wrappers of Python.
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

# weft answers as Consul does if it is started under this name.
NAME = "consul"
JOIN_SECRET = "dGhlIGpvaW4gc2VjcmV0IG9mIHRoZSBHbyBzdWl0ZS4="
TLS_FILES = {"ca_file", "cert_file", "key_file"}
OF_API = {"addresses", "node_id", "node_meta", "verify_incoming_https", *TLS_FILES}
OF_SERVERS = {"server", "bootstrap"}


def start_server(config: dict[str, Any], path: Path) -> None:
    server = {key: value for key, value in config.items() if key not in OF_API}
    # In lists, the server follows the node that the test expects first.
    server["node_name"] = f"server-of-{config['node_name']}"
    server["data_dir"] = f"{config['data_dir']}-server"
    server["ports"] = {"server": config["ports"]["server"], "http": config["ports"]["serf_wan"], "dns": -1, "grpc": -1}
    path.write_text(json.dumps(server))

    # The server ends with the PID namespace of the test.
    with path.with_suffix(".log").open("w") as log:
        subprocess.Popen([NAME, "agent", "-config-file", path], executable="weft", stdout=log, stderr=log)


def client_config(config: dict[str, Any]) -> dict[str, Any]:
    client = {key: value for key, value in config.items() if key not in OF_SERVERS}
    client["retry_join"] = [f"127.0.0.1:{config['ports']['server']}"]
    # The certificates of the tests are for HTTPS, and name no agent.
    if files := {key: client.pop(key) for key in TLS_FILES if key in client}:
        client["tls"] = {"https": files}
    tokens = client.get("acl", {}).get("tokens", {})
    if management := tokens.get("initial_management") or tokens.get("master"):
        tokens.setdefault("agent", management)
    return client


def main(arguments: list[str]) -> None:
    if arguments[:2] == ["agent", "-config-file"]:
        path = Path(arguments[2])
        config = {"encrypt": JOIN_SECRET} | json.loads(path.read_text())
        if config.get("server"):
            start_server(config, path.with_name("server.json"))
            path.write_text(json.dumps(client_config(config)))
    os.execvp("weft", [NAME, *arguments])


main(sys.argv[1:])

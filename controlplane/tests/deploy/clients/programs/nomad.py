"""Nomad with `nomad setup consul`: workload identities, checks, templates, sidecars and two kinds of gateways."""
import json
import os
import re
import time
from pathlib import Path

from common import HERE, ROOT_TOKEN, api, local_agent, run
from tools import Program, request, until

# Tasks in bridge networks reach each other by an address of the machine.
ADDRESS = "10.99.0.1"
SERVICES = {"plain", "api", "api-sidecar-proxy", "web", "web-sidecar-proxy", "ingress", "terminating"}
RULES = """agent_prefix "" { policy = "read" } node_prefix "" { policy = "write" }
service_prefix "" { policy = "write" } mesh = "write" """

run("ip", "link", "add", "machine", "up", "type", "bridge")
run("ip", "address", "add", f"{ADDRESS}/24", "dev", "machine")
# Nomad and the CNI plugins keep their networks there.
for folder in ["/run", "/var/lib"]:
    run("mount", "-t", "tmpfs", "tmpfs", folder)
os.chmod(".", 0o755)


def nomad(*arguments):
    return run("nomad", *arguments, CONSUL_HTTP_TOKEN=ROOT_TOKEN)


def from_web(port):
    return nomad("alloc", "exec", "-i=false", "-task", "cli", "-group", "web", "-job", "demo", "sh", "-c", f"curl -sSm2 127.0.0.1:{port} 2>&1 || true")


def intend(source, destination, action):
    api(f"connect/intentions/exact?source={source}&destination={destination}", "PUT", {"Action": action})


def registrations():
    metrics = request("127.0.0.1:4646", "GET", "/v1/metrics?format=prometheus")
    return set(re.findall(r"^nomad_client_consul_(?:service|check)_(?:de)?registrations.*", metrics, re.MULTILINE))


def tokens_of_workloads():
    return api("acl/tokens?authmethod=nomad-workloads")


with local_agent():
    api("acl/policy", "PUT", {"Name": "nomad", "Rules": RULES})
    identity = {"aud": ["consul.io"], "ttl": "1h"}
    Path("nomad.json").write_text(json.dumps({
        "data_dir": f"{Path.cwd()}/nomad", "disable_update_check": True, "log_level": "warn",
        "advertise": dict.fromkeys(["http", "rpc", "serf"], ADDRESS),
        "server": {"enabled": True, "bootstrap_expect": 1},
        "client": {"enabled": True, "network_interface": "machine", "cni_path": "/usr/lib/cni", "cpu_total_compute": 4000,
                   "options": {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean", "driver.allowlist": "raw_exec"}},
        "telemetry": {"prometheus_metrics": True},
        "consul": {"token": api("acl/token", "PUT", {"Policies": [{"Name": "nomad"}]})["SecretID"],
                   "service_identity": identity, "task_identity": identity},
    }))
    Path("driver.hcl").write_text('plugin "raw_exec" { config { enabled = true } }')
    with Program("nomad.log", "nomad", "agent", "-config=nomad.json", "-config=driver.hcl") as agent:
        until("Nomad is ready", lambda: request("127.0.0.1:4646", "GET", "/v1/nodes")[0]["Status"] == "ready", 90)
        nomad("setup", "consul", "-y", "-jwks-url=http://127.0.0.1:4646/.well-known/jwks.json")
        # As with Consul, a terminating gateway needs the identities of its services.
        api("acl/binding-rule", "PUT", {"AuthMethod": "nomad-workloads", "Selector": "value.nomad_service == terminating",
                                        "BindType": "service", "BindName": "plain"})
        api("kv/app/x", "PUT", b"first")
        for source, destination in [("web", "api"), ("web", "plain"), ("ingress", "api")]:
            intend(source, destination, "allow")
        nomad("job", "run", "-detach", str(HERE / "mesh.nomad.hcl"))
        for service in SERVICES:
            until(f"{service} is healthy", lambda service=service: api(f"health/service/{service}?passing"), 120)
        assert tokens_of_workloads()

        until("a call passes two sidecars", lambda: "hello from api" in from_web(5000))
        until("a call passes the ingress gateway", lambda: "hello from api" in request(f"{ADDRESS}:8080", "GET", "/"))
        until("a call passes the terminating gateway", lambda: f"key=first svc={ADDRESS}" in from_web(5001))
        api("kv/app/x", "PUT", b"second")
        until("the template is rendered again", lambda: "key=second" in from_web(5001))
        intend("web", "api", "deny")
        until("the intention denies the call", lambda: "curl: " in from_web(5000))

        # Nomad compares its registrations with the agent's every 30 s, and drops counters that do not change.
        before = registrations()
        time.sleep(35)
        assert before and registrations() <= before, (before, registrations())

        nomad("job", "stop", "-detach", "demo")
        until("the services are deregistered", lambda: not SERVICES & set(api("catalog/services")), 90)
        until("the workloads have logged out", lambda: not tokens_of_workloads(), 90)
        agent.process.terminate()
        agent.process.wait(60)
print(f"Nomad: {len(SERVICES)} services, sidecars and gateways passed")

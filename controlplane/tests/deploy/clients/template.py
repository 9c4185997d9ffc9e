"""Tests that the unmodified consul-template renders a template, and again after changes:
template.py ADDRESS CONSUL-TEMPLATE FOLDER."""
import os
import sys

from tools import Program, request, until

TEMPLATE = """\
{{ range service "ct-web" }}web {{ .Name }} {{ .Address }}:{{ .Port }} {{ .Tags | join "," }}
{{ end }}{{ range service "ct-web|any" }}any {{ .ID }} {{ .Status }}
{{ end }}{{ range services }}{{ if eq .Name "ct-web" }}listed {{ .Name }}
{{ end }}{{ end }}key {{ key "ct/one" }}
or {{ keyOrDefault "ct/none" "default" }}
{{ range ls "ct/dir" }}ls {{ .Key }}={{ .Value }}
{{ end }}{{ range tree "ct/dir" }}tree {{ .Key }}={{ .Value }}
{{ end }}nodes {{ len nodes }}
{{ range caRoots }}root {{ .Active }}
{{ end }}{{ with caLeaf "ct-web" }}leaf {{ .Service }}{{ end }}
"""


def main(address, binary, folder):
    source, target = os.path.join(folder, "in.tpl"), os.path.join(folder, "out.txt")
    with open(source, "w") as file:
        file.write(TEMPLATE)

    def put(key, value):
        request(address, "PUT", f"/v1/kv/ct/{key}", value.encode())

    def register(port):
        request(address, "PUT", "/v1/agent/service/register", {
            "ID": "ct-1", "Name": "ct-web", "Address": "10.0.0.1", "Port": port, "Tags": ["a", "b"],
            "Check": {"TTL": "10m", "Status": "passing"}})

    def lines():
        with open(target) as file:
            return file.read().splitlines()

    def has(*wanted):
        return lambda: all(line in lines() for line in wanted)

    for key, value in [("one", "first"), ("dir/a", "1"), ("dir/b/c", "2")]:
        put(key, value)
    register(80)
    log = os.path.join(folder, "template.log")
    with Program(log, binary, f"-consul-addr={address}", f"-template={source}:{target}"):
        until("rendered", has("web ct-web 10.0.0.1:80 a,b", "any ct-1 passing", "listed ct-web", "key first",
                              "or default", "ls a=1", "tree a=1", "tree b/c=2", "root true", "leaf ct-web"))
        put("one", "second")
        put("none", "there")
        register(81)
        until("rendered again", has("key second", "or there", "web ct-web 10.0.0.1:81 a,b"))
        request(address, "PUT", "/v1/agent/check/fail/service:ct-1")
        until("unhealthy instance removed",
              lambda: has("any ct-1 critical")() and not any(line.startswith("web ") for line in lines()))
        request(address, "PUT", "/v1/agent/service/deregister/ct-1")
        until("service removed", lambda: not any(line.startswith(("any ", "listed ")) for line in lines()))
        request(address, "DELETE", "/v1/kv/ct/?recurse")
    print("consul-template: all checks passed")


main(*sys.argv[1:])

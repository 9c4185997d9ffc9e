"""Runs the tests of Consul's Go client. Exactly those fail that the README lists: go_suite.py VERSION [TEST...]"""
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from common import HERE, PROGRAM, certificate, run
from tools import VIA_CLIENT

version, *only = sys.argv[1:]
manual = (HERE / "../README.md").read_text()
if not VIA_CLIENT:
    manual = manual.partition("## Through a client agent")[0]
excepted = {name for name, only_in in re.findall(r"`(Test\w+)`(?: \((v[\d.]+)\))?", manual) if only_in in ("", version)}
# The result of these depends on timing.
undecided = set(re.findall(r"`(Test\w+)` \(at times\)", manual))

# The tests read certificates from outside of their module.
authority = "test/client_certs/rootca"
for path in [authority, "test/hostname/Alice", "test/hostname/CertAuth"]:
    certificate(path)
for name in ["server", "client"]:
    certificate(f"test/client_certs/{name}", "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key", "-addext", "basicConstraints=CA:FALSE",
                "-addext", "subjectAltName=DNS:consul.test,DNS:server.dc1.consul,DNS:localhost,IP:127.0.0.1")
for folder in ["test/ca_path", "api"]:
    Path(folder).mkdir()
shutil.copy(f"{authority}.crt", "test/ca_path")


def passes(test, repetitions: int = 3):
    """Each test has its own processes and network, so that a panic ends only that test, and leaves no server behind."""
    binary, name = test
    done = subprocess.run(["unshare", "--net", "--pid", "--fork", "--mount-proc", "sh", "-c", 'ip link set lo up && "$@"', "sh",
                           binary, "-test.run", f"^{name}$", "-test.timeout", "3m"], cwd="api", capture_output=True, text=True, errors="replace", check=False)
    # Go's HTTP/2 client hides the server's TLS alert if that arrives before the first request has started.
    if done.returncode and repetitions and "http2: client conn could not be established" in done.stdout:
        return passes(test, repetitions - 1)
    if done.returncode and (only or name not in excepted):
        print(done.stdout[done.stdout.find("--- FAIL"):][:6000], done.stderr[:2000], flush=True)
    return done.returncode == 0


binaries = [str(PROGRAM / name) for name in ["api.test", "watch.test"]]
tests = [(binary, name) for binary in binaries for name in run(binary, "-test.list", "^Test").split() if name in only or not only]
with ThreadPoolExecutor(3) as pool:
    results = list(zip((name for _, name in tests), pool.map(passes, tests)))
agent = "a client agent" if VIA_CLIENT else "a server"
print(f"Go client {version} with {agent}: {sum(passed for _, passed in results)} of {len(results)} tests passed")
if unexpected := [f"{name} {'passes' if passed else 'fails'}" for name, passed in results
                  if passed == (name in excepted) and name not in undecided]:
    sys.exit("unlike the README says:\n" + "\n".join(unexpected))

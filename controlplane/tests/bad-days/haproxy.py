"""Starts HAProxy beside each caller. It calls the applications directly, without TLS, and knows their capacity."""

from collections.abc import Iterator

from machine import program
from testbed import FAILOVER_TARGET, Testbed
from wire import APP_PORT, UPSTREAM_PORT, USER_HEADER
from workload import Protocol


def tuning(bed: Testbed) -> Iterator[str]:
    is_http = bed.trial.protocol.has_routes
    limit = 2 * bed.scenario.behavior.workers or 100

    yield "retries 2"
    yield "option redispatch 1"
    yield "timeout connect 500ms"
    yield "timeout queue 500ms"
    yield f"timeout server {1 if is_http else 60}s"
    yield f"default-server check inter 2s observe layer{7 if is_http else 4} error-limit 5 on-error mark-down maxconn {limit}"

    if is_http:
        yield "retry-on all-retryable-errors"
        yield "http-request disable-l7-retry if METH_POST"
    if bed.scenario.http_check:
        yield "option httpchk GET /health"


def configuration(bed: Testbed, service: str) -> Iterator[str]:
    h2 = " proto h2" if bed.trial.protocol == Protocol.GRPC else ""

    yield "global"
    yield "nbthread 1"
    yield "maxconn 2000"

    yield "listen api"
    yield f"bind 127.0.0.1:{UPSTREAM_PORT}{h2}"
    yield "mode http" if bed.trial.protocol.has_routes else "mode tcp"  # must precede "observe"
    yield f"balance hdr({USER_HEADER})" if bed.scenario.load.users else "balance leastconn"
    yield "timeout client 60s"

    # The tuning would end long calls. On a good day, HAProxy only shows that all calls can succeed.
    if bed.scenario.is_good_day:
        yield "timeout connect 5s"
        yield "timeout server 60s"
    else:
        yield from tuning(bed)

    for instance in bed.instances(service):
        backup = " backup" if instance.name == FAILOVER_TARGET else ""
        yield f"server {instance.name} {instance.ip}:{APP_PORT}{h2}{backup}"


def start(bed: Testbed) -> None:
    for name, service in bed.upstreams.items():
        machine = bed.machines[name]
        path = machine.write("haproxy.cfg", "\n".join(configuration(bed, service)) + "\n")
        machine.start("proxy", program("haproxy"), "-db", "-f", path)

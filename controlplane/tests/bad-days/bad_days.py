#!/usr/bin/env -S python3 -B
"""Measures what share of calls succeeds, and how fast, while something is wrong.

    WEFT=target/release/weft ENVOY=/path/to/envoy bad_days.py bad good
    bad_days.py killed frozen --proxies builtin,envoy,haproxy --settings default,manual --protocols http,grpc

Each trial builds a new cluster. Its machines are network namespaces on a bridge that has no link to the host. The service
`web` calls three instances of `api`, which sleep instead of computing. The load is open-loop, and every fifth HTTP call is a
POST. A trial takes about 45 s. It needs root, iproute2, util-linux, nft and curl, and haproxy for the peer.

Settings:   default  a new cluster
            manual   the route of docs/book/resilience.md, with a timeout of 5 s
            retries  a route with two retries
            bare     Envoy is started from its bootstrap, as by Nomad, and has no advisor
Protocols:  http, grpc, tcp (a connection for each call), undeclared (HTTP with keep-alive, and no config entry)
Columns:    failed   calls without a good answer, from the start of the fault; POST counts those that must not run twice
            slow     good answers that were late (see Scenario.slow)
            healed   the end of the last second with a failed call, or with five slow ones
            runs     how often api has run a request, per call; "twice" counts the repeated POST and gRPC calls
            lag      the longest stall of the load generator; above 150 ms, distrust "slow", "p99" and "healed"
            named    the commands that name the sick instance or hop, 12 s into the fault
            verdict  by the limits in docs/development/checks.md; "-" if the trial is only measured

The exit code is 1 if a trial has failed or could not be measured.

HAProxy calls the applications directly, with one hop and without TLS. Use a quiet machine: an Envoy that lacks CPU falls behind
with its TLS handshakes, and "lag" does not show that.
"""

import argparse
import itertools
import json
import os
import resource
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from enum import StrEnum
from pathlib import Path

import report
from measure import measure
from result import Result
from scenarios import GROUPS, SCENARIOS, select
from trial import Proxy, Settings, Trial
from verdict import judge
from workload import Protocol

MAX_INSTANCES = 200  # A datacenter is a /24.


def list_of(kind: type[StrEnum]) -> Callable[[str], list[StrEnum]]:
    def parse(text: str) -> list[StrEnum]:
        try:
            return [kind(name) for name in text.split(",")]
        except ValueError:
            raise argparse.ArgumentTypeError(f"{text}: expected some of {', '.join(kind)}") from None

    return parse


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenarios", nargs="*", default=list(GROUPS), help=f"also the groups {', '.join(GROUPS)}; default: all")
    parser.add_argument("--list", action="store_true", help="describe the scenarios")
    parser.add_argument("--proxies", type=list_of(Proxy), default="builtin,envoy,haproxy")
    parser.add_argument("--settings", type=list_of(Settings), default="default,manual")
    parser.add_argument("--protocols", type=list_of(Protocol), default="http")
    parser.add_argument("--entries", type=Path, help="a JSON list of further config entries")
    parser.add_argument("--instances", type=int, default=3, help="of api; where their capacity is limited, the load grows with it")
    parser.add_argument("--rate", type=float, help="calls a second")
    parser.add_argument("--seconds", type=int, help="how long the calls continue after the fault has begun, at most 300")
    parser.add_argument("--timeout", type=float, help="how many seconds the caller waits")
    parser.add_argument("--seed", type=int, help="of the arrival times")
    parser.add_argument("--round-trip", type=int, default=0, metavar="MS", help="between datacenters with mesh gateways")
    parser.add_argument("--peering", action="store_true", help="these datacenters are cluster peers")
    parser.add_argument("--threads", type=int, default=1, help="of each proxy of the mesh")
    parser.add_argument("--jobs", type=int, default=3, help="trials at a time")
    parser.add_argument("--keep", type=Path, help="a folder for the logs, calls and diagnoses of each trial")
    parser.add_argument("--markdown", action="store_true", help="print the manual's table of failed calls; the rows go to stderr")
    args = parser.parse_args()

    known = [*GROUPS, *SCENARIOS]
    for name in args.scenarios:
        if name not in known:
            parser.error(f"{name} is none of {', '.join(known)}")
    if not 2 <= args.instances <= MAX_INSTANCES:
        parser.error(f"--instances: expected 2 to {MAX_INSTANCES}; the scenario one-instance has a single one")

    return args


def plan(args: argparse.Namespace) -> list[Trial]:
    changes = {key: getattr(args, key) for key in ("rate", "seconds", "timeout", "seed") if getattr(args, key)}
    entries = json.loads(args.entries.read_text()) if args.entries else []
    trials: list[Trial] = []

    for original, protocol in itertools.product(select(args.scenarios), args.protocols):
        resized = original.with_instances(args.instances).with_link(args.round_trip / 1000, args.peering)
        scenario = replace(resized, load=replace(resized.load, **changes))

        # HAProxy comes first, because the other verdicts need its result.
        if Proxy.HAPROXY in args.proxies:
            trials.append(Trial(scenario, protocol, Proxy.HAPROXY))
        for proxy, settings in itertools.product(args.proxies, args.settings):
            if proxy != Proxy.HAPROXY:
                trials.append(Trial(scenario, protocol, proxy, settings, entries, args.threads))

    return [trial for trial in trials if trial.is_possible()]


def run(trials: list[Trial], pool: ThreadPoolExecutor, args: argparse.Namespace) -> int:
    """Prints the results, and returns how many trials have failed."""
    futures = [pool.submit(measure, trial, args.keep) for trial in trials]
    rows = sys.stderr if args.markdown else sys.stdout
    results: list[Result] = []
    peers: dict[tuple[str, Protocol], Result] = {}
    failed = 0

    print(report.HEADING, file=rows, flush=True)
    for trial, future in zip(trials, futures):
        try:
            result = future.result()
        except (RuntimeError, OSError, subprocess.TimeoutExpired) as error:
            print(f"{' '.join(trial.labels)}: not measured: {error}", file=rows, flush=True)
            failed += 1
            continue

        results.append(result)
        key = (trial.scenario.name, trial.protocol)
        if trial.proxy == Proxy.HAPROXY:
            peers[key] = result

        verdict = judge(result, peers.get(key))
        print(report.row(result, verdict), file=rows, flush=True)
        if verdict and verdict.misses:
            failed += 1

    if args.markdown:
        print(report.markdown(results, args.settings))
    return failed


def main() -> None:
    args = parse_arguments()
    if args.list:
        for group, scenarios in GROUPS.items():
            for scenario in scenarios:
                print(f"{scenario.name:17}{group:10}{scenario.text}")
        return

    trials = plan(args)
    if not trials:
        sys.exit("none of these scenarios runs with these proxies, protocols and settings")
    if os.geteuid() != 0:
        sys.exit("the trials need root, to create network namespaces")

    # A batch opens more connections than the usual soft limit allows.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    pool = ThreadPoolExecutor(args.jobs)
    try:
        failed = run(trials, pool, args)
    finally:
        pool.shutdown(cancel_futures=True)

    if failed:
        sys.exit(f"{failed} of {len(trials)} trials failed")


if __name__ == "__main__":
    main()

"""The scenarios: judged faults, faults that are only measured, and good days."""

import math
from dataclasses import replace
from functools import partial

from testbed import Testbed
from trial import ALL, GOOD_DAY, SICK, Failures, Goal, Layout, Scenario
from workload import SURGE, Behavior, Load, Request

HALF_USED = Behavior(delay=0.1, workers=4)  # 120 calls a second in all, so two instances suffice
SMALL = Behavior(delay=0.25, workers=2)  # 24 calls a second in all
LONG = Load(seconds=30)
SLOW_DELAY = 20 * Behavior().delay
PAUSE = 5

NAMED = Goal(names_sick=True)
ERRORS = Goal(needs_statuses=True)
NAMED_ERRORS = Goal(names_sick=True, needs_statuses=True)

failover = partial(Scenario, sick=(ALL,), layout=Layout.FAILOVER)
gateways = partial(Scenario, layout=Layout.GATEWAYS)
good_day = partial(Scenario, sick=(), slow=math.inf, goal=GOOD_DAY)

BAD = [
    Scenario("calm", "nothing is wrong (the control)", sick=()),
    Scenario("killed", "one application is killed", lambda bed: bed.kill(SICK), goal=NAMED),
    Scenario("deploy", "a rolling restart without deregistration", Testbed.deploy, sick=(), load=LONG),
    Scenario(
        "deploy-busy", "a rolling restart at half the capacity", Testbed.deploy, sick=(), load=LONG, behavior=HALF_USED, slow=1
    ),
    Scenario("vanished", "one machine drops all packets", lambda bed: bed.drop(SICK), goal=NAMED),
    Scenario("frozen", "one application is stopped, and its TCP check passes", lambda bed: bed.freeze(SICK), goal=NAMED),
    Scenario("slow", "one application is 20 times slower", lambda bed: bed.change(SICK, delay=SLOW_DELAY), goal=NAMED),
    Scenario("errors", "one application answers 500 at once", lambda bed: bed.change(SICK, error_share=1), goal=NAMED_ERRORS),
    Scenario(
        "flaky",
        "one application answers 500 to 30 % of its requests",
        lambda bed: bed.change(SICK, error_share=0.3),
        goal=NAMED_ERRORS,
    ),
    Scenario(
        "hiccup",
        "two applications answer 500 for one second, at half the capacity",
        lambda bed: bed.change("api-1", "api-2", error_share=1, until=1),
        sick=("api-1", "api-2"),
        load=LONG,
        behavior=HALF_USED,
        slow=1,
        goal=ERRORS,
    ),
    Scenario(
        "recovers",
        "one application answers 500 for 3 s, and then works again",
        lambda bed: bed.change(SICK, error_share=1, until=3),
        load=LONG,
        goal=Goal(regains_share=True, needs_statuses=True),
    ),
    Scenario("loss", "one machine loses 3 % of its packets", lambda bed: bed.drop(SICK, percent=3)),
    Scenario(
        "overload",
        "twice the capacity for 10 s, then two thirds; callers wait 2 s and retry once",
        sick=(),
        load=Load(rate=16, surge=48, seconds=30, timeout=2, tries=2),
        behavior=SMALL,
        slow=2,
        goal=Goal(Failures.NEAR_HAPROXY, heals_by=SURGE + 10),
    ),
    Scenario(
        "greedy",
        "another caller sends twice the capacity for 10 s",
        sick=(),
        load=Load(rate=6, timeout=2),
        neighbor=Load(rate=6, surge=48, timeout=2, seed=2),
        behavior=SMALL,
        slow=2,
        goal=Goal(Failures.FEW_AFTER_START, heals_by=SURGE + 10),
    ),
    Scenario(
        "paused",
        "all applications are stopped for 5 s, at two thirds of the capacity; callers wait 2 s and retry once",
        lambda bed: bed.freeze(ALL, until=PAUSE),
        sick=(),
        load=Load(rate=16, seconds=30, timeout=2, tries=2),
        behavior=SMALL,
        slow=2,
        goal=Goal(Failures.ANY, heals_by=PAUSE + 15),
    ),
    Scenario(
        "agents-killed",
        "the agents of all instances are killed",
        lambda bed: bed.kill(ALL, process="agent"),
        sick=(ALL,),
        has_peer=False,
    ),
    Scenario(
        "agents-cut",
        "the agents of all instances lose the server",
        lambda bed: bed.drop(ALL, to=["server-dc1"]),
        sick=(ALL,),
        has_peer=False,
    ),
    Scenario(
        "server-cut", "all agents lose the server for 10 s", lambda bed: bed.drop("server-dc1", until=10), sick=(), has_peer=False
    ),
    Scenario("server-killed", "the server is killed", lambda bed: bed.kill("server-dc1", process="agent"), sick=(), has_peer=False),
    failover("failover-killed", "all local applications are killed, with a failover", lambda bed: bed.kill(ALL)),
    failover("failover-frozen", "all local applications are stopped, with a failover", lambda bed: bed.freeze(ALL)),
    failover(
        "failover-slow",
        "all local applications are 20 times slower, with a failover",
        lambda bed: bed.change(ALL, delay=SLOW_DELAY),
    ),
    failover(
        "failover-errors",
        "all local applications answer 500, with a failover",
        lambda bed: bed.change(ALL, error_share=1),
        goal=ERRORS,
    ),
    failover(
        "failover-flaky",
        "all local applications answer 500 to 30 % of the requests, with a failover",
        lambda bed: bed.change(ALL, error_share=0.3),
        goal=ERRORS,
    ),
]

MEASURED = [
    Scenario(
        "chain",
        "the last of three services answers 503",
        lambda bed: bed.change(ALL, error_share=1, error_status=503),
        sick=("api",),
        load=Load(rate=5),
        layout=Layout.CHAIN,
        goal=None,
    ),
    Scenario(
        "wrong-checks",
        "all health checks fail while the applications work",
        lambda bed: bed.change(ALL, health_status=404),
        sick=(ALL,),
        http_check=True,
        goal=None,
    ),
]

FAR = [
    gateways(
        "far-busy",
        "nothing is wrong: api is in dc2, behind two mesh gateways on each side, at 80 % of its capacity",
        sick=(),
        load=Load(rate=48, seconds=30),
        behavior=Behavior(delay=0.2, workers=4),
        slow=1,
        goal=Goal(Failures.NONE),
    ),
    gateways(
        "near-gateway",
        "one gateway of dc1 vanishes",
        lambda bed: bed.drop(bed.busiest("gateway-dc1a", "gateway-dc1b")),
        has_peer=False,
    ),
    gateways(
        "far-gateway",
        "one gateway of dc2 vanishes",
        lambda bed: bed.drop(bed.busiest("gateway-dc2a", "gateway-dc2b")),
        has_peer=False,
    ),
    gateways(
        "far-maintenance",
        "one application behind the gateways enters maintenance",
        lambda bed: bed.maintain(bed.busiest(ALL)),
        has_peer=False,
        goal=Goal(Failures.NONE, loses_share=True),
    ),
    gateways("far-killed", "one application behind the gateways is killed", lambda bed: bed.kill(bed.busiest(ALL)), goal=NAMED),
    gateways(
        "link",
        "the link to dc2 drops for 10 s",
        lambda bed: bed.drop("dc1", to=["dc2"], until=10),
        sick=(),
        load=LONG,
        goal=Goal(Failures.ANY, heals_by=20),
    ),
    *(
        replace(scenario, name=f"far-{scenario.name}", text=f"behind the gateways, {scenario.text}", layout=Layout.GATEWAYS)
        for scenario in BAD
        if scenario.name in ("errors", "flaky", "frozen", "slow", "deploy", "overload", "vanished", "hiccup")
    ),
]

# Long calls stay below the default request timeout of 15 s.
GOOD = [
    good_day(
        "long-polls",
        "each request waits up to 12 s for its answer",
        load=Load(rate=8, timeout=30, mix=(Request(delay=0.5), Request(delay=4), Request(weight=2, delay=12))),
        has_long_calls=True,
    ),
    good_day(
        "streams",
        "a fifth of the responses are streamed for 10 s",
        load=Load(rate=30, timeout=30, mix=(Request(weight=4), Request(parts=20))),
        has_long_calls=True,
    ),
    good_day(
        "mixed",
        "a tenth of the requests take 10 s, and the others 1 ms",
        load=Load(timeout=30, mix=(Request(weight=9, delay=0.001), Request(delay=10))),
        has_long_calls=True,
    ),
    good_day(
        "batch",
        "1,000 calls at once, to applications with four workers; callers wait 30 s",
        load=Load(rate=5, seconds=15, timeout=30, batch=1000),
        behavior=Behavior(delay=0.08, workers=4),
        has_long_calls=True,
    ),
    good_day(
        "cold-start",
        "the full load begins at once, and each request of the first 5 s takes a second",
        lambda bed: bed.change(ALL, delay=1, until=5),
        load=Load(warms_up=False),
    ),
    good_day(
        "one-instance",
        "the service has one instance, at three quarters of its capacity",
        load=Load(rate=30),
        behavior=Behavior(delay=0.1, workers=4),
        instances=1,
    ),
    good_day(
        "sticky",
        "50 users have sticky sessions, and a twentieth of their requests take a second",
        load=Load(users=50, mix=(Request(weight=19), Request(delay=1))),
    ),
    good_day(
        "cancels",
        "users cancel a fifth of the calls: quick ones after 10 ms, and slow ones after a second",
        load=Load(mix=(Request(weight=8), Request(cancel_after=0.01), Request(delay=2, cancel_after=1))),
    ),
    good_day(
        "failing-client",
        "a client whose requests always get a 500 calls through the same sidecar, and through another",
        load=Load(mix=(Request(weight=2), Request(fails=True))),
        neighbor=Load(rate=30, seed=2, mix=(Request(fails=True),)),
    ),
]

GROUPS = {"bad": BAD, "far": FAR, "measured": MEASURED, "good": GOOD}
SCENARIOS = {scenario.name: scenario for group in GROUPS.values() for scenario in group}


def select(names: list[str]) -> list[Scenario]:
    """Returns the scenarios and the members of the groups with these names, each once."""
    chosen: dict[str, Scenario] = {}
    for name in names:
        for scenario in GROUPS.get(name) or [SCENARIOS[name]]:
            chosen[scenario.name] = scenario

    return list(chosen.values())

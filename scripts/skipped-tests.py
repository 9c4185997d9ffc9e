#!/usr/bin/env python3
"""Counts and explains the tests that have skipped themselves, which nextest reports as passed.

usage: skipped-tests.py REPORT        REPORT: nextest's JUnit file, with the output of the passed tests
"""

import re
import sys
from collections import defaultdict
from xml.etree import ElementTree

# The line that `weft_testkit::skip` prints.
SKIPPED = re.compile(r"^skipped (?P<test>\S+): (?P<reason>.*)$", re.MULTILINE)


def main(report: str) -> None:
    tests_by_reason: dict[str, list[str]] = defaultdict(list)
    for case in ElementTree.parse(report).iter("testcase"):
        if skipped := SKIPPED.search(case.findtext("system-err", "")):
            reason = skipped["reason"].replace(f"ONLY={skipped['test']}", "ONLY=NAME")
            tests_by_reason[reason].append(f"{case.get('classname')} {case.get('name')}")
    if not tests_by_reason:
        return

    count = sum(len(tests) for tests in tests_by_reason.values())
    print(f"\n{count} of the passed tests could not run on this machine, and checked nothing:")
    for reason, tests in sorted(tests_by_reason.items()):
        print(f"\n{len(tests):4} skipped: {reason}")
        for test in sorted(tests):
            print(f"       {test}")
    print("\nThe tests that nextest itself counts as skipped were not selected, or belong to the longer checks.")


if __name__ == "__main__":
    main(sys.argv[1])

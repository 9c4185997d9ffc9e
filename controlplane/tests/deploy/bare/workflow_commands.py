#!/usr/bin/python3 -B
"""Prints the commands that a workflow runs in a container image, each followed by a null byte.

usage: workflow_commands.py WORKFLOW IMAGE        needs the system's Python, with the Debian package python3-yaml
"""

import sys
from pathlib import Path

import yaml


def main(workflow: str, image: str) -> None:
    jobs = yaml.safe_load(Path(workflow).read_text())["jobs"].values()
    steps = [step for job in jobs if job.get("container", {}).get("image") == image for step in job["steps"]]
    if not steps:
        sys.exit(f"{workflow} has no job that runs in {image}")

    for step in steps:
        if "run" in step:
            print(step["run"], end="\0")


if __name__ == "__main__":
    main(*sys.argv[1:])

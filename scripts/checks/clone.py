"""What git knows about the clone."""

import subprocess
from functools import partial

git = partial(subprocess.run, capture_output=True, text=True)


def head() -> str:
    """The current commit, or an empty string in a copy of the sources without history."""
    return git(["git", "rev-parse", "--verify", "--quiet", "HEAD"]).stdout.strip()


def changed_since(commit: str) -> list[str] | None:
    """The files that differ from a commit, including uncommitted and new ones. None if the clone lacks the commit."""
    changed = git(["git", "diff", "--name-only", "--no-renames", "-z", commit, "--"])
    if changed.returncode != 0:
        return None
    untracked = git(["git", "ls-files", "--others", "--exclude-standard", "-z"], check=True)
    return [file for file in (changed.stdout + untracked.stdout).split("\0") if file]

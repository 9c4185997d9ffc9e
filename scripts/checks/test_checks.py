#!/usr/bin/env -S python3 -B
"""Tests main.py with cheap stages in a temporary repository. `make check` runs this file."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from page import BEGIN, END

MAIN = Path(__file__).resolve().with_name("main.py")
HEAD = 'specific_paths = [".ci", "docs"]\ngate_keeps = ["HOME", "PATH", "WEFT_C*"]\n'


def stage(name: str, then: str = "true", lane: str = "alone", covers: str = "[]", more: str = "") -> str:
    """A stage that notes its name in $WEFT_CACHE/ran, and then runs a command."""
    return f"""
        [stage.{name}]
        about = "a test"
        run = '''echo {name} >>$WEFT_CACHE/ran; {then}'''
        tiers = ["ci", "nightly", "gate"]
        lane = "{lane}"
        estimate = 1
        covers = {covers}
        {more}
    """


def after_start_of(name: str) -> str:
    return f"timeout 30 sh -c 'until grep -qx {name} $WEFT_CACHE/ran; do sleep 0.01; done' "


class Case(unittest.TestCase):
    def setUp(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.clone = folder / "clone"
        self.cache = folder / "cache"
        self.cache.mkdir()
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "WEFT_CACHE": str(self.cache)}
        self.output = ""

        self.clone.mkdir()
        self.git("init")
        self.commit("docs/page.md", "")

    def write(self, file: str, text: str) -> None:
        (self.clone / file).parent.mkdir(parents=True, exist_ok=True)
        (self.clone / file).write_text(text)

    def git(self, *words: str) -> None:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *words]
        subprocess.run(command, cwd=self.clone, env=self.environment, check=True, capture_output=True)

    def commit(self, file: str, text: str) -> None:
        self.write(file, text)
        self.git("add", file)
        self.git("commit", "-m", file)

    def table(self, *stages: str) -> None:
        self.commit(".ci/checks.toml", HEAD + "".join(stages))

    def checks(self, arguments: str, status: int = 0) -> list[str]:
        """Runs main.py, expects its exit status, and returns the stages that it has started."""
        ran = self.cache / "ran"
        ran.write_text("")
        ended = subprocess.run(
            [str(MAIN), *arguments.split()],
            cwd=self.clone,
            env=self.environment,
            capture_output=True,
            text=True,
            start_new_session=True,
            timeout=120,
            check=False,
        )
        self.output = ended.stdout + ended.stderr
        self.assertEqual(ended.returncode, status, self.output)
        return ran.read_text().split()


class Tiers(Case):
    def test_lanes_overlap_and_keep_their_order(self) -> None:
        self.table(
            stage("timed", lane="alone"),
            stage("lint", "[ $(nice) = 19 ]; " + after_start_of("pods"), lane="spare"),
            stage("ui", after_start_of("pods"), lane="tests"),
            stage("pods", after_start_of("ui"), lane="cluster"),
            stage("test", after_start_of("lint") + "; echo tested >>$WEFT_CACHE/ran", lane="suite"),
            stage("build", "[ $WEFT_NO_SKIP = 1 ]", lane="first"),
        )
        ran = self.checks("run ci")
        steps = [ran[:1], sorted(ran[1:3]), ran[3:4], sorted(ran[4:6]), ran[6:]]
        self.assertEqual(steps, [["build"], ["lint", "test"], ["tested"], ["pods", "ui"], ["timed"]])

    def test_a_failure_fails_the_run_but_not_the_other_stages(self) -> None:
        self.table(stage("a", "echo the reason; false | true"), stage("b"))
        self.assertEqual(self.checks("run ci", status=1), ["a", "b"])
        self.assertRegex(self.output, r"a\.log\nthe reason\n\na +FAILED .*\nb +passed")

    def test_the_failed_command_of_a_shell_test_follows_its_journals(self) -> None:
        self.table(stage("a", "echo the reason; echo failed in line 7; seq 100; false"))
        self.checks("run ci", status=1)
        self.assertRegex(self.output, r"\n100\n\n== .* line 2\nthe reason\nfailed in line 7\n\na +FAILED")

    def test_a_required_stage_ends_the_run(self) -> None:
        self.table(stage("build", "false", lane="first", more="required = true"), stage("b"))
        self.assertEqual(self.checks("run ci", status=1), ["build"])

    def test_any_stage_can_be_chosen_and_has_the_form_of_the_tier(self) -> None:
        self.table(stage("a", more="soak.run = 'echo long >>$WEFT_CACHE/ran'"), stage("b"))
        self.assertEqual(self.checks("run nightly a"), ["a"])
        self.assertEqual(self.checks("run soak a"), ["long"])
        self.checks("run nightly c", status=2)
        self.assertIn("c: expected one of a b", self.output)

    def test_resume_keeps_earlier_results_and_runs_the_stages_without_one(self) -> None:
        self.table(stage("a", "false"), stage("b"), stage("c"), stage("d"))
        self.checks("run nightly a c", status=1)
        self.assertEqual(self.checks("run nightly --resume c", status=1), ["b", "c", "d"])
        self.assertEqual(self.checks("run nightly b b"), ["b"])
        self.assertEqual(self.checks("run nightly --resume d", status=1), ["d"])
        self.checks("run nightly a --resume d", status=2)

    def test_resume_repeats_a_changed_command_and_a_failed_build_and_names_other_commits(self) -> None:
        build = stage("build", "[ -e $WEFT_CACHE/fixed ]", lane="first", more="required = true")
        self.table(build, stage("a"), stage("b"), stage("c"))
        self.checks("run nightly a b")
        self.checks("run nightly build", status=1)

        (self.cache / "fixed").touch()
        self.table(build, stage("a"), stage("b", "true again"), stage("c"))
        self.assertEqual(self.checks("run nightly --resume c"), ["build", "b", "c"])
        self.assertRegex(self.output, r"\na +passed .* s  at \w{9}\nbuild +passed .* s\n")

    def test_a_second_run_is_refused(self) -> None:
        self.table(stage("a", f"{MAIN} run nightly b || [ $? = 2 ]"), stage("b"))
        self.assertEqual(self.checks("run ci a"), ["a"])
        self.assertIn("another run of the checks uses", self.output)

    def test_a_signal_ends_the_background_processes_of_a_stage_and_fails_the_run(self) -> None:
        for name in ["INT", "TERM"]:
            self.table(stage("a", f"sleep 300 & kill -{name} $PPID; wait"), stage("b"))
            self.assertEqual(self.checks("run ci", status=1), ["a"])
            self.assertIn("interrupted before the end of these stages: a b", self.output)

    def test_a_process_that_a_stage_leaves_behind_does_not_hold_the_run(self) -> None:
        self.table(stage("a", "sleep 300 & true"), stage("b"))
        self.assertEqual(self.checks("run ci"), ["a", "b"])

    def test_mistakes_in_the_table_are_refused(self) -> None:
        for mistake, reason in [
            (stage("a", more="requierd = true"), "unexpected fields: requierd"),
            (stage("a", lane="fast"), "'fast' is not a valid Lane"),
            (stage("a", covers='["dogs"]'), "the path dogs does not exist"),
            (stage("a", covers='"docs"'), "in the stage a, covers must be a list of texts"),
            (stage("a", more="gate.run = ''"), "in the stage a.gate, run must be a text that is not empty"),
            (stage("a", more="gate.minutes = -5"), "minutes must be a whole number above 0"),
            (stage("a", more="minutes = 5"), "has both minutes and an estimate"),
            (stage("a") + stage("b").replace("stage.", "stages."), "the file has unexpected fields: stages"),
            (stage("a", lane='"'), ".ci/checks.toml: Unterminated string"),
        ]:
            self.table(mistake)
            self.checks("run ci", status=2)
            self.assertIn(reason, self.output)

    def test_the_table_may_be_saved_by_windows(self) -> None:
        self.commit(".ci/checks.toml", "\ufeff" + (HEAD + stage("a")).replace("\n", "\r\n"))
        self.assertEqual(self.checks("run ci"), ["a"])

    def test_the_page_must_agree_with_the_table(self) -> None:
        self.table(stage("a"))
        self.write("docs/development/checks.md", BEGIN + END)
        self.checks("docs --check", status=1)
        self.assertIn("out of date", self.output)
        self.checks("docs")
        self.checks("docs --check")

    def test_the_gate_may_take_four_hours(self) -> None:
        self.write("docs/development/checks.md", BEGIN + END)
        self.table(stage("a"), stage("b", more="[stage.b.gate]\nminutes = 239"))
        self.checks("docs")

        self.table(stage("a"), stage("b", more="[stage.b.gate]\nminutes = 240"))
        self.checks("docs", status=1)
        self.assertIn("the gate takes 241 min", self.output)


class Gate(Case):
    def test_it_continues_after_an_interruption(self) -> None:
        interrupt_once = "if mkdir $WEFT_CACHE/once; then kill -INT $PPID; sleep 30; fi"
        self.table(stage("a"), stage("b", interrupt_once), stage("c"))
        self.assertEqual(self.checks("run gate", status=1), ["a", "b"])
        self.assertEqual(self.checks("run gate"), ["b", "c"])
        self.assertEqual(self.checks("run gate"), [])
        self.assertIn("All 3 stages of the gate have passed", self.output)

    def test_a_change_repeats_the_stages_that_cover_it(self) -> None:
        self.table(stage("code"), stage("manual", covers='["docs"]'))
        self.checks("run gate")

        self.commit("docs/page.md", "new")
        self.checks("status", status=1)
        self.assertRegex(self.output, r"1 of 2 .*\nmanual .* passed at \w{9}; changed since: docs/page.md\n$")
        self.assertEqual(self.checks("run gate"), ["manual"])

        self.commit("new-crate/lib.rs", "")
        self.assertEqual(self.checks("run gate"), ["code", "manual"])

        self.table(stage("code", "true again"), stage("manual", covers='["docs"]'))
        self.assertEqual(self.checks("run gate"), ["code"])

    def test_a_later_failure_overrides_a_pass(self) -> None:
        self.table(stage("a", "mkdir $WEFT_CACHE/once"))
        self.checks("run gate")
        self.checks("run gate a", status=1)
        self.checks("status", status=1)
        self.assertIn("FAILED at", self.output)

    def test_uncommitted_code_never_passes(self) -> None:
        self.table(stage("a"))
        self.checks("run gate")
        self.write("new.rs", "")
        self.checks("status", status=1)
        self.assertEqual(self.checks("run gate", status=2), [])
        self.assertIn("commit or remove the changes first: new.rs", self.output)

    def test_a_result_does_not_count_if_the_code_changed_meanwhile(self) -> None:
        self.table(stage("a", "touch new.rs"))
        self.checks("run gate", status=1)
        (self.clone / "new.rs").unlink()
        self.checks("status", status=1)
        self.assertIn("has not run", self.output)
        self.checks("run gate a", status=1)

    def test_a_damaged_result_is_repeated(self) -> None:
        self.table(stage("a"), stage("b"))
        self.checks("run gate")
        results = self.cache / "gate/results.jsonl"
        results.write_text(results.read_text()[:-20])

        self.assertEqual(self.checks("run gate"), ["b"])
        self.assertIn("skipping line 2", self.output)
        self.checks("status")

    def test_only_the_gate_ignores_variables_that_shorten_a_stage(self) -> None:
        self.table(stage("a", "[ -z ${ANY_FILTER:-} ]"))
        self.environment["ANY_FILTER"] = "mtls"
        self.checks("run gate")
        self.checks("run nightly", status=1)


if __name__ == "__main__":
    unittest.main()

"""Tests of the runner itself: python3 compat/lib/self_test.py"""

import os
import sys
import tempfile
import unittest
from pathlib import Path

# jute and expressions are there.
sys.path += [str(Path(__file__).resolve().parent.parent / name) for name in ("golden", "monitoring")]

import apps
import expressions
import known
import outcomes
from differential import compare, rules
from outcomes import FAILED, PASSED, SKIPPED, Case


class KnownLists(unittest.TestCase):
    LINES = [known.Line(FAILED, "broken", "why"), known.Line(SKIPPED, "later.*", "why")]

    def surprises(self, *cases, whole=False):
        return known.surprises(cases, self.LINES, whole)

    def test_what_is_listed_is_no_surprise(self):
        cases = [Case("fine", PASSED), Case("broken", FAILED), Case("later.tls", SKIPPED)]
        self.assertEqual(self.surprises(*cases, whole=True), [])

    def test_an_unlisted_failure_or_skip_is(self):
        self.assertEqual(len(self.surprises(Case("fine", FAILED), Case("also", SKIPPED))), 2)

    def test_a_listed_failure_that_passes_is(self):
        self.assertEqual(len(self.surprises(Case("broken", PASSED))), 1)

    def test_a_line_without_a_case_is_only_in_a_full_run(self):
        self.assertEqual(len(self.surprises(Case("broken", FAILED), whole=True)), 1)
        self.assertEqual(self.surprises(Case("broken", FAILED), whole=False), [])


class Programs(unittest.TestCase):
    def run_shell(self, script, **limits):
        with tempfile.TemporaryDirectory() as directory:
            log = Path(directory) / "log"
            return outcomes.run_program(["sh", "-c", script], dict(os.environ), log, **{"limit_s": 30, **limits})

    def test_results_are_read(self):
        cases = self.run_shell("echo 1..3; echo ok a; echo not ok b: too bad; echo 'ok 3 - c # SKIP not here'")
        self.assertEqual(cases, [Case("a", PASSED), Case("b", FAILED, "too bad"), Case("c", SKIPPED, "not here")])

    def test_missing_cases_plan_and_crashes_are_failures(self):
        self.assertEqual([case.name for case in self.run_shell("echo 1..2; echo ok a")], ["a", "(plan)"])
        self.assertEqual([case.name for case in self.run_shell("echo ok a")], ["a", "(plan)"])
        self.assertEqual([case.name for case in self.run_shell("echo 1..1; echo ok a; exit 3")], ["a", "(program)"])

    def test_a_silent_program_is_ended(self):
        cases = self.run_shell("echo 1..1; exec sleep 60", silence_s=1)
        self.assertEqual([case.name for case in cases], ["(program)", "(plan)"])


class Differences(unittest.TestCase):
    """What the rules of differential tests let pass, and what not."""

    MULTI = ["call", "A", "multi", {"ops": []}]
    PIPELINE = ["pipeline", "A", [["create", {}], ["create", {}]]]
    EVENT = "A: event changed ~/a []"

    def passes(self, step, theirs, ours):
        return compare.compare([step, MORE, MORE], [theirs, [], [], []], [ours, [], [], []], rules.RULES)

    def check(self, step, theirs, ours, expected):
        for pair in ((theirs, ours), (ours, theirs)):
            difference, _, skipped = self.passes(step, *pair)
            self.assertEqual(difference is None, expected, pair)
            self.assertEqual(skipped, 3 if expected else 0)

    def test_a_quota_inside_a_multi(self):
        refused, later = failed("00000000", QUOTA, "fffffffe"), failed("00000000", "00000000", "ffffff9b")
        for other in (later, answer("00000002 00 00000000"), self.EVENT, failed("00000000", "ffffff9b", "fffffffe")):
            self.check(self.MULTI, [refused], [other], True)
            self.check(self.MULTI, ["A: event created ~ []", refused], [other], False)
            self.check(["call", "A", "create", {}], [refused], [other], False)
        earlier = failed("ffffff9b", "fffffffe", "fffffffe")
        # Not the same request, not the same zxid, an answer that is missing.
        for other in (earlier, answer("", xid=4), answer("", zxid=5), answer("", who="B"), "A: connection lost", ""):
            self.check(self.MULTI, [refused], [other], False)
        # The refusal explains nothing before it.
        self.check(self.MULTI, [answer("", zxid=1), refused], [answer("", zxid=2), refused], False)
        self.check(self.MULTI, [later], [earlier], False)

    def test_a_quota_while_writes_are_in_flight(self):
        refused = answer(QUOTA, said="QUOTAEXCEEDED")
        for other in (answer("00000000"), self.EVENT):
            self.check(self.PIPELINE, [answer("", xid=2), refused], [answer("", xid=2), other], True)
            self.check(self.PIPELINE, [answer("", xid=2), refused], [answer("", xid=2, zxid=8), other], False)
            self.check(["call", "A", "create", {}], [refused], [other], False)
        for other in (answer("", xid=4), answer(QUOTA, said="QUOTAEXCEEDED", zxid=5), "A: no answer"):
            self.check(self.PIPELINE, [refused], [other], False)

    def test_a_refused_multi_may_only_repeat_its_error(self):
        def refused(result, zxid=4):
            return answer(f"fffffffb ffffffff00{result * 2}ffffffff01ffffffff", said="MARSHALLINGERROR", zxid=zxid)

        theirs = answer("fffffffb", said="MARSHALLINGERROR")
        for step, ours, expected in (
            (self.MULTI, refused("fffffffb"), True),
            (self.MULTI, refused("fffffff8"), False),
            (self.MULTI, refused("fffffffb", zxid=5), False),
            (["call", "A", "multiRead", {}], refused("fffffffb"), False),
        ):
            self.assertEqual(self.passes(step, [theirs], [ours])[0] is None, expected, (step, ours))

    def test_only_a_one_shot_watch_on_an_unreadable_znode_may_be_missing(self):
        for kind, probes, expected in ((2, ["A: may not read ~/a"], True), (4, ["A: may not read ~/a"], False), (2, [], False)):
            step = ["call", "A", "checkWatches", {"type": kind}]
            difference = self.passes(step, [*probes, answer("")], [*probes, answer("", said="NOWATCHER")])[0]
            self.assertEqual(difference is None, expected, (kind, probes))


MORE = ["call", "A", "sync", {}]
QUOTA = "ffffff83"


def answer(body, said="ok", who="A", xid=3, zxid=4):
    return f"{who}: {said} [{xid:08x} {{zxid+{zxid}}} {body}]"


def failed(*errors):
    return answer("00000000 " + " ".join(f"ffffffff 00 {error} {error}" for error in errors) + " ffffffff 01 ffffffff")


class Expressions(unittest.TestCase):
    """compat/monitoring asks for the parts of alerts."""

    def test_metrics_are_found_among_other_names(self):
        expression = 'sum by (job) (rate(a_sum{b="c d", e=~"$job"}[5m])) / on (job) group_left () b_count > 3 and c{x="}"} == 1'
        self.assertEqual(expressions.metrics_of(expression), {"a_sum", "b_count", "c"})

    def test_parts_have_values_when_all_is_well(self):
        self.assertEqual(expressions.parts_of('absent(up{job=~"a|b"} == 1)'), ['up{job=~"a|b"} == bool 1'])
        self.assertEqual(expressions.parts_of('a{b=" or "}[$__rate_interval] <= 2 unless c'), ['a{b=" or "}[10m] <= bool 2', "c"])


class Elections(unittest.TestCase):
    """compat/app/hadoop judges the events of its candidates."""

    def problems(self, *events):
        with tempfile.NamedTemporaryFile("w") as file:
            print(*events, sep="\n", file=file, flush=True)
            return apps.load("hadoop").Election(Path(file.name)).problems

    def test_a_failover_with_fencing_and_a_return_without_are_correct(self):
        self.assertEqual(self.problems("a active", "a inactive", "b fences a", "b active", "b inactive", "b active"), [])

    def test_two_active_candidates_are_a_problem(self):
        self.assertEqual(len(self.problems("a active", "b fences a", "b active")), 1)

    def test_fencing_the_wrong_candidate_is_a_problem(self):
        self.assertEqual(len(self.problems("a active", "a inactive", "b fences c", "b active")), 1)

    def test_a_fatal_error_code_is_a_problem(self):
        self.assertEqual(len(self.problems("a fatal code:THROTTLEDOP")), 1)


if __name__ == "__main__":
    sys.dont_write_bytecode = True
    unittest.main()

"""The differences that docs/reference/compatibility.md lists and that sequences can meet; each names its row there."""

import re
from itertools import zip_longest

from jute import ERRORS

from .compare import Rule

QUOTA_EXCEEDED = next(code for code, name in ERRORS.items() if name == "QUOTAEXCEEDED").to_bytes(4, signed=True).hex()
OK = "00000000"
# What an answer begins with: whose it is, xid and zxid.
ANSWER = re.compile(r"(\w+): (\w+) \[([0-9a-f]{8} \{.*?\}) ")
UNREADABLE = re.compile(r"(\w+): may not read (.*)")
# The results of a multi that failed: an error for each operation.
FAILED_MULTI = re.compile(r"((?: ffffffff 00 [0-9a-f]{8} [0-9a-f]{8})+) ffffffff 01 ffffffff\]$")
# The end of a reply's header with an error, and a body that has this error as its only result.
ONE_ERROR_RESULT = re.compile(r"(\} (f[0-9a-f]{7})) ffffffff00\2\2ffffffff01ffffffff\]$")


def requests(step):
    """The (op, fields) of a step."""
    if step[0] == "pipeline":
        return step[2]
    return [step[2:]] if step[0] == "call" else []


def mutates(step: list, name: str) -> bool:
    """Whether a step has a mutated request with that opcode."""
    return any("of" in fields and fields["of"][0] == name for _, fields in requests(step))


def ephemerals_in_another_order(step, theirs, ours):
    """The same events, but those of the end of a session in another order."""
    if not any(op == "closeSession" for op, _ in requests(step)):
        return False
    return grouped(theirs) == grouped(ours)


def grouped(lines):
    """The lines, sorted where events follow each other on one connection."""
    out, run = [], []
    for line in [*lines, ""]:
        if ": event " in line and (not run or run[0][:2] == line[:2]):
            run.append(line)
            continue
        out += sorted(run)
        run = [line] if ": event " in line else []
        out += [] if run else [line]
    return out


def first_difference(theirs, ours):
    """The lines at which they part; before them all is the same."""
    return next(pair for pair in zip_longest(theirs, ours, fillvalue="") if pair[0] != pair[1])


def answers_the_same(line, other):
    """Whether both answer one request, or `other` is an event, which comes before the answer of a write that is done."""
    answer, another = ANSWER.match(line), ANSWER.match(other)
    if answer and another:
        return answer.group(1, 3) == another.group(1, 3)
    return answer is not None and other.startswith(f"{answer[1]}: event ")


def failure_of_multi(line):
    """Position and error of the operation for which a multi failed; (None, None) if this is no answer that says so."""
    results = FAILED_MULTI.search(line)
    errors = results[1].split()[2::4] if results else []
    return next(((at, error) for at, error in enumerate(errors) if error != OK), (None, None))


def quota_inside_a_multi(step, theirs, ours):
    """One of them refuses a multi for a quota; the other gets further, or finds something else wrong there."""
    if not any(op == "multi" for op, _ in requests(step)):
        return False
    pair = first_difference(theirs, ours)
    for line, other in (pair, pair[::-1]):
        (at, error), (later, otherwise) = failure_of_multi(line), failure_of_multi(other)
        if error == QUOTA_EXCEEDED and answers_the_same(line, other):
            if later is None or later > at or (later == at and otherwise != error):
                return True
    return False


def quota_in_a_pipeline(step, theirs, ours):
    """Of requests in flight together a quota refuses one, and the other server does not; before it all is the same."""
    if step[0] != "pipeline":
        return False
    pair = first_difference(theirs, ours)
    refused = [": QUOTAEXCEEDED [" in line for line in pair]
    return refused == [True, False] and answers_the_same(*pair) or refused == [False, True] and answers_the_same(*pair[::-1])


def acl_in_a_pipeline(step, theirs, ours):
    """Of requests in flight together, one of which sets an ACL, one server refuses one that the other takes."""
    if step[0] != "pipeline" or not any(op == "setACL" for op, _ in requests(step)):
        return False
    pair = first_difference(theirs, ours)
    refused = [": NOAUTH [" in line for line in pair]
    return refused == [True, False] and answers_the_same(*pair) or refused == [False, True] and answers_the_same(*pair[::-1])


def undecodable_multi_read(step, theirs, ours):
    """The same error, behind which Apache ZooKeeper sends the end of a list that it has not made."""
    if not mutates(step, "multiRead"):
        return False
    return [line.replace(" ffffffff01ffffffff]", "]") for line in theirs] == ours


def multi_refused_as_a_whole(step: list, theirs: list[str], ours: list[str]) -> bool:
    """The same error, which Ostler repeats as the only result."""
    if not mutates(step, "multi") and all(op != "multi" for op, _ in requests(step)):
        return False
    return theirs == [ONE_ERROR_RESULT.sub(r"\1]", line) for line in ours]


def watch_on_an_unreadable_znode(step: list, theirs: list[str], ours: list[str]) -> bool:
    """Only Apache ZooKeeper finds a watch on a znode that the connection may not read."""
    line, other = first_difference(theirs, ours)
    if not (": ok [" in line and ": NOWATCHER [" in other and answers_the_same(line, other)):
        return False
    at = theirs.index(line)
    is_one_shot = any(op == "mutated" or fields.get("type") in (1, 2, 3) for op, fields in requests(step))
    return is_one_shot and at > 0 and UNREADABLE.fullmatch(theirs[at - 1]) is not None


RULES = [
    Rule("checkWatches and removeWatches without READ", watch_on_an_unreadable_znode),
    Rule("a multiRead that cannot be decoded", undecodable_multi_read, ends=False),
    Rule("a multi that is refused as a whole", multi_refused_as_a_whole, ends=False),
    Rule("ephemerals of an ended session", ephemerals_in_another_order, ends=False),
    Rule("a quota inside a multi", quota_inside_a_multi),
    Rule("a quota while writes are in flight", quota_in_a_pipeline),
    Rule("an ACL while writes are in flight", acl_in_a_pipeline),
]


def check(document):
    """A rule without its row in docs/reference/compatibility.md would hide a bug."""
    for rule in RULES:
        assert f"\n| {rule.row}" in document, f"docs/reference/compatibility.md has no row {rule.row!r}"

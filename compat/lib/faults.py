"""Faults of an ensemble's servers, and what becomes of the sessions of applications meanwhile.

One fault at a time, half of them to the leader, so that a seed means the same on every ensemble: a server killed with -9 and started again, or stopped with SIGSTOP for up to 30 s. A session is told
by an ephemeral znode of the application (`dump`), and the server that holds its connection by `cons`.
"""

import dataclasses
import random
import re
import sys
import time

# How long a killed server stays away, and a stopped one stopped, seconds.
DOWN_S = (1, 6)
STOPPED_S = (5, 30)
# Between the end of one fault and the next.
CALM_S = (4, 10)
# Sessions are back a good while after this; longer than any session timeout of the applications.
SETTLED_S = 90

_OWNER = re.compile(r"(0x[0-9a-f]+):$")
_CONNECTION = re.compile(r"sid=(0x[0-9a-f]+)")


@dataclasses.dataclass(frozen=True)
class Place:
    """A session and the id of the server that holds its connection (None: nobody)."""

    session: str
    server: int | None


def owners(ensemble):
    """Path of each ephemeral znode to its session, as the first server that reports any has it."""
    return next(filter(None, map(owners_on, ensemble.servers)), {})


def owners_on(server):
    """Path of each ephemeral znode to its session; empty if the server does not answer."""
    found, session = {}, None
    for line in server.word("dump").partition("Sessions with Ephemerals")[2].splitlines()[1:]:
        if owner := _OWNER.match(line):
            session = owner[1]
        elif line.startswith("\t/") and session:
            found[line.strip()] = session
        else:
            break
    return found


def connections(ensemble):
    """Session to the id of the server it is connected to."""
    found = {}
    for server in ensemble.servers:
        for session in _CONNECTION.findall(server.word("cons")):
            found[session] = server.myid
    return found


def places(ensemble, paths):
    """Name to `Place` for those of `paths` (name to ephemeral znode) that are there."""
    by_path, by_session = owners(ensemble), connections(ensemble)
    return {
        name: Place(by_path[path], by_session.get(by_path[path])) for name, path in paths.items() if path in by_path
    }


def settled(ensemble, paths):
    """As `places`, as soon as all are there and connected, or as they are after `SETTLED_S`."""
    deadline = time.monotonic() + SETTLED_S
    while True:
        found = places(ensemble, paths)
        if time.monotonic() > deadline:
            return found
        if len(found) == len(paths) and all(place.server is not None for place in found.values()):
            return found
        time.sleep(0.5)


@dataclasses.dataclass(frozen=True)
class Fault:
    """One fault and what it did to the sessions, by the applications' names for their members."""

    what: str
    role: str
    # The session is the same; of these, those that were connected to the server.
    kept: frozenset
    moved: frozenset
    # Another session: the server it was connected to had the fault, or another one did.
    lost_with_server: frozenset
    lost_elsewhere: frozenset
    absent: frozenset


def inject(ensemble, paths, chance):
    """One fault to a random server; returns when it serves again and the sessions have settled."""
    before = settled(ensemble, paths)
    leader = next((server for server in ensemble.servers if server.leads), None)
    others = [server for server in ensemble.servers if server is not leader]
    role, other = chance.choice(["leader", "follower"]), chance.choice(others[:2])
    victim = leader if role == "leader" and leader else other
    if chance.random() < 0.5:
        how, (begin, end), limits = "kill -9", (victim.kill, victim.start), DOWN_S
    else:
        how, (begin, end), limits = "SIGSTOP", (victim.pause, victim.resume), STOPPED_S
    seconds = chance.uniform(*limits)
    what = f"{how} for {seconds:.0f} s"
    print(f"  .. server {victim.myid} ({role}): {what}", file=sys.stderr, flush=True)
    begin()
    time.sleep(seconds)
    end()
    after = settled(ensemble, paths)
    known = {name for name in before if name in after}
    same = {name for name in known if before[name].session == after[name].session}
    with_server = {name for name in known if before[name].server == victim.myid}
    return Fault(
        what,
        role,
        frozenset(same),
        frozenset(same & with_server),
        frozenset((known - same) & with_server),
        frozenset(known - same - with_server),
        frozenset(paths.keys() - after.keys()),
    )


def calm(chance):
    """The time between two faults."""
    time.sleep(chance.uniform(*CALM_S))


def new_chance(seed):
    """Where the faults come from, and its seed."""
    seed = seed if seed is not None else random.randrange(1 << 32)
    return random.Random(seed), seed

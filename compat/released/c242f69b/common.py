"""What the programs here share. Servers, the raw client and the older checks come from ../cb9981b, the other helpers from ../eb70611."""
import os
import runpy
import shutil
import sys
from collections.abc import Callable

HERE = os.path.dirname(os.path.abspath(__file__))
EARLIER, PREVIOUS = (os.path.join(os.path.dirname(HERE), commit) for commit in ("cb9981b", "eb70611"))
sys.path.insert(0, EARLIER)
THREE, FOUR = (1, 2, 3), (1, 2, 3, 4)
ask, metrics, proxy, soon, start, with_http = map(runpy.run_path(os.path.join(PREVIOUS, "common.py")).get,
                                                  ("ask", "metrics", "proxy", "soon", "start", "with_http"))
held: list[str] = []
problems: list[str] = []


def run_earlier(name: str) -> None:
    """Runs a program of 0.2.0 on the files of this folder."""
    with open(os.path.join(EARLIER, name)) as file:
        exec(compile(file.read(), file.name, "exec"), {"__name__": "__main__", "__file__": os.path.join(HERE, name)})


def compare(what: str, look: Callable[[], object], wanted: object) -> None:
    """Servers learn some things from each other, so a difference gets time to go, unless one has already stayed."""
    found = soon(look, lambda found: found == wanted, 0 if problems else 120)
    (held if found == wanted else problems).append(f"{what}: {found!r:.400}, should be {wanted!r:.400}")


def finish(work: str) -> None:
    """Prints the differences, and exits."""
    from frozen import leave
    for problem in problems:
        print(problem)
    if problems:
        print(f"the logs are below {work}")
    else:
        shutil.rmtree(work, ignore_errors=True)
    print(f"{len(held)} passed, {len(problems)} failed")
    leave(1 if problems else 0)

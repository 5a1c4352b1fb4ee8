"""Runs the programs of ../cb9981b and ../c242f69b on the files of this folder."""
import os
import runpy
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
EARLIER, LAST = (os.path.join(os.path.dirname(HERE), commit) for commit in ("cb9981b", "c242f69b"))
sys.path.append(LAST)
# The programs of 0.4.0 import their helpers from this module.
globals().update(runpy.run_path(os.path.join(LAST, "common.py")) | globals())


def run_earlier(name: str, folder: str = EARLIER, replaced: dict[str, str] = {}, until: str | None = None) -> dict:
    """Runs a program with some of its text replaced, and only up to the text `until`. Returns its variables."""
    with open(os.path.join(folder, name)) as file:
        source = file.read()
    for old, new in replaced.items():
        assert old in source, old
        source = source.replace(old, new)
    variables = {"__name__": "__main__", "__file__": os.path.join(HERE, name)}
    exec(compile(source[:source.index(until)] if until else source, file.name, "exec"), variables)
    return variables

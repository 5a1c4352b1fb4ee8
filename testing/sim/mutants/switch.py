"""Compiles many mutants into one build. A function gets one copy of its body per mutant, and an environment variable selects one."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from listing import Body, Mutant
from programs import COPY, Built, fail

# Environment variables: the number of the active mutant, and a file that records the number of each function executed.
CHOSEN, REACHED = "OSTLER_MUTANT", "OSTLER_MUTANT_REACHED"

SWITCH = """
#[inline(always)]
pub(crate) fn mutant(function: usize) -> usize {
    // No atomics: every function calls this, and an unoptimised build would spend most of its time here.
    static mut CHOSEN: [usize; FUNCTIONS] = [0; FUNCTIONS];
    unsafe {
        if CHOSEN[function] == 0 {
            CHOSEN[function] = first_call(function);
        }
        CHOSEN[function]
    }
}

#[cold]
fn first_call(function: usize) -> usize {
    use std::io::Write;
    if let Ok(file) = std::env::var("REACHED_NAME") {
        std::fs::File::options().append(true).open(file).unwrap().write_all(format!("{function}\\n").as_bytes()).unwrap();
    }
    std::env::var("CHOSEN_NAME").map_or(usize::MAX, |number| number.parse().unwrap())
}
""".replace("CHOSEN_NAME", CHOSEN).replace("REACHED_NAME", REACHED)


@dataclass
class Switches:
    """Result of building a set of mutants."""

    programs: dict[str, str] = field(default_factory=dict)
    # Numbers of the mutants included in the build, and of their functions.
    numbers: dict[Mutant, int] = field(default_factory=dict)
    functions: dict[Body | None, int] = field(default_factory=dict)
    refused: list[Mutant] = field(default_factory=list)
    # Mutants that need a separate build.
    alone: list[Mutant] = field(default_factory=list)


@contextlib.contextmanager
def changed(texts: dict[str, str]) -> Iterator[None]:
    """Temporarily replaces the contents of files in the copy."""
    before = {file: (COPY / file).read_text() for file in texts}
    try:
        for file, text in texts.items():
            (COPY / file).write_text(text)
        yield
    finally:
        for file, text in before.items():
            (COPY / file).write_text(text)


def is_iterator(body: Body) -> bool:
    return body.returns.startswith("-> impl Iterator<")


def fits(body: Body, others: set[Body]) -> bool:
    """The copies of a body must have one type, and bodies must not overlap."""
    inner = any(other.file == body.file and other.start < body.start < other.end for other in others)
    return not inner and ("impl " not in body.returns or is_iterator(body))


def woven(file: str, mutants: dict[Body, list[Mutant]], switches: Switches) -> tuple[str, list[Mutant | Body | None]]:
    """Returns the text of a file with its mutants inserted, and the mutant or body that each line belongs to."""
    source = (COPY / file).read_text()
    pieces: list[tuple[str, Mutant | Body | None]] = []
    done = 0
    for body in sorted((body for body in mutants if body.file == file), key=lambda body: body.start):
        before, after = ("Box::new({", "}) as Box<dyn Iterator<Item = _>>,") if is_iterator(body) else ("{", "}")
        pieces += [(source[done : body.start], None), (f"match crate::mutant({switches.functions[body]}) {{", body)]
        for mutant in mutants[body]:
            pieces.append((f"{switches.numbers[mutant]} => {before} {mutant.within(source, body.start, body.end)} {after}", mutant))
        pieces.append((f"_ => {before} {source[body.start : body.end]} {after} }}", body))
        done = body.end
    pieces.append((source[done:], None))
    return "\n".join(text for text, _ in pieces), [None] + [owner for text, owner in pieces for _ in text.split("\n")]


def owner_of(error: list[tuple[str, int]], owners: dict[str, list[Mutant | Body | None]]) -> Mutant | Body | None:
    found = (owners[file][line] for file, line in error if line < len(owners.get(file, [])))
    return next(filter(None, found), None)


def build_with(mutants: list[Mutant], build: Callable[[], Built]) -> Switches:
    """Builds with all mutants, and retries without those that fail to compile."""
    bodies = {mutant.body for mutant in mutants if mutant.body}
    fitting = {body for body in bodies if fits(body, bodies)}
    switches = Switches(
        numbers={mutant: number for number, mutant in enumerate(mutants, 1) if mutant.body in fitting},
        functions={body: number for number, body in enumerate(dict.fromkeys(mutant.body for mutant in mutants))},
        alone=[mutant for mutant in mutants if mutant.body not in fitting],
    )
    while switches.numbers:
        by_body: dict[Body, list[Mutant]] = defaultdict(list)
        for mutant in switches.numbers:
            assert mutant.body
            by_body[mutant.body].append(mutant)
        texts, owners = {}, {}
        for file in {body.file for body in by_body}:
            texts[file], owners[file] = woven(file, by_body, switches)
        for root in {f"crates/{mutant.crate}/src/lib.rs" for mutant in switches.numbers}:
            texts[root] = texts.get(root, (COPY / root).read_text()) + SWITCH.replace("FUNCTIONS", str(len(switches.functions)))
        with changed(texts):
            built = build()
        if not built.errors:
            switches.programs = built.programs
            break
        culprits = {owner_of(error, owners) for error in built.errors}
        if culprits == {None}:
            fail(f"the unmutated code fails to compile:\n{built.diagnostics}")
        for mutant in list(switches.numbers):
            if mutant.body in culprits or mutant in culprits:
                (switches.alone if mutant.body in culprits else switches.refused).append(mutant)
                del switches.numbers[mutant]
    return switches

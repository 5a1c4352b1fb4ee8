"""The libraries and recipes under test, and how the program of each is built."""

from __future__ import annotations

import functools
import json
import re
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import toolchain

PROGRAMS = Path(__file__).resolve().parent / "programs"
WORK = toolchain.WORK / "refusals"
CURRENT = ("java", toolchain.COMPAT / "curator" / "pom.xml")
OLD = ("java-3.4", toolchain.COMPAT / "move" / "programs" / "pom-3.4.xml")


@dataclass(frozen=True)
class Library:
    # Returns the command line.
    build: Callable[[], list[str]]
    # The name of a znode that the recipe takes for an earlier contender. It lacks the sequence number.
    rival: str = "rival-lock-"

    @property
    def queues(self) -> bool:
        """Whether each contender creates a sequential znode. Otherwise all of them try to create the same one."""
        return self.rival.endswith(("-", "_"))


def java(classpath: str, name: str, main: str, *arguments: str) -> list[str]:
    sources = [PROGRAMS / "Contender.java", PROGRAMS / f"{main}.java"]
    javac = [toolchain.tool("javac"), "-J-XX:TieredStopAtLevel=1", "-nowarn", "-proc:none", "-cp", classpath, *sources]
    key = classpath + "".join(source.read_text() for source in sources)
    classes = toolchain.once(WORK / "classes" / f"{main}-{name}", key, lambda directory: toolchain.run([*javac, "-d", directory]))
    return [toolchain.tool("java"), *toolchain.SMALL_JVM, "-cp", f"{classes}:{classpath}", main, *arguments]


def with_jars_of_move(jars: tuple[str, Path], main: str, *arguments: str) -> list[str]:
    name, pom = jars
    return java(f"{toolchain.maven_libraries(f'move/{name}', pom)}/lib/*", name, main, *arguments)


def plain_java(version: str) -> list[str]:
    return java(toolchain.zookeeper_classpath(version), version, "PlainContender")


def hadoop() -> list[str]:
    pom = PROGRAMS.parent.parent / "app/hadoop/pom.xml"
    return java(f"{toolchain.maven_libraries('refusals/hadoop', pom)}/lib/*", "hadoop", "HadoopContender")


def kazoo(older_version: str | None, program: str, *arguments: str) -> list[str]:
    programs = toolchain.python_environment("recipes/python", toolchain.COMPAT / "recipes" / "requirements.txt") / "bin"
    command = [str(programs / "python"), str(PROGRAMS / f"{program}.py"), *arguments]
    if older_version is None:
        return command
    # A directory in front of the module path is ready several seconds sooner than another virtual environment.
    requirements = PROGRAMS / f"requirements-{older_version}.txt"
    install = [programs / "pip", "-q", "install", "-r", requirements, "--target"]
    modules = toolchain.once(WORK / f"kazoo-{older_version}", requirements.read_text(), lambda target: toolchain.run([*install, target]))
    return ["env", f"PYTHONPATH={modules}", *command]


def node(program: str) -> list[str]:
    return ["env", f"NODE_PATH={toolchain.node_modules()}", toolchain.tool("node"), str(PROGRAMS / f"{program}.js")]


def go(program: str, *arguments: str) -> list[str]:
    built = WORK / f"go-{program}"
    with toolchain.exclusive(built):
        # The module of the suite `go` locks the version.
        toolchain.run([toolchain.tool("go"), "build", "-o", built, PROGRAMS / f"{program}.go"], cwd=toolchain.COMPAT / "go")
    return [str(built), *arguments]


def c(program: str) -> list[str]:
    toolchain.build_c_client([PROGRAMS / f"{program}.c"], WORK / f"c-{program}")
    return [str(WORK / f"c-{program}")]


def copy_zookeeper_crate(directory: Path) -> None:
    """The crate no longer compiles as published. The copy names the type of two results, which Rust used to infer as `()`."""
    command = [toolchain.tool("cargo"), "metadata", "--locked", "--quiet", "--format-version", "1"]
    packages = json.loads(toolchain.run(command, cwd=PROGRAMS / "rust"))["packages"]
    [manifest] = (package["manifest_path"] for package in packages if package["name"] == "zookeeper")
    shutil.copytree(Path(manifest).parent, directory, dirs_exist_ok=True)
    source = directory / "src" / "zookeeper.rs"
    source.write_text(re.sub(r"try!\(self\.request\(OpCode::(AddWatch|RemoveWatches),", r"let () = \g<0>", source.read_text()))


def rust(crate: str) -> list[str]:
    copy = toolchain.once(WORK / "zookeeper-crate", (PROGRAMS / "rust" / "Cargo.lock").read_text(), copy_zookeeper_crate)
    options = ["--locked", "--quiet", "--target-dir", WORK / "rust", "--config", f"paths = [{json.dumps(str(copy))}]"]
    toolchain.run([toolchain.tool("cargo"), "build", *options], cwd=PROGRAMS / "rust")
    return [str(WORK / "rust" / "debug" / crate)]


LIBRARIES = {
    "curator-5.9-latch": Library(partial(with_jars_of_move, CURRENT, "CuratorContender", "latch"), "rival-latch-"),
    "curator-5.9-mutex": Library(partial(with_jars_of_move, CURRENT, "CuratorContender", "mutex")),
    "curator-4.2-latch": Library(partial(with_jars_of_move, OLD, "CuratorContender", "latch"), "rival-latch-"),
    "hadoop-3.5-elector": Library(hadoop, "ActiveStandbyElectorLock"),
    "java-3.4": Library(partial(with_jars_of_move, OLD, "PlainContender")),
    "java-3.6": Library(partial(plain_java, "3.6.4")),
    **{
        f"kazoo-{version or '2.11'}-{recipe}": Library(partial(kazoo, version, "contender", recipe), "rival__lock__")
        for version in ("2.8", "2.10", None)
        for recipe in ("lock", "election")
    },
    "node": Library(partial(node, "contender")),
    "go": Library(partial(go, "contender")),
    "go-with-reader": Library(partial(go, "contender", "reader")),
    "c": Library(partial(c, "contender")),
}
# The programs for calls.py.
CALLERS: dict[str, Callable[[], list[str]]] = {
    "c": partial(c, "caller"),
    "go": partial(go, "caller"),
    "java-3.9": lambda: java(toolchain.zookeeper_classpath(), toolchain.ZOOKEEPER_VERSION, "Caller"),
    "kazoo-2.11": partial(kazoo, None, "caller"),
    "node": partial(node, "caller"),
}
# These have only the operations that testing/faults uses.
RUST_CALLERS = {crate: partial(rust, crate) for crate in ("zookeeper", "zookeeper-client")}


@functools.cache
def command(name: str) -> list[str]:
    WORK.mkdir(parents=True, exist_ok=True)
    return LIBRARIES[name].build()


@functools.cache
def caller_command(name: str) -> list[str]:
    WORK.mkdir(parents=True, exist_ok=True)
    return (CALLERS.get(name) or RUST_CALLERS[name])()

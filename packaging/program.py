"""The program that the image and the packages ship: a release build with Kerberos."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
BUILD = ["cargo", "build", "--release", "--locked", "-p", "ostler", "--features", "gssapi"]
KERBEROS_LIBRARY = "libgssapi_krb5.so.2"


def build(cross_target: str | None = None) -> Path:
    """Builds it for this machine or for another target of Rust, unless it is up to date."""
    command, environment = list(BUILD), dict(os.environ)
    needs = "MIT Kerberos and libclang (on Debian: apt-get install libkrb5-dev libclang-dev pkg-config)"
    if cross_target:
        command += ["--target", cross_target]
        # The C compiler for the target links, too: Debian's gcc-aarch64-linux-gnu or gcc-x86-64-linux-gnu.
        linker = f"CARGO_TARGET_{cross_target.upper().replace('-', '_')}_LINKER"
        environment.setdefault(linker, cross_target.replace("-unknown", "") + "-gcc")
        # libgssapi-sys does not use pkg-config for another target, and finds no library in Debian's directories without it.
        environment.setdefault("LIBGSSAPI_IMPL", "mit")
        needs = f"`rustup target add {cross_target}`, {environment[linker]}, libclang-dev, and libkrb5-dev of that architecture"
    if subprocess.run(command, cwd=REPOSITORY, env=environment, check=False).returncode != 0:
        raise ValueError(f"the program could not be built. It needs {needs}")
    return REPOSITORY / environment.get("CARGO_TARGET_DIR", "target") / (cross_target or "") / "release" / "ostler"


def has_kerberos(program: Path) -> bool:
    """Whether a build of ostler links to the Kerberos library."""
    return KERBEROS_LIBRARY.encode() + b"\0" in program.read_bytes()


def choose(given: Path | None, cross_target: str | None = None) -> Path:
    """The program of the option --program, or a new build. Warns if it has no Kerberos."""
    program = given or build(cross_target)
    if not has_kerberos(program):
        if not given:
            raise ValueError(f"{program} does not link to {KERBEROS_LIBRARY}: build it with MIT Kerberos, not with Heimdal")
        print(
            f"warning: {program} was built without Kerberos, so its servers will refuse JAAS files with Krb5LoginModule. "
            f"Omit --program, or build it with `{' '.join(BUILD)}`",
            file=sys.stderr,
        )
    return program

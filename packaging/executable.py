"""The target, the requirements and the version of a built program."""

from __future__ import annotations

import re
import struct
from typing import TYPE_CHECKING

import platforms
import toolchain

if TYPE_CHECKING:
    from pathlib import Path

# From elf.h.
ELF_MACHINES = {62: platforms.LINUX_AMD64, 183: platforms.LINUX_ARM64}
# From mach-o/loader.h: MH_MAGIC_64 followed by CPU_TYPE_ARM64, the size of the header, and the load command with the minimum version.
MACH_O_ARM64 = struct.pack("<II", 0xFEEDFACF, 0x0100000C)
MACH_O_HEADER_BYTES = 32
LC_BUILD_VERSION = 0x32


def target(program: Path) -> platforms.Target:
    """The system that the program runs on."""
    with program.open("rb") as file:
        header = file.read(20)
    if header.startswith(b"\x7fELF") and (found := ELF_MACHINES.get(int.from_bytes(header[18:], "little"))):
        return found
    if header.startswith(MACH_O_ARM64):
        return platforms.MACOS_ARM64
    raise ValueError(f"{program} is not a program for any of {', '.join(platforms.TARGETS)}: name a build of ostler")


def libraries(program: Path) -> list[str]:
    """The shared libraries that a program for Linux loads."""
    return re.findall(r"\(NEEDED\).*\[(.*)\]", toolchain.run([toolchain.tool("readelf"), "--wide", "--dynamic", program]))


def minimum_glibc(program: Path) -> str:
    """The oldest version of the C library that has everything that a program for Linux calls."""
    output = toolchain.run([toolchain.tool("readelf"), "--wide", "--version-info", program])
    versions: list[str] = re.findall(r"\bGLIBC_([0-9.]+)", output)
    if not versions:
        raise ValueError(f"{program} does not use glibc: build it for {target(program).triple}")
    return max(versions, key=lambda version: [int(part) for part in version.split(".")])


def minimum_macos(program: Path) -> int:
    """The oldest major version of macOS of which every release runs the program."""
    content, offset = program.read_bytes(), MACH_O_HEADER_BYTES
    for _ in range(struct.unpack_from("<I", content, 16)[0]):
        command, size = struct.unpack_from("<II", content, offset)
        if command == LC_BUILD_VERSION:
            major, minor_and_patch = divmod(struct.unpack_from("<I", content, offset + 12)[0], 1 << 16)
            return int(major) + bool(minor_and_patch)
        offset += size
    raise ValueError(f"{program} states no minimum version of macOS: link it with a current Xcode")


def check_version(program: Path) -> None:
    """Fails unless the program has the version of this source tree, whose licences and fixtures are packaged with it."""
    built_for = target(program)
    if not built_for.can_be_built:
        raise ValueError(f"{program} is for {built_for.name}: package it on that system")
    found = toolchain.run([*platforms.launcher(built_for), program, "--version"]).split()[:2]
    if found != ["ostler", platforms.version()]:
        raise ValueError(f"{program} is `{' '.join(found)}`, not ostler {platforms.version()}: name a build of this source tree")

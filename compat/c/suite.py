"""The C client, as Debian packages it: 3.8.0 on Debian 12."""

import toolchain

SUMMARY = "a C program on libzookeeper_mt"


def prepare(kit):
    toolchain.build_c_client(sorted(kit.source.glob("*.c")), kit.work("cases"))


def run(kit):
    return kit.run_program([kit.work("cases")])

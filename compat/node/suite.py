"""node-zookeeper-client: the JavaScript client."""

import toolchain

SUMMARY = "a JavaScript program on node-zookeeper-client 1.1.3"


def prepare(kit):
    toolchain.node_modules()


def run(kit):
    modules = toolchain.node_modules()
    return kit.run_program([toolchain.tool("node"), kit.source / "main.js"], limit_s=300, NODE_PATH=str(modules))

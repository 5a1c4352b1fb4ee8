"""Applications: each directory of `compat/app` with a `cluster.py`."""

import importlib.util
from types import ModuleType

import toolchain


def names() -> list[str]:
    return sorted(file.parent.name for file in (toolchain.COMPAT / "app").glob("*/cluster.py"))


def load(name: str) -> ModuleType:
    specification = importlib.util.spec_from_file_location(f"app_{name}", toolchain.COMPAT / "app" / name / "cluster.py")
    assert specification and specification.loader
    module = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(module)
    return module

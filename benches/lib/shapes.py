"""Trees of other shapes than that of `ostler bench fill`, and changes to them."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING

import flooding
import floods

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

NAME_BYTES = 24
# A server that is short of memory refuses large multis.
MULTI_BYTES, MULTI_OPERATIONS = 100_000, 200


@dataclass(frozen=True)
class Shape:
    """A tree in which the znodes are numbered from 0, level by level."""

    top: str
    # Children of each znode, as far as there are any.
    fan_out: int

    def path(self, number: int) -> str:
        """The path of a znode."""
        parent = number // self.fan_out - 1
        return f"{self.path(parent) if parent >= 0 else self.top}/{number:0{NAME_BYTES}}"

    def create(self, numbers: Iterable[int], size: int) -> Iterator[floods.Request]:
        """Creates these znodes with values of `size` bytes."""
        return self._multis(lambda path: floods.create(path, size=size), numbers, size)

    def write(self, numbers: Iterable[int], size: int) -> Iterator[floods.Request]:
        """Gives these znodes values of `size` bytes."""
        return self._multis(lambda path: floods.write(path, size), numbers, size)

    def delete(self, numbers: Iterable[int]) -> Iterator[floods.Request]:
        """Deletes these znodes."""
        return self._multis(floods.delete, numbers, 0)

    def _multis(self, operation: Callable[[str], floods.Request], numbers: Iterable[int], size: int) -> Iterator[floods.Request]:
        remaining, count = iter(numbers), max(1, min(MULTI_OPERATIONS, MULTI_BYTES // (size + NAME_BYTES)))
        while batch := list(itertools.islice(remaining, count)):
            yield floods.multi([operation(self.path(number)) for number in batch])


def flat(port: int) -> Shape:
    """A new tree in which all znodes have the same parent."""
    return Shape(flooding.new_znode(port), 2**62)


def binary(port: int) -> Shape:
    """A new tree in which half of the znodes have children."""
    return Shape(flooding.new_znode(port), 2)

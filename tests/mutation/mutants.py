"""The mutants of a function, as mutmut makes them."""

from __future__ import annotations

import difflib
import hashlib
from collections.abc import Iterator
from functools import cached_property

import libcst
from mutation.survivors import Change
from mutation.targets import Function
from mutmut.mutation.file_mutation import Mutation, MutationVisitor, deep_replace
from mutmut.mutation.mutators import mutation_operators
from mutmut.mutation.pragma_handling import IgnoredCode


class Mutant:
    """One change of one function. Its `name` stays the same until the function is edited."""

    def __init__(self, function: Function, tree: libcst.Module, mutation: Mutation, number: int) -> None:
        self._function, self._tree, self._mutation = function, tree, mutation
        version = hashlib.sha256(function.source.encode()).hexdigest()[:8]
        self.name = f"{function.place}-{version}-{number}"

    @cached_property
    def source(self) -> str:
        """The changed function."""
        return deep_replace(self._tree, self._mutation.original_node, self._mutation.mutated_node).code

    @property
    def change(self) -> Change:
        """The place, the code that is removed and its replacement, each joined into one line."""
        diff = list(difflib.ndiff(self._function.source.splitlines(), self.source.splitlines()))
        was, now = (" ".join(line[1:].strip() for line in diff if line[0] == sign) for sign in "-+")
        return self._function.place, was, now


def mutants_of(function: Function) -> Iterator[Mutant]:
    """Yield every mutant of the function."""
    visitor = MutationVisitor(mutation_operators, IgnoredCode(set(), set(), set()))
    tree = libcst.MetadataWrapper(libcst.parse_module(function.source)).visit(visitor)
    for number, mutation in enumerate(visitor.mutations):
        yield Mutant(function, tree, mutation, number)

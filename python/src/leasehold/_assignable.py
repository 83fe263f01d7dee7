"""The decorator for a property that is added to a released class, whose subclasses may already use its name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, cast

T = TypeVar("T")


def assignable(compute: Callable[[Any], T]) -> T:
    """Like `property`, but an assigned value replaces the computed one. The library must not rely on the attribute."""
    name = compute.__name__

    def get(self: object) -> object:
        return vars(self)[name] if name in vars(self) else compute(self)

    def assign(self: object, value: object) -> None:
        vars(self)[name] = value

    def delete(self: object) -> None:
        vars(self).pop(name, None)

    return cast(T, property(get, assign, delete, compute.__doc__))

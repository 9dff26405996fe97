"""Lets one implementation serve both the blocking client and the asyncio client.

All logic is written as coroutines. In the blocking client they never suspend, because its transport blocks
instead, so `finish` runs them without an event loop.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast, overload


class Blocking:
    """For type checkers: marks a handle whose methods return their results."""


class Asyncio:
    """For type checkers: marks a handle whose methods must be awaited."""


if TYPE_CHECKING:
    import typing_extensions

    Mode = typing_extensions.TypeVar("Mode", default=Blocking)
else:
    Mode = TypeVar("Mode")

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Handle(Generic[Mode]):
    """The base of all objects that have operations."""

    _blocking: bool


class Operation(Protocol[P, R_co]):
    """The type of a method that blocks or must be awaited, depending on the mode of its object."""

    @overload
    def __get__(self, handle: Handle[Blocking], owner: object, /) -> Callable[P, R_co]: ...
    @overload
    def __get__(
        self, handle: Handle[Asyncio], owner: object, /
    ) -> Callable[P, Coroutine[Any, Any, R_co]]: ...


def operation(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Makes an `async` method return its result in the blocking client, and a coroutine in the other."""

    @functools.wraps(method)
    def call(self: Handle[Any], /, *args: P.args, **kwargs: P.kwargs) -> object:
        coroutine = method(self, *args, **kwargs)
        return finish(coroutine) if self._blocking else coroutine

    return cast("Operation[P, R]", call)


def finish(coroutine: Coroutine[Any, Any, R]) -> R:
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        result: R = finished.value
        return result
    raise RuntimeError("a call of the blocking client was suspended")

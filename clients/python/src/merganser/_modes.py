"""Lets one implementation serve both the blocking client and the asyncio client.

All logic is written as coroutines. In the blocking client they never suspend, because its transport blocks
instead, so `finish` runs them without an event loop.
"""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Generic, Protocol, TypeVar, cast, overload


class Blocking:
    """For type checkers: marks a handle whose methods return their results."""


class Asyncio:
    """For type checkers: marks a handle whose methods must be awaited."""


# The classes that derive from `Handle` and the public aliases share this variable, and so its default.
Mode = TypeVar("Mode", default=Blocking)


class Handle(Generic[Mode]):
    """The base of all objects that have operations."""

    _blocking: bool


class Operation[**P, R](Protocol):
    """The type of a method that blocks or must be awaited, depending on the mode of its object."""

    @overload
    def __get__(self, handle: Handle[Blocking], owner: object, /) -> Callable[P, R]: ...
    @overload
    def __get__(self, handle: Handle[Asyncio], owner: object, /) -> Callable[P, Coroutine[Any, Any, R]]: ...


def operation[**P, R](method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Makes an `async` method return its result in the blocking client, and a coroutine in the other."""

    @functools.wraps(method)
    def call(self: Handle[Any], /, *args: P.args, **kwargs: P.kwargs) -> object:
        coroutine = method(self, *args, **kwargs)
        return finish(coroutine) if self._blocking else coroutine

    return cast("Operation[P, R]", call)


def finish[R](coroutine: Coroutine[Any, Any, R]) -> R:
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        result: R = finished.value
        return result
    raise RuntimeError("a call of the blocking client was suspended")

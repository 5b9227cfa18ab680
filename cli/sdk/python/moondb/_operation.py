"""One implementation for the blocking and the asyncio client.

An operation is a generator: it yields a command, is sent the reply, and returns its result. A runner does the I/O. An operation
may also yield a function of the router, and is then sent its result. An error reply is raised inside the operation.
"""

import functools
import math
import time
from collections.abc import Callable, Coroutine, Generator, Iterator
from types import MethodType
from typing import Any, Concatenate, cast, overload

from redis import ResponseError
from redis.client import NEVER_DECODE

from ._cluster import Flow, Router, run_async, run_blocking

type Steps[T] = Generator[list[Any] | Callable[[Router], Flow[Any]], Any, T]

# Skips decoding: replies hold binary vectors, on which decode_responses=True would fail.
RAW = {NEVER_DECODE: True}

_BLOCK_STEP_MS = 500


class Lookup(list[Any]):
    """A command that only helps to decode an earlier reply. It is the only kind that an operation may send after its pipeline has run."""


def several_commands(_: Router) -> Flow[None]:
    """An operation yields this first if its later commands depend on its earlier replies. A pipeline refuses it."""
    yield from ()


def block_steps(block_ms: int | None) -> Iterator[list[Any]]:
    """Yields short BLOCK options that add up to `block_ms` (0: forever). One long wait would hit the client's socket_timeout."""
    if block_ms is None:
        yield []
        return
    if block_ms < 0:
        raise ValueError("block_ms is negative: pass None not to wait, or 0 to wait for ever")
    left = block_ms or math.inf
    deadline = time.monotonic() * 1000 + left
    while left > 0:
        yield ["BLOCK", math.ceil(min(left, _BLOCK_STEP_MS))]
        left = deadline - time.monotonic() * 1000


class _Runner:
    def __init__(self, execute: Callable[..., Any], router: Router) -> None:
        self._execute, self.router = execute, router

    def flow[T](self, steps: Steps[T], reply: Any = None) -> Flow[T]:
        """Runs an operation. If a pipeline has already sent its first command, `reply` is that command's reply."""
        try:
            step = steps.send(reply)
            while True:
                assert reply is None or isinstance(step, Lookup) or not isinstance(step, list), "it would run outside of the pipeline"
                try:
                    answer = (yield self._execute(*step, **RAW)) if isinstance(step, list) else (yield from step(self.router))
                except ResponseError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(answer)
        except StopIteration as end:
            return cast(T, end.value)


class Blocking(_Runner):
    def run[T](self, steps: Steps[T]) -> T:
        return run_blocking(self.flow(steps))


class Async(_Runner):
    async def run[T](self, steps: Steps[T]) -> T:
        return await run_async(self.flow(steps))


class Queued:
    """The runner of a pipeline, whose execute() gives the results."""

    def __init__(self, run: Callable[[Steps[Any]], Any], router: Router) -> None:
        self.run, self.router = run, router


type Runner = Blocking | Async | Queued


class Namespace[R: Runner]:
    def __init__(self, runner: R) -> None:
        self._runner: R = runner


class operation[**P, T]:
    """Turns a generator into a method that returns T on the blocking client, and a coroutine of T on the asyncio one."""

    def __init__(self, steps: Callable[Concatenate[Any, P], Steps[T]]) -> None:
        @functools.wraps(steps)
        def method(namespace: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
            return namespace._runner.run(steps(namespace, *args, **kwargs))

        self._method = method

    @overload
    def __get__(self, namespace: Namespace[Blocking], owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, namespace: Namespace[Async], owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    @overload
    def __get__(self, namespace: Namespace[Queued], owner: type) -> Callable[P, Any]: ...
    def __get__(self, namespace: Any, owner: type) -> Any:
        return self._method if namespace is None else MethodType(self._method, namespace)

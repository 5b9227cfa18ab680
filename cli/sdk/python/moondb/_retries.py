"""Keeps redis-py from running a write twice.

Its default retries send any command again whose reply was lost. Here they go on only for commands that are safe to repeat, as in a cluster.
A `retry` that the program has chosen itself is left as it is.
"""

import select
from collections.abc import Callable, Sequence
from typing import Any

import redis

from ._cluster import LOST, Flow, Router, did_not_run

_GUARDED = "_moon_guarded"  # This option tells attempt() that send() is there to catch _MayHaveRun.


class _MayHaveRun(Exception):
    """Carries a connection error past redis-py's retries."""

    def __init__(self, error: Exception) -> None:
        super().__init__(error)
        self.error = error


def note_default_retries(client: Any, arguments: dict[str, Any]) -> None:
    """The note is on the pool, which other clients may share. It names the policy, because set_retry() can replace that."""
    if "retry" not in arguments and arguments.get("connection_pool") is None:
        client.connection_pool._moon_default_retry = client.get_retry()


def inherit_default_retries(pool: Any, parent: Any) -> None:
    if _has_default_retries(parent):
        pool._moon_default_retry = parent._moon_default_retry


def _has_default_retries(pool: Any) -> bool:
    return pool.connection_kwargs.get("retry") is getattr(pool, "_moon_default_retry", False)


def _is_closed(connection: Any) -> bool:
    """Tells whether the server's end is known to be closed. A write that is sent there fails just like one whose reply is lost.

    It asks the kernel, because asyncio learns of the end only while its loop runs."""
    connection = getattr(connection, "_conn", connection)  # A client-side cache wraps the connection.
    writer = getattr(connection, "_writer", None)
    sock = writer.get_extra_info("socket") if writer else getattr(connection, "_sock", None)
    if sock is None or sock.fileno() < 0:
        return True
    if not hasattr(select, "poll"):
        return False
    poll = select.poll()
    poll.register(sock, getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poll.poll(0))


def _are_repeatable(router: Router, commands: Sequence[Sequence[Any]]) -> Flow[bool]:
    try:
        for args in commands:
            if not (yield from router.describe(args))[1]:
                return False
    except redis.RedisError:
        return False
    return True


# ---- Commands


def send(router: Router, plain: Callable[..., Any], args: Sequence[Any], options: dict[str, Any]) -> Flow[Any]:
    try:
        return (yield plain(*args, **options, **{_GUARDED: _has_default_retries(router.pool)}))
    except _MayHaveRun as lost:
        error = lost.error
    raise error


def attempt(router: Router, plain: Callable[..., Any], connection: Any, args: Sequence[Any], options: dict[str, Any]) -> Flow[Any]:
    """One of redis-py's attempts at a command."""
    if not options.pop(_GUARDED, False):
        return (yield plain(connection, args[0], *args, **options))
    if _is_closed(connection):
        yield connection.disconnect()
        yield connection.connect()
    try:
        return (yield plain(connection, args[0], *args, **options))
    except LOST as error:
        if did_not_run(error) or isinstance(error, redis.AuthenticationError):
            raise
        yield connection.disconnect()
        if (yield from _are_repeatable(router, [args])):
            raise
        raise _MayHaveRun(error) from error


# ---- Pipelines


def _would_be_repeated(router: Router, pipeline: Any) -> bool:
    """After WATCH, redis-py asks the program to try again, with WatchError."""
    return bool(pipeline.watching or (_has_default_retries(router.pool) and not router.clustered))


def before_pipeline(router: Router, pipeline: Any) -> Flow[None]:
    """Deals with a connection that has closed, while it is still certain that nothing has run."""
    if not pipeline.command_stack or not _would_be_repeated(router, pipeline):
        return
    pipeline.connection = pipeline.connection or (yield pipeline.connection_pool.get_connection())
    if not _is_closed(pipeline.connection):
        return
    yield pipeline.connection.disconnect()
    if pipeline.watching:
        pipeline.watching = False
        yield pipeline.reset()
        raise redis.WatchError("A ConnectionError occurred while watching one or more keys")


def after_failed_pipeline(router: Router, pipeline: Any, connection: Any, error: Exception) -> Flow[None]:
    """Raises the error if a write may have run, and would be repeated."""
    if did_not_run(error) and (pipeline.transaction or pipeline.explicit_transaction):
        return  # Outside a transaction, the other commands may have run.
    if _would_be_repeated(router, pipeline):
        yield connection.disconnect()
        if not (yield from _are_repeatable(router, [args for args, _ in pipeline.command_stack])):
            pipeline.watching = False
            raise error

"""Keeps redis-py from running a write twice.

Its default retries send any command again whose reply was lost. Here they go on only for commands that are safe to repeat, as in a cluster.
A `retry` that the program has chosen itself is left as it is.
"""

import select
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import redis

from ._cluster import LOST, Flow, Router, _text, did_not_run, is_async, run_async, run_blocking

_GUARDED = "_moon_guarded"  # This option tells attempt() that send() is there to catch _MayHaveRun.
# These are known by name, so that a user who may not run COMMAND INFO can wait too.
_BLOCKING = {
    "blpop", "brpop", "brpoplpush", "blmove", "blmovem", "blmpop", "bzpopmin", "bzpopmax", "bzmpop", "bzmove", "xreadgroup",
    "wait", "waitaof",
}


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
    if has_default_retries(parent):
        pool._moon_default_retry = parent._moon_default_retry


def has_default_retries(pool: Any) -> bool:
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


def _set_timeout(connection: Any, seconds: float) -> None:
    connection.socket_timeout = seconds
    if sock := getattr(connection, "_sock", None):
        sock.settimeout(seconds)


def await_replies(router: Router, connection: Any, commands: Iterable[Sequence[Any]], talk: Callable[[], Any]) -> Flow[Any]:
    """Gives a blocking command the time of all retries at once. Closing its connection to send it again could lose what it has popped."""
    connection = getattr(connection, "_conn", connection)
    seconds = connection.socket_timeout
    blocks = any(_text(args[0]).lower() in _BLOCKING for args in commands)
    if not (blocks and seconds and has_default_retries(router.pool)) or router.clustered:
        return (yield talk())
    _set_timeout(connection, seconds * (1 + connection.retry.get_retries()))
    try:
        return (yield talk())
    finally:
        _set_timeout(connection, seconds)


def _may_repeat(router: Router, connection: Any, commands: Sequence[Sequence[Any]]) -> Flow[bool]:
    """It asks on the failed connection, because the pool may have no other, and waits for a restart as long as a command would."""
    drive: Callable[[Flow[Any]], Any] = run_async if is_async(router.pool) else run_blocking

    def are_all_safe() -> Flow[bool]:
        for args in commands:
            if not (yield from router.spec_of(args, connection)).repeatable:
                return False
        return True

    yield connection.disconnect()
    try:
        return bool((yield connection.retry.call_with_retry(lambda: drive(are_all_safe()), lambda _: connection.disconnect())))
    except redis.RedisError:
        return False


# ---- Commands


def send(plain: Callable[..., Any], args: Sequence[Any], options: dict[str, Any], *, guarded: bool) -> Flow[Any]:
    try:
        return (yield plain(*args, **options, **{_GUARDED: guarded}))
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
        return (yield from await_replies(router, connection, [args], lambda: plain(connection, args[0], *args, **options)))
    except LOST as error:
        was_refused = did_not_run(error) or isinstance(error, redis.AuthenticationError)
        if was_refused or (yield from _may_repeat(router, connection, [args])):
            raise
        yield connection.disconnect()  # The question may have opened a new one, which watches nothing.
        raise _MayHaveRun(error) from error


# ---- Pipelines


def _would_be_repeated(router: Router, pipeline: Any) -> bool:
    """After WATCH, redis-py asks the program to try again, with WatchError."""
    return bool(pipeline.watching or (has_default_retries(router.pool) and not router.clustered))


def _end_watch(pipeline: Any) -> Flow[None]:
    yield pipeline.connection.disconnect()
    pipeline.watching = False
    yield pipeline.reset()
    raise redis.WatchError("A ConnectionError occurred while watching one or more keys")


def send_immediately(router: Router, pipeline: Any, plain: Callable[..., Any], args: Sequence[Any], options: dict[str, Any]) -> Flow[Any]:
    """Runs a command between WATCH and MULTI. It learns what is safe to repeat first, while the node still answers."""
    if pipeline.watching:
        if _is_closed(pipeline.connection):
            yield from _end_watch(pipeline)
        try:
            yield from router.spec_of(args, pipeline.connection)
        except LOST:
            yield from _end_watch(pipeline)
        except redis.ResponseError:
            pass  # The command itself gets the same refusal, or none.
    return (yield from send(plain, args, options, guarded=pipeline.watching))


def before_pipeline(router: Router, pipeline: Any) -> Flow[None]:
    """Deals with a connection that has closed, while it is still certain that nothing has run."""
    if not pipeline.command_stack or not _would_be_repeated(router, pipeline):
        return
    pipeline.connection = pipeline.connection or (yield pipeline.connection_pool.get_connection())
    if _is_closed(connection := pipeline.connection):
        if pipeline.watching:
            yield from _end_watch(pipeline)
        pipeline.connection = None
        yield connection.disconnect()
        yield pipeline.connection_pool.release(connection)


def after_failed_pipeline(router: Router, pipeline: Any, connection: Any, error: Exception) -> Flow[None]:
    """Raises the error if a write may have run, and would be repeated."""
    if did_not_run(error) and (pipeline.transaction or pipeline.explicit_transaction):
        return  # Outside a transaction, the other commands may have run.
    commands = [args for args, _ in pipeline.command_stack]
    if _would_be_repeated(router, pipeline) and not (yield from _may_repeat(router, connection, commands)):
        pipeline.watching = False
        raise error

"""client.cdc: the stream of all changes (change data capture)."""

import base64
import json
import math
import time
from collections.abc import AsyncIterator, Coroutine, Iterator
from dataclasses import dataclass
from typing import Any, overload

import redis

from ._cluster import LOST, Flow, Router, ask, did_not_run, is_async, pool_like, run_async, run_blocking
from ._operation import Async, Blocking, Namespace, Runner, Steps, block_steps, operation
from ._search import as_dataclass, decode, option

_QUIET_SECONDS = 2.0  # A subscription pings its node after this long without data, and drops the node after three unanswered pings.
_NEEDS_SLOT = (
    "in a cluster, reading from {!r} would show the changes of one node only: call cdc.create_slot(name, cursor), then read from '@name'"
)


@dataclass(frozen=True)
class ChangeEvent:
    """One change. `op` is r (snapshot), c (create), u (update) or d (delete). `command` with `args` replays it. `envelope` is the whole
    JSON event."""

    op: str
    time_ms: int
    db: int
    key: str | bytes | None
    command: str
    args: list[str | bytes]
    envelope: dict[str, Any]


@dataclass(frozen=True)
class ChangeBatch:
    """A batch of changes. The next read starts at `cursor`, even if there are no events."""

    cursor: str
    events: list[ChangeEvent]


@dataclass(frozen=True)
class SlotInfo:
    """A CDC slot, which is a cursor stored on the server. `state` is snapshot, active or broken."""

    name: str
    state: str
    lag_bytes: int
    cursor: str


def _word(value: Any) -> Any:
    return base64.b64decode(value["_b64"]) if isinstance(value, dict) else value


def _event(text: bytes) -> ChangeEvent:
    event = json.loads(text)
    after = event["after"]
    args = [_word(arg) for arg in after["args"]]
    return ChangeEvent(event["op"], event["ts_ms"], event["source"]["db"], _word(after["key"]), after["command"], args, event)


def _check_cursor(router: Router, cursor: str) -> Flow[None]:
    if cursor in ("0", "$") and (yield from router.has_several_groups()):
        raise ValueError(_NEEDS_SLOT.format(cursor))


class _Feed:
    """The state of a subscription. It has a RESP3 connection of its own, whatever protocol the client speaks."""

    def __init__(self, router: Router, shard: Any, cursor: str, filters: list[Any], credit: int | None) -> None:
        self._router, self._shard, self._filters, self._credit = router, shard, filters, credit
        self._resume_at = cursor  # An "@slot" cursor is kept across reconnects, because only then do acknowledgements advance the slot.
        self._unacknowledged: str | None = None
        self._connection: Any = None
        self._address: Any = None
        self._heard_at = self._pinged_at = 0.0
        self._failing_since: float | None = None
        self._closed = False

    def start(self) -> Flow[None]:
        yield from _check_cursor(self._router, self._resume_at)
        yield from self._subscribe()

    def _subscribe(self) -> Flow[None]:
        lent = yield from self._router.connect()
        pool, self._address = lent._moon_origin
        try:
            if self._resume_at == "$":  # Resolve "$" (now) to a fixed cursor, so that a reconnect resumes from the same moment.
                self._resume_at = decode((yield from ask(lent, "CDC.READ", self._shard, "$", "LIMIT", 1))[0])
        finally:
            yield from self._router.release(lent)
        self._connection = pool_like(pool, protocol=3).make_connection()
        try:
            yield self._connection.connect()
            yield from ask(self._connection, "CDC.SUBSCRIBE", self._shard, self._resume_at, *option("CREDIT", self._credit), *self._filters)
        except BaseException:
            yield from self._disconnect()
            raise
        self._connection.register_connect_callback(self._refuse_reconnect)
        self._heard_at = time.monotonic()

    def _refuse_reconnect(self, *_: Any) -> None:
        raise redis.ConnectionError("the subscription has lost its connection")

    def _disconnect(self) -> Flow[None]:
        connection, self._connection = self._connection, None
        if connection is not None:
            yield connection.disconnect()

    def _read(self, seconds: float) -> Flow[Any]:
        """Returns the next push message or reply, or None if none arrives in time."""
        if is_async(self._router.pool):
            return (yield self._connection.read_response(True, seconds, push_request=True, disconnect_on_error=False))
        return self._connection.read_response(True, push_request=True) if self._connection.can_read(seconds) else None

    def _poll(self, seconds: float) -> Flow[ChangeBatch | None]:
        if self._connection is None:
            yield from self._subscribe()
        if self._unacknowledged is not None:
            yield self._connection.send_command("CDC.ACK", self._unacknowledged, check_health=False)
            self._unacknowledged = None
        message = yield from self._read(seconds)
        now = time.monotonic()
        if message is not None:
            self._heard_at, self._pinged_at = now, 0.0
        elif self._pinged_at and now - self._pinged_at > 3 * _QUIET_SECONDS:
            raise redis.TimeoutError("the node of the subscription does not answer")
        elif not self._pinged_at and now - self._heard_at >= _QUIET_SECONDS:
            self._pinged_at = now
            yield self._connection.send_command("PING", check_health=False)
        if not isinstance(message, list):
            if message == b"PONG":
                self._failing_since = None
            return None
        kind, text, *events = message
        if kind == b"cdc-error":
            error = decode(text)
            raise (redis.ConnectionError if error.startswith(("TRYAGAIN", "CLUSTERDOWN", "LOADING")) else redis.ResponseError)(error)
        self._failing_since, self._unacknowledged = None, decode(text)
        if not self._resume_at.startswith("@"):
            self._resume_at = decode(text)
        return ChangeBatch(decode(text), [_event(event) for event in events]) if events else None

    def _recover(self, error: redis.RedisError) -> Flow[None]:
        yield from self._disconnect()
        self._unacknowledged, self._pinged_at = None, 0.0
        self._failing_since = self._failing_since or time.monotonic()
        passes = did_not_run(error) or (isinstance(error, LOST) and not isinstance(error, redis.AuthenticationError))
        if not passes or time.monotonic() - self._failing_since > self._router.timeout:
            self._failing_since = None
            raise error
        if isinstance(error, LOST):
            self._router.avoid(self._address)
        yield self._router.sleep(0.1)

    def next_batch(self, timeout: float | None) -> Flow[ChangeBatch | None]:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while not self._closed:
            try:
                if batch := (yield from self._poll(max(0.001, min(deadline - time.monotonic(), _QUIET_SECONDS)))):
                    return batch
            except redis.RedisError as error:
                yield from self._recover(error)
            if time.monotonic() >= deadline:
                break
        return None

    def close(self, acknowledges: bool) -> Flow[None]:
        self._closed = True
        try:
            if acknowledges and self._connection is not None:
                if self._unacknowledged is not None:
                    yield self._connection.send_command("CDC.ACK", self._unacknowledged, check_health=False)
                yield self._connection.send_command("ECHO", "closed", check_health=False)
                while (yield from self._read(_QUIET_SECONDS)) not in (b"closed", None):
                    pass
        except redis.RedisError:
            pass  # Without the acknowledgement the last batch may be delivered again, as after any failure.
        finally:
            yield from self._disconnect()


class Subscription:
    """Yields batches of changes as the server pushes them. Asking for the next batch acknowledges the one before."""

    def __init__(self, feed: _Feed) -> None:
        self._feed = feed

    def next_batch(self, timeout: float | None = None) -> ChangeBatch | None:
        """Waits for a batch with events. Returns None after `timeout` seconds, or once the subscription is closed."""
        return run_blocking(self._feed.next_batch(timeout))

    def close(self) -> None:
        """Acknowledges the last batch and ends the subscription."""
        run_blocking(self._feed.close(True))

    def __iter__(self) -> Iterator[ChangeBatch]:
        return iter(self.next_batch, None)

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        """After an exception the last batch stays unacknowledged."""
        run_blocking(self._feed.close(kind is None))


class AsyncSubscription:
    """Like Subscription, for `async with` and `async for`."""

    def __init__(self, feed: _Feed) -> None:
        self._feed = feed

    async def next_batch(self, timeout: float | None = None) -> ChangeBatch | None:
        return await run_async(self._feed.next_batch(timeout))

    async def close(self) -> None:
        await run_async(self._feed.close(True))

    async def __aiter__(self) -> AsyncIterator[ChangeBatch]:
        while batch := await self.next_batch():
            yield batch

    async def __aenter__(self) -> AsyncSubscription:
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        await run_async(self._feed.close(kind is None))


class CdcCommands[R: Runner](Namespace[R]):
    @overload
    def subscribe(
        self: CdcCommands[Blocking],
        cursor: str = ...,
        *,
        prefix: str | None = ...,
        db: int | None = ...,
        shard: int | None = ...,
        credit: int | None = ...,
    ) -> Subscription: ...
    @overload
    def subscribe(
        self: CdcCommands[Async],
        cursor: str = ...,
        *,
        prefix: str | None = ...,
        db: int | None = ...,
        shard: int | None = ...,
        credit: int | None = ...,
    ) -> Coroutine[Any, Any, AsyncSubscription]: ...
    def subscribe(
        self, cursor: str = "$", *, prefix: str | None = None, db: int | None = None, shard: int | None = None, credit: int | None = None
    ) -> Any:
        """Subscribes to the changes after `cursor`, and reconnects when a node fails. With "@slot" it also advances that slot.

        The server pauses while `credit` events are unacknowledged.
        """
        router = self._runner.router
        feed = _Feed(router, "*" if shard is None else shard, cursor, [*option("MATCH", prefix), *option("DB", db)], credit)

        def start() -> Steps[Any]:
            yield lambda _: feed.start()
            return AsyncSubscription(feed) if is_async(router.pool) else Subscription(feed)

        return self._runner.run(start())

    @operation
    def read(
        self,
        cursor: str = "0",
        *,
        limit: int | None = None,
        block_ms: int | None = None,
        prefix: str | None = None,
        db: int | None = None,
        shard: int | None = None,
    ) -> Steps[ChangeBatch]:
        """Reads the changes after `cursor`, which is a batch's cursor, "0" (all data), "$" (now) or "@slot". `block_ms` 0 waits forever."""
        options = [*option("LIMIT", limit), *option("MATCH", prefix), *option("DB", db)]
        yield lambda router: _check_cursor(router, cursor)
        for block in block_steps(block_ms):
            cursor, *events = yield ["CDC.READ", "*" if shard is None else shard, cursor, *options, *block]
            if events:
                break
        return ChangeBatch(decode(cursor), [_event(event) for event in events])

    @operation
    def create_slot(self, name: str, cursor: str = "0") -> Steps[None]:
        """Stores a cursor on the server, which keeps the WAL after it. In a cluster the slot covers all nodes."""
        whole_cluster = cursor in ("0", "$") and (yield Router.detect)
        yield ["CDC.SLOT", "CREATE", name, cursor, *(["CLUSTER"] if whole_cluster else [])]

    @operation
    def advance_slot(self, name: str, cursor: str) -> Steps[None]:
        """Moves the CDC slot forward. Call it with a batch's cursor once you have handled its events."""
        yield ["CDC.SLOT", "ADVANCE", name, cursor]

    @operation
    def drop_slot(self, name: str) -> Steps[None]:
        yield ["CDC.SLOT", "DROP", name]

    @operation
    def list_slots(self) -> Steps[list[SlotInfo]]:
        return [as_dataclass(SlotInfo, slot) for slot in (yield ["CDC.SLOT", "LIST"])]

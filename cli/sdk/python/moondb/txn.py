"""client.txn

A transaction has an id, so that a COMMIT whose reply is lost can be sent again. It keeps to one connection all the same, because a
server before 0.4 has no ids. There redis-py would reconnect and repeat a command outside of the transaction, so these classes send
commands themselves. In a cluster the transaction begins with its first command, on the node
that owns that command's key.
"""

import asyncio
import random
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, NoReturn

import redis
import redis.asyncio
from redis.exceptions import MovedError

from ._cluster import LOST, Flow, Router, ask, did_not_run, is_async, run_async, run_blocking
from ._namespaces import Namespaces
from ._operation import Async, Blocking

_ATTEMPTS = 20
_NO_PIPELINE = "a pipeline would run outside of the transaction: call the commands on the transaction itself"
_ENDED = "this transaction has ended or lost its connection: begin a new one"
_TWO_NODES = "the keys of a transaction must be on one node, and these are not: give them one hash tag, as in {order:7}:items"


class TransactionConflict(redis.ResponseError):
    """Another client changed data that the transaction used, or its node failed or lost its keys to another node. Nothing was committed;
    run it again."""


def _pauses(attempts: int) -> Iterator[float]:
    """Yields the seconds to wait between attempts. They are random, so that competing clients spread out, and grow to a quarter of a
    second."""
    return (random.uniform(0, 2 ** min(attempt, 8) / 1000) for attempt in range(1, attempts))


class _Pin:
    """The dedicated connection of one transaction. It is usable until a reply is lost or the transaction ends."""

    def __init__(self, router: Router, read_committed: bool, slot: int | None) -> None:
        self.router, self.slot = router, slot  # `slot` is that of a key which the transaction uses, if one is known.
        self._begin = ["TXN", "BEGIN", *(["READCOMMITTED"] if read_committed else [])]
        self._connection: Any = None
        self._id: list[bytes] = []  # Empty at a server that has no ids.
        self._usable, self._settled = True, False

    def _refuse(self, *_: Any) -> NoReturn:
        raise redis.RedisError(_ENDED)

    def _hold(self, connection: Any) -> None:
        self._connection = connection
        connection.register_connect_callback(self._refuse)

    def _disconnect(self, connection: Any) -> Any:
        """Closes the connection. A transaction with an id then ends by its idle time, and any other at once."""
        return connection.disconnect(nowait=True) if is_async(self.router.pool) else connection.disconnect()

    def _begin_on(self, connection: Any) -> Flow[None]:
        try:
            self._id = [(yield from ask(connection, *self._begin, "WITHID"))]
        except redis.ResponseError as error:
            if "syntax error" not in str(error):
                raise
            self._id = []
            yield from ask(connection, *self._begin)

    def open(self) -> Flow[None]:
        if getattr(self.router.pool, "cache", None) is not None:
            raise redis.RedisError("a client-side cache would hide reads from the transaction: use a client without one")
        if not (yield from self.router.detect()):
            self._hold((yield from self.router.connect()))
            yield from self._begin_on(self._connection)

    def _place(self, talk: Callable[[Any], Flow[Any]], args: tuple[Any, ...]) -> Flow[Any]:
        """Runs the first command. Nothing is committed yet, so it can try one node after another until one serves the key."""

        def begin_and_talk(connection: Any) -> Flow[tuple[Any, Any, Exception | None]]:
            try:
                yield from self._begin_on(connection)
            except BaseException:
                yield self._disconnect(connection)
                raise
            try:
                return connection, (yield from talk(connection)), None
            except BaseException as error:
                if isinstance(error, redis.ResponseError | redis.DataError) and not did_not_run(error):
                    return connection, None, error  # The command has failed, but the transaction continues.
                if isinstance(error, MovedError):
                    self.slot = error.slot_id
                yield self._disconnect(connection)
                raise

        if self.slot is None:
            self.slot, _ = yield from self.router.describe(args)
        connection, reply, error = yield from self.router.run(begin_and_talk, self.slot, repeatable=True, pins=True)
        self._hold(connection)
        if error:
            raise error
        return reply

    def _explain(self, error: Exception, commits: bool) -> Flow[Exception]:
        """Turns a failure that a retry might overcome into a TransactionConflict."""
        if str(error).startswith("TXNCONFLICT"):
            return TransactionConflict(str(error))
        if not self.router.clustered or self._connection is None:
            return error
        node = self.router.address_of(self._connection)
        if isinstance(error, LOST):
            self.router.avoid(node)
        if not did_not_run(error) and (commits or not isinstance(error, LOST)):
            return error
        self._usable = False
        if isinstance(error, MovedError):
            yield from self.router.refresh(node)
            if self.router.owner(self.slot) not in (None, error.node_addr) and not commits:
                return redis.ResponseError(_TWO_NODES)
            self.slot = error.slot_id
            return TransactionConflict(f"its keys are on {error.host}:{error.port}. If it begins without a key, pass one as key=")
        return TransactionConflict(f"the cluster changed during the transaction: {error}")

    def _request(self, talk: Callable[[Any], Flow[Any]], args: tuple[Any, ...], commits: bool = False) -> Flow[Any]:
        if not self._usable:
            self._refuse()
        self._usable = not commits
        try:
            return (yield from (self._place(talk, args) if self._connection is None else talk(self._connection)))
        except BaseException as error:
            if not isinstance(error, redis.ResponseError | redis.DataError) or self._connection is None:
                self._usable = False
            if isinstance(error, redis.RedisError) and (better := (yield from self._explain(error, commits))) is not error:
                raise better from error
            raise

    def execute(self, client: Any, args: tuple[Any, ...], options: dict[str, Any]) -> Flow[Any]:
        def talk(connection: Any) -> Flow[Any]:
            words = ("TXN", "DO", *self._id, *args[0].split(), *args[1:]) if self._id else args
            yield connection.send_command(*words, check_health=False)
            return (yield client.parse_response(connection, args[0], **options))

        return self._request(talk, args)

    def _commit_again(self, lost: Exception) -> Flow[None]:
        """Asks for the outcome on another connection, and raises `lost` if nobody knows it."""
        try:
            yield from self.router.run(lambda connection: ask(connection, "TXN", "COMMIT", *self._id))
        except redis.RedisError as error:
            if str(error).startswith("TXNCONFLICT"):
                raise TransactionConflict(str(error)) from error
            raise lost from error

    def commit(self) -> Flow[None]:
        if self._connection is None and self._usable:
            return
        try:
            yield from self._request(lambda connection: ask(connection, "TXN", "COMMIT", *self._id), (), commits=True)
        except TransactionConflict as conflict:
            self._settled = str(conflict).startswith("TXNCONFLICT")
            raise
        except LOST as lost:
            if not self._id:
                raise
            yield from self._commit_again(lost)
        else:
            self._settled = True

    def end(self) -> Flow[None]:
        is_open, self._usable = self._usable, False
        if (connection := self._connection) is None:
            return
        try:
            if is_open:
                with suppress(redis.RedisError):
                    yield from ask(connection, "TXN", "ABORT", *self._id)
                    self._settled = True
        finally:
            connection.deregister_connect_callback(self._refuse)
            if not self._settled:
                yield self._disconnect(connection)
            yield from self.router.release(connection)


class Transaction(Namespaces[Blocking], redis.Redis):
    """Has the commands and namespaces of a client. Each command replies immediately, and sees the transaction's own writes."""

    def __init__(self, pin: _Pin) -> None:
        super().__init__(connection_pool=pin.router.pool)
        self._pin, self._turn = pin, threading.Lock()

    def _runner(self) -> Blocking:
        return Blocking(self.execute_command, self._pin.router)

    def execute_command(self, *args: Any, **options: Any) -> Any:
        with self._turn:
            return run_blocking(self._pin.execute(self, args, options))

    def pipeline(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise redis.RedisError(_NO_PIPELINE)


class AsyncTransaction(Namespaces[Async], redis.asyncio.Redis):  # type: ignore[misc]  # redis-py's own bases disagree
    """Like Transaction, awaited."""

    def __init__(self, pin: _Pin) -> None:
        super().__init__(connection_pool=pin.router.pool)
        self._pin, self._turn = pin, asyncio.Lock()

    def _runner(self) -> Async:
        return Async(self.execute_command, self._pin.router)

    async def execute_command(self, *args: Any, **options: Any) -> Any:
        async with self._turn:
            return await run_async(self._pin.execute(self, args, options))

    def pipeline(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise redis.RedisError(_NO_PIPELINE)


class _Commands:
    def __init__(self, router: Router) -> None:
        self._router = router

    def _pin(self, read_committed: bool, key: str | bytes | None) -> _Pin:
        return _Pin(self._router, read_committed, None if key is None else self._router.slot_of(key))


class TxnCommands(_Commands):
    @contextmanager
    def _scope(self, pin: _Pin) -> Iterator[Transaction]:
        try:
            run_blocking(pin.open())
            transaction = Transaction(pin)
            yield transaction
            with transaction._turn:
                run_blocking(pin.commit())
        finally:
            run_blocking(pin.end())

    @contextmanager
    def begin(self, *, read_committed: bool = False, key: str | bytes | None = None) -> Iterator[Transaction]:
        """Commits at the end of the block, which may raise TransactionConflict. An exception in the block aborts.

        In a cluster it runs on the node of `key`, by default on that of its first command.
        """
        with self._scope(self._pin(read_committed, key)) as transaction:
            yield transaction

    def run[T](
        self, body: Callable[[Transaction], T], *, attempts: int = _ATTEMPTS, read_committed: bool = False, key: str | bytes | None = None
    ) -> T:
        """Calls `body` in a transaction, again after each conflict, and returns what the committed call returned."""
        pin = self._pin(read_committed, key)
        for pause in _pauses(attempts):
            with suppress(TransactionConflict), self._scope(pin) as transaction:
                return body(transaction)
            pin = _Pin(self._router, read_committed, pin.slot)
            time.sleep(pause)
        with self._scope(pin) as transaction:
            return body(transaction)


class AsyncTxnCommands(_Commands):
    @asynccontextmanager
    async def _scope(self, pin: _Pin) -> AsyncIterator[AsyncTransaction]:
        try:
            await run_async(pin.open())
            transaction = AsyncTransaction(pin)
            yield transaction
            async with transaction._turn:
                await run_async(pin.commit())
        finally:
            await run_async(pin.end())

    @asynccontextmanager
    async def begin(self, *, read_committed: bool = False, key: str | bytes | None = None) -> AsyncIterator[AsyncTransaction]:
        """Commits at the end of the block, which may raise TransactionConflict. An exception or a cancellation aborts.

        In a cluster it runs on the node of `key`, by default on that of its first command.
        """
        async with self._scope(self._pin(read_committed, key)) as transaction:
            yield transaction

    async def run[T](
        self,
        body: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        attempts: int = _ATTEMPTS,
        read_committed: bool = False,
        key: str | bytes | None = None,
    ) -> T:
        """Awaits `body` in a transaction, again after each conflict, and returns what the committed call returned."""
        pin = self._pin(read_committed, key)
        for pause in _pauses(attempts):
            with suppress(TransactionConflict):
                async with self._scope(pin) as transaction:
                    return await body(transaction)
            pin = _Pin(self._router, read_committed, pin.slot)
            await asyncio.sleep(pause)
        async with self._scope(pin) as transaction:
            return await body(transaction)

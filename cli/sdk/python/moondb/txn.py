"""client.txn

A transaction lives on one connection. redis-py would reconnect and repeat a command, which would then run outside of the
transaction, so these classes send commands themselves.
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

from ._namespaces import Namespaces
from ._operation import Async, Blocking, T

_ATTEMPTS = 20
_COMMIT = ("TXN", "COMMIT")
_NO_PIPELINE = "a pipeline would run outside of the transaction: call the commands on the transaction itself"


class TransactionConflict(redis.ResponseError):
    """Somebody changed what the transaction used. Nothing was committed; run it again."""


def _pauses(attempts: int) -> Iterator[float]:
    """Seconds between attempts: random, so that rivals part, and growing to a quarter of a second."""
    return (random.uniform(0, 2 ** min(attempt, 8) / 1000) for attempt in range(1, attempts))


def _begin(read_committed: bool) -> list[str]:
    return ["TXN", "BEGIN", *(["READCOMMITTED"] if read_committed else [])]


class _Pin:
    """A connection of the pool that is usable until it misses a reply or the transaction ends."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self.usable = True
        connection.register_connect_callback(self._refuse)

    def _refuse(self, *_: Any) -> NoReturn:
        raise redis.RedisError("this transaction has ended or lost its connection: begin a new one")

    @contextmanager
    def request(self, command: tuple[Any, ...]) -> Iterator[Any]:
        if not self.usable:
            self._refuse()
        self.usable = command != _COMMIT  # also for a command that is waiting for its turn
        try:
            yield self.connection
        except (redis.ResponseError, redis.DataError) as error:
            if str(error).startswith("TXNCONFLICT"):
                raise TransactionConflict(str(error)) from None
            raise
        except BaseException:
            self.usable = False
            raise

    def end(self) -> None:
        self.usable = False
        self.connection.deregister_connect_callback(self._refuse)


class Transaction(redis.Redis, Namespaces[Blocking]):
    """Has the commands and namespaces of a client. They answer at once, and see the transaction's own writes."""

    def __init__(self, pool: redis.ConnectionPool, pin: _Pin) -> None:
        super().__init__(connection_pool=pool)
        self._pin, self._turn = pin, threading.Lock()

    def _runner(self) -> Blocking:
        return Blocking(self.execute_command)

    def execute_command(self, *args: Any, **options: Any) -> Any:
        with self._turn, self._pin.request(args) as connection:
            connection.send_command(*args, check_health=False)
            return self.parse_response(connection, args[0], **options)  # type: ignore[no-untyped-call]

    def pipeline(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise redis.RedisError(_NO_PIPELINE)


class AsyncTransaction(redis.asyncio.Redis, Namespaces[Async]):  # type: ignore[misc]  # redis-py's own bases disagree
    """Like Transaction, awaited."""

    def __init__(self, pool: redis.asyncio.ConnectionPool, pin: _Pin) -> None:
        super().__init__(connection_pool=pool)
        self._pin, self._turn = pin, asyncio.Lock()

    def _runner(self) -> Async:
        return Async(self.execute_command)

    async def execute_command(self, *args: Any, **options: Any) -> Any:
        async with self._turn:
            with self._pin.request(args) as connection:
                await connection.send_command(*args, check_health=False)
                return await self.parse_response(connection, args[0], **options)

    def pipeline(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise redis.RedisError(_NO_PIPELINE)


class TxnCommands:
    def __init__(self, pool: redis.ConnectionPool) -> None:
        self._pool = pool

    @contextmanager
    def begin(self, *, read_committed: bool = False) -> Iterator[Transaction]:
        """Commits at the end of the block, which may raise TransactionConflict. An exception in the block aborts."""
        if self._pool.cache is not None:
            raise redis.RedisError("a client-side cache would hide reads from the transaction: use a client without one")
        pin, ended = _Pin(self._pool.get_connection()), False
        try:
            transaction = Transaction(self._pool, pin)
            transaction.execute_command(*_begin(read_committed))
            yield transaction
            try:
                transaction.execute_command(*_COMMIT)
            except TransactionConflict:
                ended = True
                raise
            ended = True
        finally:
            pin.end()
            if not ended:
                pin.connection.disconnect()  # aborts, whatever state the connection is in
            self._pool.release(pin.connection)

    def run(self, body: Callable[[Transaction], T], *, attempts: int = _ATTEMPTS, read_committed: bool = False) -> T:
        """Calls `body` in a transaction, again after each conflict, and returns what the committed call returned."""
        for pause in _pauses(attempts):
            with suppress(TransactionConflict), self.begin(read_committed=read_committed) as transaction:
                return body(transaction)
            time.sleep(pause)
        with self.begin(read_committed=read_committed) as transaction:
            return body(transaction)


class AsyncTxnCommands:
    def __init__(self, pool: redis.asyncio.ConnectionPool) -> None:
        self._pool = pool

    @asynccontextmanager
    async def begin(self, *, read_committed: bool = False) -> AsyncIterator[AsyncTransaction]:
        """Commits at the end of the block, which may raise TransactionConflict. An exception or a cancellation aborts."""
        pin, ended = _Pin(await self._pool.get_connection()), False  # type: ignore[no-untyped-call]
        try:
            transaction = AsyncTransaction(self._pool, pin)
            await transaction.execute_command(*_begin(read_committed))
            yield transaction
            try:
                await transaction.execute_command(*_COMMIT)
            except TransactionConflict:
                ended = True
                raise
            ended = True
        finally:
            pin.end()
            if not ended:
                await pin.connection.disconnect(nowait=True)
            await self._pool.release(pin.connection)

    async def run(self, body: Callable[[AsyncTransaction], Awaitable[T]], *, attempts: int = _ATTEMPTS, read_committed: bool = False) -> T:
        """Awaits `body` in a transaction, again after each conflict, and returns what the committed call returned."""
        for pause in _pauses(attempts):
            with suppress(TransactionConflict):
                async with self.begin(read_committed=read_committed) as transaction:
                    return await body(transaction)
            await asyncio.sleep(pause)
        async with self.begin(read_committed=read_committed) as transaction:
            return await body(transaction)

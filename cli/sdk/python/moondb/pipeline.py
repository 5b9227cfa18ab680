"""client.pipeline(): redis-py's pipelines with Moon's namespaces. execute() gives each method's usual result."""

from collections.abc import Callable
from typing import Any, cast

import redis
import redis.asyncio

from ._cluster import Flow, run_async, run_blocking
from ._namespaces import Namespaces
from ._operation import RAW, Async, Blocking, Queued, Steps
from ._retries import after_failed_pipeline, attempt, await_replies, before_pipeline, send_immediately

_SEVERAL = "this call takes several commands, each after the reply of the one before: make it on the client, or in client.txn"


def _constant(result: Any) -> Steps[Any]:
    yield ["PING"]
    return result


def _decoded(reply: Any, encoder: Any) -> Any:
    if isinstance(reply, dict):
        return {_decoded(name, encoder): _decoded(value, encoder) for name, value in reply.items()}
    return [_decoded(item, encoder) for item in reply] if isinstance(reply, list) else encoder.decode(reply)


class _Operations(Namespaces[Queued]):
    """Queues the first command of an operation (a namespace method), and resumes the operation with its reply after the pipeline has
    run."""

    def __init__(self, client: Any, transaction: bool, shard_hint: Any) -> None:
        self._waiting: dict[int, Steps[Any]] = {}  # The waiting operations, by their position in the pipeline.
        self._client: Blocking | Async = client._runner()
        self._is_multi = transaction
        super().__init__(client.connection_pool, client.response_callbacks, transaction, shard_hint)  # type: ignore[call-arg]

    def _runner(self) -> Queued:
        return Queued(self._queue, self._client.router)

    def _queue(self: Any, steps: Steps[Any]) -> Any:
        if self.watching and not self.explicit_transaction:  # Between watch() and multi(), commands run at once.
            return type(self._client)(self.execute_command, self._client.router).run(steps)
        try:
            command = next(steps)
        except StopIteration as end:  # The operation needs no command, so queue a dummy one to give its result a position.
            command = next(steps := _constant(end.value))
        if not isinstance(command, list):
            raise redis.RedisError(_SEVERAL)
        self._waiting[len(self.command_stack)] = steps
        return self.execute_command(*command, **({} if self._is_multi or self.explicit_transaction else RAW))

    def _read(self, plain: Callable[..., Any], connection: Any, name: Any, options: dict[str, Any]) -> Flow[Any]:
        """EXEC has one reply for all commands, so decode only the elements of plain redis-py commands, not those of namespace methods."""
        if name != "_" or not self._waiting:
            return (yield plain(connection, name, **options))
        reply = yield plain(connection, name, **RAW)
        if not isinstance(reply, list):
            return reply
        return [item if place in self._waiting else _decoded(item, connection.encoder) for place, item in enumerate(reply)]

    def _send_all(self, plain: Callable[..., Any], connection: Any, commands: Any, raise_on_error: bool) -> Flow[Any]:
        words = (args for args, _ in commands)
        return await_replies(self._client.router, connection, words, lambda: plain(connection, commands, raise_on_error))

    def _finish(self, plain: Callable[[bool], Any], raise_on_error: bool) -> Flow[list[Any]]:
        yield from before_pipeline(self._client.router, self)
        waiting, commands = self._waiting, [args for args, _ in cast(Any, self).command_stack]
        results: list[Any] = yield plain(raise_on_error)
        for args, result in zip(commands, results, strict=False):
            if not isinstance(result, Exception):
                self._client.router.keep_option(args)
        for place, steps in waiting.items():
            if isinstance(results[place], Exception):
                continue
            try:
                results[place] = yield from self._client.flow(steps, results[place])
            except (redis.ResponseError, LookupError, TypeError) as error:
                if raise_on_error:
                    raise
                results[place] = error
        return results


class Pipeline(_Operations, redis.client.Pipeline):
    def parse_response(self, connection: Any, command_name: Any, **options: Any) -> Any:
        return run_blocking(self._read(super().parse_response, connection, command_name, options))

    def execute(self, raise_on_error: bool = True) -> list[Any]:
        return run_blocking(self._finish(super().execute, raise_on_error))

    def immediate_execute_command(self, *args: Any, **options: Any) -> Any:
        return run_blocking(send_immediately(self._client.router, self, super().immediate_execute_command, args, options))

    def _send_command_parse_response(self, conn: Any, command_name: Any, *args: Any, **options: Any) -> Any:
        return run_blocking(attempt(self._client.router, super()._send_command_parse_response, conn, args, options))

    def _execute_pipeline(self, connection: Any, commands: Any, raise_on_error: bool) -> Any:
        return run_blocking(self._send_all(super()._execute_pipeline, connection, commands, raise_on_error))

    def _disconnect_raise_on_watching(self, conn: Any, error: Exception, *more: Any) -> None:
        run_blocking(after_failed_pipeline(self._client.router, self, conn, error))
        super()._disconnect_raise_on_watching(conn, error, *more)

    def __enter__(self) -> Pipeline:
        return self

    def reset(self) -> None:  # type: ignore[override]  # as in redis-py, it hides the command RESET
        self._waiting = {}
        super().reset()


class AsyncPipeline(_Operations, redis.asyncio.client.Pipeline):  # type: ignore[misc]  # redis-py's own bases disagree
    async def parse_response(self, connection: Any, command_name: Any, **options: Any) -> Any:
        return await run_async(self._read(super().parse_response, connection, command_name, options))

    async def execute(self, raise_on_error: bool = True) -> list[Any]:
        return await run_async(self._finish(super().execute, raise_on_error))

    async def immediate_execute_command(self, *args: Any, **options: Any) -> Any:
        return await run_async(send_immediately(self._client.router, self, super().immediate_execute_command, args, options))

    async def _send_command_parse_response(self, conn: Any, command_name: Any, *args: Any, **options: Any) -> Any:
        return await run_async(attempt(self._client.router, super()._send_command_parse_response, conn, args, options))

    async def _execute_pipeline(self, connection: Any, commands: Any, raise_on_error: bool) -> Any:
        return await run_async(self._send_all(super()._execute_pipeline, connection, commands, raise_on_error))

    async def _disconnect_raise_on_watching(self, conn: Any, error: Exception, *more: Any) -> None:
        await run_async(after_failed_pipeline(self._client.router, self, conn, error))
        await super()._disconnect_raise_on_watching(conn, error, *more)

    async def __aenter__(self) -> AsyncPipeline:
        return self

    async def reset(self) -> None:  # type: ignore[override]
        self._waiting = {}
        await super().reset()  # type: ignore[no-untyped-call]

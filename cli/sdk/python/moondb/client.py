"""The clients: everything of redis-py, Moon's namespaces, and routing in a cluster."""

import weakref
from collections.abc import Callable, Sequence
from typing import Any, cast

import redis
import redis.asyncio
from redis.exceptions import MovedError

from ._cluster import Flow, RoutedPool, Router, ask, parse_address, pool_like, run_async, run_blocking, sets_connection_state
from ._namespaces import Namespaces
from ._operation import Async, Blocking
from ._retries import attempt, has_default_retries, inherit_default_retries, note_default_retries, send
from .pipeline import AsyncPipeline, Pipeline
from .txn import AsyncTxnCommands, TxnCommands

_FAILOVER_TIMEOUT = 15.0


def _take_cluster_options(options: dict[str, Any]) -> dict[str, Any]:
    return {name: options.pop(name) for name in ("follow_cluster", "seeds", "failover_timeout") if name in options}


def _router_for(pool: Any, follow_cluster: bool = True, seeds: Sequence[str] = (), failover_timeout: float = _FAILOVER_TIMEOUT) -> Router:
    """Returns the router for a pool. Clients with the same pool and options share one router, and so its connections."""
    routers: dict[Any, Router] = vars(pool).setdefault("_moon_routers", {})
    addresses = tuple(map(parse_address, [seeds] if isinstance(seeds, str) else seeds))
    options = follow_cluster, addresses, failover_timeout
    if options not in routers:
        routers[options] = Router(pool, follows=follow_cluster, seeds=addresses, timeout=failover_timeout)
    return routers[options]


def _execute(client: Any, plain: Callable[..., Any], args: tuple[Any, ...], options: dict[str, Any]) -> Flow[Any]:
    if client._router.clustered is not False and sets_connection_state(args):
        # Stop routing. After a command that sets connection state, the program expects the same connection again, which routing would
        # silently break.
        kept = client._router.options.values()
        client._router = _router_for(client.connection_pool, follow_cluster=False)
        for option in kept:
            yield plain(*option)
    router: Router = client._router
    if not (yield from router.detect()):
        try:
            return (yield from send(plain, args, options, guarded=has_default_retries(router.pool)))
        except MovedError:  # The node has joined a cluster since it was detected as standalone.
            if not router.detect_again():
                raise

    def talk(connection: Any) -> Flow[Any]:
        return (yield client._send_command_parse_response(connection, args[0], *args, **options))

    return (yield from router.execute(talk, args))


def _route_pipeline(router: Router, pipeline: Any) -> Any:
    if router.clustered is not False:
        weak = weakref.proxy(pipeline)
        pipeline.connection_pool = RoutedPool(router, lambda: weak.command_stack[0][0] if weak.command_stack else None)
    return pipeline


def _route_subscriber(router: Router, subscriber: Any) -> Any:
    if router.clustered is not False:
        subscriber.connection_pool = RoutedPool(router)
    return subscriber


def _in_workspace(client: Any, workspace_id: str, token: str | None) -> Any:
    """Makes WS AUTH part of each connection's handshake. Sent as a command, it would bind only one connection of the pool."""
    pool = pool_like(client.connection_pool, lambda connection: ask(connection, "WS", "AUTH", workspace_id, *([token] if token else [])))
    inherit_default_retries(pool, client.connection_pool)
    bound = client.from_pool(pool)
    bound._router = client._router.for_pool(pool)
    return bound


class MoonClient(Namespaces[Blocking], redis.Redis):
    """Takes the arguments of redis.Redis. Given any node of a cluster, it uses the whole cluster.

    `seeds` names more nodes, as "host:port", in case the first is down at the start. `failover_timeout` is how many seconds
    a command waits for the cluster to recover. With `follow_cluster=False` the client talks to the given node only.
    """

    def __init__(
        self, *args: Any, follow_cluster: bool = True, seeds: Sequence[str] = (), failover_timeout: float = _FAILOVER_TIMEOUT, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        note_default_retries(self, kwargs)
        self._router = _router_for(self.connection_pool, follow_cluster and self.connection is None, seeds, failover_timeout)

    def _runner(self) -> Blocking:
        return Blocking(self.execute_command, self._router)

    @classmethod
    def from_url(cls, url: str, **kwargs: Any) -> MoonClient:
        options = _take_cluster_options(kwargs)
        client = cast(MoonClient, super().from_url(url, **kwargs))
        if client.connection is None:
            client._router = _router_for(client.connection_pool, **options)
        return client

    def execute_command(self, *args: Any, **options: Any) -> Any:
        return run_blocking(_execute(self, super().execute_command, args, options))

    def _send_command_parse_response(self, conn: Any, command_name: Any, *args: Any, **options: Any) -> Any:
        return run_blocking(attempt(self._router, super()._send_command_parse_response, conn, args, options))

    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Pipeline:
        """In a cluster it takes keys of any nodes. A batch that need not be atomic is faster with transaction=False."""
        return cast(Pipeline, _route_pipeline(self._router, Pipeline(self, transaction, shard_hint)))

    def pubsub(self, **kwargs: Any) -> redis.client.PubSub:
        return cast(redis.client.PubSub, _route_subscriber(self._router, super().pubsub(**kwargs)))

    def close(self) -> None:
        super().close()
        if hasattr(self, "_router") and self.auto_close_connection_pool:
            run_blocking(self._router.close())

    @property
    def txn(self) -> TxnCommands:
        """Transactions over keys, indexes, graphs and queues."""
        return TxnCommands(self._router)

    def in_workspace(self, workspace_id: str, token: str | None = None) -> MoonClient:
        """A new client, all of whose connections are bound to the workspace. A wrong token fails its first command."""
        return cast(MoonClient, _in_workspace(self, workspace_id, token))

    def is_cluster(self) -> bool:
        """Tells whether this client follows a cluster."""
        return run_blocking(self._router.detect())

    def moon_info(self) -> dict[str, Any]:
        """All sections of one node's INFO, parsed."""
        return dict(self.info("everything"))


class AsyncMoonClient(Namespaces[Async], redis.asyncio.Redis):  # type: ignore[misc]  # redis-py's own bases disagree
    """Takes the arguments of redis.asyncio.Redis, and those that MoonClient adds."""

    def __init__(
        self, *args: Any, follow_cluster: bool = True, seeds: Sequence[str] = (), failover_timeout: float = _FAILOVER_TIMEOUT, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        note_default_retries(self, kwargs)
        self._router = _router_for(self.connection_pool, follow_cluster and not self.single_connection_client, seeds, failover_timeout)

    def _runner(self) -> Async:
        return Async(self.execute_command, self._router)

    @classmethod
    def from_url(cls, url: str, *args: Any, **kwargs: Any) -> AsyncMoonClient:
        options = _take_cluster_options(kwargs)
        client = cast(AsyncMoonClient, super().from_url(url, *args, **kwargs))
        if not client.single_connection_client:
            client._router = _router_for(client.connection_pool, **options)
        return client

    async def execute_command(self, *args: Any, **options: Any) -> Any:
        return await run_async(_execute(self, super().execute_command, args, options))

    async def _send_command_parse_response(self, conn: Any, command_name: Any, *args: Any, **options: Any) -> Any:
        return await run_async(attempt(self._router, super()._send_command_parse_response, conn, args, options))

    def pipeline(self, transaction: bool = True, shard_hint: str | None = None) -> AsyncPipeline:
        """In a cluster it takes keys of any nodes. A batch that need not be atomic is faster with transaction=False."""
        return cast(AsyncPipeline, _route_pipeline(self._router, AsyncPipeline(self, transaction, shard_hint)))

    def pubsub(self, **kwargs: Any) -> redis.asyncio.client.PubSub:
        return cast(redis.asyncio.client.PubSub, _route_subscriber(self._router, super().pubsub(**kwargs)))

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        await super().aclose(close_connection_pool)
        if self.auto_close_connection_pool if close_connection_pool is None else close_connection_pool:
            await run_async(self._router.close())

    @property
    def txn(self) -> AsyncTxnCommands:
        """Transactions over keys, indexes, graphs and queues."""
        return AsyncTxnCommands(self._router)

    def in_workspace(self, workspace_id: str, token: str | None = None) -> AsyncMoonClient:
        """A new client, all of whose connections are bound to the workspace. A wrong token fails its first command."""
        return cast(AsyncMoonClient, _in_workspace(self, workspace_id, token))

    async def is_cluster(self) -> bool:
        """Tells whether this client follows a cluster."""
        return await run_async(self._router.detect())

    async def moon_info(self) -> dict[str, Any]:
        """All sections of one node's INFO, parsed."""
        return dict(await self.info("everything"))

"""The clients: everything of redis-py, and Moon's namespaces."""

from typing import Any, cast

import redis
import redis.asyncio

from ._namespaces import Namespaces
from ._operation import Async, Blocking
from .txn import AsyncTxnCommands, TxnCommands
from .workspace import async_bound_pool, bound_pool


class MoonClient(redis.Redis, Namespaces[Blocking]):
    """Takes the arguments of redis.Redis."""

    def _runner(self) -> Blocking:
        return Blocking(self.execute_command)

    @classmethod
    def from_url(cls, url: str, **kwargs: Any) -> "MoonClient":
        return cast(MoonClient, super().from_url(url, **kwargs))

    @property
    def txn(self) -> TxnCommands:
        """Transactions over keys, indexes, graphs and queues."""
        return TxnCommands(self.connection_pool)

    def in_workspace(self, workspace_id: str, token: str | None = None) -> "MoonClient":
        """A new client, all of whose connections are bound to the workspace. A wrong token fails its first command."""
        return cast(MoonClient, self.from_pool(bound_pool(self.connection_pool, workspace_id, token)))

    def moon_info(self) -> dict[str, Any]:
        """All sections of INFO, parsed."""
        return dict(self.info("everything"))


class AsyncMoonClient(redis.asyncio.Redis, Namespaces[Async]):  # type: ignore[misc]  # redis-py's own bases disagree
    """Takes the arguments of redis.asyncio.Redis."""

    def _runner(self) -> Async:
        return Async(self.execute_command)

    @classmethod
    def from_url(cls, url: str, *args: Any, **kwargs: Any) -> "AsyncMoonClient":
        return cast(AsyncMoonClient, super().from_url(url, *args, **kwargs))

    @property
    def txn(self) -> AsyncTxnCommands:
        """Transactions over keys, indexes, graphs and queues."""
        return AsyncTxnCommands(self.connection_pool)

    def in_workspace(self, workspace_id: str, token: str | None = None) -> "AsyncMoonClient":
        """A new client, all of whose connections are bound to the workspace. A wrong token fails its first command."""
        return cast(AsyncMoonClient, self.from_pool(async_bound_pool(self.connection_pool, workspace_id, token)))

    async def moon_info(self) -> dict[str, Any]:
        """All sections of INFO, parsed."""
        return dict(await self.info("everything"))

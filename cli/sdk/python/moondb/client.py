"""The clients: everything of redis-py, and Moon's namespaces."""

from typing import Any, Generic, cast

import redis
import redis.asyncio

from ._operation import Async, Blocking, Runner
from .cache import CacheCommands
from .graph import GraphCommands
from .session import SessionCommands
from .text import TextCommands
from .vector import VectorCommands


class _Namespaces(Generic[Runner]):
    def _runner(self) -> Runner:
        raise NotImplementedError

    @property
    def vector(self) -> VectorCommands[Runner]:
        """Indexes of vectors, and nearest neighbours."""
        return VectorCommands(self._runner())

    @property
    def text(self) -> TextCommands[Runner]:
        """Full-text search, aggregation and hybrid search."""
        return TextCommands(self._runner())

    @property
    def cache(self) -> CacheCommands[Runner]:
        """A cache that finds answers to similar questions."""
        return CacheCommands(self._runner())

    @property
    def session(self) -> SessionCommands[Runner]:
        """Searches that do not repeat what they returned before."""
        return SessionCommands(self._runner())

    @property
    def graph(self) -> GraphCommands[Runner]:
        """Property graphs and Cypher."""
        return GraphCommands(self._runner())


class MoonClient(redis.Redis, _Namespaces[Blocking]):
    """Takes the arguments of redis.Redis."""

    def _runner(self) -> Blocking:
        return Blocking(self.execute_command)

    @classmethod
    def from_url(cls, url: str, **kwargs: Any) -> "MoonClient":
        return cast(MoonClient, super().from_url(url, **kwargs))

    def moon_info(self) -> dict[str, Any]:
        """All sections of INFO, parsed."""
        return dict(self.info("everything"))


class AsyncMoonClient(redis.asyncio.Redis, _Namespaces[Async]):  # type: ignore[misc]  # redis-py's own bases disagree
    """Takes the arguments of redis.asyncio.Redis."""

    def _runner(self) -> Async:
        return Async(self.execute_command)

    @classmethod
    def from_url(cls, url: str, *args: Any, **kwargs: Any) -> "AsyncMoonClient":
        return cast(AsyncMoonClient, super().from_url(url, *args, **kwargs))

    async def moon_info(self) -> dict[str, Any]:
        """All sections of INFO, parsed."""
        return dict(await self.info("everything"))

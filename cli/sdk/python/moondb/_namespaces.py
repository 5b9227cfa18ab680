"""The namespaces that clients, pipelines and transactions share."""

import functools
from typing import Any, cast

from redis.commands.redismodules import RedisModuleCommands

from ._operation import Runner
from .cache import CacheCommands
from .cdc import CdcCommands
from .graph import GraphCommands
from .json import JsonCommands
from .mq import QueueCommands
from .session import SessionCommands
from .temporal import TemporalCommands
from .text import TextCommands
from .vector import VectorCommands
from .workspace import WorkspaceCommands


class Namespaces[R: Runner]:
    def _runner(self) -> R:
        raise NotImplementedError

    @property
    def vector(self) -> VectorCommands[R]:
        """Indexes of vectors, and nearest neighbours."""
        return VectorCommands(self._runner())

    @property
    def text(self) -> TextCommands[R]:
        """Full-text search, aggregation and hybrid search."""
        return TextCommands(self._runner())

    @property
    def cache(self) -> CacheCommands[R]:
        """A cache that finds answers to similar questions."""
        return CacheCommands(self._runner())

    @property
    def session(self) -> SessionCommands[R]:
        """Searches that do not repeat what they returned before."""
        return SessionCommands(self._runner())

    @property
    def graph(self) -> GraphCommands[R]:
        """Property graphs and Cypher."""
        return GraphCommands(self._runner())

    @property
    def json(self) -> JsonCommands[R]:
        """JSON documents."""
        return JsonCommands(self._runner(), functools.partial(RedisModuleCommands.json, cast(Any, self)))

    @property
    def mq(self) -> QueueCommands[R]:
        """Message queues with leases and dead letters."""
        return QueueCommands(self._runner())

    @property
    def workspace(self) -> WorkspaceCommands[R]:
        """Tenants and their quotas."""
        return WorkspaceCommands(self._runner())

    @property
    def temporal(self) -> TemporalCommands[R]:
        """The history of keys."""
        return TemporalCommands(self._runner())

    @property
    def cdc(self) -> CdcCommands[R]:
        """The stream of all changes."""
        return CdcCommands(self._runner())

"""The namespaces that clients, pipelines and transactions share."""

import functools
from typing import Any, Generic, cast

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


class Namespaces(Generic[Runner]):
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

    @property
    def json(self) -> JsonCommands[Runner]:
        """JSON documents."""
        return JsonCommands(self._runner(), functools.partial(RedisModuleCommands.json, cast(Any, self)))

    @property
    def mq(self) -> QueueCommands[Runner]:
        """Message queues with leases and dead letters."""
        return QueueCommands(self._runner())

    @property
    def workspace(self) -> WorkspaceCommands[Runner]:
        """Tenants and their quotas."""
        return WorkspaceCommands(self._runner())

    @property
    def temporal(self) -> TemporalCommands[Runner]:
        """The history of keys."""
        return TemporalCommands(self._runner())

    @property
    def cdc(self) -> CdcCommands[Runner]:
        """The stream of all changes."""
        return CdcCommands(self._runner())

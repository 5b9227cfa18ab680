"""client.session: searches that skip earlier results. A session is a sorted set of the keys returned so far, ordered by time."""

import time
from collections.abc import Sequence

from ._hits import nearest
from ._operation import Namespace, Runner, Steps, operation, several_commands
from ._search import decode, knn_command, option
from .encoding import Vector, encode_vector
from .types import Hits, SearchResult


def _history(session_key: str) -> Steps[list[str]]:
    return [decode(key) for key in (yield ["ZRANGE", session_key, 0, -1])]


def search_unseen(
    index: str,
    session_key: str,
    blob: bytes,
    k: int,
    field: str,
    filter_expr: str | None,
    return_fields: Sequence[str] | None,
    as_of: int | None = None,
) -> Steps[Hits[SearchResult]]:
    yield several_commands
    seen = set((yield from _history(session_key)))
    count = k + len(seen)
    reply = yield [*knn_command(index, blob, count, field, filter_expr, return_fields), "LIMIT", 0, count, *option("AS_OF", as_of)]
    results = [result for result in (yield from nearest(index, reply, field, return_fields)) if result.key not in seen][:k]
    if results:
        now = time.time()
        yield ["ZADD", session_key, *(word for result in results for word in (now, result.key))]
    return Hits(results, len(results))


class SessionCommands[R: Runner](Namespace[R]):
    @operation
    def search(self, index: str, session_key: str, vector: Vector, k: int = 10, *, field_name: str = "vec") -> Steps[Hits[SearchResult]]:
        """The k nearest documents that the session has not seen. Searches that run at the same time may overlap."""
        return search_unseen(index, session_key, encode_vector(vector), k, field_name, None, None)

    @operation
    def history(self, session_key: str) -> Steps[list[str]]:
        """The keys that the session has seen, those of earlier searches first."""
        return _history(session_key)

    @operation
    def reset(self, session_key: str) -> Steps[bool]:
        """Forgets what the session has seen. Returns False if it was empty."""
        return bool((yield ["UNLINK", session_key]))

    @operation
    def set_ttl(self, session_key: str, seconds: int) -> Steps[bool]:
        """Sets the session's TTL. Returns False if the session has seen nothing yet."""
        return bool((yield ["EXPIRE", session_key, seconds]))

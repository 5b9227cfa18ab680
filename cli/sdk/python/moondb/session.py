"""client.session: a session is a sorted set of the keys that it was given, by time."""

import time
from collections.abc import Sequence

from ._operation import Namespace, Runner, Steps, operation
from ._search import decode, knn_command, nearest, option
from .encoding import Vector, encode_vector
from .types import SearchResult


def _history(session_key: str) -> Steps[list[str]]:
    return [decode(key) for key in (yield ["ZRANGE", session_key, 0, -1])]


def search_unseen(
    index: str,
    session_key: str | None,
    blob: bytes,
    k: int,
    field: str,
    filter_expr: str | None,
    return_fields: Sequence[str] | None,
    as_of: int | None = None,
) -> Steps[list[SearchResult]]:
    """Without a session this is a plain KNN search."""
    seen = set() if session_key is None else set((yield from _history(session_key)))
    reply = yield [*knn_command(index, blob, k + len(seen), field, filter_expr, return_fields), *option("AS_OF", as_of)]
    results = [result for result in nearest(reply, field, return_fields) if result.key not in seen][:k]
    if results and session_key is not None:
        now = time.time()
        yield ["ZADD", session_key, *(word for result in results for word in (now, result.key))]
    return results


class SessionCommands(Namespace[Runner]):
    @operation
    def search(self, index: str, session_key: str, vector: Vector, k: int = 10, *, field_name: str = "vec") -> Steps[list[SearchResult]]:
        """The k nearest documents that the session has not seen. Searches that run at the same time may overlap."""
        return search_unseen(index, session_key, encode_vector(vector), k, field_name, None, None)

    @operation
    def history(self, session_key: str) -> Steps[list[str]]:
        """The keys that the session has seen, those of earlier searches first."""
        return _history(session_key)

    @operation
    def reset(self, session_key: str) -> Steps[bool]:
        """Forgets what the session has seen. False if that was nothing."""
        return bool((yield ["UNLINK", session_key]))

    @operation
    def set_ttl(self, session_key: str, seconds: int) -> Steps[bool]:
        """False if the session has seen nothing yet."""
        return bool((yield ["EXPIRE", session_key, seconds]))

"""client.cache: entries are hashes in a vector index."""

import re
from collections.abc import Callable

from ._hits import nearest
from ._operation import Namespace, Runner, Steps, operation, several_commands
from ._search import decode, knn_query
from .encoding import Vector, encode_vector
from .types import CacheSearchResult

_ENTRY_MARK = "__cache"  # This field tells an entry from the other documents of its index.

# Stores an entry atomically, so that it is never seen without its TTL or with fields of the entry that it replaces.
_STORE = """#!lua
redis.call('UNLINK', KEYS[1])
redis.call('HSET', KEYS[1], unpack(ARGV, 2))
if ARGV[1] ~= '0' then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end"""


def _scan(prefix: str, count: int, visit: Callable[[list[bytes]], Steps[None]]) -> Steps[None]:
    pattern = re.sub(r"[*?\[\]\\]", r"\\\g<0>", prefix) + "*"
    cursor = 0
    yield several_commands
    while True:
        cursor, keys = yield ["SCAN", cursor, "MATCH", pattern, "COUNT", count]
        if keys:
            yield from visit(keys)
        if not cursor:
            return


def _is_under(key: str | bytes, prefix: str | bytes) -> bool:
    return (key.encode() if isinstance(key, str) else key).startswith(prefix.encode() if isinstance(prefix, str) else prefix)


def cache_search(
    _namespace: object,
    index: str,
    cache_prefix: str,
    vector: Vector,
    *,
    threshold: float = 0.05,
    fallback_k: int = 10,
    k: int | None = None,
    field_name: str = "vec",
) -> Steps[CacheSearchResult]:
    """The nearest entry under `cache_prefix` if it is near enough, else the `fallback_k` nearest documents.

    Entries that `store` has written under other prefixes are left out of those.
    `threshold` is a distance: 0 takes only exact matches, and with COSINE 0.05 means a similarity of 0.95.
    `k` is another name for `fallback_k`.
    """
    fallback_k = fallback_k if k is None else k
    options = ["PARAMS", 2, "vector", encode_vector(vector), "THRESHOLD", threshold, "FALLBACK", "KNN", fallback_k]
    reply = yield ["FT.CACHESEARCH", index, cache_prefix, knn_query(fallback_k, field_name), *options]
    results = yield from nearest(index, reply, field_name)
    results[:] = [each for each in results if each.fields.pop(_ENTRY_MARK, None) is None or _is_under(each.key, cache_prefix)]
    results.total = len(results)
    return CacheSearchResult(results, any(result.cache_hit for result in results))


class CacheCommands[R: Runner](Namespace[R]):
    lookup = operation(cache_search)

    @operation
    def store(
        self, /, key: str, vector: Vector, ttl: float | None = None, *, field_name: str = "vec", **fields: str | bytes | float
    ) -> Steps[None]:
        """Creates or replaces an entry, which expires after `ttl` seconds."""
        if ttl is not None and ttl < 0.001:
            raise ValueError("ttl is at least 0.001 seconds, or None for no expiry")
        words = [word for pair in fields.items() for word in pair]
        yield ["EVAL", _STORE, 1, key, round((ttl or 0) * 1000), field_name, encode_vector(vector), _ENTRY_MARK, 1, *words]

    @operation
    def invalidate(self, key: str) -> Steps[bool]:
        """Deletes an entry. Returns False if there was none."""
        return bool((yield ["UNLINK", key]))

    @operation
    def invalidate_prefix(self, prefix: str, count: int = 1000) -> Steps[int]:
        """Deletes all keys that begin with `prefix`, scanning `count` at a time, and returns how many."""
        if not prefix:
            raise ValueError("an empty prefix would delete every key: use flushdb() for that")
        deleted = 0

        def delete(keys: list[bytes]) -> Steps[None]:
            nonlocal deleted
            deleted += yield ["UNLINK", *keys]

        yield from _scan(prefix, count, delete)
        return deleted

    @operation
    def scan_keys(self, prefix: str, count: int = 1000) -> Steps[set[str]]:
        """All keys that begin with `prefix`."""
        found: set[str] = set()

        def note(keys: list[bytes]) -> Steps[None]:
            found.update(decode(keys))
            yield from ()

        yield from _scan(prefix, count, note)
        return found

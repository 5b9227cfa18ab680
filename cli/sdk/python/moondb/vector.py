"""client.vector: vector indexes and nearest-neighbour search."""

import json
import math
from collections.abc import Sequence

from . import _cypher, _search
from ._hits import forget_schemas, nearest
from ._operation import Namespace, Runner, Steps, operation, several_commands
from ._search import Schema, as_map, decode, option
from .cache import cache_search
from .encoding import Vector, encode_vector
from .session import search_unseen
from .types import Hits, IndexInfo, SearchResult


def _expand(graph: str, keys: Sequence[str], depth: int) -> Steps[list[SearchResult]]:
    yield several_commands
    query = "MATCH (a)--(b) WHERE id(a) IN $ids RETURN DISTINCT id(b), b._key"
    start = yield from _cypher.run("GRAPH.RO_QUERY", graph, "MATCH (a) WHERE a._key IN $keys RETURN id(a)", {"keys": _search.names(keys)})
    frontier = [node for (node,) in start.rows]
    seen, results = set(frontier), []
    for hops in range(1, depth + 1):
        if not frontier:
            break
        found = yield from _cypher.run("GRAPH.RO_QUERY", graph, query, {"ids": frontier})
        results += [SearchResult(key, math.inf, {}, hops) for node, key in found.rows if node not in seen and key is not None]
        frontier = [node for node, _ in found.rows if node not in seen]
        seen.update(frontier)
    return results


class VectorCommands[R: Runner](Namespace[R]):
    cache_search = operation(cache_search)

    @operation
    def create_index(
        self,
        name: str,
        *,
        prefix: str = "doc:",
        field_name: str = "vec",
        algorithm: str = "HNSW",
        dim: int = 384,
        dtype: str = "FLOAT32",
        metric: str = "L2",
        m: int = 16,
        ef_construction: int = 200,
        ef_runtime: int | None = None,
        quantization: str | None = None,
        extra_schema: Schema | None = (),
        on: str = "HASH",
        retain_ms: int | None = None,
    ) -> Steps[None]:
        """Indexes the hashes under `prefix`, or with on="JSON" the documents, whose vector is then the array `$.<field_name>`.

        `extra_schema` adds fields to filter by: {"topic": "TAG"}, [("topic", "TAG")] or ["topic", "TAG"].
        """
        options = ["TYPE", dtype, "DIM", dim, "DISTANCE_METRIC", metric, *option("QUANTIZATION", quantization)]
        if algorithm.upper() == "HNSW":
            options += ["M", m, "EF_CONSTRUCTION", ef_construction, *option("EF_RUNTIME", ef_runtime)]
        command = _search.create_command(name, prefix, extra_schema, on, retain_ms=retain_ms)
        path = [f"$[{json.dumps(field_name)}]", "AS"] if on.upper() == "JSON" else []
        yield [*command, *path, field_name, "VECTOR", *_search.counted(algorithm, options)]
        yield from forget_schemas()

    @operation
    def drop_index(self, name: str, delete_docs: bool = False) -> Steps[None]:
        """`delete_docs` also deletes the hashes, so other indexes over them lose them too."""
        yield ["FT.DROPINDEX", name, *(["DD"] if delete_docs else [])]

    @operation
    def list_indexes(self) -> Steps[list[str]]:
        return sorted(map(decode, (yield ["FT._LIST"])))

    @operation
    def index_info(self, name: str) -> Steps[IndexInfo]:
        info = as_map((yield ["FT.INFO", name]))
        fields = [as_map(field) for field in info["attributes"]]
        vector = next((field for field in fields if field["type"] == "VECTOR"), {})
        return IndexInfo(
            name=info["index_name"],
            num_docs=int(info["num_docs"]),
            prefixes=as_map(info["index_definition"])["prefixes"],
            fields={field["attribute"]: field["type"] for field in fields},
            dimension=vector.get("dim"),
            metric=vector.get("distance_metric"),
            percent_indexed=float(info["percent_indexed"]),
            indexing_failures=int(info["hash_indexing_failures"]),
        )

    @operation
    def search(
        self,
        index: str,
        vector: Vector,
        k: int = 10,
        *,
        field_name: str = "vec",
        filter_expr: str | None = None,
        return_fields: Sequence[str] | None = None,
        session_key: str | None = None,
        expand_graph: str | None = None,
        expand_depth: int = 2,
        as_of: int | None = None,
        sort_by: str | None = None,
        descending: bool = False,
        offset: int = 0,
        limit: int | None = None,
    ) -> Steps[Hits[SearchResult]]:
        """The k nearest documents among those that match `filter_expr`, nearest first or in the order of the field `sort_by`.

        `offset` and `limit` choose a page of these k.
        `session_key` leaves out what that session has seen. `expand_graph` appends what expand() finds from the hits.
        For a field that is not FLOAT32, pass encode_vector(vector, dtype). `as_of` needs an index with `retain_ms`.
        """
        if offset >= max(k, 1):
            raise ValueError(f"offset {offset} lies beyond the {k} nearest: raise k, and pass the size of a page as limit")
        if expand_graph is not None:
            yield several_commands
        if session_key is None:
            command = _search.knn_command(index, encode_vector(vector), k, field_name, filter_expr, return_fields)
            page = [*_search.sorting(sort_by, descending), "LIMIT", offset, k if limit is None else limit]
            results = yield from nearest(index, (yield [*command, *page, *option("AS_OF", as_of)]), field_name, return_fields)
        elif sort_by is not None or offset or limit is not None:
            raise ValueError("a session gives the next k each time: leave out sort_by, offset and limit")
        else:
            results = yield from search_unseen(index, session_key, encode_vector(vector), k, field_name, filter_expr, return_fields, as_of)
        if expand_graph is not None:
            results += yield from _expand(expand_graph, [result.key for result in results], expand_depth)
        return results

    @operation
    def recommend(
        self, index: str, positive: Sequence[str], negative: Sequence[str] = (), k: int = 10, *, field_name: str = "vec"
    ) -> Steps[Hits[SearchResult]]:
        """Finds documents similar to those with the keys `positive` and dissimilar to `negative`. The examples themselves are left out."""
        unlike = ["NEGATIVE", *_search.names(negative)] if negative else []
        reply = yield ["FT.RECOMMEND", index, "POSITIVE", *_search.names(positive), *unlike, "K", k, "FIELD", field_name]
        return (yield from nearest(index, reply, field_name))

    @operation
    def navigate(
        self,
        index: str,
        vector: Vector,
        k: int = 10,
        *,
        hops: int = 2,
        hop_penalty: float = 0.1,
        links: str | None = None,
        field_name: str = "vec",
    ) -> Steps[Hits[SearchResult]]:
        """Ranks the nearest documents together with those they link to. `links` is a TAG field that holds keys."""
        walk = ["HOPS", hops, "HOP_PENALTY", hop_penalty, *option("LINKS", links)]
        reply = yield ["FT.NAVIGATE", index, _search.knn_query(k, field_name), *walk, "PARAMS", 2, "vector", encode_vector(vector)]
        return (yield from nearest(index, reply, field_name))

    @operation
    def expand(self, keys: Sequence[str], depth: int = 2, *, graph_name: str) -> Steps[list[SearchResult]]:
        """Keys within `depth` edges of `keys`, in a graph whose nodes name their documents in the property `_key`.

        The results have `graph_hops`, no fields, and an infinite score.
        """
        return _expand(graph_name, keys, depth)

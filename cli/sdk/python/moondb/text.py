"""client.text"""

from collections.abc import Mapping, Sequence
from typing import Any

from ._operation import Namespace, Runner, Steps, operation
from ._search import Schema, as_map, counted, create_command, documents, names, option, returning
from .aggregation import Limit, SortBy, Step
from .encoding import Vector, encode_sparse, encode_vector
from .types import TextSearchHit

_ROWS_MAX = 1_000_000  # the most that LIMIT takes


class TextCommands(Namespace[Runner]):
    @operation
    def create_text_index(
        self,
        name: str,
        schema: Schema,
        *,
        prefix: str = "doc:",
        on: str = "HASH",
        language: str | None = None,
        retain_ms: int | None = None,
    ) -> Steps[None]:
        """`schema` is like {"title": "TEXT WEIGHT 2", "price": "NUMERIC SORTABLE"}. `retain_ms` keeps history for `as_of`."""
        yield create_command(name, prefix, schema, on, language, retain_ms)

    @operation
    def drop_text_index(self, name: str, delete_docs: bool = False) -> Steps[None]:
        """`delete_docs` also deletes the hashes, so other indexes over them lose them too."""
        yield ["FT.DROPINDEX", name, *(["DD"] if delete_docs else [])]

    @operation
    def text_search(
        self,
        index: str,
        query: str,
        *,
        limit: int = 10,
        offset: int = 0,
        return_fields: Sequence[str] | None = None,
        highlight: bool = False,
        highlight_fields: Sequence[str] = (),
        lang: str | None = None,
        as_of: int | None = None,
    ) -> Steps[list[TextSearchHit]]:
        """The best matches by BM25. `query` is in the query language; any_word() makes one of free text."""
        command = ["FT.SEARCH", index, query, "WITHSCORES", *returning(return_fields), *option("LANGUAGE", lang), "LIMIT", offset, limit]
        if highlight or highlight_fields:
            command += ["HIGHLIGHT", *(counted("FIELDS", highlight_fields) if highlight_fields else [])]
        reply = yield [*command, *option("AS_OF", as_of)]
        return [TextSearchHit(*row) for row in documents(reply, scores=True, content=return_fields is None or bool(return_fields))]

    @operation
    def aggregate(
        self, index: str, query: str, pipeline: Sequence[Step], *, limit: int | None = None, timeout_ms: int | None = None
    ) -> Steps[list[dict[str, Any]]]:
        """The rows after all steps. A SortBy keeps up to a million, unless a Limit step or `limit` follows it."""
        steps = [*pipeline, *([] if limit is None else [Limit(0, limit)])]
        command = ["FT.AGGREGATE", index, query, *option("TIMEOUT", timeout_ms)]
        for step, following in zip(steps, [*steps[1:], None], strict=False):
            command += step.args
            if isinstance(step, SortBy) and not isinstance(following, Limit):
                command += Limit(0, _ROWS_MAX).args  # SORTBY alone keeps ten rows
        reply = yield command
        rows = [row[b"extra_attributes"] for row in reply[b"results"]] if isinstance(reply, dict) else reply[1:]
        return [as_map(row) for row in rows]

    @operation
    def hybrid_search(
        self,
        index: str,
        query: str,
        vector: Vector,
        *,
        vector_field: str = "vec",
        sparse: Mapping[int, float] | None = None,
        sparse_field: str = "sparse_vec",
        filter_expr: str | None = None,
        weights: Sequence[float] = (),
        k_per_stream: int = 60,
        limit: int = 10,
        return_fields: Sequence[str] | None = None,
    ) -> Steps[list[TextSearchHit]]:
        """Words, a vector and optionally a sparse one in one ranking: by reciprocal rank, or by scores with a weight for each."""
        window = max(k_per_stream, limit)
        by_text = ["SEARCH", f"({query}) ({filter_expr})" if filter_expr else query]
        by_vector = ["VSIM", f"@{vector_field}", "$vector", "KNN", 2, "K", window, *option("FILTER", filter_expr or None)]
        params = ["vector", encode_vector(vector)]
        if sparse is not None:
            by_vector += ["SPARSE", f"@{sparse_field}", "$sparse"]
            params += ["sparse", encode_sparse(sparse)]
        factors = [word for pair in zip(("ALPHA", "BETA", "GAMMA"), weights, strict=False) for word in pair]
        fusion = counted("LINEAR" if weights else "RRF", [*factors, "WINDOW", window])
        load = counted("LOAD", [f"@{field}" for field in ("__key", "__score", *names(return_fields or ()))])
        if return_fields is None:
            load += ["LOAD", "*"]
        reply = yield ["FT.HYBRID", index, *by_text, *by_vector, "COMBINE", *fusion, *load, "LIMIT", 0, limit, *counted("PARAMS", params)]
        hits = []
        for row in map(as_map, as_map(reply)["results"]):
            if return_fields is None:
                row.pop(vector_field, None)
                row.pop(sparse_field, None)
            hits.append(TextSearchHit(row.pop("__key"), float(row.pop("__score")), row))
        return hits

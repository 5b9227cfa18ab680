"""client.text: full-text search, aggregation and hybrid search."""

from collections.abc import Mapping, Sequence
from typing import Any

from ._hits import contents, documents, forget_schemas
from ._operation import Namespace, Runner, Steps, operation
from ._search import Schema, as_map, counted, create_command, names, option, returning, sorting
from .aggregation import Limit, SortBy, Step
from .encoding import Vector, encode_sparse, encode_vector
from .types import Hits, TextSearchHit

_ROWS_MAX = 1_000_000  # The largest count that LIMIT accepts.


def _hits(
    index: str, found: Hits[tuple[str, float, dict[str, Any]]], return_fields: Sequence[str] | None, *searched: str
) -> Steps[Hits[TextSearchHit]]:
    rows = [fields for _, _, fields in found]
    if return_fields is None:
        rows = yield from contents(index, rows, *searched)
    return Hits((TextSearchHit(key, score, row) for (key, score, _), row in zip(found, rows, strict=True)), found.total)


class TextCommands[R: Runner](Namespace[R]):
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
        yield from forget_schemas()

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
        sort_by: str | None = None,
        descending: bool = False,
    ) -> Steps[Hits[TextSearchHit]]:
        """Returns the matches, ranked by BM25 or by the field `sort_by`. Use any_word() to build a `query` from free text."""
        command = ["FT.SEARCH", index, query, "WITHSCORES", *returning(return_fields), *option("LANGUAGE", lang), "LIMIT", offset, limit]
        if highlight or highlight_fields:
            command += ["HIGHLIGHT", *(counted("FIELDS", highlight_fields) if highlight_fields else [])]
        reply = yield [*command, *sorting(sort_by, descending), *option("AS_OF", as_of)]
        return (yield from _hits(index, documents(reply, scores=True, content=return_fields is None or bool(return_fields)), return_fields))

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
                command += Limit(0, _ROWS_MAX).args  # Without a LIMIT, SORTBY would keep only ten rows.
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
        offset: int = 0,
        sort_by: str | None = None,
        descending: bool = False,
    ) -> Steps[Hits[TextSearchHit]]:
        """Fuses a text search, a vector search and optionally a sparse one, by reciprocal rank or by weighted scores.

        Each search contributes its first `k_per_stream` hits. `total`, `sort_by` and paging apply to that fused list.
        """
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
        order = [] if sort_by is None else counted("SORTBY", [f"@{sort_by}", "DESC" if descending else "ASC", "@__key", "ASC"])
        page = [*load, *order, "LIMIT", offset, limit]
        reply = as_map((yield ["FT.HYBRID", index, *by_text, *by_vector, "COMBINE", *fusion, *page, *counted("PARAMS", params)]))
        found = Hits(((row.pop("__key"), float(row.pop("__score")), row) for row in map(as_map, reply["results"])), reply["total_results"])
        return (yield from _hits(index, found, return_fields, vector_field, sparse_field))

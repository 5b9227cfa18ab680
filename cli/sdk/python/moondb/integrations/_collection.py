"""What both vector stores keep: texts with metadata and a vector, as hashes under one index.

Each scalar of the metadata is also a tag, a digest of its name and value. So any of them can be a filter without a schema,
and none of a user's text becomes part of a query.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from redis import ResponseError

from .._search import decode
from ..aggregation import Load
from ..client import MoonClient
from ..encoding import any_word, decode_vector, encode_vector, escape
from ..types import IndexInfo

DEFAULT_URL = "redis://localhost:6379"

_BATCH = 500
_FIELDS = ["content", "metadata"]
_NOTHING = "@tags:{none}"  # A query that matches nothing, because real tags are hex digests.
_RANGES = {"gt": "({} +inf", "gte": "{} +inf", "lt": "-inf ({}", "lte": "-inf {}"}


@dataclass(frozen=True)
class Record:
    id: str
    text: str
    metadata: dict[str, Any]
    vector: Sequence[float] = ()


def _tag(name: str | None, value: Any) -> str:
    """Returns the tag for a metadata name and value, which is a digest of both. The name None means the record's id."""
    same = int(value) if isinstance(value, float) and value.is_integer() else value
    return hashlib.blake2b(json.dumps([name, same], default=str).encode(), digest_size=12).hexdigest()


def _values(value: Any) -> Iterable[Any]:
    return value if isinstance(value, list | tuple | set) else [value]


def one_of(name: str | None, values: Any) -> str:
    tags = "|".join(_tag(name, value) for value in _values(values))
    return f"@tags:{{{tags}}}" if tags else _NOTHING


def all_of(conditions: Iterable[str]) -> str:
    return " ".join(f"({condition})" for condition in conditions) or f"-{_NOTHING}"


def any_of(conditions: Iterable[str]) -> str:
    return "|".join(f"({condition})" for condition in conditions) or _NOTHING


class Collection:
    def __init__(self, client: MoonClient, index: str, metric: str, numeric_fields: Sequence[str]) -> None:
        self.client, self._index, self._metric, self._numeric_fields = client, index, metric, numeric_fields
        # With the colon escaped, the index "a" does not cover the keys of "a:b".
        self._prefix = index.replace("%", "%25").replace(":", "%3A") + ":"
        self._info: IndexInfo | None = None

    def _find_index(self) -> IndexInfo | None:
        """Returns None before the first record is added: the index is created only then, when the vector dimension is known."""
        if self._info is None and self._index in self.client.vector.list_indexes():
            info = self.client.vector.index_info(self._index)
            if info.prefixes != [self._prefix] or not {"vec", "content", "tags"} <= info.fields.keys():
                raise ValueError(f"the index {self._index!r} was not made by this vector store: choose another index_name")
            self._info = info
        return self._info

    def _create_index(self, dim: int) -> IndexInfo:
        schema = {"content": "TEXT", "tags": "TAG", **{f"number_{name}": "NUMERIC" for name in self._numeric_fields}}
        try:
            self.client.vector.create_index(self._index, prefix=self._prefix, dim=dim, metric=self._metric, extra_schema=schema)
        except ResponseError:
            if self._find_index() is None:  # Otherwise another process has created the index first.
                raise
        return self.client.vector.index_info(self._index)

    def _hash_of(self, record: Record, info: IndexInfo) -> dict[Any, Any]:
        metadata = record.metadata.items()
        tags = [_tag(None, record.id), *(_tag(name, item) for name, value in metadata for item in _values(value))]
        numbers = {f"number_{name}": float(value) for name, value in metadata if f"number_{name}" in info.fields and value is not None}
        return {
            "content": record.text,
            "metadata": json.dumps(record.metadata, default=str),
            "tags": ",".join(tags),
            "vec": encode_vector(record.vector),
            **numbers,
        }

    def add(self, records: Sequence[Record]) -> list[str]:
        """Replaces records with the same ids."""
        if not records:
            return []
        self._info = None  # another process may have dropped the index
        info = self._find_index() or self._create_index(len(records[0].vector))
        for record in records:
            if len(record.vector) != info.dimension:
                raise ValueError(f"{record.id!r} has {len(record.vector)} dimensions, the index {self._index!r} has {info.dimension}")
        # In a cluster, write each record separately, so that no transaction spans nodes.
        batch = 1 if self.client.is_cluster() else _BATCH
        for start in range(0, len(records), batch):
            with self.client.pipeline() as transaction:
                for record in records[start : start + batch]:
                    transaction.unlink(self._prefix + record.id)
                    transaction.hset(self._prefix + record.id, mapping=self._hash_of(record, info))
                transaction.execute()
        return [record.id for record in records]

    def condition(self, name: str, operator: str, value: Any) -> str:
        """Builds the query for one metadata filter. A list in the metadata matches a value if any of its items does."""
        if operator in ("eq", "in"):
            return one_of(name, value)
        if operator in ("ne", "nin"):
            return "-" + one_of(name, value)
        if operator not in _RANGES:
            raise ValueError(f"the filter operator {operator!r} is none of eq, ne, in, nin, {', '.join(_RANGES)}")
        info = self._find_index()
        if info is not None and f"number_{name}" not in info.fields:
            raise ValueError(f"to filter {name!r} by a range, create the store with numeric_fields=[{name!r}]")
        return f"@number_{escape(name)}:[{_RANGES[operator].format(float(value))}]"

    def _record(self, key: str, fields: Mapping[str, Any]) -> Record:
        return Record(
            key.removeprefix(self._prefix), fields["content"], json.loads(fields["metadata"]), decode_vector(fields.get("vec", b""))
        )

    def nearest(self, vector: Sequence[float], k: int, where: str | None, with_vectors: bool = False) -> list[tuple[Record, float]]:
        """Returns the k nearest records, each with a similarity by the index's own metric: higher is nearer."""
        info = self._find_index()
        if info is None:
            return []
        hits = self.client.vector.search(
            self._index, vector, k, filter_expr=where, return_fields=[*_FIELDS, "vec"] if with_vectors else _FIELDS
        )
        return [(self._record(hit.key, hit.fields), 1 / (1 + hit.score) if info.metric == "L2" else 1 - hit.score) for hit in hits]

    def by_words(self, text: str, vector: Sequence[float] | None, k: int, where: str | None) -> list[tuple[Record, float]]:
        """Ranks by BM25, fused with a vector search if `vector` is given."""
        if self._find_index() is None:
            return []
        words = any_word(text) or _NOTHING
        if vector is None:
            hits = self.client.text.text_search(self._index, all_of([words, where]) if where else words, limit=k, return_fields=_FIELDS)
        else:
            hits = self.client.text.hybrid_search(self._index, words, vector, filter_expr=where, limit=k, return_fields=_FIELDS)
        return [(self._record(hit.key, hit.fields), hit.score) for hit in hits]

    def get(self, ids: Sequence[str]) -> list[Record]:
        with self.client.pipeline(transaction=False) as pipeline:
            for id_ in ids:
                pipeline.hmget(self._prefix + id_, _FIELDS)
            found = zip(ids, pipeline.execute(), strict=True)
        return [Record(id_, decode(text), json.loads(metadata)) for id_, (text, metadata) in found if text is not None]

    def ids_where(self, where: str) -> list[str]:
        if self._find_index() is None:
            return []
        rows = self.client.text.aggregate(self._index, where, [Load("__key")])
        return [row["__key"].removeprefix(self._prefix) for row in rows]

    def delete(self, ids: Sequence[str]) -> None:
        for start in range(0, len(ids), _BATCH):
            self.client.unlink(*(self._prefix + id_ for id_ in ids[start : start + _BATCH]))

    def clear(self) -> None:
        """Drops the index and deletes its records, which a new index would otherwise pick up again."""
        if self._find_index() is not None:
            self.client.vector.drop_index(self._index, delete_docs=True)
        self._info = None

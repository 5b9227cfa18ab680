"""Moon as a LlamaIndex vector store."""

import asyncio
from collections.abc import Sequence
from typing import Any

from llama_index.core.bridge.pydantic import PrivateAttr
from llama_index.core.schema import BaseNode, MetadataMode
from llama_index.core.vector_stores.types import (
    BasePydanticVectorStore,
    MetadataFilter,
    MetadataFilters,
    VectorStoreQuery,
    VectorStoreQueryResult,
)
from llama_index.core.vector_stores.utils import metadata_dict_to_node, node_to_metadata_dict

from ..client import MoonClient
from ._collection import DEFAULT_URL, Collection, Record, all_of, any_of, one_of


def _record(node: BaseNode) -> Record:
    return Record(node.node_id, node.get_content(MetadataMode.NONE), node_to_metadata_dict(node, remove_text=True), node.get_embedding())


def _node(record: Record) -> BaseNode:
    return metadata_dict_to_node(record.metadata, record.text)


class MoonVectorStore(BasePydanticVectorStore):
    """Serves the query modes default, hybrid and text_search. Filters by a range need `numeric_fields`."""

    stores_text: bool = True
    _collection: Collection = PrivateAttr()

    def __init__(
        self,
        index_name: str = "llamaindex",
        *,
        url: str = DEFAULT_URL,
        client: MoonClient | None = None,
        metric: str = "COSINE",
        numeric_fields: Sequence[str] = (),
    ) -> None:
        super().__init__(stores_text=True)
        self._collection = Collection(client or MoonClient.from_url(url), index_name, metric, numeric_fields)

    @property
    def client(self) -> MoonClient:
        return self._collection.client

    def add(self, nodes: Sequence[BaseNode], **kwargs: Any) -> list[str]:
        return self._collection.add([_record(node) for node in nodes])

    def get_nodes(self, node_ids: list[str] | None = None, filters: MetadataFilters | None = None) -> list[BaseNode]:
        return [_node(record) for record in self._collection.get(self._ids(node_ids, filters))]

    def delete(self, ref_doc_id: str, **delete_kwargs: Any) -> None:
        self._collection.delete(self._collection.ids_where(one_of("ref_doc_id", ref_doc_id)))

    def delete_nodes(self, node_ids: list[str] | None = None, filters: MetadataFilters | None = None, **delete_kwargs: Any) -> None:
        if node_ids is None and not (filters and filters.filters):
            raise ValueError("delete_nodes() needs node_ids or filters; clear() deletes everything")
        self._collection.delete(self._ids(node_ids, filters))

    def clear(self) -> None:
        self._collection.clear()

    def _ids(self, node_ids: list[str] | None, filters: MetadataFilters | None) -> list[str]:
        if node_ids is not None and filters is None:
            return node_ids
        return self._collection.ids_where(self._where(filters, node_ids) or "*")

    def _condition(self, item: MetadataFilter | MetadataFilters) -> str:
        if isinstance(item, MetadataFilters):
            parts = [self._condition(part) for part in item.filters]
            joint = item.condition.value if item.condition else "and"
            return all_of(parts) if joint == "and" else any_of(parts) if joint == "or" else f"-({any_of(parts)})"
        operator = item.operator.name.lower()
        if operator == "all" and isinstance(item.value, list):
            return all_of(one_of(item.key, value) for value in item.value)
        return self._collection.condition(item.key, "in" if operator in ("any", "contains") else operator, item.value)

    def _where(self, filters: MetadataFilters | None, node_ids: list[str] | None, doc_ids: list[str] | None = None) -> str | None:
        parts = [one_of(name, ids) for name, ids in ((None, node_ids), ("ref_doc_id", doc_ids)) if ids is not None]
        if filters and filters.filters:
            parts.append(self._condition(filters))
        return all_of(parts) if parts else None

    def query(self, query: VectorStoreQuery, **kwargs: Any) -> VectorStoreQueryResult:
        # A retriever passes an empty list of ids when it means all nodes.
        where = self._where(query.filters, query.node_ids or None, query.doc_ids or None)
        mode, k = getattr(query.mode, "value", query.mode), query.similarity_top_k
        if mode == "default":
            found = self._collection.nearest(query.query_embedding or [], k, where)
        elif mode in ("hybrid", "text_search"):
            found = self._collection.by_words(query.query_str or "", query.query_embedding if mode == "hybrid" else None, k, where)
        else:
            raise ValueError(f"the query mode {mode!r} is none of default, hybrid, text_search")
        return VectorStoreQueryResult(
            [_node(record) for record, _ in found], [score for _, score in found], [record.id for record, _ in found]
        )

    # Override the async methods, because the inherited ones would block the event loop.

    async def aquery(self, query: VectorStoreQuery, **kwargs: Any) -> VectorStoreQueryResult:
        return await asyncio.to_thread(self.query, query)

    async def async_add(self, nodes: Sequence[BaseNode], **kwargs: Any) -> list[str]:
        return await asyncio.to_thread(self.add, nodes)

"""Moon as a LangChain vector store."""

import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy
from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_core.retrievers import BaseRetriever
from langchain_core.vectorstores import VectorStore
from langchain_core.vectorstores.utils import maximal_marginal_relevance

from ..client import MoonClient
from ._collection import DEFAULT_URL, Collection, Record, all_of, any_of

Filter = Mapping[str, Any] | None


def _document(record: Record) -> Document:
    return Document(id=record.id, page_content=record.text, metadata=record.metadata)


class MoonVectorStore(VectorStore):
    """Scores are similarities: higher is nearer.

    Searches take `filter`: {"topic": "sky"}, {"year": {"$gte": 2020}}, {"$or": [...]}. Ranges need `numeric_fields`.
    """

    def __init__(
        self,
        embedding: Embeddings,
        index_name: str = "langchain",
        *,
        url: str = DEFAULT_URL,
        client: MoonClient | None = None,
        metric: str = "COSINE",
        numeric_fields: Sequence[str] = (),
    ) -> None:
        self._embedding = embedding
        self._collection = Collection(client or MoonClient.from_url(url), index_name, metric, numeric_fields)

    @property
    def embeddings(self) -> Embeddings:
        return self._embedding

    @classmethod
    def from_texts(
        cls,
        texts: list[str],
        embedding: Embeddings,
        metadatas: list[dict[str, Any]] | None = None,
        *,
        ids: list[str] | None = None,
        **kwargs: Any,
    ) -> MoonVectorStore:
        store = cls(embedding, **kwargs)
        store.add_texts(texts, metadatas, ids=ids)
        return store

    def add_texts(
        self, texts: Iterable[str], metadatas: list[dict[str, Any]] | None = None, *, ids: list[str] | None = None, **kwargs: Any
    ) -> list[str]:
        texts = list(texts)
        rows = zip(ids or [""] * len(texts), texts, metadatas or [{}] * len(texts), self._embedding.embed_documents(texts), strict=True)
        return self._collection.add([Record(id_ or uuid.uuid4().hex, text, metadata, vector) for id_, text, metadata, vector in rows])

    def get_by_ids(self, ids: Sequence[str], /) -> list[Document]:
        return [_document(record) for record in self._collection.get(ids)]

    def delete(self, ids: list[str] | None = None, **kwargs: Any) -> bool:
        if ids is None:
            raise ValueError("delete() needs ids; clear() deletes everything")
        self._collection.delete(ids)
        return True

    def clear(self) -> None:
        """Deletes the index and all its documents."""
        self._collection.clear()

    def _conditions(self, filter: Mapping[str, Any]) -> Iterator[str]:
        for name, wanted in filter.items():
            if name in ("$and", "$or"):
                yield (all_of if name == "$and" else any_of)(all_of(self._conditions(part)) for part in wanted)
            elif isinstance(wanted, Mapping):
                yield from (self._collection.condition(name, operator.removeprefix("$"), value) for operator, value in wanted.items())
            else:
                yield self._collection.condition(name, "eq", wanted)

    def _where(self, filter: Filter) -> str | None:
        return all_of(self._conditions(filter)) if filter else None

    def similarity_search(self, query: str, k: int = 4, filter: Filter = None, **kwargs: Any) -> list[Document]:
        return self.similarity_search_by_vector(self._embedding.embed_query(query), k, filter)

    def similarity_search_by_vector(self, embedding: list[float], k: int = 4, filter: Filter = None, **kwargs: Any) -> list[Document]:
        return [_document(record) for record, _ in self._collection.nearest(embedding, k, self._where(filter))]

    def similarity_search_with_score(self, query: str, k: int = 4, filter: Filter = None, **kwargs: Any) -> list[tuple[Document, float]]:
        found = self._collection.nearest(self._embedding.embed_query(query), k, self._where(filter))
        return [(_document(record), score) for record, score in found]

    def _select_relevance_score_fn(self) -> Callable[[float], float]:
        return lambda similarity: min(1.0, max(0.0, similarity))

    def max_marginal_relevance_search(
        self, query: str, k: int = 4, fetch_k: int = 20, lambda_mult: float = 0.5, **kwargs: Any
    ) -> list[Document]:
        return self.max_marginal_relevance_search_by_vector(self._embedding.embed_query(query), k, fetch_k, lambda_mult, **kwargs)

    def max_marginal_relevance_search_by_vector(
        self, embedding: list[float], k: int = 4, fetch_k: int = 20, lambda_mult: float = 0.5, filter: Filter = None, **kwargs: Any
    ) -> list[Document]:
        records = [record for record, _ in self._collection.nearest(embedding, fetch_k, self._where(filter), with_vectors=True)]
        chosen = maximal_marginal_relevance(numpy.array(embedding), [list(record.vector) for record in records], lambda_mult, k)
        return [_document(records[i]) for i in chosen]

    def hybrid_search(self, query: str, k: int = 4, filter: Filter = None) -> list[Document]:
        """Ranks by the words of the query and by its embedding together."""
        found = self._collection.by_words(query, self._embedding.embed_query(query), k, self._where(filter))
        return [_document(record) for record, _ in found]


class MoonHybridRetriever(BaseRetriever):
    """A retriever over MoonVectorStore.hybrid_search."""

    store: MoonVectorStore
    k: int = 4
    filter: Filter = None

    def _get_relevant_documents(self, query: str, *, run_manager: Any) -> list[Document]:
        return self.store.hybrid_search(query, self.k, self.filter)

"""What the namespaces return."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any


class Hits[Hit](list[Hit]):
    """One page of a search. `total` counts the hits of all pages."""

    def __init__(self, page: Iterable[Hit] = (), total: int = 0) -> None:
        super().__init__(page)
        self.total = total


class JsonFields(dict[str, Any]):
    """The members of a JSON document. The name "$" gives the whole as text."""

    def __missing__(self, name: str) -> str:
        if name != "$":
            raise KeyError(name)
        return json.dumps(self, separators=(",", ":"), ensure_ascii=False)

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] if name == "$" else super().get(name, default)


@dataclass(frozen=True)
class SearchResult:
    """`score` is a distance: lower is nearer. A field of a hash is a str if it is UTF-8, else bytes. JSON is parsed."""

    key: str
    score: float
    fields: dict[str, Any]
    graph_hops: int | None = None
    cache_hit: bool | None = None


@dataclass(frozen=True)
class TextSearchHit:
    """`score` is a relevance: higher is better."""

    key: str
    score: float
    fields: dict[str, Any]


@dataclass(frozen=True)
class CacheSearchResult:
    """After a hit `results` holds the cached entry, after a miss the nearest documents."""

    results: list[SearchResult]
    cache_hit: bool


@dataclass(frozen=True)
class IndexInfo:
    """`fields` maps names to types. `dimension` and `metric` are those of the first vector field."""

    name: str
    num_docs: int
    prefixes: list[str]
    fields: dict[str, str]
    dimension: int | None
    metric: str | None
    percent_indexed: float
    indexing_failures: int


@dataclass(frozen=True)
class GraphNode:
    id: int
    labels: list[str]
    properties: dict[str, Any]


@dataclass(frozen=True)
class GraphEdge:
    id: int
    type: str
    src: int
    dst: int
    properties: dict[str, Any]


@dataclass(frozen=True)
class GraphHit:
    """`score` is a cosine similarity: higher is nearer. `hops` counts the edges from the start."""

    id: int
    score: float
    hops: int


@dataclass(frozen=True)
class GraphPath:
    nodes: list[GraphNode]
    edges: list[GraphEdge]


@dataclass(frozen=True)
class QueryResult:
    """`stats` has entries such as "Nodes created"."""

    headers: list[str]
    rows: list[list[Any]]
    stats: dict[str, float]

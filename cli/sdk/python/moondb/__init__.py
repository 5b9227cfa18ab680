"""Client for Moon: redis-py with vector search, full-text search, a semantic cache and graphs."""

from .aggregation import Apply, Avg, Count, CountDistinct, Filter, GroupBy, Limit, Load, Max, Min, SortBy, Sum
from .client import AsyncMoonClient, MoonClient
from .encoding import any_word, decode_vector, encode_sparse, encode_vector, escape
from .types import CacheSearchResult, GraphEdge, GraphNode, GraphPath, IndexInfo, QueryResult, SearchResult, TextSearchHit

__all__ = [
    "Apply",
    "AsyncMoonClient",
    "Avg",
    "CacheSearchResult",
    "Count",
    "CountDistinct",
    "Filter",
    "GraphEdge",
    "GraphNode",
    "GraphPath",
    "GroupBy",
    "IndexInfo",
    "Limit",
    "Load",
    "Max",
    "Min",
    "MoonClient",
    "QueryResult",
    "SearchResult",
    "SortBy",
    "Sum",
    "TextSearchHit",
    "any_word",
    "decode_vector",
    "encode_sparse",
    "encode_vector",
    "escape",
]

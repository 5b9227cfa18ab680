"""Client for Moon: redis-py with vector search, full-text search, a semantic cache and graphs."""

from .aggregation import Apply, Avg, Count, CountDistinct, Filter, GroupBy, Limit, Load, Max, Min, SortBy, Sum
from .cdc import ChangeBatch, ChangeEvent, SlotInfo
from .client import AsyncMoonClient, MoonClient
from .encoding import any_word, decode_vector, encode_sparse, encode_vector, escape
from .mq import Message, QueueInfo
from .temporal import KeyChange, RetentionRule
from .txn import AsyncTransaction, Transaction, TransactionConflict
from .types import CacheSearchResult, GraphEdge, GraphNode, GraphPath, IndexInfo, QueryResult, SearchResult, TextSearchHit
from .workspace import WorkspaceInfo

__all__ = [
    "Apply",
    "AsyncMoonClient",
    "AsyncTransaction",
    "Avg",
    "CacheSearchResult",
    "ChangeBatch",
    "ChangeEvent",
    "Count",
    "CountDistinct",
    "Filter",
    "GraphEdge",
    "GraphNode",
    "GraphPath",
    "GroupBy",
    "IndexInfo",
    "KeyChange",
    "Limit",
    "Load",
    "Max",
    "Message",
    "Min",
    "MoonClient",
    "QueryResult",
    "QueueInfo",
    "RetentionRule",
    "SearchResult",
    "SlotInfo",
    "SortBy",
    "Sum",
    "TextSearchHit",
    "Transaction",
    "TransactionConflict",
    "WorkspaceInfo",
    "any_word",
    "decode_vector",
    "encode_sparse",
    "encode_vector",
    "escape",
]

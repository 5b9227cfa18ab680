"""Client for Moon: redis-py with search, JSON, graphs, transactions, queues and change streams, on one node or a cluster."""

from .aggregation import Apply, Avg, Count, CountDistinct, Filter, GroupBy, Limit, Load, Max, Min, SortBy, Sum
from .cdc import AsyncSubscription, ChangeBatch, ChangeEvent, SlotInfo, Subscription
from .client import AsyncMoonClient, MoonClient
from .encoding import any_word, decode_vector, encode_sparse, encode_vector, escape
from .mq import Message, QueueInfo
from .pipeline import AsyncPipeline, Pipeline
from .temporal import KeyChange, RetentionRule
from .txn import AsyncTransaction, Transaction, TransactionConflict
from .types import CacheSearchResult, GraphEdge, GraphHit, GraphNode, GraphPath, Hits, IndexInfo, QueryResult, SearchResult, TextSearchHit
from .workspace import WorkspaceInfo

__all__ = [
    "Apply",
    "AsyncMoonClient",
    "AsyncPipeline",
    "AsyncSubscription",
    "AsyncTransaction",
    "Avg",
    "CacheSearchResult",
    "ChangeBatch",
    "ChangeEvent",
    "Count",
    "CountDistinct",
    "Filter",
    "GraphEdge",
    "GraphHit",
    "GraphNode",
    "GraphPath",
    "GroupBy",
    "Hits",
    "IndexInfo",
    "KeyChange",
    "Limit",
    "Load",
    "Max",
    "Message",
    "Min",
    "MoonClient",
    "Pipeline",
    "QueryResult",
    "QueueInfo",
    "RetentionRule",
    "SearchResult",
    "SlotInfo",
    "SortBy",
    "Subscription",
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

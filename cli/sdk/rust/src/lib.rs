#![doc = include_str!("../README.md")]

mod cache;
mod cdc;
mod client;
mod cypher;
mod encoding;
mod graph;
mod json;
mod mq;
mod reply;
mod router;
mod session;
mod temporal;
mod text;
mod topology;
mod txn;
mod vector;
mod workspace;

pub use cache::{CacheCommands, CacheLookup};
pub use cdc::{CdcCommands, ChangeBatch, ChangeEvent, ReadOptions, SubscribeOptions, Subscription};
pub use client::{ConnectOptions, MoonClient};
pub use cypher::{GraphEdge, GraphNode, GraphValue, Properties};
pub use encoding::{any_word, decode_vector, encode_sparse, encode_vector, escape};
pub use graph::{Direction, GraphCommands, GraphHit, GraphTime, QueryResult, VsearchOptions};
pub use json::{JsonCommands, SetCondition};
pub use mq::{Message, PushOptions, QueueCommands, QueueOptions};
pub use redis::{self, AsyncTypedCommands, RedisError as Error, RedisResult as Result};
pub use reply::{Fields, SearchResult};
pub use serde_json;
pub use session::SessionCommands;
pub use temporal::{Entity, HistoryOptions, KeyChange, TemporalCommands};
pub use text::{Aggregation, HybridOptions, KeyType, TextCommands, TextIndexOptions, TextSearchOptions};
pub use txn::{Transaction, TxnCommands, is_conflict};
pub use vector::{IndexInfo, IndexTuning, Metric, NavigateOptions, SearchOptions, VectorCommands, VectorIndexOptions};
pub use workspace::{Quota, Workspace, WorkspaceCommands, WorkspaceOptions};

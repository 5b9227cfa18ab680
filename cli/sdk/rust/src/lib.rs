#![doc = include_str!("../README.md")]

mod cache;
mod cdc;
mod client;
mod cypher;
mod encoding;
mod graph;
mod mq;
mod pool;
mod reply;
mod session;
mod temporal;
mod text;
mod txn;
mod vector;
mod workspace;

pub use cache::{CacheCommands, CacheLookup};
pub use cdc::{CdcCommands, ChangeBatch, ChangeEvent, ReadOptions};
pub use client::MoonClient;
pub use cypher::{GraphEdge, GraphNode, GraphValue, Properties};
pub use encoding::{any_word, decode_vector, encode_vector, escape};
pub use graph::{GraphCommands, QueryResult};
pub use mq::{Message, PushOptions, QueueCommands, QueueOptions};
pub use redis::{self, AsyncTypedCommands, RedisError as Error, RedisResult as Result};
pub use reply::{Fields, SearchResult};
pub use session::SessionCommands;
pub use temporal::{Entity, HistoryOptions, KeyChange, TemporalCommands};
pub use text::{Aggregation, TextCommands};
pub use txn::{Transaction, TxnCommands, is_conflict};
pub use vector::{IndexInfo, Metric, SearchOptions, VectorCommands, VectorIndexOptions};
pub use workspace::{Quota, Workspace, WorkspaceCommands, WorkspaceOptions};

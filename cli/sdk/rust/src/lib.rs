#![doc = include_str!("../README.md")]

mod cache;
mod client;
mod cypher;
mod encoding;
mod graph;
mod reply;
mod session;
mod text;
mod vector;

pub use cache::{CacheCommands, CacheLookup};
pub use client::MoonClient;
pub use cypher::{GraphEdge, GraphNode, GraphValue, Properties};
pub use encoding::{any_word, decode_vector, encode_vector, escape};
pub use graph::{GraphCommands, QueryResult};
pub use redis::{self, AsyncTypedCommands, RedisError as Error, RedisResult as Result};
pub use reply::{Fields, SearchResult};
pub use session::SessionCommands;
pub use text::{Aggregation, TextCommands};
pub use vector::{IndexInfo, Metric, SearchOptions, VectorCommands, VectorIndexOptions};

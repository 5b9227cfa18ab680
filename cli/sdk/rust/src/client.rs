use std::time::Duration;

use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{Cmd, FromRedisValue, InfoDict, IntoConnectionInfo, Pipeline, RedisFuture, Value, cmd};

use crate::{CacheCommands, GraphCommands, Result, SessionCommands, TextCommands, VectorCommands};

/// A multiplexed connection that reconnects by itself. Clones are cheap and share it.
#[derive(Clone)]
pub struct MoonClient {
    connection: ConnectionManager,
}

impl MoonClient {
    /// Connects to `redis://user:password@host:port/db`, with a timeout of 30 seconds.
    pub async fn connect(url: impl IntoConnectionInfo) -> Result<Self> {
        Self::connect_with_timeout(url, Duration::from_secs(30)).await
    }

    /// `timeout` bounds each attempt to connect and each reply.
    pub async fn connect_with_timeout(url: impl IntoConnectionInfo, timeout: Duration) -> Result<Self> {
        let config = ConnectionManagerConfig::new()
            .set_connection_timeout(Some(timeout))
            .set_response_timeout(Some(timeout))
            .set_number_of_retries(2);
        Ok(Self { connection: ConnectionManager::new_with_config(redis::Client::open(url)?, config).await? })
    }

    /// The connection of the `redis` crate.
    pub fn inner_mut(&mut self) -> &mut ConnectionManager {
        &mut self.connection
    }

    /// Indexes of vectors, and nearest neighbours.
    pub fn vector(&self) -> VectorCommands {
        VectorCommands(self.clone())
    }

    /// Full-text search, aggregation and hybrid search.
    pub fn text(&self) -> TextCommands {
        TextCommands(self.clone())
    }

    /// A cache that finds answers to similar questions.
    pub fn cache(&self) -> CacheCommands {
        CacheCommands(self.clone())
    }

    /// Searches that do not repeat what they returned before.
    pub fn session(&self) -> SessionCommands {
        SessionCommands(self.clone())
    }

    /// Property graphs and Cypher.
    pub fn graph(&self) -> GraphCommands {
        GraphCommands(self.clone())
    }

    /// All sections of INFO.
    pub async fn info(&self) -> Result<InfoDict> {
        self.run(cmd("INFO").arg("everything")).await
    }

    /// Runs any command.
    pub async fn run<T: FromRedisValue>(&self, command: &Cmd) -> Result<T> {
        command.query_async(&mut self.clone()).await
    }
}

impl ConnectionLike for MoonClient {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        self.connection.req_packed_command(command)
    }

    fn req_packed_commands<'a>(&'a mut self, pipeline: &'a Pipeline, offset: usize, count: usize) -> RedisFuture<'a, Vec<Value>> {
        self.connection.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}

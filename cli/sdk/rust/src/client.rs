use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig, MultiplexedConnection};
use redis::{Cmd, ErrorKind, FromRedisValue, InfoDict, IntoConnectionInfo, Pipeline, RedisFuture, Value, cmd};

use crate::encoding::millis;
use crate::pool::Pool;
use crate::{
    CacheCommands, CdcCommands, Error, GraphCommands, QueueCommands, Result, SessionCommands, TemporalCommands, TextCommands,
    TxnCommands, VectorCommands, WorkspaceCommands,
};

/// The connection of a transaction. Its end takes it away from all clones of the client.
pub(crate) type Pinned = tokio::sync::Mutex<Option<MultiplexedConnection>>;

/// Which connection commands take. Only the shared one reconnects: the others would lose their state on the server.
#[derive(Clone)]
pub(crate) enum Route {
    Shared,
    Workspace(MultiplexedConnection),
    Transaction(Weak<Pinned>),
}

pub(crate) fn transaction_ended() -> Error {
    (ErrorKind::Client, "this transaction has ended: begin a new one").into()
}

/// A multiplexed connection that reconnects by itself. Clones are cheap and share it.
#[derive(Clone)]
pub struct MoonClient {
    pub(crate) connection: ConnectionManager,
    pub(crate) route: Route,
    pub(crate) pool: Arc<Pool>,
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
        let client = redis::Client::open(url)?;
        let connection = ConnectionManager::new_with_config(client.clone(), config).await?;
        Ok(Self { connection, route: Route::Shared, pool: Arc::new(Pool::new(client, timeout)) })
    }

    /// A new client that is bound to a workspace. It does not reconnect: after a connection error, call this again.
    pub async fn in_workspace(&self, id: &str, token: Option<&str>) -> Result<Self> {
        let pool = Arc::new(self.pool.with_handshake(cmd("WS").arg(("AUTH", id, token)).clone()));
        Ok(Self { connection: self.connection.clone(), route: Route::Workspace(pool.take().await?), pool })
    }

    /// The connection of the `redis` crate.
    ///
    /// # Panics
    /// In a transaction or workspace, which that connection would bypass.
    pub fn inner_mut(&mut self) -> &mut ConnectionManager {
        assert!(matches!(self.route, Route::Shared), "in a transaction or workspace, use the MoonClient itself");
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

    /// Transactions over keys, indexes, graphs and queues.
    pub fn txn(&self) -> TxnCommands {
        TxnCommands::new(self.clone())
    }

    /// Message queues with leases and dead letters.
    pub fn mq(&self) -> QueueCommands {
        QueueCommands(self.clone())
    }

    /// Tenants and their quotas.
    pub fn workspace(&self) -> WorkspaceCommands {
        WorkspaceCommands(self.clone())
    }

    /// The history of keys.
    pub fn temporal(&self) -> TemporalCommands {
        TemporalCommands(self.clone())
    }

    /// The stream of all changes.
    pub fn cdc(&self) -> CdcCommands {
        CdcCommands(self.clone())
    }

    /// All sections of INFO.
    pub async fn info(&self) -> Result<InfoDict> {
        self.run(cmd("INFO").arg("everything")).await
    }

    /// Runs any command.
    pub async fn run<T: FromRedisValue>(&self, command: &Cmd) -> Result<T> {
        command.query_async(&mut self.clone()).await
    }

    pub(crate) async fn own_connection(&self) -> Result<MultiplexedConnection> {
        if let Route::Transaction(_) = self.route {
            return Err((ErrorKind::Client, "a transaction cannot block or begin another: use the client outside of it").into());
        }
        self.pool.take().await
    }

    /// Appends BLOCK, and waits where no other command is held up.
    pub(crate) async fn run_blocking(&self, command: &mut Cmd, block: Option<Duration>) -> Result<Value> {
        let Some(block) = block else { return self.run(command).await };
        let mut connection = self.own_connection().await?;
        connection.set_response_timeout(if block.is_zero() { Duration::MAX } else { block.saturating_add(self.pool.timeout) });
        let reply = command.arg(("BLOCK", millis(block))).query_async(&mut connection).await?;
        self.pool.give_back(connection);
        Ok(reply)
    }
}

impl ConnectionLike for MoonClient {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        match &mut self.route {
            Route::Shared => self.connection.req_packed_command(command),
            Route::Workspace(connection) => connection.req_packed_command(command),
            Route::Transaction(pinned) => Box::pin(async move {
                let pinned = pinned.upgrade().ok_or_else(transaction_ended)?;
                pinned.lock().await.as_mut().ok_or_else(transaction_ended)?.req_packed_command(command).await
            }),
        }
    }

    fn req_packed_commands<'a>(&'a mut self, pipeline: &'a Pipeline, offset: usize, count: usize) -> RedisFuture<'a, Vec<Value>> {
        match &mut self.route {
            Route::Shared => self.connection.req_packed_commands(pipeline, offset, count),
            Route::Workspace(connection) => connection.req_packed_commands(pipeline, offset, count),
            Route::Transaction(pinned) => Box::pin(async move {
                let pinned = pinned.upgrade().ok_or_else(transaction_ended)?;
                pinned.lock().await.as_mut().ok_or_else(transaction_ended)?.req_packed_commands(pipeline, offset, count).await
            }),
        }
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}

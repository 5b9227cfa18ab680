use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{Cmd, ConnectionInfo, ErrorKind, FromRedisValue, InfoDict, IntoConnectionInfo, Pipeline, RedisFuture, Value, cmd};

use crate::encoding::millis;
use crate::pipeline::{Queue, enqueue};
use crate::router::{Router, Use, address_of};
use crate::txn::Pinned;
use crate::vector::DEFAULT_FIELD;
use crate::{
    CacheCommands, CdcCommands, Error, Fields, GraphCommands, JsonCommands, QueueCommands, Result, SessionCommands,
    TemporalCommands, TextCommands, TxnCommands, VectorCommands, WorkspaceCommands,
};

const NOT_IN_PIPELINE: &str = "a pipeline cannot block or hold a transaction: use the client outside of it";

/// Which connection a command is sent on.
#[derive(Clone)]
pub(crate) enum Route {
    /// The reconnecting connection to a single node.
    Single,
    /// The connection that the router picks, in a cluster or a workspace.
    Routed,
    Transaction(Weak<Pinned>),
    Pipeline(Queue),
}

pub(crate) fn transaction_ended() -> Error {
    (ErrorKind::Client, "this transaction has ended: begin a new one").into()
}

/// The options of [`MoonClient::connect_opts`].
#[derive(Debug, Clone, Copy)]
pub struct ConnectOptions<'a> {
    /// Bounds each attempt to connect and each reply. 30 seconds by default.
    pub timeout: Duration,
    /// Whether to use the whole cluster, as is the default. If it is off, the client talks to the given node only.
    pub follow_cluster: bool,
    /// More nodes, as `host:port`, in case the first is down at the start.
    pub seeds: &'a [&'a str],
    /// How long a command waits for the cluster to recover. 15 seconds by default.
    pub failover_timeout: Duration,
}

impl Default for ConnectOptions<'_> {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(30), follow_cluster: true, seeds: &[], failover_timeout: Duration::from_secs(15) }
    }
}

/// A client that reconnects automatically. Given any node of a cluster, it uses the whole cluster. Clones are cheap and share its
/// connections.
#[derive(Clone)]
pub struct MoonClient {
    pub(crate) connection: ConnectionManager,
    pub(crate) route: Route,
    pub(crate) router: Arc<Router>,
}

async fn manage(info: ConnectionInfo, timeout: Duration) -> Result<ConnectionManager> {
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(Some(timeout))
        .set_response_timeout(Some(timeout))
        .set_number_of_retries(2);
    ConnectionManager::new_with_config(redis::Client::open(info)?, config).await
}

impl MoonClient {
    /// Connects to `redis://user:password@host:port/db`, with a timeout of 30 seconds.
    pub async fn connect(url: impl IntoConnectionInfo) -> Result<Self> {
        Self::connect_opts(url, ConnectOptions::default()).await
    }

    /// `timeout` bounds each attempt to connect and each reply.
    pub async fn connect_with_timeout(url: impl IntoConnectionInfo, timeout: Duration) -> Result<Self> {
        Self::connect_opts(url, ConnectOptions { timeout, ..ConnectOptions::default() }).await
    }

    /// Like [`connect`](Self::connect), with the options for a cluster.
    pub async fn connect_opts(url: impl IntoConnectionInfo, options: ConnectOptions<'_>) -> Result<Self> {
        let info = url.into_connection_info()?;
        let mut seeds = vec![address_of(&info)];
        for seed in options.seeds.iter().filter(|_| options.follow_cluster) {
            seeds.push(address_of(&format!("redis://{seed}").into_connection_info()?));
        }
        let router = |clustered| Router::new(info.clone(), seeds.clone(), clustered, options.timeout, options.failover_timeout);
        let mut outcome = manage(info.clone(), options.timeout).await;
        for seed in &seeds[1..] {
            if outcome.as_ref().is_err_and(Error::is_io_error) {
                outcome = manage(router(false).info_for(seed)?, options.timeout).await;
            }
        }
        let mut connection = outcome?;
        let clustered = options.follow_cluster
            && Fields::of(&connection.req_packed_command(&cmd("HELLO")).await?)?
                .get("mode")
                .is_ok_and(|mode: String| mode == "cluster");
        Ok(Self { connection, route: if clustered { Route::Routed } else { Route::Single }, router: Arc::new(router(clustered)) })
    }

    /// Whether this client follows a cluster.
    pub fn is_cluster(&self) -> bool {
        self.router.clustered
    }

    /// A new client, all of whose connections are bound to a workspace.
    pub async fn in_workspace(&self, id: &str, token: Option<&str>) -> Result<Self> {
        let router = Arc::new(self.router.bound(cmd("WS").arg(("AUTH", id, token)).clone()));
        router.reach(None, false, Use::Read).await?; // A wrong id or token fails here.
        Ok(Self { connection: self.connection.clone(), route: Route::Routed, router })
    }

    /// The connection of the `redis` crate. In a cluster it leads to the first node only, and follows no redirect.
    ///
    /// # Panics
    /// In a transaction, pipeline or workspace, which that connection would bypass.
    pub fn inner_mut(&mut self) -> &mut ConnectionManager {
        let is_plain = matches!(self.route, Route::Single | Route::Routed) && !self.router.is_bound();
        assert!(is_plain, "in a transaction, pipeline or workspace, use the MoonClient itself");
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
        CacheCommands(self.clone(), DEFAULT_FIELD.into())
    }

    /// Searches that do not repeat what they returned before.
    pub fn session(&self) -> SessionCommands {
        SessionCommands(self.clone())
    }

    /// Property graphs and Cypher.
    pub fn graph(&self) -> GraphCommands {
        GraphCommands(self.clone())
    }

    /// JSON documents.
    pub fn json(&self) -> JsonCommands {
        JsonCommands(self.clone())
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

    /// All sections of one node's INFO.
    pub async fn info(&self) -> Result<InfoDict> {
        self.run(cmd("INFO").arg("everything")).await
    }

    /// Runs any command.
    pub async fn run<T: FromRedisValue>(&self, command: &Cmd) -> Result<T> {
        command.query_async(&mut self.clone()).await
    }

    pub(crate) fn check_outside_transaction(&self) -> Result<()> {
        let reason = match self.route {
            Route::Transaction(_) => "a transaction cannot block or begin another: use the client outside of it",
            Route::Pipeline(_) => NOT_IN_PIPELINE,
            Route::Single | Route::Routed => return Ok(()),
        };
        Err((ErrorKind::Client, reason).into())
    }

    /// Appends BLOCK, and runs the command on a connection where its wait delays no other command.
    pub(crate) async fn run_blocking(&self, command: &mut Cmd, block: Option<Duration>) -> Result<Value> {
        let Some(block) = block else { return self.run(command).await };
        self.check_outside_transaction()?;
        self.router.execute(command.arg(("BLOCK", millis(block))), Some(block)).await?.extract_error()
    }
}

impl ConnectionLike for MoonClient {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        match &self.route {
            Route::Single => self.connection.req_packed_command(command),
            Route::Routed => Box::pin(self.router.execute(command, None)),
            Route::Pipeline(queue) => Box::pin(async move { Ok(enqueue(queue, [command].into_iter()).await?.remove(0)) }),
            Route::Transaction(pinned) => {
                Box::pin(async move { pinned.upgrade().ok_or_else(transaction_ended)?.lock().await.execute(command).await })
            }
        }
    }

    fn req_packed_commands<'a>(&'a mut self, pipeline: &'a Pipeline, offset: usize, count: usize) -> RedisFuture<'a, Vec<Value>> {
        match &self.route {
            Route::Single => self.connection.req_packed_commands(pipeline, offset, count),
            Route::Routed => Box::pin(self.router.execute_all(pipeline, offset, count)),
            Route::Pipeline(queue) if !pipeline.is_transaction() => Box::pin(enqueue(queue, pipeline.cmd_iter())),
            Route::Pipeline(_) => Box::pin(async { Err((ErrorKind::Client, NOT_IN_PIPELINE).into()) }),
            Route::Transaction(pinned) => Box::pin(async move {
                pinned.upgrade().ok_or_else(transaction_ended)?.lock().await.execute_all(pipeline, offset, count).await
            }),
        }
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}

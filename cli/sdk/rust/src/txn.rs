use std::hash::{BuildHasher, RandomState};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use redis::cmd;
use tokio::sync::Mutex;

use crate::client::{Pinned, Route, transaction_ended};
use crate::{Error, MoonClient, Result};

/// Whether somebody changed what a transaction used. Nothing was committed; run it again.
pub fn is_conflict(error: &Error) -> bool {
    error.code() == Some("TXNCONFLICT")
}

/// Has the commands and namespaces of a client. They answer at once and see its own writes. Dropping it aborts.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction {
    client: MoonClient,
    connection: Arc<Pinned>,
}

impl Transaction {
    /// Applies all writes, or none: see [`is_conflict`].
    pub async fn commit(self) -> Result<()> {
        self.end("COMMIT").await
    }

    /// Discards all writes.
    pub async fn abort(self) -> Result<()> {
        self.end("ABORT").await
    }

    async fn end(self, verb: &str) -> Result<()> {
        let mut connection = self.connection.lock().await.take().ok_or_else(transaction_ended)?;
        let outcome = cmd("TXN").arg(verb).exec_async(&mut connection).await;
        if outcome.as_ref().err().is_none_or(is_conflict) {
            self.client.pool.give_back(connection);
        }
        outcome
    }
}

impl Deref for Transaction {
    type Target = MoonClient;

    fn deref(&self) -> &MoonClient {
        &self.client
    }
}

impl DerefMut for Transaction {
    fn deref_mut(&mut self) -> &mut MoonClient {
        &mut self.client
    }
}

/// See [`MoonClient::txn`].
pub struct TxnCommands {
    client: MoonClient,
    attempts: u32,
    read_committed: bool,
}

impl TxnCommands {
    pub(crate) fn new(client: MoonClient) -> Self {
        Self { client, attempts: 20, read_committed: false }
    }

    /// How often [`run`](Self::run) tries before it returns the conflict; 20 by default.
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Only keys conflict, not searches and scans.
    pub fn read_committed(self) -> Self {
        Self { read_committed: true, ..self }
    }

    /// Opens a transaction on a connection of its own.
    pub async fn begin(&self) -> Result<Transaction> {
        let mut connection = self.client.own_connection().await?;
        cmd("TXN").arg("BEGIN").arg(self.read_committed.then_some("READCOMMITTED")).exec_async(&mut connection).await?;
        let connection = Arc::new(Mutex::new(Some(connection)));
        let client = MoonClient { route: Route::Transaction(Arc::downgrade(&connection)), ..self.client.clone() };
        Ok(Transaction { client, connection })
    }

    /// Runs `body` in a transaction and commits, again after each conflict. Any other error aborts.
    pub async fn run<T, F: Future<Output = Result<T>>>(&self, mut body: impl FnMut(MoonClient) -> F) -> Result<T> {
        for attempt in 1..self.attempts {
            match self.run_once(&mut body).await {
                Err(error) if is_conflict(&error) => tokio::time::sleep(pause(attempt)).await,
                outcome => return outcome,
            }
        }
        self.run_once(body).await
    }

    async fn run_once<T, F: Future<Output = Result<T>>>(&self, body: impl FnOnce(MoonClient) -> F) -> Result<T> {
        let transaction = self.begin().await?;
        let value = body(transaction.client.clone()).await?;
        transaction.commit().await.map(|()| value)
    }
}

/// Random, so that rivals part, and growing to a quarter of a second.
fn pause(attempt: u32) -> Duration {
    Duration::from_micros(RandomState::new().hash_one(attempt) % (1000 << attempt.min(8)))
}

use std::hash::{BuildHasher, RandomState};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use redis::aio::ConnectionLike;
use redis::{Arg, Cmd, ErrorKind, Pipeline, Value, cmd};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use crate::client::{Route, transaction_ended};
use crate::router::{Lease, Router, Use, did_not_run, refusal};
use crate::topology::{Address, redirect};
use crate::{Error, MoonClient, Result};

const TWO_NODES: &str = "the keys of a transaction must be on one node: give them one hash tag, as in {order:7}:items";

/// Whether another client changed data that a transaction used, or its node failed or lost its keys to another node. Nothing was
/// committed; run it again.
pub fn is_conflict(error: &Error) -> bool {
    error.code() == Some("TXNCONFLICT")
}

fn conflict(reason: String) -> Error {
    redis::make_extension_error("TXNCONFLICT".into(), Some(reason))
}

/// The connection of one transaction. In a cluster it is opened by the first command, on the node that owns that command's key.
pub(crate) struct Pin {
    router: Arc<Router>,
    read_committed: bool,
    /// The slot of a key that the transaction uses, if one is known.
    slot: Option<u16>,
    lease: Option<Lease>,
    /// None at a server before 0.4, where the connection itself is inside the transaction.
    id: Option<String>,
    ended: bool,
}

/// A transaction's connection. Clones of its client hold only weak references, so all of them lose it when the transaction ends.
pub(crate) type Pinned = Mutex<Pin>;

impl Pin {
    async fn begin_on(&mut self, node: Option<Address>) -> Result<Lease> {
        let mut lease = self.router.reach(node, true, Use::Alone).await?;
        let mut begin = cmd("TXN");
        begin.arg("BEGIN").arg(self.read_committed.then_some("READCOMMITTED"));
        self.id = match begin.clone().arg("WITHID").query_async(&mut lease.connection).await {
            Err(error) if error.to_string().contains("syntax error") => {
                begin.exec_async(&mut lease.connection).await.map(|()| None)?
            }
            id => Some(id?),
        };
        Ok(lease)
    }

    fn inside(&self, command: &Cmd) -> Cmd {
        let Some(id) = &self.id else { return command.clone() };
        let mut outer = cmd("TXN");
        outer.arg("DO").arg(id);
        for arg in command.args_iter() {
            outer.arg(if let Arg::Simple(word) = arg { word } else { b"0" });
        }
        outer
    }

    /// Runs the first command. Nothing is committed yet, so it can try one node after another until one serves the key.
    async fn place(&mut self, command: &Cmd) -> Result<Value> {
        if self.slot.is_none() {
            self.slot = self.router.describe(command).await?.0;
        }
        let (mut patience, mut target) = (self.router.patience(), None);
        loop {
            self.router.refresh(None).await;
            let node = target.take().or_else(|| self.router.owner(self.slot));
            let error = match self.begin_on(node).await {
                Err(error) => error,
                Ok(mut lease) => match lease.connection.req_packed_command(&self.inside(command)).await {
                    Ok(Value::ServerError(error)) if did_not_run(Some(error.code())) => error.into(),
                    Ok(reply) => {
                        self.lease = Some(lease);
                        return Ok(reply);
                    }
                    Err(error) => error,
                },
            };
            if let Some((slot, node)) = error.code().and_then(|code| redirect(code, error.detail()?)) {
                (self.slot, target) = (Some(slot), (error.code() == Some("MOVED")).then_some(node));
            }
            if !(error.is_io_error() || did_not_run(error.code())) || !patience.wait().await {
                self.ended = true;
                return Err(error);
            }
            self.router.forget_map();
        }
    }

    /// In a cluster, ends the transaction after a failure that a retry might overcome, and reports that as a conflict.
    async fn check<T>(&mut self, outcome: Result<T>, refused: Option<(String, String)>, commits: bool) -> Result<T> {
        let lost = outcome.as_ref().is_err_and(Error::is_io_error);
        let Some(Lease { address, .. }) = self.lease.take_if(|_| self.router.clustered && (lost || refused.is_some())) else {
            return outcome;
        };
        self.ended = true;
        let Some((code, text)) = refused else {
            self.router.avoid(&address);
            return if commits { outcome } else { Err(conflict("the transaction has lost its node".into())) };
        };
        if let Some((slot, node)) = redirect(&code, &text).filter(|_| code == "MOVED") {
            self.router.refresh(Some(&address)).await;
            if !commits && self.router.owner(self.slot).is_some_and(|owner| owner != node) {
                return Err((ErrorKind::Client, TWO_NODES).into());
            }
            self.slot = Some(slot);
        }
        Err(conflict(format!("{code} {text}. If the transaction begins without a key, name one with key()")))
    }

    async fn request(&mut self, command: &Cmd, commits: bool) -> Result<Value> {
        let outcome = self.lease.as_mut().ok_or_else(transaction_ended)?.connection.req_packed_command(command).await;
        let refused = outcome.as_ref().ok().and_then(cluster_refusal);
        self.check(outcome, refused, commits).await
    }

    pub(crate) async fn execute(&mut self, command: &Cmd) -> Result<Value> {
        if self.lease.is_none() && !self.ended {
            self.place(command).await
        } else {
            self.request(&self.inside(command), false).await
        }
    }

    pub(crate) async fn execute_all(&mut self, pipeline: &Pipeline, offset: usize, count: usize) -> Result<Vec<Value>> {
        if self.lease.is_none() && !self.ended {
            if let (None, Some(first)) = (self.slot, pipeline.cmd_iter().next()) {
                self.slot = self.router.describe(first).await?.0;
            }
            self.place(&cmd("PING")).await?;
        }
        if pipeline.is_transaction() {
            return Err((ErrorKind::Client, "a transaction is atomic already: send a plain pipeline").into());
        }
        let mut wrapped = Pipeline::new();
        for command in pipeline.cmd_iter() {
            wrapped.add_command(self.inside(command));
        }
        let lease = self.lease.as_mut().ok_or_else(transaction_ended)?;
        let outcome = lease.connection.req_packed_commands(&wrapped, offset, count).await;
        let refused = outcome.iter().flatten().find_map(cluster_refusal);
        self.check(outcome, refused, false).await
    }

    async fn end(&mut self, verb: &str) -> Result<()> {
        let was_open = !std::mem::replace(&mut self.ended, true);
        if self.lease.is_none() && (was_open || verb == "ABORT") {
            return Ok(());
        }
        let mut command = cmd("TXN");
        command.arg(verb).arg(&self.id);
        let outcome = self.request(&command, true).await.and_then(Value::extract_error).map(drop);
        if let Some(lease) = self.lease.take().filter(|_| outcome.as_ref().err().is_none_or(is_conflict)) {
            self.router.give_back(lease);
        }
        match outcome {
            Err(lost) if lost.is_io_error() && self.id.is_some() => {
                self.ask_again(&command).await.map_err(|error| if is_conflict(&error) { error } else { lost })
            }
            outcome => outcome,
        }
    }

    /// Asks for the outcome on another connection.
    async fn ask_again(&self, command: &Cmd) -> Result<()> {
        command.exec_async(&mut self.router.reach(None, false, Use::Alone).await?.connection).await
    }
}

impl Drop for Pin {
    /// A transaction with an id outlives its connection. Without a runtime it ends by its idle time.
    fn drop(&mut self) {
        if let (Some(mut lease), Some(id), Ok(runtime)) = (self.lease.take(), self.id.take(), Handle::try_current()) {
            runtime.spawn(async move { cmd("TXN").arg("ABORT").arg(id).exec_async(&mut lease.connection).await });
        }
    }
}

fn cluster_refusal(reply: &Value) -> Option<(String, String)> {
    refusal(reply).filter(|(code, _)| did_not_run(Some(code))).map(|(code, text)| (code.into(), text.into()))
}

/// Has the commands and namespaces of a client. Each command replies immediately, and sees the transaction's own writes. Dropping
/// it aborts.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction {
    client: MoonClient,
    pin: Arc<Pinned>,
}

impl Transaction {
    /// Applies all writes, or none: see [`is_conflict`].
    pub async fn commit(self) -> Result<()> {
        self.pin.lock().await.end("COMMIT").await
    }

    /// Discards all writes.
    pub async fn abort(self) -> Result<()> {
        self.pin.lock().await.end("ABORT").await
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
    slot: Option<u16>,
}

impl TxnCommands {
    pub(crate) fn new(client: MoonClient) -> Self {
        Self { client, attempts: 20, read_committed: false, slot: None }
    }

    /// How often [`run`](Self::run) tries before it returns the conflict; 20 by default.
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Detects conflicts only on keys, not on searches and scans.
    pub fn read_committed(self) -> Self {
        Self { read_committed: true, ..self }
    }

    /// In a cluster the transaction runs on the node of this key, instead of that of its first command.
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        Self { slot: self.client.router.slot_of(key.as_ref()), ..self }
    }

    /// Opens a transaction on a connection of its own.
    pub async fn begin(&self) -> Result<Transaction> {
        self.begin_at(self.slot).await
    }

    async fn begin_at(&self, slot: Option<u16>) -> Result<Transaction> {
        self.client.check_outside_transaction()?;
        let mut pin = Pin {
            router: self.client.router.clone(),
            read_committed: self.read_committed,
            slot,
            lease: None,
            id: None,
            ended: false,
        };
        if !pin.router.clustered {
            pin.lease = Some(pin.begin_on(None).await?);
        }
        let pin = Arc::new(Mutex::new(pin));
        Ok(Transaction { client: MoonClient { route: Route::Transaction(Arc::downgrade(&pin)), ..self.client.clone() }, pin })
    }

    /// Runs `body` in a transaction and commits, again after each conflict. Any other error aborts.
    pub async fn run<T, F: Future<Output = Result<T>>>(&self, mut body: impl FnMut(MoonClient) -> F) -> Result<T> {
        let (mut slot, mut attempt) = (self.slot, 1);
        loop {
            let transaction = self.begin_at(slot).await?;
            let outcome = match body(transaction.client.clone()).await {
                Ok(value) => transaction.pin.lock().await.end("COMMIT").await.map(|()| value),
                failure => failure,
            };
            if attempt >= self.attempts || !outcome.as_ref().is_err_and(is_conflict) {
                return outcome;
            }
            slot = transaction.pin.lock().await.slot;
            drop((transaction, outcome));
            tokio::time::sleep(pause(attempt)).await;
            attempt += 1;
        }
    }
}

/// The delay before a retry. It is random, so that competing clients spread out, and grows to a quarter of a second.
fn pause(attempt: u32) -> Duration {
    Duration::from_micros(RandomState::new().hash_one(attempt) % (1000 << attempt.min(8)))
}

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ErrorKind, ProtocolVersion, PushInfo, PushKind, ToRedisArgs, Value, cmd};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::encoding::option;
use crate::reply::{items, parse, unexpected};
use crate::router::{Lease, Use, did_not_run};
use crate::topology::Address;
use crate::{Error, Fields, MoonClient, Result};

/// A subscription pings its node after this long without a push, and waits three times as long for the answer.
const QUIET: Duration = Duration::from_secs(2);
const NEEDS_SLOT: &str =
    "in a cluster, reading from 0 or $ would show the changes of one node only: call create_slot(), then read from @name";

/// The options of a read. By default it covers all shards, databases and keys, and does not wait.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions<'a> {
    pub limit: Option<usize>,
    /// How long to wait for the first event; zero waits for ever.
    pub block: Option<Duration>,
    pub prefix: Option<&'a str>,
    pub db: Option<u32>,
    pub shard: Option<u32>,
}

/// The options of a subscription. By default it covers all shards, databases and keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct SubscribeOptions<'a> {
    pub prefix: Option<&'a str>,
    pub db: Option<u32>,
    pub shard: Option<u32>,
    /// The server pauses while this many events are unacknowledged.
    pub credit: Option<usize>,
}

/// One change. Running `command` with `args` replays it.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeEvent {
    /// The operation: `r` (snapshot), `c` (create), `u` (update) or `d` (delete).
    pub op: String,
    pub time_ms: i64,
    pub db: u32,
    pub command: String,
    pub args: Vec<Vec<u8>>,
    /// The old value as JSON, if the server has `cdc-before-images yes`.
    pub before: Option<String>,
    /// The event's number within its transaction, from 1 to `total`.
    pub seq: u64,
    pub total: u64,
    /// If not empty, a flush or swap affects only these ranges of hash slots.
    pub slots: Vec<(u16, u16)>,
}

/// What one read returns.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeBatch {
    /// The cursor at which the next read starts, even if there are no events.
    pub cursor: String,
    pub events: Vec<ChangeEvent>,
}

fn event(row: &Value) -> Result<ChangeEvent> {
    let [op, time, before, words, source, slots @ ..] = items(row) else { return Err(unexpected("an event")) };
    let [command, args @ ..] = items(words) else { return Err(unexpected("a command")) };
    let [_node, _generation, _shard, _lsn, db, _txid, seq, total, ..] = items(source) else { return Err(unexpected("a source")) };
    Ok(ChangeEvent {
        op: parse(op)?,
        time_ms: parse(time)?,
        db: parse(db)?,
        command: parse(command)?,
        args: args.iter().map(parse).collect::<Result<_>>()?,
        before: parse(before)?,
        seq: parse(seq)?,
        total: parse(total)?,
        slots: slots.iter().take(1).flat_map(items).map(parse).collect::<Result<_>>()?,
    })
}

fn batch(reply: &[Value]) -> Result<ChangeBatch> {
    let [cursor, events @ ..] = reply else { return Err(unexpected("a cursor")) };
    Ok(ChangeBatch { cursor: parse(cursor)?, events: events.iter().map(event).collect::<Result<_>>()? })
}

fn shard_word(shard: Option<u32>) -> String {
    shard.map_or("*".into(), |shard| shard.to_string())
}

/// The RESP3 connection of a subscription.
struct Feed {
    address: Address,
    connection: MultiplexedConnection,
    pushes: UnboundedReceiver<PushInfo>,
}

/// Batches of changes as the server pushes them. It reconnects when a node fails.
pub struct Subscription {
    client: MoonClient,
    shard: String,
    /// The cursor for reconnecting. An `@slot` cursor is kept as it is, because only then do acknowledgements advance the slot.
    resume_at: String,
    options: Vec<Vec<u8>>,
    unacknowledged: Option<String>,
    feed: Option<Feed>,
}

impl Subscription {
    /// Acknowledges the previous batch, and waits for the next one that has events. It is safe to cancel, for example by a
    /// timeout.
    pub async fn next_batch(&mut self) -> Result<ChangeBatch> {
        let mut patience = None;
        loop {
            let error = match self.poll().await {
                Ok(Some(batch)) => return Ok(batch),
                Ok(None) => {
                    patience = None;
                    continue;
                }
                Err(error) => error,
            };
            self.unacknowledged = None;
            if let Some(feed) = self.feed.take().filter(|_| error.is_io_error()) {
                self.client.router.avoid(&feed.address);
            }
            let passes = error.is_io_error() || did_not_run(error.code());
            if !passes || !patience.get_or_insert_with(|| self.client.router.patience()).wait().await {
                return Err(error);
            }
        }
    }

    /// Acknowledges the last batch and ends the subscription. Dropping it leaves that batch unacknowledged.
    pub async fn close(mut self) -> Result<()> {
        self.acknowledge().await
    }

    async fn acknowledge(&mut self) -> Result<()> {
        match (self.unacknowledged.take(), &mut self.feed) {
            (Some(cursor), Some(feed)) => cmd("CDC.ACK").arg(cursor).exec_async(&mut feed.connection).await,
            _ => Ok(()),
        }
    }

    async fn connect(&self) -> Result<Feed> {
        let router = &self.client.router;
        router.refresh(None).await;
        let Lease { address, .. } = router.reach(None, false, Use::Write).await?;
        let info = router.info_for(&address)?;
        let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
        let (sender, pushes) = unbounded_channel();
        let config = AsyncConnectionConfig::new().set_push_sender(sender);
        let mut connection = router.open(info.set_redis_settings(settings), config).await?;
        let args = (&self.shard, &self.resume_at, "FORMAT", "RESP", &self.options);
        cmd("CDC.SUBSCRIBE").arg(args).exec_async(&mut connection).await?;
        connection.set_response_timeout(3 * QUIET);
        Ok(Feed { address, connection, pushes })
    }

    /// Waits for one message from the node. Returns `None` if that brought no events.
    async fn poll(&mut self) -> Result<Option<ChangeBatch>> {
        self.acknowledge().await?;
        let feed = match &mut self.feed {
            Some(feed) => feed,
            None => {
                let feed = self.connect().await?;
                self.feed.insert(feed)
            }
        };
        let Ok(push) = tokio::time::timeout(QUIET, feed.pushes.recv()).await else {
            return cmd("PING").exec_async(&mut feed.connection).await.map(|()| None);
        };
        match push {
            Some(PushInfo { kind: PushKind::Other(kind), data }) if kind == "cdc" => {
                let batch = batch(&data)?;
                self.unacknowledged = Some(batch.cursor.clone());
                if !self.resume_at.starts_with('@') {
                    self.resume_at.clone_from(&batch.cursor);
                }
                Ok(Some(batch).filter(|batch| !batch.events.is_empty()))
            }
            Some(PushInfo { kind: PushKind::Other(kind), data }) if kind == "cdc-error" => {
                let text: String = parse(data.first().unwrap_or(&Value::Nil))?;
                let (code, detail) = text.split_once(' ').unwrap_or((&text, ""));
                Err(redis::make_extension_error(code.into(), Some(detail.into())))
            }
            Some(PushInfo { kind: PushKind::Disconnection, .. }) | None => {
                Err(Error::from(std::io::Error::other("the subscription has lost its connection")))
            }
            Some(_) => Ok(None),
        }
    }
}

/// See [`MoonClient::cdc`].
pub struct CdcCommands(pub(crate) MoonClient);

impl CdcCommands {
    async fn check_cursor(&self, cursor: &str) -> Result<()> {
        let is_partial = matches!(cursor, "0" | "$") && self.0.router.has_several_groups().await;
        if is_partial { Err((ErrorKind::Client, NEEDS_SLOT).into()) } else { Ok(()) }
    }

    async fn read_as(&self, format: &str, cursor: &str, options: ReadOptions<'_>) -> Result<Value> {
        self.check_cursor(cursor).await?;
        let filter = (option("MATCH", options.prefix), option("DB", options.db));
        let args = (shard_word(options.shard), cursor, "FORMAT", format, option("LIMIT", options.limit), filter);
        self.0.run_blocking(cmd("CDC.READ").arg(args), options.block).await
    }

    /// Reads the changes after `cursor`, which is a batch's cursor, `0` (all data), `$` (now) or `@slot`.
    pub async fn read(&self, cursor: &str, options: ReadOptions<'_>) -> Result<ChangeBatch> {
        batch(items(&self.read_as("RESP", cursor, options).await?))
    }

    /// Like [`read`](Self::read), but returns the next cursor and each event as its whole JSON envelope.
    pub async fn read_envelopes(&self, cursor: &str, options: ReadOptions<'_>) -> Result<(String, Vec<serde_json::Value>)> {
        let reply = self.read_as("JSON", cursor, options).await?;
        let [cursor, events @ ..] = items(&reply) else { return Err(unexpected("a cursor")) };
        let envelope = |text| serde_json::from_str(&parse::<String>(text)?).map_err(|_| unexpected("an event in JSON"));
        Ok((parse(cursor)?, events.iter().map(envelope).collect::<Result<_>>()?))
    }

    /// Subscribes to the changes after `cursor`. With `@slot` the subscription also advances that slot.
    pub async fn subscribe(&self, cursor: &str, options: SubscribeOptions<'_>) -> Result<Subscription> {
        self.0.check_outside_transaction()?;
        self.check_cursor(cursor).await?;
        let resume_at = match cursor {
            // Resolve "$" (now) to a fixed cursor, so that a reconnect resumes from the same moment.
            "$" => self.read("$", ReadOptions { shard: options.shard, limit: Some(1), ..Default::default() }).await?.cursor,
            _ => cursor.into(),
        };
        let words = (option("CREDIT", options.credit), option("MATCH", options.prefix), option("DB", options.db)).to_redis_args();
        let (client, shard) = (self.0.clone(), shard_word(options.shard));
        let mut subscription = Subscription { client, shard, resume_at, options: words, unacknowledged: None, feed: None };
        subscription.feed = Some(subscription.connect().await?);
        Ok(subscription)
    }

    /// Stores a cursor on the server, which keeps the WAL after it. In a cluster the slot covers all nodes.
    pub async fn create_slot(&self, name: &str, cursor: &str) -> Result<()> {
        let whole_cluster = self.0.is_cluster() && matches!(cursor, "0" | "$");
        self.0.run(cmd("CDC.SLOT").arg(("CREATE", name, cursor, whole_cluster.then_some("CLUSTER")))).await
    }

    /// Moves the CDC slot forward. Call it with a batch's cursor once you have handled its events.
    pub async fn advance_slot(&self, name: &str, cursor: &str) -> Result<()> {
        self.0.run(cmd("CDC.SLOT").arg(("ADVANCE", name, cursor))).await
    }

    /// Deletes the CDC slot, which releases the WAL that it kept.
    pub async fn drop_slot(&self, name: &str) -> Result<()> {
        self.0.run(cmd("CDC.SLOT").arg(("DROP", name))).await
    }

    /// Lists the CDC slots. Each has `name`, `state`, `lag-bytes` and `cursor`.
    pub async fn list_slots(&self) -> Result<Vec<Fields>> {
        items(&self.0.run(cmd("CDC.SLOT").arg("LIST")).await?).iter().map(Fields::of).collect()
    }
}

use std::time::Duration;

use redis::{Cmd, ToRedisArgs, Value, cmd};

use crate::encoding::{millis, option};
use crate::reply::{items, parse, unexpected};
use crate::{Fields, MoonClient, Result};

/// A queue's settings. `None` leaves a setting as it is, or at the server's default.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueOptions {
    pub max_delivery: Option<u32>,
    pub lease: Option<Duration>,
    pub max_length: Option<u64>,
    pub dedup_window: Option<Duration>,
}

/// The options of a push. By default a message is ready at once, and is not deduplicated.
#[derive(Debug, Clone, Copy, Default)]
pub struct PushOptions<'a> {
    pub delay: Duration,
    /// A deduplication key. If the queue has seen it before, the push adds nothing and returns the id of the first message.
    pub dedup: &'a str,
}

/// A message of a queue, or a dead letter.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    /// The message's id, which is the same in all its deliveries.
    pub id: String,
    pub fields: Fields,
    /// Identifies this delivery. Only a pop sets it and `deliveries`.
    pub receipt: Option<String>,
    pub deliveries: Option<u32>,
}

fn messages(reply: Value) -> Result<Vec<Message>> {
    let message = |row| {
        let [id, fields, delivery @ ..] = items(row) else { return Err(unexpected("a message")) };
        let (receipt, deliveries) = (delivery.first().map(parse).transpose()?, delivery.get(1).map(parse).transpose()?);
        Ok(Message { id: parse(id)?, fields: Fields::of(fields)?, receipt, deliveries })
    };
    items(&reply).iter().map(message).collect()
}

fn mq(args: impl ToRedisArgs) -> Cmd {
    let mut command = cmd("MQ");
    command.arg(args);
    command
}

/// Always sends both options, so that message fields named "delay" or "dedup" are not mistaken for them.
fn send(verb: &str, queue: &str, fields: impl ToRedisArgs, options: PushOptions) -> Cmd {
    mq((verb, queue, fields, "DELAY", millis(options.delay), "DEDUP", options.dedup))
}

/// See [`MoonClient::mq`].
pub struct QueueCommands(pub(crate) MoonClient);

impl QueueCommands {
    /// Creates a queue, or changes the given settings of one.
    pub async fn create(&self, queue: &str, options: QueueOptions) -> Result<()> {
        let limits = (option("MAXDELIVERY", options.max_delivery), option("MAXLEN", options.max_length));
        let times = (option("LEASE", options.lease.map(millis)), option("DEDUPWINDOW", options.dedup_window.map(millis)));
        self.0.run(&mq(("CREATE", queue, limits, times))).await
    }

    /// Deletes an empty queue. `force` deletes messages and dead letters too.
    pub async fn drop(&self, queue: &str, force: bool) -> Result<()> {
        self.0.run(&mq(("DROP", queue, force.then_some("FORCE")))).await
    }

    /// Returns the message's id.
    pub async fn push(&self, queue: &str, fields: &[(&str, impl ToRedisArgs)]) -> Result<String> {
        self.push_opts(queue, fields, PushOptions::default()).await
    }

    /// Like [`push`](Self::push), delayed or deduplicated.
    pub async fn push_opts(&self, queue: &str, fields: &[(&str, impl ToRedisArgs)], options: PushOptions<'_>) -> Result<String> {
        self.0.run(&send("PUSH", queue, fields, options)).await
    }

    /// In a transaction: pushes at the commit, without conflicting with other producers or consumers.
    pub async fn publish(&self, queue: &str, fields: &[(&str, impl ToRedisArgs)], options: PushOptions<'_>) -> Result<()> {
        self.0.run(&send("PUBLISH", queue, fields, options)).await
    }

    /// Leases up to `count` messages. Waits up to `block` for the first; zero waits for ever.
    pub async fn pop(&self, queue: &str, count: usize, block: Option<Duration>) -> Result<Vec<Message>> {
        messages(self.0.run_blocking(&mut mq(("POP", queue, "COUNT", count, "WITHRECEIPTS")), block).await?)
    }

    /// Like [`pop`](Self::pop), with a lease time other than the queue's.
    pub async fn pop_for(&self, queue: &str, count: usize, block: Option<Duration>, lease: Duration) -> Result<Vec<Message>> {
        messages(
            self.0.run_blocking(&mut mq(("POP", queue, "COUNT", count, "LEASE", millis(lease), "WITHRECEIPTS")), block).await?,
        )
    }

    /// Deletes leased messages and returns how many. Fails with the code LEASEEXPIRED if one was delivered again.
    pub async fn ack(&self, queue: &str, messages: &[Message]) -> Result<u64> {
        self.settle("ACK", queue, messages, None).await
    }

    /// Gives leased messages back, to be ready after `delay`. The delivery counts toward the queue's delivery limit.
    pub async fn nack(&self, queue: &str, messages: &[Message], delay: Duration) -> Result<u64> {
        self.settle("NACK", queue, messages, Some(("DELAY", millis(delay)))).await
    }

    /// Extends the messages' leases, counting from now.
    pub async fn extend(&self, queue: &str, messages: &[Message], lease: Duration) -> Result<u64> {
        self.settle("EXTEND", queue, messages, Some(("LEASE", millis(lease)))).await
    }

    /// What a pop would return, without leasing it.
    pub async fn peek(&self, queue: &str, count: usize) -> Result<Vec<Message>> {
        messages(self.0.run(&mq(("PEEK", queue, "COUNT", count))).await?)
    }

    /// The queue's `length`, `ready`, `delayed`, `in-flight` and `oldest-age-ms`, and its settings.
    pub async fn info(&self, queue: &str) -> Result<Fields> {
        Fields::of(&self.0.run(&mq(("INFO", queue))).await?)
    }

    /// The number of dead letters.
    pub async fn dlq_len(&self, queue: &str) -> Result<u64> {
        self.0.run(&mq(("DLQLEN", queue))).await
    }

    /// The oldest dead letters.
    pub async fn dlq_read(&self, queue: &str, count: usize) -> Result<Vec<Message>> {
        messages(self.0.run(&mq(("DLQ", "READ", queue, "COUNT", count))).await?)
    }

    /// Pushes the oldest dead letters as new messages and returns how many.
    pub async fn dlq_replay(&self, queue: &str, count: usize) -> Result<u64> {
        self.0.run(&mq(("DLQ", "REPLAY", queue, "COUNT", count))).await
    }

    /// Makes the server publish `text` on `mq:trigger:<queue>` when messages become ready. An empty text removes the trigger.
    pub async fn trigger(&self, queue: &str, text: &str, debounce: Option<Duration>) -> Result<()> {
        self.0.run(&mq(("TRIGGER", queue, text, option("DEBOUNCE", debounce.map(millis))))).await
    }

    /// Like [`trigger`](Self::trigger), but runs a command.
    pub async fn trigger_command(&self, queue: &str, command: &[&str], debounce: Option<Duration>) -> Result<()> {
        self.0.run(&mq(("TRIGGER", queue, "CMD", command.len(), command, option("DEBOUNCE", debounce.map(millis))))).await
    }

    async fn settle(&self, verb: &str, queue: &str, messages: &[Message], time: Option<(&str, u64)>) -> Result<u64> {
        let receipts: Vec<_> = messages.iter().map(|message| message.receipt.as_ref().unwrap_or(&message.id)).collect();
        if receipts.is_empty() { Ok(0) } else { self.0.run(&mq((verb, queue, receipts, time))).await }
    }
}

use std::time::Duration;

use redis::{Value, cmd};

use crate::encoding::option;
use crate::reply::{items, parse, unexpected};
use crate::{Fields, MoonClient, Result};

/// By default: all shards, databases and keys, without waiting.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions<'a> {
    pub limit: Option<usize>,
    /// How long to wait for the first event; zero waits for ever.
    pub block: Option<Duration>,
    pub prefix: Option<&'a str>,
    pub db: Option<u32>,
    pub shard: Option<u32>,
}

/// One change. `command` with `args` repeats it.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeEvent {
    /// `r` (snapshot), `c`, `u` or `d`.
    pub op: String,
    pub time_ms: i64,
    pub db: u32,
    pub command: String,
    pub args: Vec<Vec<u8>>,
    /// The old value as JSON, if the server has `cdc-before-images yes`.
    pub before: Option<String>,
    /// This is event number `seq`, from 1, of the `total` of its transaction.
    pub seq: u64,
    pub total: u64,
    /// If not empty, a flush or swap is about these ranges of hash slots only.
    pub slots: Vec<(u16, u16)>,
}

/// What one read returns.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeBatch {
    /// The next read starts here, also if there are no events.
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

/// See [`MoonClient::cdc`].
pub struct CdcCommands(pub(crate) MoonClient);

impl CdcCommands {
    /// The changes after `cursor`: that of a batch, `0` (all data), `$` (now) or `@slot`.
    pub async fn read(&self, cursor: &str, options: ReadOptions<'_>) -> Result<ChangeBatch> {
        let shard = options.shard.map_or("*".into(), |shard| shard.to_string());
        let filter = (option("MATCH", options.prefix), option("DB", options.db));
        let args = (shard, cursor, "FORMAT", "RESP", option("LIMIT", options.limit), filter);
        let reply = self.0.run_blocking(cmd("CDC.READ").arg(args), options.block).await?;
        let [cursor, events @ ..] = items(&reply) else { return Err(unexpected("a cursor")) };
        Ok(ChangeBatch { cursor: parse(cursor)?, events: events.iter().map(event).collect::<Result<_>>()? })
    }

    /// Stores a cursor on the server, which keeps the log after it.
    pub async fn create_slot(&self, name: &str, cursor: &str) -> Result<()> {
        self.0.run(cmd("CDC.SLOT").arg(("CREATE", name, cursor))).await
    }

    /// Call it with the cursor of a batch once you have handled its events.
    pub async fn advance_slot(&self, name: &str, cursor: &str) -> Result<()> {
        self.0.run(cmd("CDC.SLOT").arg(("ADVANCE", name, cursor))).await
    }

    /// Releases the log that the slot kept.
    pub async fn drop_slot(&self, name: &str) -> Result<()> {
        self.0.run(cmd("CDC.SLOT").arg(("DROP", name))).await
    }

    /// Each has `name`, `state`, `lag-bytes` and `cursor`.
    pub async fn list_slots(&self) -> Result<Vec<Fields>> {
        items(&self.0.run(cmd("CDC.SLOT").arg("LIST")).await?).iter().map(Fields::of).collect()
    }
}

use std::time::Duration;

use redis::{FromRedisValue, Value, cmd};

use crate::encoding::{millis, option};
use crate::reply::{items, parse, unexpected};
use crate::{Fields, MoonClient, Result};

/// A node or an edge of a graph, by its id.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Entity {
    Node(i64),
    Edge(i64),
}

/// By default: all changes, oldest first.
#[derive(Debug, Clone, Copy, Default)]
pub struct HistoryOptions {
    pub from: Option<i64>,
    pub to: Option<i64>,
    pub count: Option<usize>,
    pub reverse: bool,
}

/// An entry of a key's history.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyChange {
    pub time_ms: i64,
    pub command: String,
    /// The command's arguments, without the key.
    pub args: Vec<Vec<u8>>,
}

fn change(row: &Value) -> Result<KeyChange> {
    let [time, command, args @ ..] = items(row) else { return Err(unexpected("a change")) };
    Ok(KeyChange { time_ms: parse(time)?, command: parse(command)?, args: args.iter().map(parse).collect::<Result<_>>()? })
}

/// See [`MoonClient::temporal`]. Times are Unix milliseconds on the server's clock.
pub struct TemporalCommands(pub(crate) MoonClient);

impl TemporalCommands {
    /// Keeps the history of the keys that begin with `prefix`, from now on. Zero removes the rule and its history.
    pub async fn retain(&self, prefix: &str, retention: Duration) -> Result<()> {
        self.0.run(cmd("TEMPORAL.RETAIN").arg((prefix, millis(retention)))).await
    }

    /// Lists the retention rules. Each has `prefix`, `retain_ms` and `horizon_ms`, the earliest time that can be read.
    pub async fn rules(&self) -> Result<Vec<Fields>> {
        items(&self.0.run(&cmd("TEMPORAL.RULES")).await?).iter().map(Fields::of).collect()
    }

    /// Returns a time for `as_of` that includes all earlier writes and no later ones.
    pub async fn snapshot_at(&self) -> Result<i64> {
        self.0.run(&cmd("TEMPORAL.SNAPSHOT_AT")).await
    }

    /// The value at that time as a `String`, a `HashMap`, a `Vec` and so on.
    pub async fn get<T: FromRedisValue>(&self, key: &str, as_of: i64) -> Result<Option<T>> {
        self.0.run(cmd("TEMPORAL.GET").arg((key, "AS_OF", as_of))).await
    }

    /// The changes of a key.
    pub async fn history(&self, key: &str, options: HistoryOptions) -> Result<Vec<KeyChange>> {
        let range = (option("FROM", options.from), option("TO", options.to), option("COUNT", options.count));
        let reply = self.0.run(cmd("TEMPORAL.HISTORY").arg((key, range, options.reverse.then_some("REV")))).await?;
        items(&reply).iter().map(change).collect()
    }

    /// Restores the key's value as of that time, without expiry. If the key was absent then, changes nothing and returns false.
    pub async fn restore(&self, key: &str, as_of: i64) -> Result<bool> {
        match self.0.run::<Option<Vec<u8>>>(cmd("TEMPORAL.GET").arg((key, "AS_OF", as_of, "DUMP"))).await? {
            Some(payload) => self.0.run(cmd("RESTORE").arg((key, 0, payload, "REPLACE"))).await,
            None => Ok(false),
        }
    }

    /// Ends the valid time of a node or edge, by default now.
    pub async fn invalidate(&self, entity: Entity, graph: &str, at: Option<i64>) -> Result<()> {
        let entity = match entity {
            Entity::Node(id) => (id, "NODE"),
            Entity::Edge(id) => (id, "EDGE"),
        };
        self.0.run(cmd("TEMPORAL.INVALIDATE").arg((entity, graph, option("AT", at)))).await
    }
}
